//! Completes the history: merges the observed changes and the probes' gaps into the clients' records.
//!
//! Neither can be recorded at once. The changes come from two watches but must be in revision order, and a gap is noticed only
//! after its start.

use std::fs::File;
use std::io::BufWriter;
use std::time::Duration;

use fairlead_chaos_tests::external::Table;
use fairlead_plane_history::{Content, Event, Fault, FaultStep, Phase, Record, Recording, WatchStep};

use super::context::{Context, fault_start, partial};
use super::observer::Timed;
use crate::Error;
use crate::error::During as _;

pub(super) struct Observed {
    pub(super) changes: Vec<Timed>,
    /// If later changes are missing, the revision up to which none is.
    pub(super) horizon: Option<u64>,
    pub(super) outages: Vec<(Duration, Duration)>,
}

type Line = (u64, Event, Content);

/// Writes the history, and returns its table and whether it has a complete streamed list.
pub(super) fn write(context: &Context, observed: Observed) -> Result<(Table, bool), Error> {
    context.recorder.record(Phase::End);
    context.recorder.finish().during("write the history")?;
    let mut recording = Recording::open(&partial(&context.history)).during("read the history")?;
    merge(&mut recording, observed, &context.server);
    let written = File::create(&context.history).and_then(|file| recording.write(BufWriter::new(file)));
    written.during(format_args!("write {}", context.history.display()))?;
    let has_streamed = recording.history.records.iter().any(|record| {
        matches!(&record.event, Event::Watch(it) if matches!(it.step, WatchStep::Bookmark { initial_events_end: true, .. }))
    });
    Ok((super::summary::table(&recording.history), has_streamed))
}

fn merge(recording: &mut Recording, Observed { mut changes, horizon, outages }: Observed, server: &str) {
    let records = std::mem::take(&mut recording.history.records).into_iter().enumerate();
    let mut lines: Vec<Line> =
        records.map(|(pos, it)| (it.at, it.event, recording.contents.remove(&pos).unwrap_or_default())).collect();
    lines.extend(gaps(outages, server));
    let (mut committed, last) = horizon.map_or((u64::MAX, u64::MAX), |horizon| cut(&mut lines, horizon));
    changes.retain(|(_, change, _)| change.revision <= last);
    changes.sort_by_key(|(_, change, _)| change.revision);
    // A revision was committed by the time at which a later one was seen.
    for (at, ..) in changes.iter_mut().rev() {
        committed = committed.min(*at);
        *at = committed;
    }
    lines.extend(changes.into_iter().map(|(at, change, content)| (at, change.into(), content)));
    lines.sort_by_key(|(at, ..)| *at);
    for (pos, (at, event, content)) in lines.into_iter().enumerate() {
        recording.history.records.push(Record { at, event });
        recording.contents.extend((content != Content::default()).then_some((pos, content)));
    }
}

/// A gap counts as a fault, since the user may have caused it by hand.
fn gaps(mut outages: Vec<(Duration, Duration)>, server: &str) -> Vec<Line> {
    outages.sort_unstable();
    outages.dedup_by(|later, earlier| {
        let overlaps = later.0 <= earlier.1;
        earlier.1 = if overlaps { earlier.1.max(later.1) } else { earlier.1 };
        overlaps
    });
    // The user's faults count from 1.
    let faults = outages.into_iter().zip(1_000_000..).flat_map(|((from, to), id)| {
        let witness = FaultStep::Witness(format!("a connection of the load did not serve for {:.2?}", to - from));
        let steps = [(from, fault_start("gap".to_owned(), server)), (to, witness), (to, FaultStep::Healed)];
        steps.map(|(at, step)| (at.as_nanos() as u64, Fault { id, step }.into(), Content::default()))
    });
    faults.collect()
}

/// Ends the history with the last create up to a revision, so that no record refers to a change that is missing. Returns the
/// time of its response, and its revision.
fn cut(lines: &mut Vec<Line>, horizon: u64) -> (u64, u64) {
    let created = lines.iter().filter_map(|(at, event, _)| match event {
        Event::Response(it) if it.code == 201 => Some((*at, it.object.as_ref()?.rv, it.id)),
        _ => None,
    });
    let (end, revision, id) = created.take_while(|(_, rv, _)| *rv <= horizon).last().unwrap_or_default();
    let sent =
        lines.iter().find(|(_, event, _)| matches!(event, Event::Request(it) if it.id == id)).map_or(0, |it| it.0);
    lines.retain(|(at, event, _)| match event {
        Event::Doubt(_) | Event::Failure(_) => true,
        Event::Informer(_) => *at <= sent,
        _ => *at <= end,
    });
    lines.iter_mut().for_each(|(at, ..)| *at = end.min(*at));
    (end, revision)
}

#[cfg(test)]
mod tests {
    use fairlead_plane_check::{Verdict, check_recording};

    use super::*;

    /// A recorded run, as if its changes had come from two watches, one of which is late.
    fn verdict(horizon: Option<u64>) -> Verdict {
        let mut whole =
            Recording::read(crate::mutation_test::unpack("../../mutation/plane.jsonl.gz").as_bytes()).unwrap();
        let (mut contents, mut changes) = (std::mem::take(&mut whole.contents), Vec::new());
        for (pos, Record { at, event }) in std::mem::take(&mut whole.history.records).into_iter().enumerate() {
            let content = contents.remove(&pos).unwrap_or_default();
            match event {
                Event::Store(change) if horizon.is_some_and(|horizon| change.revision > horizon) => {}
                Event::Store(it) if it.object.key.namespace == "chaos" => {
                    changes.insert(0, (at + 300_000_000, *it, content))
                }
                Event::Store(change) => changes.push((at, *change, content)),
                event => {
                    whole.contents.insert(whole.history.records.len(), content);
                    whole.history.records.push(Record { at, event });
                }
            }
        }
        merge(&mut whole, Observed { changes, horizon, outages: Vec::new() }, "apiserver");
        let report = check_recording(&whole);
        assert_eq!(report.violated(), [""; 0], "{}", report.text());
        report.verdict
    }

    #[test]
    fn late_changes_pass_and_lost_ones_are_inconclusive() {
        assert_eq!(verdict(None), Verdict::Pass);
        assert_eq!([0, 300, 400].map(|horizon| verdict(Some(horizon))), [Verdict::Inconclusive; 3]);
    }
}
