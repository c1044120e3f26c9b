//! Follows the watches of Widgets through the first seconds in which their conversion webhook cannot be reached.

use fairlead_plane_history::{Mode, Part, WIDGETS};

use super::cells;
use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Run, ms, seconds};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-52",
    name: "watch-outlasts-webhook",
    statement: "Fairlead's apiserver fails no open watch in the first 3 s in which its conversion webhook is away.",
    check,
};

const OUTLASTS_MS: u64 = 3_000;

fn check(run: &Run<'_>, found: &mut Findings) {
    for (fault, _) in cells(run).filter(|(_, cell)| cell.part == Part::Webhook && cell.mode != Mode::OnlyErrors) {
        let period = fault.at..fault.at.saturating_add(ms(OUTLASTS_MS));
        // Without a change, no watch needs the webhook.
        if !run.changes().any(|(_, it)| it.object.key.resource == WIDGETS && period.contains(&it.at)) {
            continue;
        }
        for call in run.calls.iter().filter(|call| call.is_watch() && call.request.key.resource == WIDGETS) {
            let is_open = call.is_accepted() && call.at < fault.at && call.end().is_none_or(|end| end.at > fault.at);
            if !is_open || run.has_foreign_server(call) {
                continue;
            }
            found.case();
            if let Some((pos, code, _)) = call.error().filter(|&(pos, ..)| period.contains(&run.at(pos))) {
                let server = &call.request.server;
                let client = &call.request.client;
                let after = run.at(pos) - fault.at;
                let summary = format!("{} after {} began, {server} sent {client} {code}", seconds(after), fault.kind);
                found.violation(pos, [call.pos, fault.pos], summary);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use fairlead_plane_history::{Facts, Side, WatchStep};

    use super::*;
    use crate::script::*;

    #[test]
    fn watch_may_fail_only_after_it_has_waited() {
        detects(&GUARANTEE, |h, bad| {
            let id = h.watch(|it| it.key.resource = WIDGETS.into());
            h.during("webhook-dead", "webhook", |h| {
                h.put(object(WIDGETS, "a", Facts::None));
                h.wait(if bad { 2_000 } else { 4_000 });
                h.step(id, Side::Both, WatchStep::Error { code: 500, reason: String::new() });
            });
        });
    }
}
