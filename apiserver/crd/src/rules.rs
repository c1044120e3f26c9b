//! The rules in CEL that a schema has, and whether objects keep them.
//!
//! Promises: rules are read once a definition; all rules of an object share one budget; a rule about a change sees the old value
//! where one can be found, and is passed over where not, unless it says that it can do without.
//! Source: apiextensions-apiserver `pkg/apiserver/schema/cel/{validation,compilation}.go`.

use std::collections::BTreeMap;

use fairlead_api::field::{Error, Path};
use fairlead_api::object::{Map, Value as Json};
use fairlead_api::text::quote;
use fairlead_cel::{CALL_COST_MAX, COST_MAX, Error as Failure, Meter, Outcome, Shape, Value};

use crate::correlate::Pair;
use crate::rule::Rule;
use crate::schema::{Others, Schema};

const MESSAGE_BYTES_MAX: usize = 5 * 1024;
const OUT_OF_BUDGET: &str =
    "validation failed due to running out of cost budget, no further validation rules will be run";

/// The rules of a schema and of all within it.
#[derive(Debug)]
pub(crate) struct Rules {
    rules: Vec<Rule>,
    /// What the rules know of the value; none where there are no rules.
    shape: Option<Shape>,
    properties: BTreeMap<String, Rules>,
    others: Option<Box<Rules>>,
    items: Option<Box<Rules>>,
}

impl Rules {
    /// Those of a structural schema; `None` if it has none.
    pub(crate) fn new(schema: &Map, is_resource: bool) -> Option<Rules> {
        let is_resource = is_resource || schema.get("x-kubernetes-embedded-resource") == Some(&Json::Bool(true));
        let within = |name: &str| Rules::new(schema.get(name)?.as_map()?, false).map(Box::new);
        let properties = schema.get("properties").and_then(Json::as_map).into_iter().flat_map(Map::iter);
        let properties: BTreeMap<_, _> = properties
            .filter_map(|(name, property)| Some((name.to_owned(), Rules::new(property.as_map()?, false)?)))
            .collect();
        let texts = schema.get("x-kubernetes-validations").and_then(Json::as_list).unwrap_or_default();
        let shape = (!texts.is_empty()).then(|| Shape::new(schema, "self", is_resource));
        let rules = shape
            .iter()
            .flat_map(|shape| texts.iter().filter_map(|text| Some(Rule::new(text.as_map()?, schema, shape))));
        let rules = Rules {
            rules: rules.collect(),
            others: within("additionalProperties"),
            items: within("items"),
            properties,
            shape,
        };
        let is_empty =
            rules.rules.is_empty() && rules.properties.is_empty() && rules.others.is_none() && rules.items.is_none();
        (!is_empty).then_some(rules)
    }

    /// Complains of what breaks a rule.
    pub(crate) fn judge(&self, path: &Path, seen: Seen<'_>, schema: &Schema) -> Vec<Error> {
        let mut judge = Judge { errors: Vec::new(), left: COST_MAX };
        // The last complaint says that the budget is spent.
        let _ended = judge.value(self, path, seen, schema);
        judge.errors
    }
}

/// A value under judgement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Seen<'v> {
    pub(crate) new: &'v Json,
    /// What it was, if that can be told.
    pub(crate) old: Option<&'v Json>,
    /// Both as expressions see a whole resource.
    pub(crate) whole: Option<Whole<'v>>,
    /// What lets pass what has not changed: the value and its past, or those of the nearest one around it that has one.
    pub(crate) pair: Option<Pair<'v>>,
    pub(crate) around: Option<Pair<'v>>,
}

/// A resource with kind and version, and what it was.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Whole<'v> {
    pub(crate) new: &'v fairlead_api::object::Object,
    pub(crate) old: Option<&'v fairlead_api::object::Object>,
}

impl<'v> Seen<'v> {
    /// A part of it.
    fn part(self, new: &'v Json, old: Option<&'v Json>, pair: Option<Pair<'v>>) -> Seen<'v> {
        match self.pair {
            None => Seen { new, old, whole: None, pair: None, around: self.around },
            around => Seen { new, old, whole: None, pair, around },
        }
    }

    fn has_not_changed(self) -> bool {
        self.pair.or(self.around).is_some_and(Pair::is_same)
    }
}

struct Judge {
    errors: Vec<Error>,
    /// What rules may still cost.
    left: u64,
}

/// The budget is spent.
struct Spent;

impl Judge {
    fn value(&mut self, rules: &Rules, path: &Path, seen: Seen<'_>, schema: &Schema) -> Result<(), Spent> {
        if *seen.new == Json::Null {
            return Ok(());
        }
        if let Some(shape) = &rules.shape {
            self.rules(rules, path, seen, schema, shape)?;
        }
        match seen.new {
            Json::List(elements) => {
                let Some((within, items)) = rules.items.as_ref().zip(schema.items.as_deref()) else { return Ok(()) };
                let pair = seen.old.map(|old| Pair { new: seen.new, old, schema }.elements());
                for (at, element) in elements.iter().enumerate() {
                    let pair = pair.as_ref().and_then(|pair| pair.get(at));
                    let part = seen.part(element, pair.map(|pair| pair.old), pair.filter(|_| seen.pair.is_some()));
                    self.value(within, &path.index(at), part, items)?;
                }
            }
            Json::Map(fields) => {
                let old = seen.old.and_then(Json::as_map);
                for (name, value) in fields.iter() {
                    let (within, path, schema) = match (rules.properties.get(name), &rules.others, &schema.others) {
                        (Some(within), ..) => (within, path.child(name), schema.properties.get(name)),
                        (None, Some(within), Others::Of(others)) if !schema.properties.contains_key(name) => {
                            (&**within, path.key(name), Some(&**others))
                        }
                        _ => continue,
                    };
                    let Some(schema) = schema else { continue };
                    let pair = seen.pair.and_then(|pair| pair.field(name));
                    self.value(within, &path, seen.part(value, old.and_then(|old| old.get(name)), pair), schema)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn rules(
        &mut self,
        rules: &Rules,
        path: &Path,
        seen: Seen<'_>,
        schema: &Schema,
        shape: &Shape,
    ) -> Result<(), Spent> {
        let (new, old) = match seen.whole {
            Some(whole) => {
                (Ok(Value::resource(whole.new, shape)), whole.old.map(|old| Ok(Value::resource(old, shape))))
            }
            None => (Value::read(seen.new, shape), seen.old.map(|old| Value::read(old, shape))),
        };
        for rule in &rules.rules {
            let program = match &rule.program {
                Ok(program) => program,
                Err(said) => {
                    self.errors.push(Error::invalid(path, schema.kind.as_str(), format!("rule compile error: {said}")));
                    continue;
                }
            };
            if rule.is_about_change && old.is_none() && !rule.needs_no_old {
                continue;
            }
            let variables = |at: usize| match (at, rule.needs_no_old) {
                (0, _) => new.clone(),
                (_, false) => old.clone().unwrap_or_else(|| Err(Failure::new("no such attribute(s): oldSelf"))),
                (_, true) => old.clone().map_or(Ok(Value::Optional(None)), |old| old.map(Value::some)),
            };
            let mut meter = Meter::new(CALL_COST_MAX);
            let outcome = program.run_with(&variables, &mut meter);
            self.pay(&meter, path, schema)?;
            match outcome {
                Ok(Value::Bool(true)) => {}
                Ok(_) => self.broken(rule, path, seen, schema, &variables)?,
                Err(failure) => self.failed(rule, path, schema, &failure)?,
            }
        }
        Ok(())
    }

    fn pay(&mut self, meter: &Meter, path: &Path, schema: &Schema) -> Result<(), Spent> {
        match self.left.checked_sub(meter.spent()) {
            Some(left) => {
                self.left = left;
                Ok(())
            }
            None => {
                self.errors.push(Error::invalid(path, schema.kind.as_str(), OUT_OF_BUDGET));
                Err(Spent)
            }
        }
    }

    fn failed(&mut self, rule: &Rule, path: &Path, schema: &Schema, failure: &Failure) -> Result<(), Spent> {
        let (said, shown) = (failure.to_string(), rule.shown());
        let detail = match failure {
            Failure::Exceeded => {
                format!(
                    "'{said}': no further validation rules will be run due to call cost exceeds limit for rule: {shown}"
                )
            }
            _ if said.starts_with("no such overload") => format!(
                "'{said}': call arguments did not match a supported operator, function or macro signature for rule: {shown}"
            ),
            _ => format!("{said} evaluating rule: {shown}"),
        };
        self.errors.push(Error::invalid(path, schema.kind.as_str(), detail));
        if *failure == Failure::Exceeded { Err(Spent) } else { Ok(()) }
    }

    /// Says that a rule is broken, unless nothing has changed since it was not enforced.
    fn broken<'a>(
        &mut self,
        rule: &Rule,
        path: &Path,
        seen: Seen<'_>,
        schema: &Schema,
        variables: &dyn Fn(usize) -> Outcome<'a>,
    ) -> Result<(), Spent> {
        if !rule.is_about_change && seen.has_not_changed() {
            return Ok(());
        }
        let place = match rule.field.is_empty() {
            true => path.clone(),
            false => path.child(&rule.field),
        };
        let detail = match self.message(rule, variables) {
            Ok(said) => said.unwrap_or_else(|| rule.said()),
            Err(said) => {
                self.errors.push(Error::invalid(&place, schema.kind.as_str(), said));
                return Err(Spent);
            }
        };
        let value = || (!matches!(schema.kind.as_str(), "object" | "array")).then(|| seen.new.clone());
        self.errors.push(match rule.reason.as_str() {
            "FieldValueForbidden" => Error::forbidden(&place, detail),
            "FieldValueRequired" => Error::required(&place, detail),
            // Duplicates say nothing but what is there twice.
            "FieldValueDuplicate" => {
                Error { bad_value: value().as_ref().map(fairlead_api::field::shown), ..Error::duplicate(&place, "") }
            }
            _ => Error {
                bad_value: value().as_ref().map(fairlead_api::field::shown),
                ..Error::invalid(&place, "", detail)
            },
        });
        Ok(())
    }

    /// What the rule's own expression says; nothing if it says nothing of use, an error if it has taken too much.
    fn message<'a>(&mut self, rule: &Rule, variables: &dyn Fn(usize) -> Outcome<'a>) -> Result<Option<String>, String> {
        let Some(program) = &rule.message_program else { return Ok(None) };
        let mut meter = Meter::new(CALL_COST_MAX);
        let outcome = program.run_with(variables, &mut meter);
        let Some(left) = self.left.checked_sub(meter.spent()) else {
            let said = "messageExpression evaluation failed due to running out of cost budget, no further validation rules will be run";
            return Err(said.to_owned());
        };
        self.left = left;
        match outcome {
            Err(Failure::Exceeded) => {
                let said =
                    "no further validation rules will be run due to call cost exceeds limit for messageExpression:";
                Err(format!("{said} {}", quote(&rule.message_expression)))
            }
            outcome => {
                let said = outcome.ok().and_then(|value| value.as_str().map(|text| text.trim().to_owned()));
                Ok(said.filter(|said| !said.is_empty() && said.len() <= MESSAGE_BYTES_MAX && !said.contains('\n')))
            }
        }
    }
}
