//! Lists what a run on an external cluster could not check, with the reasons.

use std::collections::BTreeMap;

use fairlead_plane_check::{Guarantee, Report, Status};

use super::context::Context;

/// `None` for the guarantees of controllers, schedulers and nodes, which share one line.
fn reason(guarantee: &Guarantee, is_foreign: bool) -> Option<&'static str> {
    Some(match guarantee.name {
        _ if guarantee.id >= "I-70" => return None,
        "new-leader-syncs-first" | "writes-carry-epoch" | "overload-keeps-nodes" => return None,
        "expiry-is-true" | "no-deposed-writes" if is_foreign => "only Fairlead's apiserver promises that",
        "no-crash" | "memory-is-flat" | "writes-are-journaled" => "the apiservers' processes and journals are not read",
        "isolation" | "overload-keeps-leaders" | "watch-ends-after-restore" => {
            "that needs one of the suite's own faults"
        }
        "stale-cache-gives-way" | "watch-passes-bad-object" | "watch-outlasts-webhook" | "leaders-stay" => {
            "that needs one of the suite's own faults"
        }
        "watch-keeps-up" => "no time without a gap was longer than half of --recovery-timeout",
        _ => "the history has no such case",
    })
}

pub(super) fn show(context: &Context, report: &Report, has_streamed: bool) {
    let mut unchecked = BTreeMap::from([
        ("the run creates no pods", vec!["controllers, schedulers and nodes".to_owned()]),
        ("the run creates only small ConfigMaps and Leases", vec!["large objects, custom resources".to_owned()]),
    ]);
    unchecked.extend((!has_streamed).then(|| ("the apiserver completed none", vec!["streamed lists".to_owned()])));
    for guarantee in report.results.iter().filter(|it| it.status == Status::NotExercised).map(|it| it.guarantee) {
        if let Some(reason) = reason(guarantee, context.is_foreign) {
            unchecked.entry(reason).or_default().push(format!("{} {}", guarantee.id, guarantee.name));
        }
    }
    (context.schedule.show)("not checked:");
    for (reason, names) in unchecked {
        (context.schedule.show)(&format!("  {}: {reason}", names.join(", ")));
    }
}
