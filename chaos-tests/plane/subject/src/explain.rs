//! Explains a failed run to the subject's author.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;
use std::path::Path;
use std::process::ExitStatus;

use fairlead_plane_history::Key;

use crate::compare::{Difference, Expected};
use crate::effect::Effect;
use crate::perturbation::{Fault, Perturbation, RequestFault};
use crate::process::tail;
use crate::state::{ChangeKind, State};
use crate::trial::Trace;
use crate::workload::Workload;

const LINES_MAX: usize = 12;

/// What went wrong.
#[derive(Debug)]
pub(crate) enum Symptom {
    Exited(ExitStatus),
    /// The subject has not used the API since its start.
    Silent,
    /// The subject does not listen where its webhooks are called.
    NoWebhook(SocketAddrV4),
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
}

/// The last round of stale caches.
#[derive(Debug, Default)]
pub(crate) struct Staleness {
    /// The stale resources, in the order in which they catch up.
    pub(crate) order: Vec<String>,
    pub(crate) view: Vec<String>,
    pub(crate) has_rejected_streams: bool,
}

/// What a failure is explained from.
pub(crate) struct Evidence<'a> {
    pub(crate) workload: &'a Workload,
    pub(crate) expected: &'a Expected,
    /// A fault-free run.
    pub(crate) reference: &'a Trace,
    pub(crate) trace: &'a Trace,
    pub(crate) log: &'a Path,
}

/// How the objects at a revision differ from the current ones, for each watched resource in which they do.
pub(crate) fn stale_view(state: &State, revision: u64, watched: &BTreeSet<String>) -> BTreeMap<String, Vec<String>> {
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
    let mut view = BTreeMap::<String, Vec<String>>::new();
    for (key, line) in keys.into_iter().filter_map(|key| Some((key, describe(key)?))) {
        view.entry(key.resource.clone()).or_default().push(line);
    }
    view
}

/// The subject's requests that got 403.
pub(crate) fn denied(trace: &Trace) -> Vec<String> {
    distinct(trace.rejections.iter().filter(|rejection| rejection.code == 403).map(|it| it.text.clone()))
}

fn distinct(lines: impl Iterator<Item = String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    lines.filter(|line| seen.insert(line.clone())).collect()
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
    /// What went wrong, and the requests that were denied.
    pub(crate) fn summary(&self, workload: &Workload, trace: &Trace, log: &Path) -> String {
        self.sentence(workload, log) + &section("Forbidden requests; check the subject's roles", denied(trace))
    }

    /// One sentence, followed by the end of the subject's log if that may hold the cause.
    fn sentence(&self, workload: &Workload, log: &Path) -> String {
        let (after, timeout) = (workload.describe(self.step), workload.timeout.as_secs_f64());
        let sentence = match &self.symptom {
            Symptom::Differs => return format!("the state after {after} differs from the fault-free run."),
            Symptom::Restless(key) => {
                return format!("the cluster had not settled {timeout} s after {after}; {key} changed last.");
            }
            Symptom::Exited(status) => format!("the subject exited after {after} ({status})."),
            Symptom::Silent => format!(
                "the subject made no request for a resource within {timeout} s. It must connect with the kubeconfig in \
                 $KUBECONFIG."
            ),
            Symptom::NoWebhook(address) => format!(
                "the subject did not serve its webhooks at {address} within {timeout} s. It must listen on \
                 $CHAOS_WEBHOOK_PORT, or the workload must set `webhookPort`."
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

    /// Whether a change may have brought about one of the differences.
    fn concerns(&self, effect: &Effect, expected: &Expected) -> bool {
        let name = effect.change.name.as_ref().map(|name| expected.name(name));
        let mut own = self.differences.iter().filter(|it| !it.is_derived && Some(&it.key) == name.as_ref());
        own.any(|difference| match (&difference.path, effect.change.kind) {
            (Some(path), kind) => effect.edits(path) || kind == ChangeKind::Created && effect.is_subjects(),
            (None, kind) => kind != ChangeKind::Updated,
        })
    }

    /// The whole explanation, indented.
    pub(crate) fn explain(&self, perturbation: &Perturbation, evidence: &Evidence<'_>) -> String {
        let Evidence { workload, expected, reference, trace, log } = *evidence;
        let is_stale = matches!(perturbation.fault, Fault::Stale(..));
        let affected: BTreeSet<&str> = self.differences.iter().map(|found| found.key.resource.as_str()).collect();
        // After the last step there is nothing left to write, so then every write of the subject matters.
        let shows_all = is_stale || self.differences.iter().all(|found| found.is_derived);
        let is_shown = |effect: &&Effect| {
            let is_suspect = effect.is_subjects() && (shows_all || affected.contains(&*effect.change.key.resource));
            Some(effect.change.version.revision) > trace.perturbed_since
                && (is_suspect || self.concerns(effect, expected))
        };
        let effects: Vec<&Effect> = trace.effects.iter().filter(is_shown).collect();
        let usual =
            reference.effects_of(self.step).filter(|it| !is_stale && it.is_subjects() && self.concerns(it, expected));
        let mut text = format!("  Perturbation: {}", perturbation.description());
        text += &trace.staleness.describe();
        text += &format!("\n  Result: {}", self.summary(workload, trace, log));
        text += &section("Differences", self.differences.iter().map(ToString::to_string).collect());
        text += &section("Writes in this run", distinct(effects.iter().map(ToString::to_string)));
        text += &section("Writes after that step without faults", distinct(usual.map(ToString::to_string)));
        if matches!(&perturbation.fault, Fault::Request(_, class, _) if class.step < self.step) {
            text += "\n  Note: The state was right after the perturbed step. If a replay passes, the subject has a race of \
                     its own, which `lag` may bring out.";
        }
        text + "\n  Likely cause: " + cause(&perturbation.fault, &effects)
    }
}

impl Staleness {
    fn describe(&self) -> String {
        let title = match self.order.as_slice() {
            [only] => format!("Only the cache of {only} is stale"),
            order => format!("The stale caches catch up in the order {}", order.join(", ")),
        };
        let streams = "\n  Precondition: The subject asked for streaming lists, which are consistent. They were rejected, so \
                       this takes a cluster without the WatchList feature, or a client that has it off or falls back after \
                       an error.";
        section(&title, self.view.clone()) + if self.has_rejected_streams { streams } else { "" }
    }
}

fn cause(fault: &Fault, effects: &[&Effect]) -> &'static str {
    let sets_lost_owner = |effect: &&Effect| {
        let is_write = matches!(effect.change.kind, ChangeKind::Created | ChangeKind::Updated);
        is_write && effect.is_subjects() && effect.change.lost_owner.is_some()
    };
    match fault {
        Fault::Stale(..) | Fault::Lag(_) if effects.iter().any(sets_lost_owner) => {
            "The subject writes an owner reference to a cached object that is gone, so the garbage collector deletes the \
             dependent. Confirm the owner with an uncached read, and do not replace a controller that has another UID."
        }
        Fault::Stale(..) if effects.iter().any(|effect| effect.is_blind_delete()) => {
            "The subject deletes by name, based on a cached object. Check that the object's owner has the UID of the \
             object being cleaned up, and delete with a UID precondition."
        }
        Fault::Stale(..) => {
            "The subject acts on a cached object that is older than its own earlier writes. A precondition protects only \
             the object written: confirm the object that the decision rests on with an uncached read."
        }
        Fault::Request(RequestFault::Crash, ..) => {
            "The subject does not recover from the state between two of its writes. Each reconcile must check every \
             piece of work, and not take one finished piece, or its memory, as proof of the rest."
        }
        Fault::Request(RequestFault::Lost, ..) => {
            "The subject takes an error for proof that a write had no effect, or does not resume after it. Give created \
             objects deterministic names, and check every piece of work in each reconcile."
        }
        Fault::Request(RequestFault::Conflict, ..) => {
            "The subject does not try again after a conflict. Return the error or requeue: a predicate may drop the event \
             of the other client's change."
        }
        Fault::Request(_, class, _) if !class.verb.is_write() => {
            "The subject takes a failed read for a missing object, or does not repeat it. Only 404 means absence."
        }
        Fault::Request(..) => {
            "The subject does not repeat a failed write within `timeoutSeconds`. Return the error or requeue, and keep the \
             finalizer or status that calls for the work until the work is done."
        }
        Fault::Unobserved { .. } => {
            "The subject depends on seeing each event. After a relist, changes are merged, and a deletion arrives as a \
             tombstone or as an update with another UID. Reconcile from the current state; use a finalizer for cleanup. \
             If the result rightly depends on the hidden state, list this perturbation under `skip`."
        }
        Fault::Lag(_) => {
            "The subject expects this cache to be as current as its other caches and its own writes. Reconcile on the \
             events of every resource that is read from a cache, and give created objects deterministic names."
        }
    }
}
