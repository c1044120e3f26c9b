//! When a job's pods may fail, and when some of them are enough.
//!
//! Source: k8s.io/kubernetes `pkg/apis/batch/validation/validation.go` (`validatePodFailurePolicy`, `validateSuccessPolicy`).

use std::collections::HashSet;

use fairlead_api::field::Error;

use super::indexes;
use crate::check::{Cursor, names};
use crate::rule_table::Problem::{Duplicate, Invalid};
use crate::rule_table::{occurrences, report};
use crate::strategy::Errors;

const RULES_MAX: usize = 20;
const PATTERNS_MAX: usize = 20;
const EXIT_CODES_MAX: usize = 255;
const INDEXES_BYTES_MAX: usize = 64 << 10;

fn too_many(list: &Cursor<'_>, count_max: usize, errors: &mut Errors) {
    if list.len() > count_max {
        errors.push(Error::too_many(list.path(), list.len(), count_max));
    }
}

/// Complains about the whole, which is not shown.
pub(super) fn unseen(at: &Cursor<'_>, said: &str, errors: &mut Errors) {
    errors.push(Error { bad_value: None, ..Error::invalid(at.path(), "", said) });
}

fn choice(field: &Cursor<'_>, supported: &[&str], errors: &mut Errors) {
    match field.text() {
        "" => {
            let quoted: Vec<String> = supported.iter().map(|each| format!("\"{each}\"")).collect();
            field.required(errors, format!("valid values: [{}]", quoted.join(" ")));
        }
        _ => field.one_of(errors, supported),
    }
}

/// Complains about the rules for pods that fail.
pub(super) fn failure(spec: &Cursor<'_>, errors: &mut Errors) {
    let (policy, pods) = (spec.get("podFailurePolicy"), spec.get("template"));
    let (rules, of_pods) = (policy.get("rules"), pods.get("spec"));
    too_many(&rules, RULES_MAX, errors);
    let lists = ["containers", "initContainers"].map(|list| of_pods.get(list));
    let containers: HashSet<&str> = lists.iter().flat_map(|list| list.items_by("name")).map(|(name, _)| name).collect();
    for rule in rules.items() {
        let (action, codes, conditions) = (rule.get("action"), rule.get("onExitCodes"), rule.get("onPodConditions"));
        if action.text() != "FailIndex" {
            choice(&action, &["Count", "FailIndex", "FailJob", "Ignore"], errors);
        } else if !spec.has("backoffLimitPerIndex") {
            action.invalid(errors, "requires the backoffLimitPerIndex to be set");
        }
        if codes.is_present() {
            exit_codes(&codes, &containers, errors);
        }
        too_many(&conditions, PATTERNS_MAX, errors);
        for pattern in conditions.items() {
            let kind = pattern.get("type");
            kind.invalid_each(errors, names::qualified(kind.text()));
            choice(&pattern.get("status"), &["False", "True", "Unknown"], errors);
        }
        match (codes.is_present(), !conditions.is_empty()) {
            (true, true) => unseen(&rule, "specifying both OnExitCodes and OnPodConditions is not supported", errors),
            (false, false) => unseen(&rule, "specifying one of OnExitCodes and OnPodConditions is required", errors),
            _ => {}
        }
    }
}

fn exit_codes(codes: &Cursor<'_>, containers: &HashSet<&str>, errors: &mut Errors) {
    let (operator, container, values) = (codes.get("operator"), codes.get("containerName"), codes.get("values"));
    choice(&operator, &["In", "NotIn"], errors);
    if container.is_present() && !containers.contains(container.text()) {
        container.invalid(errors, "must be one of the container or initContainer names in the pod template");
    }
    if values.is_empty() {
        values.invalid_whole(errors, "at least one value is required");
    }
    too_many(&values, EXIT_CODES_MAX, errors);
    let numbers = || values.items().map(|value| value.int());
    for (value, earlier) in values.items().zip(occurrences(numbers())) {
        let matches_success = operator.text() == "In" && value.int() == 0;
        report(
            errors,
            &[
                (matches_success, &value, Invalid("must not be 0 for the In operator")),
                (earlier > 0, &value, Duplicate),
            ],
        );
    }
    report(errors, &[(!numbers().is_sorted(), &values, Invalid("must be ordered"))]);
}

/// Complains about the rules for jobs that succeed before all their pods do.
pub(super) fn success(spec: &Cursor<'_>, errors: &mut Errors) {
    let policy = spec.get("successPolicy");
    let (rules, count) = (policy.get("rules"), spec.get("completions").value().as_int());
    if rules.is_empty() {
        rules.required(errors, "at least one rules must be specified when the successPolicy is specified");
    }
    too_many(&rules, RULES_MAX, errors);
    for rule in rules.items() {
        let (enough, chosen) = (rule.get("succeededCount"), rule.get("succeededIndexes"));
        if enough.is_absent() && chosen.is_absent() {
            rule.required(errors, "at least one of succeededCount or succeededIndexes must be specified");
        }
        if chosen.text().len() > INDEXES_BYTES_MAX {
            errors.push(Error::too_long(chosen.path(), INDEXES_BYTES_MAX));
        }
        let total = indexes::total(chosen.text(), count.unwrap_or(i64::MAX));
        if let Err(said) = &total {
            chosen.invalid(errors, format!("error parsing succeededIndexes: {said}"));
        }
        let most = |count: i64, what: &str, errors: &mut Errors| {
            if enough.int() > count {
                enough.invalid(errors, format!("must be less than or equal to {count} (the number of {what})"));
            }
        };
        enough.not_negative(errors);
        if let Some(count) = count {
            most(count, "specified completions", errors);
        }
        if chosen.is_present() {
            most(total.unwrap_or_default(), "indexes in the specified succeededIndexes field", errors);
        }
    }
}
