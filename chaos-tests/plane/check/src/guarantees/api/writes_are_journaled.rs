//! Looks up each acknowledged write in the change journal, as it was read after the faults.
//!
//! A gap excuses a write only if the apiserver that acknowledged it was stopped later, or if the entry has expired. So a
//! journal cannot pass by reporting gaps without need.

use std::collections::HashMap;

use fairlead_plane_history::Verb;

use crate::Guarantee;
use crate::describe::action;
use crate::findings::Findings;
use crate::run::{Run, ms};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-55",
    name: "writes-are-journaled",
    statement: "An acknowledged write is in the change journal exactly once, or inside a gap that the journal reports.",
    check,
};

/// The error of converting the apiservers' wall clock to the history's clock.
const CLOCK_ERROR_MS: u64 = 100;

fn check(run: &Run<'_>, found: &mut Findings) {
    let Some(journal) = run.contents.values().find_map(|content| content.journal.as_deref()) else { return };
    let mut entries = HashMap::<_, usize>::new();
    let mut excused = 0;
    for (revision, name, at) in &journal.entries {
        // A restore makes the store use revisions again.
        *entries.entry((run.epoch_at(run.pos_at(*at)).start, *revision, name.as_str())).or_default() += 1;
    }
    for (call, reply, _) in run.answered().filter(|(_, reply, _)| reply.at < journal.at) {
        let Some((epoch, version)) = run.effect(call) else { continue };
        let key = &version.object.key;
        let server = &call.request.server;
        // An update or a delete that changes nothing may be credited with the write of a request that got no response.
        let is_certain = call.request.verb == Verb::Create && !call.is_removal() || version.not_before == call.pos;
        let problem = match entries.get(&(epoch.start, version.revision, key.name.as_str())) {
            Some(1) => {
                found.case();
                continue;
            }
            Some(count) => format!("the journal has it {count} times"),
            None if !is_certain
                && run.calls.iter().any(|other| {
                    other.pos < version.pos
                        && other.request.verb.is_write()
                        && other.target() == call.target()
                        && other.sent.is_none_or(|reply| reply.response.code >= 500)
                }) =>
            {
                continue;
            }
            None => {
                let gaps =
                    if matches!(&*key.resource, "leases" | "events") { &journal.routine_gaps } else { &journal.gaps };
                let gap = gaps.iter().find(|(apiserver, since, until)| {
                    apiserver == server
                        && *since <= reply.at + ms(CLOCK_ERROR_MS)
                        && call.at.saturating_sub(ms(CLOCK_ERROR_MS)) <= *until
                });
                let was_stopped = run
                    .incarnation(server, call.pos)
                    .is_none_or(|incarnation| incarnation.stop <= run.pos_at(journal.at));
                match gap {
                    Some((_, since, _)) if was_stopped || *since == 0 => {
                        excused += 1;
                        continue;
                    }
                    Some(_) => "the journal has lost it, although that apiserver kept running".to_owned(),
                    None => "the journal has neither an entry nor a gap for it".to_owned(),
                }
            }
        };
        let summary = format!(
            "{server} acknowledged a request to {} at revision {}, but {problem}",
            action(call.request),
            version.revision
        );
        found.violation(reply.pos, [call.pos, version.pos], summary);
    }
    if excused > 0 {
        found.note(format!("{excused} writes lie in reported gaps"));
    }
}

#[cfg(test)]
mod tests {
    use fairlead_plane_history::{ChangeJournal, Contents, ProcessStep};

    use super::*;
    use crate::script::*;

    #[test]
    fn a_write_is_there_once_or_in_a_gap_of_its_stopped_apiserver() {
        for (copies, gap, is_killed, violations) in [
            (1, None, false, 0),
            (2, None, false, 1),
            (0, None, true, 1),
            (0, Some(("api", 9_000)), true, 0),
            (0, Some(("api", 9_000)), false, 1),
            (0, Some(("api", 2_000)), true, 1),
            (0, Some(("other", 9_000)), true, 1),
        ] {
            let history = history(|h| {
                h.wait(5_000);
                h.write("ctl", map("a"));
                h.process(if is_killed { "api" } else { "ctl" }, ProcessStep::Kill);
                h.wait(5_000);
            });
            let mut journal = ChangeJournal::default();
            let mut contents = Contents::new();
            let mut found = Findings::default();
            (journal.at, journal.entries) = (ms(9_500), vec![(2, "a".to_owned(), ms(5_000)); copies]);
            journal.gaps.extend(gap.map(|(apiserver, until)| (apiserver.to_owned(), 1, ms(until))));
            contents.entry(0).or_default().journal = Some(journal.into());
            check(&Run::with_overloads(&history, &contents, Vec::new()), &mut found);
            assert_eq!(found.violation_count, violations, "{copies} {gap:?} {is_killed}");
        }
    }
}
