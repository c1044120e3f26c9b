//! LimitRange: how much a pod, a container or a claim of a namespace may ask for, and what it asks for when it does not say.
//!
//! Does not name those without a name, as upstream does.
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`ValidateLimitRange`), `pkg/apis/core/v1/defaults.go`,
//! `pkg/registry/core/limitrange/strategy.go`.

use std::collections::BTreeSet;

use fairlead_api::field::Error;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::quantity::{Format, Quantity};

use crate::check::{Cursor, names, resources};
use crate::strategy::{Context, Errors, Strategy, Writes};

/// The largest integer that still has thousandths.
const WITH_MILLI_MAX: i64 = i64::MAX / 1000;
const LISTS: [&str; 5] = ["max", "min", "default", "defaultRequest", "maxLimitRequestRatio"];

#[derive(Debug)]
pub(crate) struct LimitRange;

impl Strategy for LimitRange {
    fn writes(&self) -> Writes {
        Writes { create_on_update: true, unconditional_update: true }
    }

    fn default(&self, object: &mut Object) {
        let Some(Value::Map(spec)) = object.fields.get_mut("spec") else { return };
        for limit in spec.maps_mut("limits") {
            LISTS.iter().for_each(|list| resources::round(limit, list));
            if limit.text("type") == Some("Container") {
                // The order matters: what is filled in fills in.
                fill_in(limit, "max", "default");
                fill_in(limit, "default", "defaultRequest");
                fill_in(limit, "min", "defaultRequest");
            }
        }
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let (spec, mut errors, mut known) = (Cursor::field(object, "spec"), Errors::new(), BTreeSet::new());
        for limit in spec.get("limits").items() {
            let kind = limit.get("type");
            type_name(&kind, &mut errors);
            if !known.insert(kind.text().to_owned()) {
                kind.duplicate(&mut errors);
            }
            resource_names(&limit, &mut errors);
            let all: BTreeSet<&str> =
                LISTS.iter().flat_map(|list| amounts(&limit, list)).map(|(name, _)| name).collect();
            all.into_iter().for_each(|resource| compare(&limit, resource, &mut errors));
        }
        errors
    }
}

/// Amounts of one list for what another one does not have.
fn fill_in(limit: &mut Map, from: &str, to: &'static str) {
    let Some(Value::Map(known)) = limit.get(from).cloned() else { return };
    for (resource, amount) in known {
        let list = limit.map_entry(to);
        if list.get(&resource).is_none() {
            list.insert(resource, amount);
        }
    }
}

fn type_name(kind: &Cursor<'_>, errors: &mut Errors) {
    let problems = names::qualified(kind.text());
    let is_standard = matches!(kind.text(), "Pod" | "Container" | "PersistentVolumeClaim") || kind.text().contains('/');
    if problems.is_empty() && !is_standard {
        kind.invalid(errors, "must be a standard limit type or fully qualified");
    }
    kind.invalid_each(errors, problems);
}

/// What is in a list; pods have no defaults, whatever is written there.
fn amounts<'l>(limit: &'l Cursor<'_>, list: &str) -> impl Iterator<Item = (&'l str, &'l Value)> {
    let is_ignored = limit.value().at(&["type"]).and_then(Value::as_str) == Some("Pod") && list.starts_with("default");
    let map = limit.map().and_then(|limit| limit.get(list)?.as_map()).filter(|_| !is_ignored);
    map.into_iter().flat_map(Map::iter)
}

fn resource_names(limit: &Cursor<'_>, errors: &mut Errors) {
    let kind = limit.get("type").text().to_owned();
    for list in LISTS {
        let all = limit.get(list);
        if kind == "Pod" && list.starts_with("default") {
            if !all.is_empty() {
                all.forbidden(errors, "may not be specified when `type` is 'Pod'");
            }
            continue;
        }
        if list == "maxLimitRequestRatio"
            && kind == "PersistentVolumeClaim"
            && !["min", "max"].iter().any(|list| limit.get(list).has("storage"))
        {
            let said = "either minimum or maximum storage value is required, but neither was provided";
            limit.get("limits").required(errors, said);
        }
        for (resource, at) in all.entries() {
            if matches!(kind.as_str(), "Pod" | "Container") {
                resources::container_name(resource, &at, errors);
            } else {
                resources::name(resource, &at, errors);
            }
        }
    }
}

/// One of a resource's amounts: its list, and its name in messages.
type Bound = (&'static str, &'static str);

const MIN: Bound = ("min", "min");
const MAX: Bound = ("max", "max");
const REQUEST: Bound = ("defaultRequest", "default request");
const DEFAULT: Bound = ("default", "default");
const DEFAULT_LIMIT: Bound = ("default", "default limit");

/// The first amount must not exceed the second. The error is reported at the third, with the value of the fourth.
const ORDERED: [[Bound; 4]; 6] = [
    [MIN, MAX, MIN, MIN],
    [MIN, REQUEST, REQUEST, REQUEST],
    [REQUEST, MAX, REQUEST, REQUEST],
    [REQUEST, DEFAULT_LIMIT, REQUEST, REQUEST],
    [MIN, DEFAULT, DEFAULT, MIN],
    [DEFAULT, MAX, DEFAULT, MAX],
];

/// Whether the amounts of one resource go together.
fn compare(limit: &Cursor<'_>, resource: &str, errors: &mut Errors) {
    const RATIO: &str = "maxLimitRequestRatio";
    let amount = |list: &str| {
        amounts(limit, list).find(|(name, _)| *name == resource).and_then(|(_, each)| resources::quantity(each))
    };
    let error = |list: &str, shown: &str, message: String| {
        Some(Error::invalid(&limit.path().child(list).key(resource), amount(shown)?.to_string(), message))
    };
    let disorder = |[(lower, lower_name), (upper, upper_name), (at, _), (shown, _)]: [Bound; 4]| {
        let (low, high) = amount(lower).zip(amount(upper)).filter(|(low, high)| low > high)?;
        error(at, shown, format!("{lower_name} value {low} is greater than {upper_name} value {high}"))
    };
    let ratio_too_low = || {
        let ratio = amount(RATIO).filter(|ratio| *ratio < Quantity::from_i64(1, Format::DecimalSi))?;
        error(RATIO, RATIO, format!("ratio {ratio} is less than 1"))
    };
    let ratio_too_high = || {
        let ratio = amount(RATIO)?;
        let most = beyond(&ratio, &amount(MIN.0)?, &amount(MAX.0)?)?;
        error(RATIO, RATIO, format!("ratio {ratio} is greater than max/min = {}", fixed(most)))
    };
    let overcommitted = || {
        let defaults = amount(DEFAULT.0).zip(amount(REQUEST.0));
        let (default, request) = defaults.filter(|(a, b)| a != b && !resources::allows_overcommit(resource))?;
        let message = format!("default value {default} must equal to defaultRequest value {request} in {resource}");
        error(REQUEST.0, REQUEST.0, message)
    };
    errors.extend(
        ORDERED.map(disorder).into_iter().chain([ratio_too_low(), ratio_too_high(), overcommitted()]).flatten(),
    );
}

/// The ratio that the limits themselves allow, if the given one is beyond it.
fn beyond(ratio: &Quantity, min: &Quantity, max: &Quantity) -> Option<f64> {
    let is_small = [ratio, min, max].iter().all(|each| each.value() < WITH_MILLI_MAX);
    let (ratio, min, max) = match is_small {
        true => (ratio.milli_value() as f64 / 1000.0, min.milli_value(), max.milli_value()),
        false => (ratio.value() as f64, min.value(), max.value()),
    };
    let most = max as f64 / min as f64;
    (ratio > most).then_some(most)
}

/// Go's `%f`.
fn fixed(number: f64) -> String {
    match number {
        number if number.is_infinite() => if number > 0.0 { "+Inf" } else { "-Inf" }.to_owned(),
        number => format!("{number:.6}"),
    }
}

#[cfg(test)]
mod tests {
    use crate::check::testing::{each_change_is_refused, each_is_defaulted, each_is_refused};
    use crate::strategy::Part;

    const GOOD: &str = "
apiVersion: v1
kind: LimitRange
metadata: {name: a, namespace: b}
spec: {limits: [{type: Container, max: {cpu: '2'}, min: {cpu: 100m, memory: 1Gi}}]}
";

    #[test]
    fn containers_ask_for_the_most_or_the_least_by_default() {
        each_is_defaulted(
            "",
            "limitranges",
            GOOD,
            &[
                ("", "spec.limits[0].default = {cpu: '2'}\nspec.limits[0].defaultRequest = {cpu: '2', memory: 1Gi}"),
                ("spec.limits[0].default = {cpu: '1'}", "spec.limits[0].defaultRequest = {cpu: '1', memory: 1Gi}"),
                ("spec.limits[0].type = Pod", ""),
            ],
        );
    }

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        let at = "spec.limits[0]";
        let row = |text: &str| text.replace('@', at);
        let pod = row("may not be specified when `type` is 'Pod'");
        each_is_refused(
            "",
            "limitranges",
            GOOD,
            &[
                (&row("@.type = Node"), &row("@.type: Invalid value: \"Node\": must be a standard limit type or fully qualified")),
                (&row("@.type = a.b/c"), ""),
                ("spec.limits = [{type: Pod}, {type: Pod}]", "spec.limits[1].type: Duplicate value: \"Pod\""),
                (
                    &row("@.type = Pod\n@.default = {cpu: '1'}\n@.defaultRequest = {cpu: '1'}"),
                    &row(&format!("@.default: Forbidden: {pod}\n@.defaultRequest: Forbidden: {pod}")),
                ),
                (
                    &row("@ = {type: PersistentVolumeClaim, max: {requests.storage: '1'}}"),
                    &row("@.limits: Required value: either minimum or maximum storage value is required, but neither was provided"),
                ),
                (
                    &row("@ = {type: Pod, max: {storage: '1'}}"),
                    &row("@.max[storage]: Invalid value: \"storage\": must be a standard resource for containers"),
                ),
                (&row("@ = {type: Pod, max: {cpu: '1'}, min: {cpu: '2'}}"), &row("@.min[cpu]: Invalid value: \"2\": min value 2 is greater than max value 1")),
                (
                    &row("@.defaultRequest = {cpu: 50m}"),
                    &row("@.defaultRequest[cpu]: Invalid value: \"50m\": min value 100m is greater than default request value 50m"),
                ),
                (
                    &row("@.defaultRequest = {cpu: '3'}"),
                    &row(
                        "@.defaultRequest[cpu]: Invalid value: \"3\": default request value 3 is greater than max value 2
                         @.defaultRequest[cpu]: Invalid value: \"3\": default request value 3 is greater than default limit value 2",
                    ),
                ),
                (
                    &row("@.default = {cpu: 50m}\n@.defaultRequest = {cpu: 50m}"),
                    &row(
                        "@.defaultRequest[cpu]: Invalid value: \"50m\": min value 100m is greater than default request value 50m
                         @.default[cpu]: Invalid value: \"100m\": min value 100m is greater than default value 50m",
                    ),
                ),
                (
                    &row("@.default = {cpu: '3'}\n@.defaultRequest = {cpu: '1'}"),
                    &row("@.default[cpu]: Invalid value: \"2\": default value 3 is greater than max value 2"),
                ),
                (
                    &row("@.maxLimitRequestRatio = {cpu: 500m}"),
                    &row("@.maxLimitRequestRatio[cpu]: Invalid value: \"500m\": ratio 500m is less than 1"),
                ),
                (
                    &row("@.maxLimitRequestRatio = {cpu: '30'}"),
                    &row("@.maxLimitRequestRatio[cpu]: Invalid value: \"30\": ratio 30 is greater than max/min = 20.000000"),
                ),
                (
                    &row("@ = {type: Container, default: {x.y/gpu: '2'}, defaultRequest: {x.y/gpu: '1'}}"),
                    &row(
                        "@.defaultRequest[x.y/gpu]: Invalid value: \"1\": default value 2 must equal to defaultRequest value 1 in \
                         x.y/gpu",
                    ),
                ),
                (
                    "spec.limits[0].type = ''",
                    "spec.limits[0].type: Invalid value: \"\": name part must be non-empty
                     spec.limits[0].type: Invalid value: \"\": <name part>",
                ),
                ("spec.limits[0].type = a/b/c", "spec.limits[0].type: Invalid value: \"a/b/c\": <label key>"),
                (
                    "spec.limits = [{type: Pod, max: {foo: '1'}}]",
                    "spec.limits[0].max[foo]: Invalid value: \"foo\": must be a standard resource type or fully \
                     qualified
                     spec.limits[0].max[foo]: Invalid value: \"foo\": must be a standard resource for containers",
                ),
                (
                    "spec.limits = [{type: Container, max: {pods: '1'}}]",
                    "spec.limits[0].max[pods]: Invalid value: \"pods\": must be a standard resource for containers
                     spec.limits[0].default[pods]: Invalid value: \"pods\": must be a standard resource for containers
                     spec.limits[0].defaultRequest[pods]: Invalid value: \"pods\": must be a standard resource for \
                     containers",
                ),
                (
                    "spec.limits = [{type: PersistentVolumeClaim, min: {storage: 2Gi}, max: {storage: 1Gi}}]",
                    "spec.limits[0].min[storage]: Invalid value: \"2Gi\": min value 2Gi is greater than max value 1Gi",
                ),
                (
                    "spec.limits = [{type: PersistentVolumeClaim, min: {storage: 1Gi}, default: {foo: '1'}}]",
                    "spec.limits[0].default[foo]: Invalid value: \"foo\": must be a standard resource type or fully \
                     qualified",
                ),
                (
                    "spec.limits = [{type: a.b/c, default: {storage: 1Gi}, min: {storage: 2Gi}}]",
                    "spec.limits[0].default[storage]: Invalid value: \"2Gi\": min value 2Gi is greater than default \
                     value 1Gi",
                ),
                (
                    "spec.limits = [{type: Container, default: {hugepages-2Mi: 4Mi}, defaultRequest: \
                     {hugepages-2Mi: 2Mi}}]",
                    "spec.limits[0].defaultRequest[hugepages-2Mi]: Invalid value: \"2Mi\": default value 4Mi must \
                     equal to defaultRequest value 2Mi in hugepages-2Mi",
                ),
                (
                    "spec.limits = [{type: Pod, max: {cpu: '1', memory: 1Gi}, min: {cpu: '2', memory: 2Gi}}, {type: \
                     Container, max: {cpu: '1'}, min: {cpu: '2'}}]",
                    "spec.limits[0].min[cpu]: Invalid value: \"2\": min value 2 is greater than max value 1
                     spec.limits[0].min[memory]: Invalid value: \"2Gi\": min value 2Gi is greater than max value 1Gi
                     spec.limits[1].min[cpu]: Invalid value: \"2\": min value 2 is greater than max value 1
                     spec.limits[1].defaultRequest[cpu]: Invalid value: \"1\": min value 2 is greater than default \
                     request value 1
                     spec.limits[1].default[cpu]: Invalid value: \"2\": min value 2 is greater than default value 1",
                ),
            ],
        );
        each_change_is_refused(
            "",
            "limitranges",
            Part::Main,
            GOOD,
            &[(
                "spec.limits = [{type: Pod, max: {cpu: '1'}, min: {cpu: '2'}}]",
                "spec.limits[0].min[cpu]: Invalid value: \"2\": min value 2 is greater than max value 1",
            )],
        );
    }
}
