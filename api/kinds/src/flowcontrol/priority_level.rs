//! PriorityLevelConfiguration: how many requests of a level run at once, and how the others wait.
//!
//! Source: k8s.io/kubernetes `pkg/apis/flowcontrol/{v1/defaults.go,validation/validation.go}`,
//! `pkg/registry/flowcontrol/prioritylevelconfiguration/strategy.go`, apiserver `pkg/apis/flowcontrol/bootstrap/default.go`,
//! `pkg/util/shufflesharding/shufflesharding.go`.

use fairlead_api::field::Error;
use fairlead_api::object::{Map, Object, Value};

use crate::check::{Cursor, internal};
use crate::edit;
use crate::generic::{keep_other_part_whole, reset_fields_whole};
use crate::strategy::{Cell, Context, Errors, Generation, Part, Strategy};

const EXEMPT: &str = "exempt";
const SHARES: i64 = 30;
const QUEUES_MAX: i64 = 10_000_000;
/// Bits of a hash that may be used to deal a hand, so that the last card is dealt evenly enough.
const HASH_BITS_MAX: f64 = 60.0;
const OLD_ANNOTATION: &str = "flowcontrol.k8s.io/v1beta3-preserve-zero-concurrency-shares";

const FIXED: [(&str, &str); 2] = [
    (EXEMPT, r#"{"type":"Exempt","exempt":{"nominalConcurrencyShares":0,"lendablePercent":0}}"#),
    (
        "catch-all",
        r#"{"type":"Limited","limited":{"nominalConcurrencyShares":5,"lendablePercent":0,"limitResponse":{"type":"Reject"}}}"#,
    ),
];

#[derive(Debug)]
pub(crate) struct PriorityLevel;

impl Strategy for PriorityLevel {
    fn generation(&self) -> Generation {
        Generation::Spec
    }

    fn default(&self, object: &mut Object) {
        let Some(spec) = edit::map(&mut object.fields, "spec") else { return };
        for (name, shares) in [(EXEMPT, 0), ("limited", SHARES)] {
            if let Some(level) = edit::map(spec, name) {
                edit::fill(level, "nominalConcurrencyShares", shares);
                edit::fill(level, "lendablePercent", 0);
            }
        }
        let response = edit::map(spec, "limited").and_then(|limited| edit::map(limited, "limitResponse"));
        if let Some(queuing) = response.and_then(|response| edit::map(response, "queuing")) {
            for (name, value) in [("handSize", 8i64), ("queues", 64), ("queueLengthLimit", 50)] {
                edit::fill(queuing, name, value);
            }
        }
    }

    fn prepare_update(&self, context: &Context<'_>, object: &mut Object, old: &Object) {
        keep_other_part_whole(context.part, object, old);
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let (spec, metadata, mut errors) =
            (Cursor::field(object, "spec"), Cursor::field(object, "metadata"), Errors::new());
        let annotations = metadata.get("annotations");
        if annotations.has(OLD_ANNOTATION) {
            annotations.forbidden(&mut errors, format!("annotation '{OLD_ANNOTATION}' is forbidden"));
        }
        judge(object.name(), &spec, &mut errors);
        fixed(object.name(), &spec, &mut errors);
        super::conditions(&Cursor::field(object, "status"), &mut errors);
        errors
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, _: &Object) -> Errors {
        if context.part != Part::Status {
            return self.validate(context, object);
        }
        Errors::of(|errors| super::conditions(&Cursor::field(object, "status"), errors))
    }

    fn reset_fields(&self, part: Part) -> &'static [&'static [&'static str]] {
        reset_fields_whole(part)
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let spec = Cursor::field(object, "spec");
        let limited = spec.get("limited");
        let response = limited.get("limitResponse");
        let queuing = response.get("queuing");
        let number = |of: &Cursor<'_>, name: &str| match of.is_present() {
            true => Cell::from(of.get(name).int()),
            false => Cell::from("<none>"),
        };
        vec![
            object.name().into(),
            spec.get("type").text().into(),
            number(&limited, "nominalConcurrencyShares"),
            number(&queuing, "queues"),
            number(&queuing, "handSize"),
            number(&queuing, "queueLengthLimit"),
            Cell::Age(object.creation_timestamp()),
        ]
    }
}

/// The level of the exempt may lend, the rest of it and the last resort are fixed.
fn fixed(name: &str, spec: &Cursor<'_>, errors: &mut Errors) {
    let Some(Value::Map(mut fixed)) = super::fixed(&FIXED, name) else { return };
    let mut has: Map = spec.map().cloned().unwrap_or_default();
    let mut except = "";
    if name == EXEMPT {
        has.remove(EXEMPT);
        fixed.remove(EXEMPT);
        except = " except the 'spec.exempt' field";
    }
    if has != fixed {
        let shown = internal::shown("io.k8s.api.flowcontrol.v1.PriorityLevelConfigurationSpec", spec);
        errors.push(Error::invalid(spec.path(), shown, format!("spec of '{name}'{except} must equal the fixed value")));
    }
}

fn judge(name: &str, spec: &Cursor<'_>, errors: &mut Errors) {
    let [kind, limited, exempt] = ["type", "limited", "exempt"].map(|name| spec.get(name));
    if (name == EXEMPT) != (kind.text() == "Exempt") {
        kind.invalid(errors, "must be 'Exempt' if and only if `name` is 'exempt'");
    }
    match kind.text() {
        "Exempt" => {
            if limited.is_present() {
                limited.forbidden(errors, "must be nil if the type is not Limited");
            }
            shares(&exempt, errors);
        }
        "Limited" => {
            if exempt.is_present() {
                exempt.forbidden(errors, "must be nil if the type is Limited");
            }
            match limited.is_present() {
                false => limited.required(errors, "must not be empty when type is Limited"),
                true => limits(&limited, errors),
            }
        }
        _ => kind.one_of(errors, &["Exempt", "Limited"]),
    }
}

fn nominal(level: &Cursor<'_>, errors: &mut Errors) {
    let shares = level.get("nominalConcurrencyShares");
    if shares.int() < 0 {
        shares.invalid(errors, "must be a non-negative integer");
    }
}

fn lendable(level: &Cursor<'_>, errors: &mut Errors) {
    let percent = level.get("lendablePercent");
    if !(0..=100).contains(&percent.int()) {
        percent.invalid(errors, "must be between 0 and 100, inclusive");
    }
}

fn shares(level: &Cursor<'_>, errors: &mut Errors) {
    nominal(level, errors);
    lendable(level, errors);
}

fn limits(limited: &Cursor<'_>, errors: &mut Errors) {
    let (response, borrowing) = (limited.get("limitResponse"), limited.get("borrowingLimitPercent"));
    let (kind, queues) = (response.get("type"), response.get("queuing"));
    nominal(limited, errors);
    match (kind.text(), queues.is_present()) {
        ("Reject", true) => queues.forbidden(errors, "must be nil if limited.limitResponse.type is not Limited"),
        ("Reject", false) => {}
        ("Queue", true) => queuing(&queues, errors),
        ("Queue", false) => queues.required(errors, "must not be empty if limited.limitResponse.type is Limited"),
        _ => kind.one_of(errors, &["Queue", "Reject"]),
    }
    lendable(limited, errors);
    if borrowing.int() < 0 {
        borrowing.invalid(errors, "if specified, must be a non-negative integer");
    }
}

fn queuing(queuing: &Cursor<'_>, errors: &mut Errors) {
    let [length, queues, hand] = ["queueLengthLimit", "queues", "handSize"].map(|name| queuing.get(name));
    for number in [&length, &queues, &hand] {
        if number.int() <= 0 {
            number.invalid_number(errors, "must be positive");
        }
    }
    if queues.int() > QUEUES_MAX {
        queues.invalid(errors, format!("must not be greater than {QUEUES_MAX}"));
    }
    if hand.int() <= 0 {
        return;
    }
    let bits = ((queues.int() as f64).log2() * hand.int() as f64).ceil();
    if hand.int() > queues.int() {
        hand.invalid(errors, format!("should not be greater than queues ({})", queues.int()));
    } else if bits > HASH_BITS_MAX {
        let said = format!(
            "required entropy bits of deckSize {} and handSize {} should not be greater than {HASH_BITS_MAX}",
            queues.int(),
            hand.int()
        );
        hand.invalid(errors, said);
    }
}

#[cfg(test)]
mod tests {
    use crate::check::tables::{each_becomes, each_is_shown};
    use crate::check::testing::{each_is_refused, each_is_updated_to};
    use crate::strategy::Part;

    const GOOD: &str =
        "{apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: PriorityLevelConfiguration, metadata: {name: a},
        spec: {type: Limited, limited: {limitResponse: {type: Queue, queuing: {}}}}}";

    fn level(spec: &str) -> String {
        format!("{{apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: PriorityLevelConfiguration, spec: {spec}}}")
    }

    #[test]
    fn shares_and_queues_are_filled_in() {
        for (given, expected) in [
            (
                "{limited: {limitResponse: {type: Queue, queuing: {queues: 3}}}}",
                "{limited: {nominalConcurrencyShares: 30, lendablePercent: 0,
                            limitResponse: {type: Queue, queuing: {queues: 3, handSize: 8, queueLengthLimit: 50}}}}",
            ),
            (
                "{limited: {nominalConcurrencyShares: 0}}",
                "{limited: {nominalConcurrencyShares: 0, lendablePercent: 0}}",
            ),
            ("{type: Exempt, exempt: {}}", "{type: Exempt, exempt: {nominalConcurrencyShares: 0, lendablePercent: 0}}"),
            ("{type: Exempt}", "{type: Exempt}"),
        ] {
            let rows = [(level(given), level(expected))];
            let rows = [(rows[0].0.as_str(), rows[0].1.as_str())];
            each_becomes("flowcontrol.apiserver.k8s.io", "prioritylevelconfigurations", &rows);
        }
    }

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        let (limited, response, queuing) =
            ("spec.limited", "spec.limited.limitResponse", "spec.limited.limitResponse.queuing");
        let rows: Vec<(String, String)> = vec![
            (
                "metadata.name = exempt".to_owned(),
                r#"spec.type: Invalid value: "Limited": must be 'Exempt' if and only if `name` is 'exempt'
                   spec: Invalid value: {"Type":"Limited","Limited":{"NominalConcurrencyShares":30,"LimitResponse":{"Type":"Queue","Queuing":{"Queues":64,"HandSize":8,"QueueLengthLimit":50}},"LendablePercent":0,"BorrowingLimitPercent":null},"Exempt":null}: spec of 'exempt' except the 'spec.exempt' field must equal the fixed value"#
                    .to_owned(),
            ),
            (
                "spec.type = Exempt".to_owned(),
                "spec.type: Invalid value: \"Exempt\": must be 'Exempt' if and only if `name` is 'exempt'
                 spec.limited: Forbidden: must be nil if the type is not Limited"
                    .to_owned(),
            ),
            (
                "spec.type = Free".to_owned(),
                "spec.type: Unsupported value: \"Free\": supported values: \"Exempt\", \"Limited\"".to_owned(),
            ),
            ("spec.exempt = {}".to_owned(), "spec.exempt: Forbidden: must be nil if the type is Limited".to_owned()),
            (format!("{limited} -"), format!("{limited}: Required value: must not be empty when type is Limited")),
            (
                format!("{limited}.nominalConcurrencyShares = -1"),
                format!("{limited}.nominalConcurrencyShares: Invalid value: -1: must be a non-negative integer"),
            ),
            (
                format!("{limited}.lendablePercent = 101"),
                format!("{limited}.lendablePercent: Invalid value: 101: must be between 0 and 100, inclusive"),
            ),
            (
                format!("{limited}.borrowingLimitPercent = -1"),
                format!("{limited}.borrowingLimitPercent: Invalid value: -1: if specified, must be a non-negative integer"),
            ),
            (
                format!("{response}.type -"),
                format!("{response}.type: Unsupported value: \"\": supported values: \"Queue\", \"Reject\""),
            ),
            (
                format!("{response}.type = Reject"),
                format!("{queuing}: Forbidden: must be nil if limited.limitResponse.type is not Limited"),
            ),
            (
                format!("{queuing} -"),
                format!("{queuing}: Required value: must not be empty if limited.limitResponse.type is Limited"),
            ),
            (
                format!("{queuing}.queueLengthLimit = -1"),
                format!("{queuing}.queueLengthLimit: Invalid value: -1: must be positive"),
            ),
            (format!("{queuing}.handSize = -1"), format!("{queuing}.handSize: Invalid value: -1: must be positive")),
            (
                format!("{queuing}.queues = 7"),
                format!("{queuing}.handSize: Invalid value: 8: should not be greater than queues (7)"),
            ),
            (
                format!("{queuing}.queues = 10000001\n{queuing}.handSize = 1"),
                format!("{queuing}.queues: Invalid value: 10000001: must not be greater than 10000000"),
            ),
            (
                format!("{queuing}.handSize = 11"),
                format!(
                    "{queuing}.handSize: Invalid value: 11: required entropy bits of deckSize 64 and handSize 11 should not be greater \
                     than 60"
                ),
            ),
            (
                format!("metadata.annotations = {{{}: ''}}", super::OLD_ANNOTATION),
                format!("metadata.annotations: Forbidden: annotation '{}' is forbidden", super::OLD_ANNOTATION),
            ),
        ];
        let rows: Vec<(&str, &str)> = rows.iter().map(|(change, said)| (change.as_str(), said.as_str())).collect();
        each_is_refused("flowcontrol.apiserver.k8s.io", "prioritylevelconfigurations", GOOD, &rows);
    }

    #[test]
    fn all_that_is_wrong_is_said_at_once() {
        each_is_refused(
            "flowcontrol.apiserver.k8s.io",
            "prioritylevelconfigurations",
            GOOD,
            &[
                (
                    "spec.limited.limitResponse.queuing = {queues: -1, handSize: -1, queueLengthLimit: 0}",
                    "spec.limited.limitResponse.queuing.queues: Invalid value: -1: must be positive
                     spec.limited.limitResponse.queuing.handSize: Invalid value: -1: must be positive",
                ),
                (
                    "spec.limited.limitResponse.type = queue",
                    "spec.limited.limitResponse.type: Unsupported value: \"queue\": supported values: \"Queue\", \
                     \"Reject\"",
                ),
                (
                    "spec.limited.limitResponse.queuing = {queues: 512, handSize: 7}",
                    "spec.limited.limitResponse.queuing.handSize: Invalid value: 7: required entropy bits of \
                     deckSize 512 and handSize 7 should not be greater than 60",
                ),
                (
                    "spec.limited.limitResponse.queuing = {queues: 10000001, handSize: 3}",
                    "spec.limited.limitResponse.queuing.queues: Invalid value: 10000001: must not be greater than \
                     10000000
                     spec.limited.limitResponse.queuing.handSize: Invalid value: 3: required entropy bits of \
                     deckSize 10000001 and handSize 3 should not be greater than 60",
                ),
                (
                    "spec = {type: Exempt, exempt: {nominalConcurrencyShares: -1, lendablePercent: 101}}",
                    "spec.type: Invalid value: \"Exempt\": must be 'Exempt' if and only if `name` is 'exempt'
                     spec.exempt.nominalConcurrencyShares: Invalid value: -1: must be a non-negative integer
                     spec.exempt.lendablePercent: Invalid value: 101: must be between 0 and 100, inclusive",
                ),
                (
                    "spec = {type: Limited, limited: {nominalConcurrencyShares: -1, lendablePercent: 101, \
                     borrowingLimitPercent: -1, limitResponse: {type: Reject}}}",
                    "spec.limited.nominalConcurrencyShares: Invalid value: -1: must be a non-negative integer
                     spec.limited.lendablePercent: Invalid value: 101: must be between 0 and 100, inclusive
                     spec.limited.borrowingLimitPercent: Invalid value: -1: if specified, must be a non-negative \
                     integer",
                ),
            ],
        );
    }

    #[test]
    fn the_exempt_may_lend_and_the_last_resort_is_fixed() {
        let named =
            |name: &str, spec: &str| level(spec).replacen("spec:", &format!("metadata: {{name: {name}}}, spec:"), 1);
        let (exempt, last) = (named("exempt", super::FIXED[0].1), named("catch-all", super::FIXED[1].1));
        each_is_refused(
            "flowcontrol.apiserver.k8s.io",
            "prioritylevelconfigurations",
            &exempt,
            &[("spec.exempt.lendablePercent = 50", "")],
        );
        let shown = r#"{"Type":"Limited","Limited":{"NominalConcurrencyShares":6,"LimitResponse":{"Type":"Reject","Queuing":null},"LendablePercent":0,"BorrowingLimitPercent":null},"Exempt":null}"#;
        each_is_refused(
            "flowcontrol.apiserver.k8s.io",
            "prioritylevelconfigurations",
            &last,
            &[(
                "spec.limited.nominalConcurrencyShares = 6",
                &format!("spec: Invalid value: {shown}: spec of 'catch-all' must equal the fixed value"),
            )],
        );
    }

    #[test]
    fn rows_tell_shares_and_queues() {
        let exempt = level("{type: Exempt}").replacen("spec:", "metadata: {name: exempt}, spec:", 1);
        each_is_shown(
            "flowcontrol.apiserver.k8s.io",
            "prioritylevelconfigurations",
            &[
                (GOOD, "a | Limited | 30 | 64 | 8 | 50 | <age>"),
                (&exempt, "exempt | Exempt | <none> | <none> | <none> | <none> | <age>"),
            ],
        );
    }

    #[test]
    fn a_write_of_status_leaves_metadata() {
        each_is_updated_to(
            "flowcontrol.apiserver.k8s.io",
            "prioritylevelconfigurations",
            Part::Status,
            GOOD,
            &[("metadata.labels = {x: yy}", "metadata.labels -")],
        );
    }
}
