//! Looks for watches that outlive the revisions they were at.

use fairlead_plane_history::{Item, Version, WatchStep};

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Run, seconds};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-52",
    name: "watch-ends-after-restore",
    statement: "A watch that is past the revision of a restored backup is ended, so that its client lists again.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    for call in run.calls.iter().filter(|call| call.is_watch() && call.is_accepted()) {
        let Some(restored) = run.epochs.iter().find(|epoch| epoch.start > call.pos) else { continue };
        let is_open_at = |at| {
            call.end().is_none_or(|end| end.at > at)
                && run.incarnation(&call.request.client, call.pos).is_none_or(|it| run.at(it.stop) > at)
        };
        let seen = call.sent_steps().take_while(|step| step.pos < restored.start).filter_map(|step| match step.step {
            WatchStep::Event(_, Item { rv, .. }) | WatchStep::Bookmark { rv, .. } => Some((*rv, step.pos)),
            _ => None,
        });
        let start = if let Version::AtLeast(rv) = call.request.version { rv } else { 0 };
        let (rv, pos) = seen.fold((start, call.pos), Ord::max);
        // It may have ended when the store stopped, which is before the restore.
        let was_open = is_open_at(run.epoch_at(call.pos).versions.last().map_or(0, |version| version.at));
        if rv <= restored.backup || !was_open || restored.stable_at == u64::MAX {
            continue;
        }
        found.case();
        if is_open_at(restored.stable_at) {
            let client = &call.request.client;
            let server = &call.request.server;
            let resource = &call.request.key.resource;
            let summary = format!(
                "{server} still kept the watch of {client} on {resource} open at {}, although the restore undid its revision {rv}",
                seconds(restored.stable_at)
            );
            found.violation(restored.start, [call.pos, pos], summary);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::{EventType, Side};

    #[test]
    fn watch_past_the_backup_must_end() {
        detects(&GUARANTEE, |h, bad| {
            let backup = h.put(map("old")).rv;
            let id = h.watch(|_| {});
            let _idle = h.watch(|_| {});
            let ghost = h.put(map("ghost"));
            h.event(id, EventType::Added, &ghost);
            h.restore(backup);
            if !bad {
                h.step(id, Side::Both, WatchStep::Error { code: 410, reason: "Expired".into() });
            }
            h.wait(6_000);
        });
    }
}
