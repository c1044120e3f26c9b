//! Counts the successes and measures the delays of each kind of request, of watch events and of elections.

use std::time::Duration;

use fairlead_plane_history::History;

use crate::guarantees::{Outcome, by_kind, event_delays, is_contested, lease_facts};
use crate::run::Run;

/// The outcomes of one kind of request, of all watch events, or of all elections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Such as `list configmaps (continue)`.
    pub kind: String,
    /// The delay of each success.
    pub delays: Vec<Duration>,
    /// Errors that a healthy apiserver returns too, such as conflicts.
    pub rejected: usize,
    /// All other errors. For events, the watches that skipped one or sent a wrong one.
    pub failed: usize,
    /// Requests whose client stopped waiting.
    pub unanswered: usize,
}

/// One tally for each kind of request in a history, then those of events and of elections.
pub fn tallies(history: &History) -> Vec<Tally> {
    let run = Run::new(history);
    let mut tallies = Vec::new();
    for (kind, calls) in by_kind(&run) {
        let mut tally = Tally { kind: kind.name(), ..Tally::default() };
        for (_, outcome) in calls {
            match outcome {
                Outcome::Succeeded(delay) => tally.delays.push(Duration::from_nanos(delay)),
                Outcome::Rejected => tally.rejected += 1,
                Outcome::Failed(..) => tally.failed += 1,
                Outcome::Unanswered => tally.unanswered += 1,
            }
        }
        tallies.push(tally);
    }
    let of = |kind: &str, delays: Vec<u64>| Tally {
        kind: kind.to_owned(),
        delays: delays.into_iter().map(Duration::from_nanos).collect(),
        ..Tally::default()
    };
    let (delays, failed) = event_delays(&run);
    tallies.extend([Tally { failed, ..of("watch events", delays) }, of("elections", vacancies(&run))]);
    tallies
}

/// For each new holder of a contested Lease, the time since its predecessor's last change of it.
fn vacancies(run: &Run<'_>) -> Vec<u64> {
    let contested = run.changes().filter(|(_, version)| is_contested(run, &version.object.key));
    let vacancies = contested.filter_map(|(epoch, version)| {
        let old = lease_facts(version.old?)?;
        let new = lease_facts(version.object)?;
        let since = epoch.prev(version)?.at;
        (!new.holder.is_empty() && old.holder != new.holder).then(|| version.at.saturating_sub(since))
    });
    vacancies.collect()
}
