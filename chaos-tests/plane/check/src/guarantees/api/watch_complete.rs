//! Compares each watch stream, as the apiserver sent it, with a replay of the store.

use std::collections::BTreeMap;

use fairlead_plane_history::{EventType, WatchStep};

use super::stream::{StreamDefect, replay};
use crate::Guarantee;
use crate::describe::{event_type, item};
use crate::findings::Findings;
use crate::run::{ObservedObject, Run};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-52",
    name: "watch-complete",
    statement: "A watch delivers exactly the changes after its start, in order and with the stored content, without \
                a gap or a repetition.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    // On an external cluster, the watches that skipped one revision share a violation.
    let mut lost = BTreeMap::new();
    for (call, _, epoch) in run.answered().filter(|(call, ..)| call.is_watch() && call.is_accepted()) {
        let replayed = replay(call, epoch, |_, _| found.case());
        let server = &call.request.server;
        let client = &call.request.client;
        if let Some(step) = call.sent_steps().find(|step| *step.step == WatchStep::Undecodable) {
            found.violation(step.pos, [], format!("{server} sent {client} an event that cannot be decoded"));
        }
        match replayed.flaw {
            None => {
                let resource = &call.request.key.resource;
                let mut steps = call.sent_steps().take_while(|step| step.pos < epoch.end);
                let wrong = steps.find_map(|step| {
                    let WatchStep::Event(kind, got) = step.step else { return None };
                    let flaw =
                        run.flaw(epoch, resource, ObservedObject::one(got, step.pos), *kind == EventType::Deleted)?;
                    Some((step.pos, got, flaw))
                });
                if let Some((pos, got, (cause, problem))) = wrong {
                    found.violation(pos, cause, format!("{server} sent {client} {}, {problem}", item(got)));
                }
            }
            Some((pos, StreamDefect::Skipped(version))) if run.is_external() => {
                lost.entry(version.revision).or_insert((pos, replayed.last_pos, version, server, 0)).4 += 1;
            }
            Some((pos, StreamDefect::Skipped(version))) => {
                let key = &version.object.key;
                let revision = version.revision;
                let summary = format!("{server} never sent {client} the change of {key} at revision {revision}");
                found.violation(pos, replayed.last_pos.into_iter().chain([version.pos]), summary);
            }
            Some((pos, StreamDefect::Unexpected(kind, got))) => {
                let summary = format!(
                    "{server} sent {client} {} {}, which is not the store's next change",
                    event_type(kind),
                    item(got)
                );
                let stored = epoch.find(&call.request.key.resource, got).map(|version| version.pos);
                found.violation(pos, replayed.last_pos.into_iter().chain(stored), summary);
            }
        }
    }
    for (revision, (pos, last_pos, version, server, watches)) in lost {
        let key = &version.object.key;
        let summary = format!(
            "an event was lost: the store has the change of {key} at revision {revision}, but {server} skipped it in \
             {watches} of the run's watches"
        );
        found.violation(pos, last_pos.into_iter().chain([version.pos]), summary);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::EventType::{Added, Deleted, Modified};
    use fairlead_plane_history::{Side, Version};

    #[test]
    fn lost_delete_shows_at_the_next_event_or_bookmark() {
        for by_bookmark in [false, true] {
            detects(&GUARANTEE, |h, bad| {
                h.put(map("a"));
                let id = h.watch(|_| {});
                let gone = h.remove(map("a"));
                let b = h.put(map("b"));
                if !bad {
                    h.event(id, Deleted, &gone);
                }
                if by_bookmark { h.bookmark(id, gone.rv, false) } else { h.event(id, Added, &b) }
            });
        }
    }

    #[test]
    fn only_the_proxy_may_repeat_an_event() {
        detects(&GUARANTEE, |h, bad| {
            let id = h.watch(|_| {});
            let a = h.put(map("a"));
            h.step(id, Side::Server, WatchStep::Event(Added, a.clone()));
            h.step(id, if bad { Side::Both } else { Side::Client }, WatchStep::Event(Added, a));
        });
    }

    #[test]
    fn object_that_leaves_a_selector_is_deleted() {
        detects(&GUARANTEE, |h, bad| {
            h.put(map("a").label("app", "x"));
            let id = h.watch(|it| it.labels = "app=x".into());
            let _ = h.put(map("other"));
            let a = h.put(map("a"));
            h.event(id, if bad { Modified } else { Deleted }, &a);
        });
    }

    #[test]
    fn watch_without_a_version_is_checked_after_its_synthetic_events() {
        detects(&GUARANTEE, |h, bad| {
            let b = h.put(map("b"));
            let a = h.put(map("a"));
            let id = h.watch(|it| it.version = Version::Any);
            h.event(id, Added, &a);
            h.event(id, Added, &b);
            let changes = [h.put(map("a")), h.put(map("b")), h.put(map("a"))];
            h.event(id, Modified, &changes[0]);
            h.event(id, Modified, &changes[if bad { 2 } else { 1 }]);
        });
    }

    #[test]
    fn only_the_proxy_may_corrupt_an_event() {
        detects(&GUARANTEE, |h, bad| {
            let id = h.watch(|_| {});
            let a = h.put(map("a"));
            h.event(id, Added, &a);
            h.step(id, if bad { Side::Both } else { Side::Client }, WatchStep::Undecodable);
        });
    }
}
