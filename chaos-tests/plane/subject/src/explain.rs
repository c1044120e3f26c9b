//! Explains a failed run to the subject's author.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::ExitStatus;

use fairlead_plane_history::{Key, Verb};

use crate::compare::Difference;
use crate::perturbation::{Fault, Perturbation};
use crate::process::tail;
use crate::state::State;
use crate::traffic::{Write, verb_name};
use crate::workload::Workload;

const LINES_MAX: usize = 12;

/// What went wrong.
#[derive(Debug)]
pub(crate) enum Symptom {
    Exited(ExitStatus),
    /// The subject has not used the API since its start.
    Silent,
    /// This object keeps changing.
    Restless(Key),
    /// The condition of this wait step does not hold, and why.
    Unmet(usize, String),
    Differs,
}

/// A run that the subject failed.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) symptom: Symptom,
    /// The last step that changed something.
    pub(crate) step: usize,
    pub(crate) differences: Vec<Difference>,
    /// The subject's writes since the perturbation began; `None` if it had not.
    pub(crate) writes: Option<Vec<Write>>,
    pub(crate) stale_view: Vec<String>,
}

/// How the objects of the watched resources at a revision differ from the current ones.
pub(crate) fn stale_view(state: &State, revision: u64, watched: &BTreeSet<String>) -> Vec<String> {
    let (then, now) = (state.versions_at(revision), state.versions_at(u64::MAX));
    let keys: BTreeSet<&Key> = then.keys().chain(now.keys()).filter(|key| watched.contains(&key.resource)).collect();
    let describe = |key: &Key| {
        let Some(old) = then.get(key) else { return Some(format!("{key} does not exist yet")) };
        let shown = if old.is_terminating { "is being deleted" } else { "exists" };
        match now.get(key) {
            None => Some(format!("{key} {shown}; in fact it is gone")),
            Some(new) if new.uid != old.uid => {
                Some(format!("{key} {shown}; in fact it is gone, and a new object with another UID has its name"))
            }
            Some(new) => (new.revision != old.revision).then(|| format!("{key} is in an older version")),
        }
    };
    keys.into_iter().filter_map(describe).collect()
}

fn section(title: &str, lines: Vec<String>) -> String {
    if lines.is_empty() {
        return String::new();
    }
    let shown: String = lines.iter().take(LINES_MAX).map(|line| format!("\n    {line}")).collect();
    let more = lines.len().saturating_sub(LINES_MAX);
    format!("\n  {title}:{shown}{}", if more > 0 { format!("\n    and {more} more") } else { String::new() })
}

impl Failure {
    /// One sentence, followed by the end of the subject's log if that may hold the cause.
    pub(crate) fn summary(&self, workload: &Workload, log: &Path) -> String {
        let (after, timeout) = (workload.describe(self.step), workload.timeout.as_secs_f64());
        let sentence = match &self.symptom {
            Symptom::Differs => return format!("the state after {after} differs from the fault-free run."),
            Symptom::Restless(key) => {
                return format!("the cluster had not settled {timeout} s after {after}; {key} changed last.");
            }
            Symptom::Exited(status) => format!("the subject exited after {after} ({status})."),
            Symptom::Silent => format!(
                "the subject made no request for a resource, or did not become leader, within {timeout} s. It must connect \
                 with the kubeconfig in $KUBECONFIG."
            ),
            Symptom::Unmet(step, why) => format!("{} timed out after {timeout} s: {why}.", workload.describe(*step)),
        };
        let tail = tail(log);
        if tail.is_empty() {
            format!("{sentence} It printed nothing.")
        } else {
            format!("{sentence} Its last output:{tail}")
        }
    }

    /// The whole explanation, indented.
    pub(crate) fn explain(&self, perturbation: &Perturbation, workload: &Workload, log: &Path) -> String {
        let affected: BTreeSet<&str> = self.differences.iter().map(|found| found.key.resource.as_str()).collect();
        let writes = self.writes.iter().flatten().filter(|write| affected.contains(write.key.resource.as_str()));
        let is_blind_delete = |write: &Write| write.class.verb == Verb::Delete && !write.has_precondition;
        let describe = |write: &Write| {
            let condition = if is_blind_delete(write) { "(by name only, without a UID precondition)" } else { "" };
            let words = [&verb_name(write.class.verb), &write.key.to_string(), &write.class.subresource, condition];
            words.into_iter().filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
        };
        let cause = match perturbation.fault {
            Fault::Stale(..) if writes.clone().any(is_blind_delete) => {
                "The subject deletes by name, based on a cached object. Check that the object's owner has the UID of the \
                 object being cleaned up, and delete with a UID precondition."
            }
            Fault::Stale(..) => {
                "The subject acts on cached objects that may be older than its own earlier writes. Make each write \
                 conditional on a UID or resourceVersion, or confirm with an uncached read first."
            }
            Fault::Crash(..) => {
                "The subject does not recover from the state between two of its writes. Each reconcile must check every \
                 piece of work, and not take one finished piece, or its memory, as proof of the rest."
            }
            Fault::Unobserved { .. } => {
                "The subject depends on seeing each event. After a relist, changes are merged, and a deletion arrives as a \
                 tombstone or as an update with another UID. Reconcile from the current state; use a finalizer for cleanup. \
                 If the result rightly depends on the hidden state, list this perturbation under `skip`."
            }
            Fault::Lag(_) => {
                "The subject expects its cache to show its own writes at once. Give created objects deterministic names, or \
                 wait until the cache has seen a write before deciding again."
            }
        };
        format!(
            "  Perturbation: {}{}\n  Result: {}{}{}\n  Likely cause: {cause}",
            perturbation.description(),
            section("In the lagging cache", self.stale_view.clone()),
            self.summary(workload, log),
            section("Differences", self.differences.iter().map(ToString::to_string).collect()),
            section(
                "The subject's writes to these resources since the perturbation began",
                writes.map(describe).collect()
            ),
        )
    }
}
