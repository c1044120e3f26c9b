//! Regular expressions as Go reads them, for `pattern` in schemas: what Go takes is translated, and what it refuses is refused
//! in its words.
//!
//! The two dialects differ where it hurts: in Go `[[]`, `[\w-.]` and `{x}` are good, `\d` is ASCII, and nothing nests in classes.
//! Groups capture nothing here. Source: Go `regexp/syntax/parse.go`.

mod matcher;

use std::fmt::Write as _;

use regex::Regex;

pub use matcher::Matcher;

const REPEAT_MAX: u32 = 1000;
const SMALL_BYTES_MAX: usize = 500;
/// The most `\p` classes in an expression: parsing one takes several kilobytes.
const UNICODE_CLASSES_MAX: usize = 10_000;
/// Classes with no code point and with all of them. The empty one stands for surrogates, which no string contains.
const NOTHING: &str = r"[^\x00-\x{10FFFF}]";
const EVERYTHING: &str = r"[\x00-\x{10FFFF}]";

/// Names of classes in brackets, as in `[:alpha:]`.
const POSIX: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct", "space", "upper", "word",
    "xdigit",
];

/// The expression, or what Go says of it. Rejects some large expressions that [`Matcher`] accepts.
pub fn compile(pattern: &str) -> Result<Regex, String> {
    Regex::new(&translate(pattern)?).map_err(|_| said(("expression too large", pattern)))
}

/// What is wrong with a `pattern`, in the words of upstream's schemas.
pub fn problem(pattern: &str) -> Option<String> {
    // A short expression without counted repetitions cannot exceed a limit, so it need not be compiled.
    let is_small = pattern.len() < SMALL_BYTES_MAX && !pattern.contains('{');
    let error = if is_small { translate(pattern).err()? } else { Matcher::new(pattern).err()? };
    Some(format!("must be a valid regular expression, but isn't: {error}"))
}

fn said((what, at): Fault<'_>) -> String {
    format!("error parsing regexp: {what}: `{at}`")
}

/// The same expression as this crate's dialect has it.
fn translate(pattern: &str) -> Result<String, String> {
    let out = String::with_capacity(2 * pattern.len());
    let mut reader = Reader { whole: pattern, rest: pattern, out, open: 0, unicode_classes: 0, flags: String::new() };
    reader.all().map_err(said)?;
    Ok(reader.out)
}

/// What is wrong, and the text that shows it.
type Fault<'p> = (&'static str, &'p str);

struct Reader<'p> {
    whole: &'p str,
    rest: &'p str,
    out: String,
    /// Groups that are open.
    open: usize,
    unicode_classes: usize,
    /// Flags such as `(?i)` that are not written yet: in Go a repetition behind them applies to what precedes them.
    flags: String,
}

/// What a repetition operator would apply to.
#[derive(Clone, Copy, PartialEq)]
enum Operand<'p> {
    Missing,
    Present,
    /// It is repeated already, by the operator at the start of this string.
    Repeated(&'p str),
}

/// The part of a text that another one, its end, leaves.
fn until<'p>(text: &'p str, rest: &str) -> &'p str {
    &text[..text.len() - rest.len()]
}

fn literal(out: &mut String, letter: char) {
    match letter.is_alphanumeric() {
        true => out.push(letter),
        false => write!(out, "\\x{{{:X}}}", u32::from(letter)).expect("text takes all"),
    }
}

/// Writes a range of a class, without surrogates at its ends.
fn range(out: &mut String, low: u32, high: u32) {
    let (low, high) = (char::from_u32(low).unwrap_or('\u{e000}'), char::from_u32(high).unwrap_or('\u{d7ff}'));
    if high < low {
        return out.push_str(NOTHING);
    }
    literal(out, low);
    if high > low {
        out.push('-');
        literal(out, high);
    }
}

/// The value of a number that consists of digits only and is a code point.
fn code_point(digits: &str, radix: u32) -> Option<u32> {
    u32::from_str_radix(digits, radix).ok().filter(|code| !digits.starts_with('+') && *code <= u32::from(char::MAX))
}

/// Go's flags, as in `ii-is`, with each flag once; one that is both set and cleared is cleared.
fn distinct_flags(flags: &str) -> String {
    let (set, cleared) = flags.split_once('-').unwrap_or((flags, ""));
    let on = "imsU".chars().filter(|flag| set.contains(*flag) && !cleared.contains(*flag));
    let off = "imsU".chars().filter(|flag| cleared.contains(*flag));
    on.chain((!cleared.is_empty()).then_some('-')).chain(off).collect()
}

impl<'p> Reader<'p> {
    fn next(&mut self) -> Option<char> {
        let letter = self.rest.chars().next()?;
        self.rest = &self.rest[letter.len_utf8()..];
        Some(letter)
    }

    fn takes(&mut self, text: &str) -> bool {
        let rest = self.rest.strip_prefix(text);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn all(&mut self) -> Result<(), Fault<'p>> {
        let mut operand = Operand::Missing;
        while !self.rest.is_empty() {
            let here = self.rest;
            operand = match (self.repetition()?, operand) {
                (false, _) => self.term(operand != Operand::Missing)?,
                (true, Operand::Present) => Operand::Repeated(here),
                (true, Operand::Missing) => {
                    return Err(("missing argument to repetition operator", until(here, self.rest)));
                }
                (true, Operand::Repeated(first)) => {
                    return Err(("invalid nested repetition operator", until(first, self.rest)));
                }
            };
        }
        if self.open > 0 { Err(("missing closing )", self.whole)) } else { Ok(()) }
    }

    /// Translates a repetition operator, if one is next.
    fn repetition(&mut self) -> Result<bool, Fault<'p>> {
        // Behind flags and another repetition, `?` would be read as that one's non-greedy mark.
        let operator = match [("*", "*"), ("+", "+"), ("?", "{0,1}")].into_iter().find(|(go, _)| self.takes(go)) {
            Some((_, translated)) => Some(translated.to_owned()),
            None if self.rest.starts_with('{') => self.counted()?,
            None => None,
        };
        let Some(operator) = operator else { return Ok(false) };
        let lazy = if self.takes("?") { "?" } else { "" };
        self.out.extend([operator.as_str(), lazy]);
        Ok(true)
    }

    /// Translates anything but a repetition operator. A term that writes nothing leaves the previous operand in place.
    fn term(&mut self, had_operand: bool) -> Result<Operand<'p>, Fault<'p>> {
        let (start, flags) = (self.out.len(), std::mem::take(&mut self.flags));
        let is_operand = match self.rest.chars().next().unwrap_or_default() {
            '(' => self.group()? && had_operand,
            ')' if self.open == 0 => return Err(("unexpected )", self.whole)),
            '[' => self.class().map(|()| true)?,
            '\\' => self.escape().map(|()| had_operand || self.out.len() > start)?,
            character => {
                self.next();
                self.open -= usize::from(character == ')');
                if "|)^$.".contains(character) {
                    self.out.push(character)
                } else {
                    literal(&mut self.out, character)
                }
                character != '|'
            }
        };
        match self.out.len() > start {
            true => self.out.insert_str(start, &flags),
            false => self.flags = flags + &self.flags,
        }
        Ok(if is_operand { Operand::Present } else { Operand::Missing })
    }

    /// `{2}`, `{2,}` or `{2,3}`; anything else is no repetition.
    fn counted(&mut self) -> Result<Option<String>, Fault<'p>> {
        let Some(end) = self.rest.find('}') else { return Ok(None) };
        let (whole, inside) = (&self.rest[..=end], &self.rest[1..end]);
        let (least, most) = inside.split_once(',').map_or((inside, None), |(least, most)| (least, Some(most)));
        let is_number = |text: &str| {
            !text.is_empty()
                && text.bytes().all(|byte| byte.is_ascii_digit())
                && (text == "0" || !text.starts_with('0'))
        };
        if !is_number(least) || !most.is_none_or(|most| most.is_empty() || is_number(most)) {
            return Ok(None);
        }
        let number = |text: &str| text.parse::<u32>().unwrap_or(u32::MAX);
        let most = most.filter(|most| !most.is_empty()).map_or(number(least), number);
        if number(least) > REPEAT_MAX || most > REPEAT_MAX || most < number(least) {
            return Err(("invalid repeat count", whole));
        }
        self.rest = &self.rest[end + 1..];
        Ok(Some(whole.to_owned()))
    }

    /// What begins with a parenthesis; tells whether what is before it can still be repeated: flags stand for nothing.
    fn group(&mut self) -> Result<bool, Fault<'p>> {
        let before = self.rest;
        self.next();
        if !self.takes("?") {
            self.open += 1;
            self.out.push_str("(?:");
            return Ok(false);
        }
        if self.takes("P<") || self.takes("<") {
            let start = self.rest;
            let Some(end) = start.find('>') else { return Err(("invalid named capture", before)) };
            self.rest = &start[end + 1..];
            let name = &start[..end];
            if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
                return Err(("invalid named capture", until(before, self.rest)));
            }
            self.open += 1;
            self.out.push_str("(?:");
            return Ok(false);
        }
        // Flags to set, then optionally a dash and at least one flag to clear.
        let after_flags = |text: &'p str| text.trim_start_matches(['i', 'm', 's', 'U']);
        let (start, after_set) = (self.rest, after_flags(self.rest));
        self.rest = after_set.strip_prefix('-').map_or(after_set, after_flags);
        let flags = until(start, self.rest);
        match self.next().filter(|_| !flags.ends_with('-')) {
            Some(':') => {
                self.open += 1;
                self.out.push_str(&format!("(?{}:", distinct_flags(flags)));
                Ok(false)
            }
            Some(')') => {
                self.flags.extend((!flags.is_empty()).then(|| format!("(?{})", distinct_flags(flags))));
                Ok(true)
            }
            _ => Err(("invalid or unsupported Perl syntax", until(before, self.rest))),
        }
    }

    /// What begins with a backslash outside of brackets.
    fn escape(&mut self) -> Result<(), Fault<'p>> {
        let before = self.rest;
        for (escape, translated) in [("\\A", "\\A"), ("\\b", "(?-u:\\b)"), ("\\B", "(?-u:\\B)"), ("\\z", "\\z")] {
            if self.takes(escape) {
                self.out.push_str(translated);
                return Ok(());
            }
        }
        if self.takes("\\C") {
            return Err(("invalid escape sequence", until(before, self.rest)));
        }
        if self.takes("\\Q") {
            let (quoted, rest) = self.rest.split_once("\\E").unwrap_or((self.rest, ""));
            self.rest = rest;
            quoted.chars().for_each(|letter| literal(&mut self.out, letter));
            return Ok(());
        }
        if !self.known_class()? {
            let code = self.escaped()?;
            range(&mut self.out, code, code);
        }
        Ok(())
    }

    /// `\d` and its like, and `\p{Greek}`, in brackets and out of them.
    fn known_class(&mut self) -> Result<bool, Fault<'p>> {
        let before = self.rest;
        for (escape, translated) in [
            ("\\d", "[0-9]"),
            ("\\D", "[^0-9]"),
            ("\\s", "[\\t\\n\\f\\r ]"),
            ("\\S", "[^\\t\\n\\f\\r ]"),
            ("\\w", "[0-9A-Za-z_]"),
            ("\\W", "[^0-9A-Za-z_]"),
        ] {
            if self.takes(escape) {
                self.out.push_str(translated);
                return Ok(true);
            }
        }
        let mut is_negated = self.takes("\\P");
        if !is_negated && !self.takes("\\p") {
            return Ok(false);
        }
        let name = match self.next() {
            Some('{') => {
                let Some((name, rest)) = self.rest.split_once('}') else {
                    return Err(("invalid character class range", before));
                };
                self.rest = rest;
                name
            }
            Some(_) => &until(before, self.rest)[2..],
            None => return Err(("invalid escape sequence", before)),
        };
        is_negated ^= name.starts_with('^');
        self.unicode_classes += 1;
        if self.unicode_classes > UNICODE_CLASSES_MAX {
            return Err(("expression too large", self.whole));
        }
        let name = name.strip_prefix('^').unwrap_or(name).replace(['_', '-', ' '], "").to_ascii_lowercase();
        let class = match name.as_str() {
            "cs" | "surrogate" => if is_negated { EVERYTHING } else { NOTHING }.to_owned(),
            _ => format!("\\{}{{{name}}}", if is_negated { 'P' } else { 'p' }),
        };
        if !name.bytes().all(|byte| byte.is_ascii_alphanumeric()) || regex_syntax::parse(&class).is_err() {
            return Err(("invalid character class range", until(before, self.rest)));
        }
        self.out.push_str(&class);
        Ok(true)
    }

    /// The letter that an escape stands for.
    fn escaped(&mut self) -> Result<u32, Fault<'p>> {
        let before = self.rest;
        self.next();
        let Some(letter) = self.next() else { return Err(("trailing backslash at end of expression", "")) };
        let found = match letter {
            '0'..='7' => {
                let octal = self.rest.bytes().take(2).take_while(|byte| matches!(byte, b'0'..=b'7')).count();
                // One digit alone would refer to a group.
                let code = format!("{letter}{}", &self.rest[..octal]);
                let found = if letter == '0' || octal > 0 { code_point(&code, 8) } else { None };
                self.rest = &self.rest[if found.is_some() { octal } else { 0 }..];
                found
            }
            'x' if self.takes("{") => self.rest.split_once('}').and_then(|(code, rest)| {
                self.rest = rest;
                code_point(code, 16)
            }),
            'x' => self.rest.get(..2).and_then(|code| {
                self.rest = &self.rest[2..];
                code_point(code, 16)
            }),
            'a' => Some(0x7),
            'f' => Some(0xc),
            'n' => Some(0xa),
            'r' => Some(0xd),
            't' => Some(0x9),
            'v' => Some(0xb),
            letter if letter.is_ascii() && !letter.is_ascii_alphanumeric() => Some(letter.into()),
            _ => None,
        };
        found.ok_or_else(|| ("invalid escape sequence", until(before, self.rest)))
    }

    /// What stands in brackets.
    fn class(&mut self) -> Result<(), Fault<'p>> {
        let before = self.rest;
        self.next();
        self.out.push('[');
        if self.takes("^") {
            self.out.push('^');
        }
        let mut is_first = true;
        while is_first || !self.takes("]") {
            is_first = false;
            if self.named_class()? || self.known_class()? {
                continue;
            }
            let start = self.rest;
            let low = self.class_letter(before)?;
            let mut high = low;
            // A dash at the end is one.
            if self.rest.len() >= 2 && self.rest.starts_with('-') && !self.rest.starts_with("-]") {
                self.next();
                high = self.class_letter(before)?;
                if high < low {
                    return Err(("invalid character class range", until(start, self.rest)));
                }
            }
            range(&mut self.out, low, high);
        }
        self.out.push(']');
        Ok(())
    }

    /// `[:alpha:]` or `[:^alpha:]`.
    fn named_class(&mut self) -> Result<bool, Fault<'p>> {
        let Some((name, rest)) = self.rest.strip_prefix("[:").and_then(|rest| rest.split_once(":]")) else {
            return Ok(false);
        };
        let seen = until(self.rest, rest);
        if !POSIX.contains(&name.strip_prefix('^').unwrap_or(name)) {
            return Err(("invalid character class range", seen));
        }
        self.out.push_str(seen);
        self.rest = rest;
        Ok(true)
    }

    fn class_letter(&mut self, class: &'p str) -> Result<u32, Fault<'p>> {
        match self.rest.chars().next() {
            None => Err(("missing closing ]", class)),
            Some('\\') => self.escaped(),
            Some(_) => Ok(self.next().unwrap_or_default().into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::text::quote;

    use super::*;

    #[test]
    fn what_go_takes_means_the_same_here() {
        for (pattern, matching, other) in [
            ("^[a-z]([-a-z0-9]*[a-z0-9])?$", "a-b", "a-"),
            (r"^[\w-.]+$", "a-b.c", "a b"),
            ("^[[]$", "[", "a"),
            ("^{x}$", "{x}", "x"),
            ("^[]a]$", "]", "b"),
            ("^[^]a]$", "b", "]"),
            ("^[a&&b]+$", "a&b", "c"),
            (r"^\d{2}$", "12", "\u{661}\u{662}"),
            (r"^\_\<\x41\x{42}\101$", "_<ABA", "ABA"),
            (r"^\Qa.b\E+$", "a.bb", "acb"),
            ("^(?P<1a>x)(?i)y$", "xY", "XY"),
            (r"^\p{^Greek}\pL$", "ab", "\u{3b1}b"),
            ("^[[:alpha:]_]+$", "a_", "1"),
            ("^.*$", "a", "a\nb"),
            ("^(|a)*$", "aa", "b"),
            ("^a{2,}?b{1,2}$", "aaabb", "ab"),
            (r"\bfoo\b", "a foo", "afoo"),
            (r"a\B", "ab", "aé"),
            (r"^[^\x{D800}-\x{DFFF}\p{Cs}a]\x{D800}?\P{Cs}$", "bé", "aé"),
            (r"^[\x{20}-\x{D900}]$", "世", "\u{e000}"),
            (r"^\p{Lowercase Letter}\p{upper-case_letter}$", "aB", "AB"),
            ("^(?ii)a(?i-i)b$", "Ab", "AB"),
            ("^a+(?i)?b$", "B", "Ab"),
        ] {
            let compiled = compile(pattern).unwrap_or_else(|error| panic!("{pattern}: {error}"));
            assert!(compiled.is_match(matching), "{pattern} must match {}", quote(matching));
            assert!(!compiled.is_match(other), "{pattern} must not match {}", quote(other));
        }
    }

    #[test]
    fn what_go_refuses_is_refused_in_its_words() {
        for (pattern, said) in [
            ("(", "missing closing ): `(`"),
            ("a)", "unexpected ): `a)`"),
            ("[a", "missing closing ]: `[a`"),
            ("x[z-a]", "invalid character class range: `z-a`"),
            ("*", "missing argument to repetition operator: `*`"),
            ("a|*?b", "missing argument to repetition operator: `*?`"),
            ("a**", "invalid nested repetition operator: `**`"),
            ("a{1001}", "invalid repeat count: `{1001}`"),
            ("a{2,1}", "invalid repeat count: `{2,1}`"),
            ("\\", "trailing backslash at end of expression: ``"),
            (r"a\y", r"invalid escape sequence: `\y`"),
            (r"(a)\1", r"invalid escape sequence: `\1`"),
            ("(?=a)", "invalid or unsupported Perl syntax: `(?=`"),
            ("(?<a-b>c)", "invalid named capture: `(?<a-b>`"),
            ("[[:alhpa:]]", "invalid character class range: `[:alhpa:]`"),
            (r"\x+1", r"invalid escape sequence: `\x+1`"),
            (r"\Q\E*", "missing argument to repetition operator: `*`"),
            (r"\pL\p{Klingon}", r"invalid character class range: `\p{Klingon}`"),
        ] {
            assert_eq!(compile(pattern).unwrap_err(), format!("error parsing regexp: {said}"));
        }
    }
}
