//! Checks the order of bookmarks in a stream, and that initial events come to an end.

use fairlead_plane_history::{Version, WatchStep};

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Run, ms};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-54",
    name: "bookmarks",
    statement: "A bookmark is not behind an earlier event nor ahead of a later one or the store, and initial events \
                end within the catch-up time.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    for (call, reply, epoch) in run.answered().filter(|(call, ..)| call.is_watch() && call.is_accepted()) {
        let server = &call.request.server;
        let mut event = (0, 0);
        let mut bookmark = (0, 0);
        let mut initial_end = None;
        for step in call.sent_steps().take_while(|step| step.pos < epoch.end) {
            match *step.step {
                WatchStep::Event(_, ref item) if 0 < item.rv && item.rv <= bookmark.0 => {
                    let summary = format!("{server} sent revision {} after a bookmark at {}", item.rv, bookmark.0);
                    found.violation(step.pos, [bookmark.1], summary);
                    break;
                }
                WatchStep::Event(_, ref item) => event = event.max((item.rv, step.pos)),
                WatchStep::Bookmark { rv, .. } if rv < event.0 => {
                    found.violation(
                        step.pos,
                        [event.1],
                        format!("{server} sent a bookmark at {rv} after revision {}", event.0),
                    );
                    break;
                }
                WatchStep::Bookmark { rv, .. }
                    if epoch.is_future(rv, step.pos) && call.request.version != Version::AtLeast(rv) =>
                {
                    found.violation(step.pos, [], format!("{server} sent a bookmark at {rv}, ahead of the store"));
                    break;
                }
                WatchStep::Bookmark { rv, initial_events_end } => {
                    found.case();
                    bookmark = bookmark.max((rv, step.pos));
                    initial_end = initial_end.or(initial_events_end.then_some(step.at));
                }
                _ => {}
            }
        }
        let until = initial_end.or(call.end().map(|end| end.at)).unwrap_or(epoch.end_at);
        if call.request.initial_events && run.calm.overdue(reply.at, until, ms(run.limits.catch_up_ms)).is_some() {
            found.violation(reply.pos, [], format!("{server} did not end the initial events of a watch in time"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::{EventType, Side};

    #[test]
    fn bookmark_keeps_its_place_among_events() {
        for is_ahead in [false, true] {
            detects(&GUARANTEE, |h, bad| {
                let id = h.watch(|_| {});
                let a = h.put(map("a"));
                h.bookmark(id, a.rv - u64::from(!(bad && is_ahead)), false);
                h.event(id, EventType::Added, &a);
                h.bookmark(id, a.rv - u64::from(bad && !is_ahead), false);
            });
        }
    }

    #[test]
    fn server_must_end_initial_events_even_if_the_proxy_hides_it() {
        detects(&GUARANTEE, |h, bad| {
            let id = h.watch(|it| it.initial_events = true);
            h.step(id, Side::Server, WatchStep::Bookmark { rv: 1, initial_events_end: !bad });
            h.wait(6_000);
        });
    }
}
