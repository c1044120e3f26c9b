//! What a job's controller, be it ours or another, may write into its status: jobs that are over stay so.
//!
//! Most rules hold only for what a write changes: after a change of the spec, the status may be behind.
//! Source: k8s.io/kubernetes `pkg/apis/batch/validation/validation.go` (`validateJobStatus`, `ValidateJobStatusUpdate`),
//! `pkg/registry/batch/job/strategy.go` (`getStatusValidationOptions`).

use std::collections::HashSet;

use fairlead_api::field::Error;

use super::indexes;
use super::policies::unseen;
use crate::check::{Cursor, conditions, counts, internal};
use crate::strategy::Errors;

/// A status and the one before it.
struct Change<'c> {
    status: &'c Cursor<'c>,
    before: &'c Cursor<'c>,
}

impl Change<'_> {
    fn is(&self, kind: &str) -> bool {
        conditions::is_true(&self.status.get("conditions"), kind)
    }

    fn was(&self, kind: &str) -> bool {
        conditions::is_true(&self.before.get("conditions"), kind)
    }

    fn turned(&self, kind: &str) -> bool {
        self.is(kind) != self.was(kind)
    }

    fn is_over(&self) -> bool {
        self.is("Complete") || self.is("Failed")
    }

    fn ends(&self) -> bool {
        self.is_over() != (self.was("Complete") || self.was("Failed"))
    }

    fn changed(&self, name: &str) -> bool {
        self.status.get(name).value() != self.before.get(name).value()
    }
}

/// Complains about a change of the status of a job with this spec.
pub(super) fn updated(status: &Cursor<'_>, before: &Cursor<'_>, spec: &Cursor<'_>, errors: &mut Errors) {
    let change = Change { status, before };
    counts::not_negative(status, &["active", "succeeded", "failed", "ready", "terminating"], errors);
    uncounted(&status.get("uncountedTerminatedPods"), errors);
    completion(&change, errors);
    over(&change, spec, errors);
    told_indexes(&change, spec, errors);
    if change.status.get("terminating").int() > 0
        && change.is_over()
        && (change.ends() || change.changed("terminating"))
    {
        status.get("terminating").invalid(errors, "terminating>0 is invalid for finished job");
    }
    if (change.changed("ready") || change.changed("active")) && status.get("ready").int() > status.get("active").int() {
        status.get("ready").invalid(errors, "cannot set more ready pods than active");
    }
    contradictions(&change, spec, errors);
    steps_back(&change, spec, errors);
}

fn uncounted(pods: &Cursor<'_>, errors: &mut Errors) {
    let lists = ["succeeded", "failed"].map(|name| pods.get(name));
    let mut seen = HashSet::new();
    for (uid, text) in lists.iter().flat_map(|list| list.items().zip(list.texts())) {
        if text.is_empty() {
            uid.invalid(errors, "must not be empty");
        } else if !seen.insert(text) {
            uid.duplicate(errors);
        }
    }
}

/// A job that is complete has a time of completion, and no other has.
fn completion(change: &Change<'_>, errors: &mut Errors) {
    let conditions = change.status.get("conditions");
    let is_complete = change.is("Complete");
    if (change.turned("Complete") || change.turned("Failed")) && is_complete && change.is("Failed") {
        unseen(&conditions, "cannot set Complete=True and Failed=true conditions", errors);
    }
    if (change.turned("Complete") || change.turned("FailureTarget")) && is_complete && change.is("FailureTarget") {
        unseen(&conditions, "cannot set Complete=True and FailureTarget=true conditions", errors);
    }
    let (start, end) = (change.status.get("startTime"), change.status.get("completionTime"));
    if change.turned("Complete") || change.changed("completionTime") {
        match (end.is_present(), is_complete) {
            (true, false) => end.invalid(errors, "cannot set completionTime when there is no Complete=True condition"),
            (false, true) => end.required(errors, "completionTime is required for Complete jobs"),
            _ => {}
        }
    }
    let has_both = start.is_present() && end.is_present();
    // Times are in one form, in which the earlier one is the lesser text.
    if has_both && (change.changed("startTime") || change.changed("completionTime")) && end.text() < start.text() {
        end.invalid(errors, "must be equal to or after `startTime`");
    }
}

/// A job that is over has said so before, and has nothing left to do.
fn over(change: &Change<'_>, spec: &Cursor<'_>, errors: &mut Errors) {
    let (status, conditions) = (change.status, change.status.get("conditions"));
    if (change.turned("Failed") || change.changed("failedIndexes"))
        && change.is("Failed")
        && !change.is("FailureTarget")
    {
        unseen(&conditions, "cannot set Failed=True condition without the FailureTarget=true condition", errors);
    }
    let succeeds = change.turned("Complete") || change.turned("SuccessCriteriaMet");
    if succeeds && change.is("Complete") && !change.is("SuccessCriteriaMet") {
        unseen(&conditions, "cannot set Complete=True condition without the SuccessCriteriaMet=true condition", errors);
    }
    if !change.is_over() {
        return;
    }
    let (active, start, uncounted) =
        (status.get("active"), status.get("startTime"), status.get("uncountedTerminatedPods"));
    if (change.ends() || change.changed("active")) && active.int() > 0 {
        active.invalid(errors, "active>0 is invalid for finished job");
    }
    let had_nothing_to_do = spec.get("suspend").truth() && spec.get("completions").value().as_int() == Some(0);
    if (change.ends() || change.changed("startTime")) && !had_nothing_to_do && start.is_absent() {
        start.required(errors, "startTime is required for finished job");
    }
    let has_uncounted = ["succeeded", "failed"].iter().any(|list| !uncounted.get(list).is_empty());
    if (change.ends() || change.changed("uncountedTerminatedPods")) && has_uncounted {
        let shown = internal::shown("io.k8s.api.batch.v1.UncountedTerminatedPods", &uncounted);
        errors.push(Error::invalid(uncounted.path(), shown, "must be empty for finished job"));
    }
}

fn told_indexes(change: &Change<'_>, spec: &Cursor<'_>, errors: &mut Errors) {
    let (done, failed) = (change.status.get("completedIndexes"), change.status.get("failedIndexes"));
    let (completions, by_index) = (spec.get("completions").value().as_int(), spec.has("backoffLimitPerIndex"));
    let (has_new_done, has_new_failed) = (change.changed("completedIndexes"), change.changed("failedIndexes"));
    if let Some(count) = completions {
        let judged =
            [(&done, has_new_done, "completedIndexes"), (&failed, has_new_failed && by_index, "failedIndexes")];
        for (list, _, name) in judged.iter().filter(|(_, is_new, _)| *is_new) {
            if let Err(said) = indexes::total(list.text(), count) {
                list.invalid(errors, format!("error parsing {name}: {said}"));
            }
        }
    }
    if has_new_done && !done.text().is_empty() && spec.get("completionMode").text() != "Indexed" {
        done.invalid(errors, "cannot set non-empty completedIndexes when non-indexed completion mode");
    }
    if has_new_failed && !by_index && failed.is_present() {
        failed.invalid(errors, "cannot set non-null failedIndexes when backoffLimitPerIndex is null");
    }
    let overlap = completions.filter(|_| has_new_done || has_new_failed);
    if let Some(index) = overlap.and_then(|count| indexes::overlap(done.text(), failed.text(), count)) {
        failed.invalid(errors, format!("failedIndexes and completedIndexes overlap at index: {index}"));
    }
}

fn contradictions(change: &Change<'_>, spec: &Cursor<'_>, errors: &mut Errors) {
    let conditions = change.status.get("conditions");
    let has_succeeded = change.is("SuccessCriteriaMet");
    if has_succeeded && change.is("Failed") {
        unseen(&conditions, "cannot set SuccessCriteriaMet=True and Failed=true conditions", errors);
    }
    if has_succeeded && change.is("FailureTarget") {
        unseen(&conditions, "cannot set SuccessCriteriaMet=True and FailureTarget=true conditions", errors);
    }
    if spec.has("successPolicy") && !has_succeeded && change.is("Complete") {
        let said = "cannot set Complete=True for Job with SuccessPolicy unless SuccessCriteriaMet=True";
        unseen(&conditions, said, errors);
    }
}

/// What was reached is not taken back.
fn steps_back(change: &Change<'_>, spec: &Cursor<'_>, errors: &mut Errors) {
    let (status, before, conditions) = (change.status, change.before, change.status.get("conditions"));
    for kind in ["Failed", "Complete", "FailureTarget"].into_iter().filter(|kind| change.was(kind) && !change.is(kind))
    {
        unseen(&conditions, &format!("cannot disable the terminal {kind}=True condition"), errors);
    }
    // Indexed jobs can be scaled down, and lose what has succeeded beyond.
    let is_scalable = spec.get("completionMode").text() == "Indexed"
        && spec.get("completions").value() == spec.get("parallelism").value();
    for name in ["failed", "succeeded"].into_iter().filter(|name| *name == "failed" || !is_scalable) {
        if status.get(name).int() < before.get(name).int() {
            status.get(name).invalid_number(errors, format!("cannot decrease the {name} counter"));
        }
    }
    let (start, end) = (status.get("startTime"), status.get("completionTime"));
    if end.is_present() && before.has("completionTime") && change.changed("completionTime") {
        end.invalid(errors, "field is immutable");
    }
    let resumes = change.was("Suspended") && {
        let mut told = conditions.items();
        told.any(|each| each.get("type").text() == "Suspended" && each.get("status").text() == "False")
    };
    if before.has("startTime") && change.changed("startTime") && !resumes && !spec.get("suspend").truth() {
        start.invalid_whole(errors, "field is immutable for unsuspended job once set");
    }
    if change.was("SuccessCriteriaMet") && !change.is("SuccessCriteriaMet") {
        unseen(&conditions, "cannot disable the SuccessCriteriaMet=True condition", errors);
    }
    if change.was("Complete") && !change.was("SuccessCriteriaMet") && change.is("SuccessCriteriaMet") {
        unseen(&conditions, "cannot set SuccessCriteriaMet=True for Job already has Complete=true conditions", errors);
    }
}
