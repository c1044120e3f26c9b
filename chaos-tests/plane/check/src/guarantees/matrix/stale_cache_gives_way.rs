//! Follows the watches and cached lists of an apiserver while it cannot reach a working store member.

use fairlead_plane_history::{Part, Verb, Version, WATCH_PROBE, WatchStep};

use super::cells;
use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Call, Run, ms, seconds};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-52",
    name: "stale-cache-gives-way",
    statement: "A Fairlead apiserver without a working store keeps its cached watches for 8 s, sends no bookmark after \
                10 s, and has no watch and serves no cached list after 25 s.",
    check,
};

const KEEPS_MS: u64 = 8_000;
const BOOKMARKS_MS: u64 = 10_000;
const SERVES_MS: u64 = 25_000;
/// Later than this, the repair of the fault may have begun.
const CHECKED_MS: u64 = 32_000;

fn check(run: &Run<'_>, found: &mut Findings) {
    for (fault, cell) in cells(run).filter(|(_, cell)| matches!(cell.part, Part::Member | Part::Store)) {
        let until = fault.end_at.min(fault.at.saturating_add(ms(CHECKED_MS))).saturating_sub(fault.at);
        let is_affected = |call: &&Call<'_>| cell.part == Part::Store || fault.targets(&call.request.server);
        for call in run.calls.iter().filter(is_affected).filter(|call| !run.has_foreign_server(call)) {
            let since = |at: u64| at.saturating_sub(fault.at);
            let is_probe = call.request.client == WATCH_PROBE && fault.overlaps(call.at, call.at);
            found.cases += u64::from(is_probe && until > ms(SERVES_MS));
            let Some(reply) = call.sent.filter(|reply| call.is_accepted() && since(reply.at) < until) else { continue };
            let ended = call.end().map_or(u64::MAX, |end| since(end.at));
            let bookmark = call.sent_steps().find(|step| {
                matches!(step.step, WatchStep::Bookmark { .. }) && (ms(BOOKMARKS_MS)..until).contains(&since(step.at))
            });
            let is_cached_list = call.request.verb == Verb::List && call.request.version == Version::Any;
            let (after, action) = match bookmark {
                Some(step) => (since(step.at), "sent a bookmark to"),
                None if (call.is_watch() || is_cached_list) && since(call.at) > ms(SERVES_MS) => {
                    (since(reply.at), "served its cache to")
                }
                None if call.is_watch() && ended.min(until) > ms(SERVES_MS) => (ms(SERVES_MS), "still had a watch of"),
                None if call.is_watch() && is_probe && ended < ms(KEEPS_MS).min(until) => {
                    (ended, "already ended a watch of")
                }
                None => continue,
            };
            let server = &call.request.server;
            let client = &call.request.client;
            let summary = format!("{} after {} began, {server} {action} {client}", seconds(after), fault.kind);
            found.violation(run.pos_at(fault.at + after), [fault.pos, call.pos], summary);
        }
    }
}

#[cfg(test)]
mod tests {
    use fairlead_plane_history::Side;

    use super::*;
    use crate::script::*;

    /// The probe's watch gets a bookmark and ends, and a list follows at 27 s.
    fn outage(h: &mut Script, bookmark_ms: u64, end_ms: u64, code: u16) {
        h.during("member-cut-off", "api", |h| {
            let id = h.watch(|it| it.client = WATCH_PROBE.into());
            h.wait(bookmark_ms);
            h.bookmark(id, 1, false);
            h.wait(end_ms - bookmark_ms);
            h.step(id, Side::Both, WatchStep::End);
            h.wait(27_000 - end_ms);
            let id = h.request("ctl", Verb::List, &map("").key, |it| it.version = Version::Any);
            h.respond(id, code, |_| {});
            h.wait(5_000);
        });
    }

    #[test]
    fn late_bookmark_early_or_late_end_and_stale_list_are_found() {
        for (bookmark_ms, end_ms, code) in
            [(12_000, 15_000, 429), (1_000, 7_000, 429), (1_000, 26_000, 429), (1_000, 15_000, 200)]
        {
            detects(&GUARANTEE, |h, bad| match bad {
                true => outage(h, bookmark_ms, end_ms, code),
                false => outage(h, 1_000, 15_000, 429),
            });
        }
    }

    #[test]
    fn other_apiservers_keep_their_watches() {
        allows(&GUARANTEE, |h| {
            h.watch(|_| {});
            h.during("member-dead", "another", |h| h.wait(33_000));
        });
    }
}
