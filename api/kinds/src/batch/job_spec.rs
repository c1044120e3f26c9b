//! The spec of a job, in a job and in what cron jobs make jobs from.
//!
//! Source: k8s.io/kubernetes `pkg/apis/batch/validation/validation.go` (`validateJobSpec`, `ValidateJobSpecUpdate`).

use fairlead_api::field::Error;

use super::policies;
use crate::check::{Cursor, counts, domains, internal, selector};
use crate::core::pod::template;
use crate::edit::{same, same_struct};
use crate::overlay::overlaid;
use crate::strategy::Errors;

/// What an indexed job may have at most, so that its status can tell its indexes.
const INDEXED_MAX: i64 = 100_000;
/// The same where it has more completions than that and counts failures by index.
const HIGH_MAX: i64 = 10_000;
const MANAGER_BYTES_MAX: usize = 63;

/// Complains about a spec; its selector is judged elsewhere.
pub(super) fn valid(spec: &Cursor<'_>, errors: &mut Errors) {
    const COUNTS: [&str; 7] = [
        "parallelism",
        "completions",
        "activeDeadlineSeconds",
        "backoffLimit",
        "ttlSecondsAfterFinished",
        "backoffLimitPerIndex",
        "maxFailedIndexes",
    ];
    counts::not_negative(spec, &COUNTS, errors);
    if spec.has("maxFailedIndexes") && !spec.has("backoffLimitPerIndex") {
        spec.get("backoffLimitPerIndex").required(errors, "when maxFailedIndexes is specified");
    }
    let manager = spec.get("managedBy");
    if manager.is_present() {
        domains::prefixed_path(&manager, errors);
        if manager.text().len() > MANAGER_BYTES_MAX {
            errors.push(Error::too_long(manager.path(), MANAGER_BYTES_MAX));
        }
    }
    let mode = spec.get("completionMode");
    if mode.is_present() {
        mode.one_of(errors, &["NonIndexed", "Indexed"]);
    }
    match mode.text() {
        "Indexed" => indexed(spec, errors),
        "" | "NonIndexed" => {
            for name in ["backoffLimitPerIndex", "maxFailedIndexes"].into_iter().filter(|name| spec.has(name)) {
                spec.get(name).invalid(errors, "requires indexed completion mode");
            }
        }
        _ => {}
    }
    ends(spec, errors);
}

fn indexed(spec: &Cursor<'_>, errors: &mut Errors) {
    let [completions, parallelism, failed] =
        ["completions", "parallelism", "maxFailedIndexes"].map(|name| spec.get(name));
    if completions.is_absent() {
        completions.required(errors, "when completion mode is Indexed");
    }
    let at_most = |number: &Cursor<'_>, most: i64, when: &str, errors: &mut Errors| {
        if number.int() > most {
            number.invalid(errors, format!("must be less than or equal to {most}{when}"));
        }
    };
    at_most(&parallelism, INDEXED_MAX, " when completion mode is Indexed", errors);
    if completions.is_present() && failed.int() > completions.int() {
        failed.invalid(errors, "must be less than or equal to completions");
    }
    at_most(&failed, INDEXED_MAX, "", errors);
    if completions.int() > INDEXED_MAX && spec.has("backoffLimitPerIndex") {
        if failed.is_absent() {
            failed.required(errors, format!("must be specified when completions is above {INDEXED_MAX}"));
        }
        let when = format!(" when completions are above {INDEXED_MAX} and used with backoff limit per index");
        at_most(&parallelism, HIGH_MAX, &when, errors);
        at_most(&failed, HIGH_MAX, &when, errors);
    }
}

/// How a job's pods end, and what comes of it.
fn ends(spec: &Cursor<'_>, errors: &mut Errors) {
    let [failure, success, replacement, pods] =
        ["podFailurePolicy", "successPolicy", "podReplacementPolicy", "template"].map(|name| spec.get(name));
    if failure.is_present() {
        policies::failure(spec, errors);
    }
    if success.is_present() {
        match spec.get("completionMode").text() {
            "Indexed" => policies::success(spec, errors),
            _ => {
                let shown = internal::shown("io.k8s.api.batch.v1.SuccessPolicy", &success);
                errors.push(Error::invalid(success.path(), shown, "requires indexed completion mode"));
            }
        }
    }
    if replacement.is_present() {
        replacement.one_of(errors, if failure.is_present() { &["Failed"] } else { &["Failed", "TerminatingOrFailed"] });
    }
    template::valid(&pods, errors);
    let of_pods = pods.get("spec");
    let restart = of_pods.get("restartPolicy");
    match restart.text() {
        "" | "Always" => restart.required(errors, "valid values: \"OnFailure\", \"Never\""),
        "OnFailure" if failure.is_present() => {
            restart.invalid(errors, "only \"Never\" is supported when podFailurePolicy is specified");
        }
        _ => restart.one_of(errors, &["OnFailure", "Never"]),
    }
}

/// Complains about what cannot change. `is_open`: the job waits and has no pods, which can still be made otherwise.
pub(super) fn updated(spec: &Cursor<'_>, before: &Cursor<'_>, is_open: bool, errors: &mut Errors) {
    let same_field = |name: &str, errors: &mut Errors| {
        if spec.get(name).value() != before.get(name).value() {
            spec.get(name).invalid_whole(errors, "field is immutable");
        }
    };
    let completions = spec.get("completions");
    if spec.get("completionMode").text() != "Indexed" {
        same_field("completions", errors);
    } else if completions.is_present()
        && completions.value() != before.get("completions").value()
        && completions.int() != spec.get("parallelism").int()
    {
        completions.invalid(errors, "can only be modified in tandem with spec.parallelism");
    }
    let selector = spec.get("selector");
    if selector.value() != before.get("selector").value() {
        errors.push(Error::invalid(selector.path(), selector::shown(&selector), "field is immutable"));
    }
    pods(&spec.get("template"), &before.get("template"), is_open, errors);
    same_field("completionMode", errors);
    internal::immutable(
        "io.k8s.api.batch.v1.PodFailurePolicy",
        &spec.get("podFailurePolicy"),
        &before.get("podFailurePolicy"),
        errors,
    );
    same_field("backoffLimitPerIndex", errors);
    same_field("managedBy", errors);
    internal::immutable(
        "io.k8s.api.batch.v1.SuccessPolicy",
        &spec.get("successPolicy"),
        &before.get("successPolicy"),
        errors,
    );
}

/// Fields of the pod spec that can change while the job is suspended and has no pods.
const MUTABLE_WHILE_SUSPENDED: [&str; 6] = [
    "affinity.nodeAffinity",
    "containers.*.resources",
    "initContainers.*.resources",
    "nodeSelector",
    "schedulingGates",
    "tolerations",
];

fn pods(template: &Cursor<'_>, before: &Cursor<'_>, is_open: bool, errors: &mut Errors) {
    if same_struct("io.k8s.api.core.v1.PodTemplateSpec", template.value(), before.value()) {
        return;
    }
    let (spec, old) = (template.get("spec"), before.get("spec"));
    if !is_open {
        template.invalid_whole(errors, "field is immutable");
    } else if !same(Some(&overlaid(spec.value(), old.value(), MUTABLE_WHILE_SUSPENDED)), Some(old.value())) {
        spec.invalid_whole(errors, "field is immutable");
    }
}
