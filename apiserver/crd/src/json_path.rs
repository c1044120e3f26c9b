//! Paths such as `.status.conditions[?(@.type=="Ready")].status`, for columns and selectors: the first value that one finds.
//!
//! Source: client-go `util/jsonpath`. Does not: print templates with several expressions.

use std::borrow::Cow;
use std::cell::Cell;
use std::cmp::Ordering;

use fairlead_api::object::{Object, Value};

/// A path, read.
#[derive(Debug)]
pub(crate) struct JsonPath(Vec<Step>);

#[derive(Debug)]
enum Step {
    Field(String),
    /// Every value of a map or a list.
    All,
    /// The same, and what is in them.
    Deep,
    /// Elements from, to, and in which steps; the second one is missing for one element alone.
    Elements(i64, Option<i64>, i64),
    Filter(Operand, Option<(&'static str, Operand)>),
    /// What each of these leads to, in their order.
    Union(Vec<JsonPath>),
}

#[derive(Debug)]
enum Operand {
    /// From the element, which is `@`.
    Path(JsonPath),
    Literal(Value),
}

const OPERATORS: [&str; 6] = ["==", "!=", "<=", ">=", "<", ">"];
/// The most steps in a path; evaluation recurses over them.
const STEPS_MAX: usize = 200;
/// The most values visited for one result. Unions and `..` can multiply the work with every step.
const VISITS_MAX: usize = 1_000_000;

impl JsonPath {
    /// Reads a path; `None` if it is none.
    pub(crate) fn new(text: &str) -> Option<JsonPath> {
        JsonPath::read(text.trim(), &Cell::new(0))
    }

    fn read(text: &str, steps: &Cell<usize>) -> Option<JsonPath> {
        let mut reader = Reader { rest: text, steps };
        let path = reader.path(|_| false)?;
        reader.rest.is_empty().then_some(path)
    }

    /// Names alone, if there is nothing else.
    pub(crate) fn names(&self) -> Option<Vec<String>> {
        let name = |step: &Step| match step {
            Step::Field(name) => Some(name.clone()),
            _ => None,
        };
        self.0.iter().map(name).collect()
    }

    /// The first value that it leads to from a whole object, by one of its fields.
    pub(crate) fn first_in<'v>(&self, object: &'v Object) -> Option<Cow<'v, Value>> {
        let search = Search(Cell::new(VISITS_MAX));
        if let Some((Step::Field(name), rest)) = self.0.split_first()
            && !matches!(name.as_str(), "apiVersion" | "kind")
        {
            return search.first(rest, object.fields.get(name)?).map(Cow::Borrowed);
        }
        let mut whole = object.fields.clone();
        whole.insert("apiVersion", object.kind.group_version().to_string());
        whole.insert("kind", &*object.kind.kind);
        search.first(&self.0, &Value::Map(whole)).cloned().map(Cow::Owned)
    }
}

/// One evaluation of a path, with the number of values that it may still visit.
struct Search(Cell<usize>);

impl Search {
    fn first<'v>(&self, steps: &[Step], value: &'v Value) -> Option<&'v Value> {
        self.walk(steps, value, &Some)
    }

    /// Follows `steps`, and returns the first result of `then` for a value that they lead to.
    fn walk<'v>(
        &self,
        steps: &[Step],
        value: &'v Value,
        then: &dyn Fn(&'v Value) -> Option<&'v Value>,
    ) -> Option<&'v Value> {
        self.0.set(self.0.get().checked_sub(1)?);
        let Some((step, rest)) = steps.split_first() else { return then(value) };
        let next = |value: &'v Value| self.walk(rest, value, then);
        match (step, value) {
            (Step::Field(name), Value::Map(fields)) => next(fields.get(name)?),
            (Step::All, Value::Map(fields)) => fields.iter().find_map(|(_, value)| next(value)),
            (Step::All, Value::List(elements)) => elements.iter().find_map(next),
            (Step::Deep, value) => next(value).or_else(|| match value {
                Value::Map(fields) => fields.iter().find_map(|(_, value)| self.walk(steps, value, then)),
                Value::List(elements) => elements.iter().find_map(|value| self.walk(steps, value, then)),
                _ => None,
            }),
            (Step::Elements(from, to, by), Value::List(elements)) => {
                let len = i64::try_from(elements.len()).unwrap_or(i64::MAX);
                let index = |at: i64| usize::try_from(if at < 0 { at + len } else { at.min(len) }).ok();
                let from = index(*from)?;
                let chosen = elements.get(from..to.map_or(Some(from + 1), index)?)?;
                chosen.iter().step_by(usize::try_from(*by).ok().filter(|by| *by > 0)?).find_map(next)
            }
            (Step::Filter(left, right), Value::List(elements)) => {
                elements.iter().filter(|element| holds(self, left, right.as_ref(), element)).find_map(next)
            }
            (Step::Union(paths), value) => paths.iter().find_map(|path| self.walk(&path.0, value, &next)),
            _ => None,
        }
    }
}

fn holds(search: &Search, left: &Operand, right: Option<&(&str, Operand)>, element: &Value) -> bool {
    let value = |operand: &Operand| match operand {
        Operand::Path(path) => search.first(&path.0, element).cloned(),
        Operand::Literal(value) => Some(value.clone()),
    };
    let (Some(left), Some((operator, right))) = (value(left), right) else {
        return right.is_none() && value(left).is_some();
    };
    let Some(right) = value(right) else { return false };
    let order = order(&left, &right);
    match *operator {
        "==" => order == Some(Ordering::Equal) || left == right,
        "!=" => order != Some(Ordering::Equal) && left != right,
        "<" => order.is_some_and(Ordering::is_lt),
        ">" => order.is_some_and(Ordering::is_gt),
        "<=" => order.is_some_and(Ordering::is_le),
        _ => order.is_some_and(Ordering::is_ge),
    }
}

#[expect(clippy::cast_precision_loss, reason = "numbers of two kinds are compared as upstream does")]
fn order(a: &Value, b: &Value) -> Option<Ordering> {
    match (a, b) {
        (Value::Int(a), Value::Int(b)) => Some(a.cmp(b)),
        (Value::Float(a), Value::Float(b)) => a.partial_cmp(b),
        (Value::Int(a), Value::Float(b)) => (*a as f64).partial_cmp(b),
        (Value::Float(a), Value::Int(b)) => a.partial_cmp(&(*b as f64)),
        (Value::String(a), Value::String(b)) => Some(a.cmp(b)),
        (Value::Bool(a), Value::Bool(b)) => Some(a.cmp(b)),
        _ => None,
    }
}

struct Reader<'t> {
    rest: &'t str,
    /// The steps read so far, in the whole path.
    steps: &'t Cell<usize>,
}

impl Reader<'_> {
    fn takes(&mut self, text: &str) -> bool {
        let rest = self.rest.strip_prefix(text);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn path(&mut self, ends: fn(char) -> bool) -> Option<JsonPath> {
        let mut steps = Vec::new();
        while let Some(first) = self.rest.chars().next().filter(|letter| !ends(*letter)) {
            self.steps.set(self.steps.get() + 1);
            if self.steps.get() > STEPS_MAX {
                return None;
            }
            if self.takes("..") {
                steps.push(Step::Deep);
                if !self.rest.starts_with('[') {
                    steps.push(self.field(ends));
                }
            } else if self.takes("[") {
                steps.push(self.brackets()?);
            } else if first == '.' {
                self.takes(".");
                // A dot alone is the value itself.
                if self.rest.chars().next().is_some_and(|next| next != '[' && !ends(next)) {
                    steps.push(self.field(ends));
                }
            } else if matches!(first, '@' | '$' | ' ') {
                self.rest = &self.rest[1..];
            } else {
                steps.push(self.field(ends));
            }
        }
        Some(JsonPath(steps))
    }

    fn field(&mut self, ends: fn(char) -> bool) -> Step {
        let (mut name, mut letters) = (String::new(), self.rest.char_indices());
        let mut end = self.rest.len();
        while let Some((at, letter)) = letters.next() {
            match letter {
                '\\' => name.extend(letters.next().map(|(_, letter)| letter)),
                '.' | '[' => {
                    end = at;
                    break;
                }
                letter if ends(letter) => {
                    end = at;
                    break;
                }
                letter => name.push(letter),
            }
        }
        self.rest = &self.rest[end..];
        if name == "*" { Step::All } else { Step::Field(name) }
    }

    fn brackets(&mut self) -> Option<Step> {
        if self.takes("?(") {
            let left = self.operand()?;
            let operator = OPERATORS.into_iter().find(|operator| self.takes(operator));
            let right = match operator {
                Some(operator) => Some((operator, self.operand()?)),
                None => None,
            };
            return self.takes(")]").then_some(Step::Filter(left, right));
        }
        let (inside, rest) = self.rest.split_once(']')?;
        self.rest = rest;
        let members = inside.split(',').map(|member| self.member(member.trim()).map(|step| JsonPath(vec![step])));
        let mut members: Vec<JsonPath> = members.collect::<Option<_>>()?;
        if members.len() == 1 { members.pop()?.0.pop() } else { Some(Step::Union(members)) }
    }

    /// One of the comma-separated members in brackets.
    fn member(&self, inside: &str) -> Option<Step> {
        if let Some(name) = inside.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\'')) {
            // Upstream reads the name as a path, in which a dot must be escaped. The name as it stands is the second choice.
            let literal = JsonPath(vec![Step::Field(name.to_owned())]);
            let path = JsonPath::read(&format!(".{name}"), self.steps);
            return Some(Step::Union(path.into_iter().chain([literal]).collect()));
        }
        if inside == "*" {
            return Some(Step::All);
        }
        let parts: Vec<&str> = inside.split(':').map(str::trim).collect();
        let number = |at: usize, absent: i64| match parts.get(at) {
            None | Some(&"") => Some(absent),
            Some(text) => text.parse().ok(),
        };
        let to = if parts.len() > 1 { Some(number(1, i64::MAX)?) } else { None };
        Some(Step::Elements(number(0, 0)?, to, number(2, 1)?))
    }

    /// A string in quotes, with backslash escapes.
    fn quoted(&mut self, quote: char) -> Option<String> {
        let (mut text, mut letters) = (String::new(), self.rest[1..].chars());
        loop {
            text.push(match letters.next()? {
                '\\' => match letters.next()? {
                    'n' => '\n',
                    'r' => '\r',
                    't' => '\t',
                    other => other,
                },
                letter if letter == quote => break,
                letter => letter,
            });
        }
        self.rest = letters.as_str();
        Some(text)
    }

    fn operand(&mut self) -> Option<Operand> {
        self.rest = self.rest.trim_start();
        let operand = if let Some(quote) = self.rest.chars().next().filter(|letter| matches!(letter, '"' | '\'')) {
            Operand::Literal(self.quoted(quote)?.into())
        } else if self.rest.starts_with(['@', '$', '.', '[']) {
            Operand::Path(self.path(|letter| " )=!<>".contains(letter))?)
        } else {
            let end = self.rest.find([' ', ')', '=', '!', '<', '>'])?;
            let (word, rest) = self.rest.split_at(end);
            self.rest = rest;
            Operand::Literal(match word {
                "true" => true.into(),
                "false" => false.into(),
                word => word.parse().map(Value::Int).or_else(|_| word.parse().map(Value::Float)).ok()?,
            })
        };
        self.rest = self.rest.trim_start();
        Some(operand)
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::json;

    use super::*;

    #[test]
    fn paths_lead_to_the_first_value_that_they_mean() {
        let value = json::decode_value(
            br#"{"spec":{"n":3,"a.b":"dotted"},"list":[{"t":"A","s":1},{"t":"B","s":2}],"status":{"conditions":[
                {"type":"Synced","status":"False"},{"type":"Ready","status":"True"}]}}"#,
        )
        .unwrap();
        let kind = fairlead_api::gvk::GroupVersionKind::of("a.b", "v1", "Foo");
        let object = Object { kind, fields: value.as_map().unwrap().clone() };
        for (path, found) in [
            (".kind", Some("\"Foo\"")),
            (".apiVersion", Some("\"a.b/v1\"")),
            (".list[].t", Some("\"A\"")),
            (".list[1, 0].t", Some("\"B\"")),
            (".list[9223372036854775807]", None),
            (".spec['x','n']", Some("3")),
            (".spec['a\\.b']", Some("\"dotted\"")),
            (".list[?(.t=='B')].s", Some("2")),
            (".list[?(@.t!=\"\\\"\")].s", Some("1")),
            (".spec.n", Some("3")),
            (".spec['a.b']", Some("\"dotted\"")),
            (".spec.a\\.b", Some("\"dotted\"")),
            (".status.conditions[?(@.type==\"Ready\")].status", Some("\"True\"")),
            (".status.conditions[?(@.type == 'Nothing')].status", None),
            (".list[?(@.s > 1)].t", Some("\"B\"")),
            (".list[0].t", Some("\"A\"")),
            (".list[-1].t", Some("\"B\"")),
            (".list[1:].t", Some("\"B\"")),
            (".list[*].s", Some("1")),
            (
                "..status",
                Some(
                    "{\"conditions\":[{\"status\":\"False\",\"type\":\"Synced\"},{\"status\":\"True\",\"type\":\"Ready\"}]}",
                ),
            ),
            (".nothing.at.all", None),
        ] {
            let path_read = JsonPath::new(path).unwrap_or_else(|| panic!("{path}"));
            let shown = path_read.first_in(&object).map(|value| fairlead_api::json::to_string(&value));
            assert_eq!(shown.as_deref(), found, "{path}");
        }
        assert!(JsonPath::new(".a[").is_none() && JsonPath::new(".a[x]").is_none());
    }

    #[test]
    fn parsing_and_evaluation_are_bounded() {
        assert!(JsonPath::new(&format!(".a{}", "[?(@".repeat(100_000))).is_none());
        let deep = json::decode_value(format!("{}{}", "[".repeat(90), "]".repeat(90)).as_bytes()).unwrap();
        let path = JsonPath::new(&format!("{}.missing", "[0,0]".repeat(80))).unwrap();
        assert_eq!(Search(Cell::new(VISITS_MAX)).first(&path.0, &deep), None);
    }
}
