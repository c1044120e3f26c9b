//! Decides whether a run proves anything. It never finds a violation, only reasons for an inconclusive verdict.

use fairlead_plane_history::{Event, Phase};

use crate::Guarantee;
use crate::findings::Findings;
use crate::guarantees::{elections, guarantees};
use crate::run::{Run, seconds};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "C-01",
    name: "coverage",
    statement: "The run is complete, the harness had no trouble, every fault has a witness and was healed, and \
                there was enough traffic.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    found.case();
    if run.phase(Phase::End).is_none() {
        found.doubt("the history ends before the run did".to_owned());
    }
    if let Some((pos, problem)) = super::well_formed::first_flaw(run) {
        found.doubt(format!("line {}: {problem}", pos + 2));
    }
    let mut writes = 0;
    let mut revision = 0;
    let setup = run.phase(Phase::Faults).unwrap_or(usize::MAX);
    for (pos, _, event) in run.events() {
        match event {
            Event::Doubt(doubt) => found.doubt(doubt.clone()),
            Event::Restore(restore) => revision = restore.revision,
            Event::Store(change) if change.revision < revision => {
                found.doubt(format!("line {}: the store's revisions are out of order", pos + 2))
            }
            Event::Store(change) => (writes, revision) = (writes + u64::from(pos > setup), change.revision),
            _ => {}
        }
    }
    for fault in &run.faults {
        let lacks =
            [(fault.witnesses.is_empty(), "had no visible effect"), (fault.end_at == u64::MAX, "was never healed")];
        if let Some((_, problem)) = lacks.iter().find(|(is_lacking, _)| *is_lacking) {
            found.doubt(format!("the fault {} at {} {problem}", fault.kind, seconds(fault.at)));
        }
    }
    let limits = run.limits;
    let faults = run.faults.iter().filter(|fault| !fault.witnesses.is_empty()).count() as u64;
    let counts = [
        ("writes", writes, limits.min_writes),
        ("witnessed faults", faults, limits.min_faults),
        ("elections", elections(run), limits.min_elections),
    ];
    for (what, count, min) in counts.iter().filter(|(_, count, min)| count < min) {
        found.doubt(format!("only {count} {what}; the scenario needs {min}"));
    }
    for unknown in run.history.header.required.iter().filter(|name| !guarantees().iter().any(|it| it.is_named(name))) {
        found.doubt(format!("the scenario requires the unknown guarantee {unknown:?}"));
    }
    found.note(counts.map(|(what, count, _)| format!("{count} {what}")).join(", "));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use crate::{Verdict, check};
    use fairlead_plane_history::{Change, Impact};

    fn verdict(script: fn(&mut Script)) -> Verdict {
        let history = history(|h| {
            (0..20).for_each(|_| drop(h.write("user", map("a"))));
            h.outage(10);
            script(h);
        });
        check(&history).verdict
    }

    #[test]
    fn run_that_proves_too_little_is_inconclusive() {
        assert_eq!(verdict(|h| h.history.header.required.push("I-55".into())), Verdict::Pass);
        let flaws: [fn(&mut Script); 8] = [
            |h| h.record(Event::Doubt("the observer lost its watch".into())),
            |h| h.record(Change { revision: 1, deleted: false, object: map("b") }),
            |h| _ = h.fault("api", Impact::Cluster),
            |h| h.history.header.limits.min_writes = 21,
            |h| h.history.header.limits.min_faults = 2,
            |h| h.history.header.limits.min_elections = 1,
            |h| h.history.header.required.push("handover-time".into()),
            |h| h.history.header.required.push("no-such-guarantee".into()),
        ];
        assert_eq!(flaws.map(verdict), [Verdict::Inconclusive; 8]);
    }

    #[test]
    fn truncated_history_is_inconclusive() {
        let mut history = history(|h| h.history.header.limits.min_writes = 0);
        assert_eq!(check(&history).verdict, Verdict::Pass);
        history.records.pop();
        assert_eq!(check(&history).verdict, Verdict::Inconclusive);
    }
}
