//! What definitions are asked beside what `fairlead_kinds` asks: that their rules can be read and afforded, and that what
//! stands for absent fields is as the schema wants it.
//!
//! Source: apiextensions-apiserver `pkg/apis/apiextensions/validation/{validation,cel_validation}.go`,
//! `pkg/apiserver/schema/defaulting/validation.go`.

use fairlead_api::field::{Error, Path};
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::time::Instant;
use fairlead_cel::Shape;
use fairlead_kinds::check::{Cursor, internal};
use fairlead_kinds::{Errors, Judge, definition_schemas};

use crate::life;
use crate::rule::Rule;
use crate::rules::{Rules, Seen};
use crate::schema::Schema;
use crate::{embedded, prune, validate};

const RULE: &str = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1beta1.ValidationRule";
const RULES: &str = "x-kubernetes-validations";

/// What a rule may cost at most, and all of a schema.
const RULE_COST_MAX: u64 = 10_000_000;
const SCHEMA_COST_MAX: u64 = 100_000_000;
/// How many rules are blamed when all together cost too much.
const BLAMED_MAX: usize = 4;

/// Judges definitions.
#[derive(Debug)]
pub struct Definitions;

impl Judge for Definitions {
    fn judge(&self, object: &Object, old: Option<&Object>, errors: &mut Errors) {
        let schemas =
            |of: &Object| definition_schemas(of).iter().map(|schema| schema.value().clone()).collect::<Vec<_>>();
        // What was taken once is taken again.
        if errors.is_empty() && old.is_none_or(|old| schemas(object) != schemas(old)) {
            *errors = judge(object, old);
        }
    }

    fn prepare_end(&self, object: &mut Object, now: Instant) {
        life::end(object, now);
    }
}

/// Complains of defaults, and of rules if those are good.
fn judge(definition: &Object, old: Option<&Object>) -> Errors {
    let (schemas, before) = (definition_schemas(definition), old.map(definition_schemas).unwrap_or_default());
    let mut errors = Errors::new();
    for schema in &schemas {
        let Some(map) = schema.map() else { continue };
        let first = errors.len();
        defaults(schema, map, true, false, &mut errors);
        if errors.len() > first {
            continue;
        }
        let is_known = before.iter().any(|before| before.value() == schema.value());
        let mut costs = Costs { total: 0, rules: Vec::new(), tells_each: !is_known };
        let scope = Scope { count: Some(1), is_correlated: None };
        rules(schema, map, true, &scope, &mut costs, &mut errors);
        if costs.total > SCHEMA_COST_MAX {
            costs.rules.sort_by_key(|(cost, _)| std::cmp::Reverse(*cost));
            let said = "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
            errors.extend(costs.rules.iter().take(BLAMED_MAX).map(|(_, path)| Error::forbidden(path, said)));
            let what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
            errors.push(Error::forbidden(schema.path(), too_much(what, costs.total, SCHEMA_COST_MAX)));
        }
    }
    errors
}

/// Where in a schema a rule stands.
#[derive(Clone, Debug)]
struct Scope {
    /// How often a value can be there; `None` where only the size of a request bounds it.
    count: Option<u64>,
    /// The list whose elements have no past.
    is_correlated: Option<Path>,
}

struct Costs {
    total: u64,
    rules: Vec<(u64, Path)>,
    /// Whether each rule has a bound of its own: not in a schema that is stored already.
    tells_each: bool,
}

impl Costs {
    fn add(&mut self, what: &str, cost: u64, path: &Path, errors: &mut Errors) {
        if self.tells_each && cost > RULE_COST_MAX {
            errors.push(Error::forbidden(path, too_much(what, cost, RULE_COST_MAX)));
        }
        self.total = self.total.saturating_add(cost);
        if cost >= SCHEMA_COST_MAX / 100 {
            self.rules.push((cost, path.clone()));
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "it is told to people, in one digit")]
fn too_much(what: &str, cost: u64, limit: u64) -> String {
    let factor = match cost as f64 / limit as f64 {
        factor if factor > 100.0 => "more than 100x".to_owned(),
        factor if factor < 1.5 => format!("{factor:.6}x"),
        factor => format!("{factor:.1}x"),
    };
    format!(
        "{what} exceeds budget by factor of {factor} (try simplifying the rule, or adding maxItems, maxProperties, and \
         maxLength where arrays, maps, and strings are declared)"
    )
}

fn rules(at: &Cursor<'_>, schema: &Map, is_root: bool, scope: &Scope, costs: &mut Costs, errors: &mut Errors) {
    let own = at.get(RULES);
    if !own.is_empty() {
        let is_resource = is_root || schema.get("x-kubernetes-embedded-resource") == Some(&Value::Bool(true));
        let shape = Shape::new(schema, "self", is_resource);
        for rule in own.items() {
            let Some(text) = rule.map() else { continue };
            one(&rule, &Rule::new(text, schema, &shape), &shape, scope, costs, errors);
        }
    }
    let bound =
        |name: &str| schema.get(name).and_then(Value::as_int).map(|most| u64::try_from(most).unwrap_or_default());
    let kind = schema.text("type").unwrap_or_default();
    let others = schema.get("additionalProperties");
    let most = match kind {
        "object" if others.is_some() => bound("maxProperties"),
        "array" => bound("maxItems"),
        _ => Some(1),
    };
    let count = scope.count.zip(most).map(|(count, most)| count.saturating_mul(most));
    let has_no_past = kind == "array" && schema.text("x-kubernetes-list-type") != Some("map");
    let is_correlated = scope.is_correlated.clone().or_else(|| has_no_past.then(|| at.path().clone()));
    let scope = Scope { count, is_correlated };
    for name in ["items", "additionalProperties"] {
        let within = at.get(name);
        if let Some(schema) = within.map() {
            rules(&within, schema, false, &scope, costs, errors);
        }
    }
    let properties = at.get("properties");
    for (name, property) in properties.entries() {
        if let Some(schema) = properties.key(name).map() {
            rules(&property, schema, false, &scope, costs, errors);
        }
    }
}

fn one(at: &Cursor<'_>, rule: &Rule, shape: &Shape, scope: &Scope, costs: &mut Costs, errors: &mut Errors) {
    let [text, message, optional] = ["rule", "messageExpression", "optionalOldSelf"].map(|name| at.get(name));
    let shown = || internal::shown(RULE, at);
    match &rule.program {
        Err(said) => errors.push(Error::invalid(text.path(), shown(), said.as_str())),
        Ok(program) => {
            let count = scope.count.unwrap_or_else(|| shape.cardinality_max());
            let cost = program.cost_max(shape).saturating_mul(count);
            costs.add("estimated rule cost", cost, text.path(), errors);
        }
    }
    if let Some(said) = &rule.message_problem {
        errors.push(Error::invalid(message.path(), shown(), said.as_str()));
    }
    if let Some(program) = &rule.message_program {
        costs.add("estimated messageExpression cost", program.cost_max(shape), message.path(), errors);
    }
    match &scope.is_correlated {
        Some(path) if rule.is_about_change => {
            let said = format!("oldSelf cannot be used on the uncorrelatable portion of the schema within {path}");
            text.invalid(errors, said);
        }
        _ if !rule.is_about_change && optional.is_present() => {
            optional.invalid(errors, "may not be set if oldSelf is not used in rule");
        }
        _ => {}
    }
}

/// Complains of what stands for absent fields, if it would not be taken itself.
fn defaults(at: &Cursor<'_>, schema: &Map, is_root: bool, in_metadata: bool, errors: &mut Errors) {
    let is_resource = is_root || schema.get("x-kubernetes-embedded-resource") == Some(&Value::Bool(true));
    let in_metadata = in_metadata && !is_resource;
    if schema.get("default").is_some() {
        default(at, schema, in_metadata, errors);
    }
    let items = at.get("items");
    if let Some(schema) = items.map() {
        defaults(&items, schema, false, in_metadata, errors);
    }
    let properties = at.get("properties");
    for (name, property) in properties.entries() {
        if let Some(schema) = properties.key(name).map() {
            let is_own = is_resource && matches!(name, "apiVersion" | "kind" | "metadata");
            defaults(&property, schema, false, in_metadata || is_own, errors);
        }
    }
}

fn default(at: &Cursor<'_>, map: &Map, in_metadata: bool, errors: &mut Errors) {
    let (schema, path) = (Schema::new(map), at.get("default").path().clone());
    let Some(value) = schema.default.clone() else { return };
    if let (Value::Map(fields), false) = (&value, in_metadata) {
        let (mut pruned, mut unknown) = (fields.clone(), Vec::new());
        if !prune::prune(&mut pruned, &schema).is_empty() {
            errors.push(Error::invalid(&path, value.clone(), "must not have unknown fields"));
        }
        if let Err(error) = prune::coerce(&path, &mut pruned, &schema, false, &mut unknown) {
            errors.push(error);
            return;
        }
    }
    let mut own = Errors::new();
    embedded::judge(&path, &value, &schema, &mut own);
    if own.is_empty() {
        own = validate::value(&path, &value, &schema, None).into();
    }
    if let Some(rules) = Rules::new(map, false).filter(|_| own.is_empty()) {
        let seen = Seen { new: &value, old: Some(&value), whole: None, pair: None, around: None };
        own = rules.judge(&path, seen, &schema).into();
        if own.is_empty() {
            own = rules.judge(&path, Seen { old: None, ..seen }, &schema).into();
        }
    }
    errors.extend(own);
}
