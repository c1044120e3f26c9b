//! The checkers: a recorded history goes in, a verdict for each guarantee comes out.
//!
//! A guarantee is a file. Most hold the records against a replay of the specification ([`crate::model`]) and trust the
//! revisions that the store gave; `values` and `cycles` trust none. Everything is pure and linear in the history, but
//! the search by values, which gives up instead of exploding. A verdict is unknown, never valid, where something is missing.

mod ack_floor;
mod agree;
mod archive;
mod backup;
mod compacted;
mod coverage;
mod cycles;
mod durable;
mod epochs;
mod evidence;
mod external;
mod hash;
mod incident;
mod key_versions;
mod leader_stays;
mod lease;
mod listings;
mod liveness;
mod lock;
mod membership;
mod neighbour;
mod old_reads;
mod once;
mod panics;
mod permissions;
mod responses;
mod restore;
mod revision_order;
mod revisions;
mod serializable;
mod standby;
mod steady;
mod terms;
mod values;
mod verdict;
mod watch;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use evidence::Evidence;
pub(crate) use evidence::{Op, Run, floors, operations, runs};
pub(crate) use external::{FaultFreeClock, NEVER_SUCCEEDED, promise as external_promise, rejected_unknowns};
pub(crate) use lease::kept::EXPIRED_EARLY;
pub(crate) use liveness::ELECTIONS_MAX;
pub use verdict::{COUNTER_EXAMPLE_MAX, COVERAGE, InvariantId, Judged, Verdict, Violation};

use crate::external::Table;
use crate::history::History;
use crate::history::external::External;

/// A checker: its guarantee, its name, what it promises in a line, and the check.
struct Checker {
    invariant: InvariantId,
    name: &'static str,
    promise: &'static str,
    check: fn(&Evidence<'_>) -> Verdict,
}

impl Checker {
    fn verdict(&self, evidence: &Evidence<'_>) -> Verdict {
        match &evidence.external {
            Some(external) => external::verdict(self, evidence, external),
            None => (self.check)(evidence),
        }
    }
}

const fn checker(
    invariant: u8,
    name: &'static str,
    promise: &'static str,
    check: fn(&Evidence<'_>) -> Verdict,
) -> Checker {
    Checker { invariant: InvariantId(invariant), name, promise, check }
}

/// Every checker, in the order of the catalogue.
const CHECKERS: &[Checker] = &[
    checker(0, "coverage", "every planned fault had an observed effect, and there was enough traffic", coverage::check),
    checker(
        1,
        "revision order",
        "responses match one order of the operations that respects real time",
        revision_order::check,
    ),
    checker(1, "values", "some order of the operations explains the values read, ignoring revisions", values::check),
    checker(1, "cycles", "lists that transactions append to show no cycle of dependencies", cycles::check),
    checker(2, "revisions", "each revision is assigned once, and revisions never decrease", revisions::check),
    checker(
        3,
        "key versions",
        "create revision, mod revision and version of each key are consistent",
        key_versions::check,
    ),
    checker(4, "durable", "an acknowledged write is never lost", durable::check),
    checker(5, "ack floor", "no write is acknowledged faster than a quorum can sync it", ack_floor::check),
    checker(
        6,
        "old reads",
        "a read at an old revision returns the state at that revision, or the documented error",
        old_reads::check,
    ),
    checker(7, "compacted", "a compacted revision is not served again", compacted::check),
    checker(
        8,
        "serializable",
        "serializable reads from one member never go back, and return only committed data",
        serializable::check,
    ),
    checker(9, "hash", "all members have the same keys and the same log", hash::check),
    checker(10, "unknown once", "an operation with an unknown result takes effect once at most", once::unknown),
    checker(11, "acknowledged once", "an acknowledged operation takes effect once", once::acknowledged),
    checker(12, "liveness", "after faults are healed, writes succeed and all members catch up", liveness::check),
    checker(13, "panics", "no member panics or exits unexpectedly", panics::check),
    checker(14, "backup", "a backup restores to exactly the history up to its revision", backup::check),
    checker(
        15,
        "steady delay",
        "under a constant network delay the term is stable and requests are served in time",
        steady::check,
    ),
    checker(
        16,
        "permissions",
        "no request is served after its permission's revocation, and none is denied that was permitted throughout",
        permissions::check,
    ),
    checker(
        17,
        "auth state",
        "users and roles follow the acknowledged changes, and end the same on all members",
        listings::auth,
    ),
    checker(
        18,
        "restore",
        "a restored cluster starts with the history's keys at its backup's revision",
        restore::check,
    ),
    checker(
        19,
        "starting member",
        "a member that has not joined a quorum yet fails no watch, and no client that has other endpoints",
        incident::starting_member,
    ),
    checker(20, "ordered", "a watch's revisions never decrease", watch::ordered::check),
    checker(21, "unique", "a watch delivers no event twice, even when it is resumed", watch::unique::check),
    checker(22, "atomic", "a revision's events are in one response", watch::atomic::check),
    checker(23, "reliable", "a watch's events are exactly the changes of its range", watch::reliable::check),
    checker(
        24,
        "resumable",
        "a watch from a revision begins with the first change at or after it, or reports a compaction",
        watch::resumable::check,
    ),
    checker(25, "bookmarkable", "no older event follows a progress notification", watch::bookmark::check),
    checker(26, "future start", "a watch from a future revision is silent until then", watch::future::check),
    checker(27, "completion", "when writes stop, every open watch receives the last event", watch::completion::check),
    checker(28, "cancel", "a canceled watch is notified, with the reason", watch::cancel::check),
    checker(
        29,
        "snapshot install",
        "a member's watches continue across a snapshot install, without repeated or older events",
        watch::install::check,
    ),
    checker(
        30,
        "lease kept",
        "a lease lives for its TTL after the last renewal, and not for long after that",
        lease::kept::check,
    ),
    checker(31, "lease atomic", "the keys of a lease are deleted atomically", lease::atomic::check),
    checker(
        32,
        "lease renewal",
        "an expired or revoked lease is not renewed, and an existing lease is not granted again",
        lease::renewal::check,
    ),
    checker(33, "lease term", "only the leader of the current term expires leases", lease::term::check),
    checker(
        34,
        "fencing",
        "after a token no lower one is accepted, and a holder's token is its key's create revision",
        lock::fencing::check,
    ),
    checker(
        35,
        "lock overlap",
        "how long two clients both believed that they held a lock (measured, not guaranteed)",
        lock::overlap::check,
    ),
    checker(
        36,
        "damaged file",
        "a member with a damaged file serves all acknowledged data or exits, and has all of it once the file is back",
        incident::damaged_file,
    ),
    checker(37, "rollback", "a member on an old copy of its data directory catches up or exits", incident::rollback),
    checker(
        38,
        "majority serves",
        "a majority serves while one direction of dialling fails, and while all syncs are slow",
        incident::majority_serves,
    ),
    checker(39, "one snapshot", "a member behind a slow link catches up with one snapshot", incident::one_snapshot),
    checker(
        40,
        "healthy majority",
        "a healthy majority serves writes, reads and lease renewals, however sick the other members are",
        incident::healthy_majority,
    ),
    checker(
        41,
        "lease survives",
        "a lease and its lock survive sick members and neighbours while the client keeps trying to renew it",
        lease::survives::check,
    ),
    checker(
        42,
        "archive",
        "an archive covers the run, and restores to exactly the history at a revision or time",
        archive::check,
    ),
    checker(
        43,
        "leader stays",
        "no term is raised while a preferred member reaches only the leader",
        leader_stays::check,
    ),
    checker(44, "learner", "a learner does not count toward a quorum", membership::learner),
    checker(
        45,
        "serial renewals",
        "leases that are renewed one by one survive a rolling restart on slow disks, and renewals wait for no sync",
        lease::serial::check,
    ),
    checker(
        46,
        "standby",
        "a promoted standby has all that it had received, and then shares no revision and no write with the old site",
        standby::check,
    ),
    checker(47, "terms", "a member's term never decreases, even across restarts and power cuts", terms::check),
    checker(
        48,
        "member lists",
        "member lists follow the acknowledged changes, and end the same on all members",
        listings::members,
    ),
    checker(49, "removed", "a removed or wiped member serves no write and no linearizable read", membership::removed),
    checker(94, "quiet leader", "beside a neighbour, a Lease that is renewed by Txn is not lost", neighbour::lease),
    checker(
        95,
        "prompt expiry",
        "behind many expiring leases, a dead holder's lock is at most 2 s late",
        neighbour::expiry,
    ),
];

/// The first guarantee that is about watches; those below it are about keys and members.
const WATCHES: InvariantId = InvariantId(20);

/// Holds a history against every guarantee.
#[must_use]
pub fn judge(history: &History) -> Vec<Judged> {
    let about = &history.header().limits.about;
    let is_external = External::of(history.header()).is_some();
    let told = |judged: Judged| match &judged.verdict {
        Verdict::Valid { judged: 0, note } if about.contains(&judged.invariant.0) => {
            let why = match is_external {
                true => format!("not checked: {}", note.as_deref().unwrap_or("the history has no such case")),
                false => "the scenario targets this guarantee, but the history has nothing to check it against".into(),
            };
            Judged { verdict: Verdict::Unknown { why }, ..judged }
        }
        _ => judged,
    };
    judge_timed(history).into_iter().map(|(judged, _)| told(judged)).collect()
}

/// Whether a history breaks a guarantee at the same record and in the same way as `broken`, numbers aside. Where that is one
/// of keys, no other of keys may be broken by a checker that is not among `known`.
pub(crate) fn breaks_so(history: &History, broken: &Judged, known: &BTreeSet<&'static str>) -> bool {
    epochs::split(history).is_ok_and(|epochs| epochs.iter().any(|epoch| epoch_breaks_so(epoch, broken, known)))
}

fn epoch_breaks_so(history: &History, broken: &Judged, known: &BTreeSet<&'static str>) -> bool {
    let evidence = Evidence::gather(history);
    let (Some(own), Some(was)) = (
        CHECKERS.iter().find(|it| it.invariant == broken.invariant && it.name == broken.checker),
        broken.verdict.violation(),
    ) else {
        return false;
    };
    let found = own.verdict(&evidence);
    let same = found.violation().is_some_and(|is| {
        is.first == was.first && without_numbers(&is.explanation) == without_numbers(&was.explanation)
    });
    let of_keys = |it: InvariantId| it < WATCHES;
    let news = |it: &&Checker| !known.contains(it.name) && of_keys(it.invariant) && of_keys(own.invariant);
    same && !CHECKERS.iter().filter(news).any(|it| it.verdict(&evidence).violation().is_some())
}

/// A sentence in which every number is the same.
fn without_numbers(text: &str) -> String {
    let mut plain = String::new();
    for c in text.chars() {
        match c {
            '0'..='9' if plain.ends_with('#') => {}
            '0'..='9' => plain.push('#'),
            _ => plain.push(c),
        }
    }
    plain
}

/// As [`judge`], with how long each checker took, without what they share. Checkers know nothing of each other, so that each
/// core has some of them.
#[must_use]
pub fn judge_timed(history: &History) -> Vec<(Judged, Duration)> {
    let epochs = match epochs::split(history) {
        Ok(epochs) => epochs,
        Err(error) => {
            let verdict = Verdict::Unknown { why: format!("the history cannot be divided at its restores: {error}") };
            let unknown = |it: &Checker| Judged { invariant: it.invariant, checker: it.name, verdict: verdict.clone() };
            return CHECKERS.iter().map(|checker| (unknown(checker), Duration::ZERO)).collect();
        }
    };
    let both = |((earlier, before), (later, took)): ((Judged, Duration), (Judged, Duration))| {
        (Judged { verdict: earlier.verdict.and(later.verdict), ..earlier }, before + took)
    };
    let each = epochs.iter().map(|epoch| judge_epoch(epoch));
    each.reduce(|earlier, later| earlier.into_iter().zip(later).map(both).collect()).unwrap_or_default()
}

fn judge_epoch(history: &History) -> Vec<(Judged, Duration)> {
    let (evidence, next) = (Evidence::gather(history), AtomicUsize::new(0));
    let work = || {
        let mut done = Vec::new();
        while let Some((at, checker)) = taken(&next) {
            let begun = Instant::now();
            let verdict = checker.verdict(&evidence);
            done.push((at, Judged { invariant: checker.invariant, checker: checker.name, verdict }, begun.elapsed()));
        }
        done
    };
    let workers = thread::available_parallelism().map_or(1, usize::from).min(CHECKERS.len());
    let mut judged: Vec<_> = thread::scope(|scope| {
        let workers: Vec<_> = (0..workers).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("checkers do not panic")).collect()
    });
    judged.sort_by_key(|(at, ..)| *at);
    judged.into_iter().map(|(_, judged, took)| (judged, took)).collect()
}

/// The next checker that nobody has begun with.
fn taken(next: &AtomicUsize) -> Option<(usize, &'static Checker)> {
    let at = next.fetch_add(1, Ordering::Relaxed);
    CHECKERS.get(at).map(|checker| (at, checker))
}

/// The successes and delays of a run on an external store or beside a neighbour. `None` for other histories.
pub(crate) fn table(history: &History) -> Option<Table> {
    external::table(history).or_else(|| neighbour::table(history))
}

/// Every guarantee that is judged: its id, the checker, and what it promises.
pub fn guarantees() -> impl Iterator<Item = (InvariantId, &'static str, &'static str)> {
    CHECKERS.iter().map(|checker| (checker.invariant, checker.name, checker.promise))
}

#[cfg(test)]
mod backup_test;
#[cfg(test)]
mod check_test;
#[cfg(test)]
mod kernel_faults_test;
#[cfg(test)]
mod neighbour_test;
#[cfg(test)]
mod operations_test;
#[cfg(test)]
mod steady_test;
#[cfg(test)]
mod table_test;
