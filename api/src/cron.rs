//! The schedule of a CronJob without its time zone: five fields as cron has them, or a word for them.
//!
//! Source: github.com/robfig/cron v3 `parser.go` (`ParseStandard`), whose words the errors have.

use crate::text::quote;
use crate::time::Duration;

const MONTHS: [&str; 12] = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const DAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];

/// What a field can tell: from, to, and names for it.
type Bounds = (i64, i64, &'static [&'static str]);

const FIELDS: [Bounds; 5] = [(0, 59, &[]), (0, 23, &[]), (1, 31, &[]), (1, 12, &MONTHS), (0, 6, &DAYS)];

/// When a schedule is due.
#[derive(Clone, Debug)]
pub enum Rule {
    /// An interval in seconds, counted from the previous run.
    Every(i64),
    /// Minutes, hours, days of the month, months and days of the week.
    Calendar([Field; 5]),
}

/// The values of one field.
#[derive(Clone, Copy, Debug, Default)]
pub struct Field {
    bits: u64,
    /// Whether it has a `*` or a `?` without a step.
    pub is_wildcard: bool,
}

impl Field {
    /// Whether it has a value below 64.
    pub fn has(self, value: i64) -> bool {
        (self.bits >> value) & 1 == 1
    }

    /// Its values, in order.
    pub fn values(self) -> impl Iterator<Item = i64> {
        (0..60).filter(move |value| self.has(*value))
    }
}

/// Reads a schedule, or says what is wrong with it.
pub fn parse(text: &str) -> Result<Rule, String> {
    if let Some(interval) = text.strip_prefix("@every ") {
        let nanos = Duration::parse(interval).map_err(|error| format!("failed to parse duration {text}: {error}"))?;
        return Ok(Rule::Every((nanos.0 / 1_000_000_000).max(1)));
    }
    let text = match text {
        "@yearly" | "@annually" => "0 0 1 1 *",
        "@monthly" => "0 0 1 * *",
        "@weekly" => "0 0 * * 0",
        "@daily" | "@midnight" => "0 0 * * *",
        "@hourly" => "0 * * * *",
        _ if text.starts_with('@') => return Err(format!("unrecognized descriptor: {text}")),
        _ => text,
    };
    let texts: Vec<&str> = text.split_whitespace().collect();
    if texts.len() != FIELDS.len() {
        return Err(format!("expected exactly 5 fields, found {}: [{}]", texts.len(), texts.join(" ")));
    }
    let mut fields = [Field::default(); 5];
    for ((field, text), bounds) in fields.iter_mut().zip(texts).zip(&FIELDS) {
        for part in text.split(',').filter(|part| !part.is_empty()) {
            let part = range(part, bounds)?;
            field.bits |= part.bits;
            field.is_wildcard |= part.is_wildcard;
        }
    }
    Ok(Rule::Calendar(fields))
}

fn number(text: &str) -> Result<i64, String> {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    match text.parse::<i64>() {
        Ok(number) if number < 0 => Err(format!("negative number ({number}) not allowed: {text}")),
        Ok(number) => Ok(number),
        Err(_) => {
            let why = if is_number { "value out of range" } else { "invalid syntax" };
            let quoted = quote(text);
            Err(format!("failed to parse int from {text}: strconv.Atoi: parsing {quoted}: {why}"))
        }
    }
}

/// Reads one item of a field: `SPAN` or `SPAN/STEP`, where `SPAN` is `*`, `?`, `VALUE` or `VALUE-VALUE`.
fn range(text: &str, bounds: &Bounds) -> Result<Field, String> {
    let (least, most, _) = *bounds;
    let (values, step) = text.split_once('/').map_or((text, None), |(values, step)| (values, Some(step)));
    let (start, end) = span(values, bounds, text)?;
    // A single value with a step runs to the field's maximum.
    let end = end.unwrap_or(if step.is_some() { most } else { start });
    if step.is_some_and(|step| step.contains('/')) {
        return Err(format!("too many slashes: {text}"));
    }
    let step = step.map(number).transpose()?;
    let rules = [
        (start < least, format!("beginning of range ({start}) below minimum ({least})")),
        (end > most, format!("end of range ({end}) above maximum ({most})")),
        (start > end, format!("beginning of range ({start}) beyond end of range ({end})")),
        (step == Some(0), "step of range should be a positive number".to_owned()),
    ];
    if let Some((_, message)) = rules.into_iter().find(|(is_broken, _)| *is_broken) {
        return Err(format!("{message}: {text}"));
    }
    let step = usize::try_from(step.unwrap_or(1)).unwrap_or(usize::MAX);
    let bits = (start..=end).step_by(step).fold(0, |bits, value| bits | (1_u64 << value));
    Ok(Field { bits, is_wildcard: values.starts_with(['*', '?']) && step == 1 })
}

/// The first value of a span, and the last one if it has two. `item` is for the error message.
fn span(text: &str, (least, most, names): &Bounds, item: &str) -> Result<(i64, Option<i64>), String> {
    let value = |word: &str| {
        let named = names.iter().zip(*least..).find(|(name, _)| name.eq_ignore_ascii_case(word));
        named.map_or_else(|| number(word), |(_, value)| Ok(value))
    };
    let mut words = text.split('-');
    let start = match words.next().unwrap_or_default() {
        "*" | "?" => return Ok((*least, Some(*most))),
        word => value(word)?,
    };
    match (words.next(), words.next()) {
        (end, None) => Ok((start, end.map(value).transpose()?)),
        _ => Err(format!("too many hyphens: {item}")),
    }
}
