//! Running programs.
//!
//! Promises: `&&`, `||` and folds take errors as CEL has them: what the other side decides, decides; every step is paid for
//! before or as it is made, so that a meter ends every run.
//! Source: cel-go `interpreter/{interpretable,attributes,runtimecost}.go`.

use std::collections::BTreeMap;

use crate::code::{Code, Fold};
use crate::cost::{LIST_COST, MAP_COST, STRUCT_COST, actual};
use crate::meter::Meter;
use crate::value::{Error, Key, List, Map, NO_OVERLOAD, Outcome, Value};

struct Run<'r, 'a> {
    variables: &'r dyn Fn(usize) -> Outcome<'a>,
    /// What folds gather and go over; what is gathered may be an error for a while.
    locals: Vec<Outcome<'a>>,
    meter: &'r mut Meter,
}

pub(crate) fn run<'a>(code: &Code, variables: &dyn Fn(usize) -> Outcome<'a>, meter: &mut Meter) -> Outcome<'a> {
    Run { variables, locals: Vec::new(), meter }.code(code)
}

/// Whether it is read off variables alone, for which upstream reckons less.
fn is_path(code: &Code) -> bool {
    matches!(
        code,
        Code::Variable(_) | Code::Local(_) | Code::Select(..) | Code::Call { id: "index_list" | "index_map", .. }
    )
}

impl<'a> Run<'_, 'a> {
    fn code(&mut self, code: &Code) -> Outcome<'a> {
        match code {
            Code::Constant(value) => Ok(value.clone()),
            Code::Variable(at) => {
                self.meter.spend(1)?;
                (self.variables)(*at)
            }
            Code::Local(at) => {
                self.meter.spend(1)?;
                self.locals[*at].clone()
            }
            Code::Select(operand, field) => {
                let of = self.code(operand)?;
                self.meter.spend(if is_path(operand) { 1 } else { 2 })?;
                self.field(&of, field)?.unwrap_or_else(|| Err(missing(&of, field)))
            }
            Code::Has(operand, field) => {
                let of = self.code(operand)?;
                if let Value::Optional(None) = of {
                    return Ok(Value::Bool(false));
                }
                // A value that is not as its schema says is there all the same.
                self.field(&of, field).map(|found| Value::Bool(found.is_some()))
            }
            Code::OptionalSelect(operand, field) => {
                let of = self.code(operand)?;
                self.meter.spend(1)?;
                match self.field(&of, field)? {
                    None => Ok(Value::Optional(None)),
                    Some(found) => {
                        found.map(|found| if matches!(found, Value::Optional(_)) { found } else { Value::some(found) })
                    }
                }
            }
            Code::And(both) => self.logical(both, false),
            Code::Or(both) => self.logical(both, true),
            Code::Conditional(all) => {
                let [condition, yes, no] = &**all;
                let condition = self.code(condition)?.as_bool().ok_or_else(Error::overload)?;
                self.code(if condition { yes } else { no })
            }
            Code::NotFalse(of) => {
                let value = self.code(of);
                self.meter.spend(1)?;
                Ok(Value::Bool(!matches!(value, Ok(Value::Bool(false)))))
            }
            Code::OptionalOr(both, unwraps) => match self.code(&both[0])? {
                Value::Optional(None) => self.code(&both[1]),
                Value::Optional(Some(value)) if *unwraps => Ok((*value).clone()),
                value @ Value::Optional(_) => Ok(value),
                _ => Err(Error::overload()),
            },
            Code::Call { function, id, args } => self.call(function.name, function.native, id, args),
            Code::Match { function, id, matcher, args } => {
                self.call(function, |values| crate::library::regex::call(function, matcher, values), id, args)
            }
            Code::List(elements) => self.list(elements),
            Code::Map(entries) => self.map(entries),
            Code::Struct(of, fields) => {
                let mut made = BTreeMap::new();
                for (name, code, is_optional) in fields {
                    if let Some(value) = self.element(code, *is_optional)? {
                        made.insert(Key::String(crate::value::Text::Shared(name.as_str().into())), value);
                    }
                }
                self.meter.spend(STRUCT_COST)?;
                Ok(Value::Struct(of.clone(), Map::made(made)))
            }
            Code::Fold(fold) => self.fold(fold),
        }
    }

    /// A field's value; `None` if it is not there.
    fn field(&mut self, of: &Value<'a>, field: &str) -> Result<Option<Outcome<'a>>, Error> {
        match of {
            Value::Map(map) | Value::Struct(_, map) => Ok(map.field(field)),
            Value::Fields(fields) => Ok(fields.field(field, self.meter)),
            Value::Optional(None) => Ok(Some(Ok(Value::Optional(None)))),
            Value::Optional(Some(value)) => {
                let found = self.field(value, field)?;
                Ok(Some(found.map_or(Ok(Value::Optional(None)), |found| found.map(Value::some))))
            }
            _ => Err(Error::overload()),
        }
    }

    /// `decisive` on one side decides, even if the other one fails.
    fn logical(&mut self, both: &[Code; 2], decisive: bool) -> Outcome<'a> {
        let left = self.truth(&both[0])?;
        if left == Ok(decisive) {
            return Ok(Value::Bool(decisive));
        }
        let right = self.truth(&both[1])?;
        if right == Ok(decisive) {
            return Ok(Value::Bool(decisive));
        }
        left.and(right).map(Value::Bool)
    }

    /// The outer error ends the run, the inner one may not matter.
    fn truth(&mut self, code: &Code) -> Result<Result<bool, Error>, Error> {
        match self.code(code) {
            Ok(Value::Bool(truth)) => Ok(Ok(truth)),
            Ok(_) => Ok(Err(Error::overload())),
            Err(error @ Error::Said(_)) => Ok(Err(error)),
            Err(error) => Err(error),
        }
    }

    fn call(
        &mut self,
        name: &str,
        native: impl FnOnce(&mut [Value<'a>]) -> Outcome<'a>,
        id: &str,
        args: &[Code],
    ) -> Outcome<'a> {
        if let ([Code::Local(at), more], "_+_") = (args, name)
            && let Ok(Value::List(_)) = &self.locals[*at]
            && let Code::List(more) = more
            && let [(element, false)] = &more[..]
        {
            return self.gather(*at, element);
        }
        let mut values = Vec::with_capacity(args.len());
        for arg in args {
            values.push(self.code(arg)?);
        }
        if id != "in_constants" && id != "join" {
            self.meter.spend(actual::call(id, &values))?;
        }
        let shown =
            (!name.starts_with(['_', '@', '!', '-'])).then(|| values.iter().map(Value::type_name).collect::<Vec<_>>());
        let value = native(&mut values).map_err(|error| match (&error, shown) {
            (Error::Said(said), Some(shown)) if **said == *NO_OVERLOAD => {
                Error::new(format!("{NO_OVERLOAD}: {name}({})", shown.join(", ")))
            }
            _ => error,
        })?;
        if id == "join" {
            self.meter.spend(actual::joined(&value))?;
        }
        Ok(value)
    }

    /// Adds an element to what a fold gathers, without a copy of what is there.
    fn gather(&mut self, at: usize, element: &Code) -> Outcome<'a> {
        self.meter.spend(1)?;
        let element = self.code(element)?;
        self.meter.spend(LIST_COST + 1)?;
        match std::mem::replace(&mut self.locals[at], Ok(Value::Null))? {
            Value::List(list) => list.joined(&List::made(vec![element])).map(Value::List),
            _ => Err(Error::overload()),
        }
    }

    fn element(&mut self, code: &Code, is_optional: bool) -> Result<Option<Value<'a>>, Error> {
        match (self.code(code)?, is_optional) {
            (Value::Optional(value), true) => Ok(value.map(|value| (*value).clone())),
            (_, true) => Err(Error::new("cannot initialize optional entry from non-optional value")),
            (value, false) => Ok(Some(value)),
        }
    }

    fn list(&mut self, elements: &[(Code, bool)]) -> Outcome<'a> {
        let mut made = Vec::with_capacity(elements.len());
        for (code, is_optional) in elements {
            made.extend(self.element(code, *is_optional)?);
        }
        self.meter.spend(LIST_COST)?;
        Ok(Value::list(made))
    }

    fn map(&mut self, entries: &[(Code, Code, bool)]) -> Outcome<'a> {
        let mut made = BTreeMap::new();
        for (key, value, is_optional) in entries {
            let key = self.code(key)?;
            let key = Key::new(&key).ok_or_else(|| Error::new(format!("unsupported key type: {}", key.type_name())))?;
            if let Some(value) = self.element(value, *is_optional)?
                && made.insert(key.clone(), value).is_some()
            {
                return Err(Error::new(format!("Failed with repeated key \"{}\"", key.value().shown())));
            }
        }
        self.meter.spend(MAP_COST)?;
        Ok(Value::Map(Map::made(made)))
    }

    fn fold(&mut self, fold: &Fold) -> Outcome<'a> {
        let range = self.code(&fold.range)?;
        let init = self.code(&fold.init)?;
        let outer = self.locals.len();
        self.locals.push(Ok(init));
        let folded = self.steps(fold, &range, outer);
        self.locals.truncate(outer + 1);
        let result = folded.and_then(|()| self.code(&fold.result));
        self.locals.truncate(outer);
        result
    }

    fn steps(&mut self, fold: &Fold, range: &Value<'a>, accu: usize) -> Result<(), Error> {
        let keys = match range {
            Value::Map(map) => map.keys(),
            Value::List(_) => Vec::new(),
            _ => return Err(Error::new(format!("got '{}', expected iterable type", range.type_name()))),
        };
        for at in 0.. {
            let both = match range {
                Value::List(list) => list.get(at).map(|element| match fold.vars {
                    1 => [element, Ok(Value::Null)],
                    _ => [Ok(Value::Int(i64::try_from(at).unwrap_or(i64::MAX))), element],
                }),
                Value::Map(map) => keys.get(at).map(|key| {
                    let value = if fold.vars > 1 { map.get(key) } else { None };
                    [Ok(key.value()), value.unwrap_or(Ok(Value::Null))]
                }),
                _ => None,
            };
            let Some(both) = both else { break };
            self.locals.truncate(accu + 1);
            self.locals.extend(both.into_iter().take(fold.vars));
            if self.code(&fold.condition)?.as_bool() != Some(true) {
                break;
            }
            let next = match self.code(&fold.step) {
                Err(error @ (Error::Exceeded | Error::Undecided(_))) => return Err(error),
                next => next,
            };
            self.locals[accu] = next;
        }
        Ok(())
    }
}

fn missing(of: &Value<'_>, field: &str) -> Error {
    match of {
        Value::Struct(..) => Error::new(format!("no such field '{field}'")),
        _ => Error::new(format!("no such key: {field}")),
    }
}
