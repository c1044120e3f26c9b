//! Compares the content of each list, streamed list and get with a replay of the store.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_plane_history::{EventType, Verb, Version as Wanted, WatchStep};

use super::pages::{Pages, Start, path};
use crate::Guarantee;
use crate::describe::item;
use crate::findings::Findings;
use crate::run::{Call, Cursor, Epoch, ObservedObject, Run, Selector, item_key, key_ref};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-53",
    name: "reads-match-store",
    statement: "A list, its pages together or the initial events of a watch hold exactly the selected objects of the \
                store at their revision, and a get returns a stored version, all with the stored content.",
    check,
};

struct Listed<'a> {
    call: &'a Call<'a>,
    pos: usize,
    rv: u64,
    items: Vec<ObservedObject<'a>>,
    start: Start,
    is_last: bool,
}

fn check(run: &Run<'_>, found: &mut Findings) {
    let mut lists = Vec::new();
    let mut pages = Pages::default();
    for (call, reply) in run.calls.iter().filter_map(|call| Some((call, call.sent?))) {
        let request = call.request;
        let response = reply.response;
        let pos = reply.pos;
        if response.code == 410 && request.version == Wanted::Continue {
            pages.expire(request);
        }
        let page = response.list.as_ref().filter(|_| request.verb == Verb::List);
        let page = page.map(|list| (list, pages.start(request, list)));
        // Objects that are computed rather than stored have no version.
        let has_versions =
            response.list.iter().flat_map(|list| &list.items).chain(&response.object).any(|it| it.rv > 0);
        let epoch = run.stable_epoch(call.pos, pos).filter(|epoch| has_versions || epoch.stores(&request.key.resource));
        let Some(epoch) = epoch.filter(|_| response.is_success()) else { continue };
        if let Some((list, start)) = page {
            let items = ObservedObject::all(&list.items, pos).collect();
            lists.push((epoch, Listed { call, pos, rv: list.rv, items, start, is_last: !list.more }));
        } else if call.is_watch() {
            lists.extend(streamed(call).filter(|list| list.pos < epoch.end).map(|list| (epoch, list)));
        } else if let Some(got) = response.object.as_ref().filter(|_| request.verb == Verb::Get) {
            found.case();
            let is_other = item_key(&request.key.resource, got) != key_ref(&request.key);
            let flaw = run.flaw(epoch, &request.key.resource, ObservedObject::one(got, pos), false);
            if let Some((cause, problem)) = flaw.or(is_other.then_some((None, "which was not asked for"))) {
                found.violation(pos, cause, format!("{} returned {}, {problem}", request.server, item(got)));
            }
        }
    }
    lists.retain(|(epoch, list)| epoch.covers(list.rv, list.pos));
    lists.sort_by_key(|(epoch, list)| (epoch.start, list.rv));
    for lists in lists.chunk_by(|a, b| a.0.start == b.0.start) {
        let mut cursor = Cursor::new(lists[0].0);
        for (epoch, list) in lists {
            cursor.advance(list.rv);
            found.case();
            if let Some((cause, problem)) = difference(run, epoch, &cursor, list) {
                let request = list.call.request;
                let summary = format!(
                    "the list of {} from {} at revision {} {problem}",
                    request.key.resource, request.server, list.rv
                );
                found.violation(list.pos, cause, summary);
            }
        }
    }
}

/// The state that a watch has sent when its initial events are certainly over.
fn streamed<'a>(call: &'a Call<'a>) -> Option<Listed<'a>> {
    let is_marked = call.request.initial_events;
    let mut items = BTreeMap::new();
    let mut repeated = Vec::new();
    if !is_marked && matches!(call.request.version, Wanted::AtLeast(_)) {
        return None;
    }
    for step in call.sent_steps() {
        let rv = match *step.step {
            WatchStep::Event(EventType::Added, ref item) => {
                repeated.extend(items.insert(item_key("", item), ObservedObject::one(item, step.pos)));
                continue;
            }
            WatchStep::Event(_, ref item) if !is_marked => item.rv.saturating_sub(1),
            WatchStep::Event(kind, ref item) => {
                let was_added = items.remove(&item_key("", item)).is_some();
                items.extend(
                    (was_added && kind == EventType::Modified)
                        .then(|| (item_key("", item), ObservedObject::one(item, step.pos))),
                );
                continue;
            }
            WatchStep::Bookmark { rv, initial_events_end } if initial_events_end || !is_marked => rv,
            WatchStep::Bookmark { .. } => continue,
            _ => return None,
        };
        let items = items.into_values().chain(repeated).collect();
        return Some(Listed { call, pos: step.pos, rv, items, start: Start::After(String::new()), is_last: true });
    }
    None
}

fn difference<'a>(
    run: &Run<'_>,
    epoch: &Epoch<'_>,
    cursor: &Cursor<'a, '_>,
    list: &Listed<'a>,
) -> Option<(Option<usize>, String)> {
    let resource = &list.call.request.key.resource;
    let selector = Selector::of_request(list.call.request);
    if epoch.is_future(list.rv, list.pos) {
        return Some((None, "is ahead of the store".to_owned()));
    }
    let mut listed = BTreeSet::new();
    for &seen in &list.items {
        let got = seen.item;
        let stored = epoch.version_at(item_key(resource, got), list.rv);
        let is_selected =
            stored.is_some_and(|it| selector.as_ref().map_or(!it.deleted, |selector| it.is_selected(selector)));
        if !is_selected || stored.is_some_and(|it| (it.revision, &it.object.uid) != (got.rv, &got.uid)) {
            return Some((stored.map(|it| it.pos), format!("has {}, which the store did not have then", item(got))));
        }
        if let Some(stored) = stored.filter(|stored| run.differs(seen, stored)) {
            return Some((Some(stored.pos), format!("has {}, whose content differs from the stored one", item(got))));
        }
        if !listed.insert(item_key(resource, got)) {
            return Some((None, format!("has {} twice", item(got))));
        }
    }
    let bound = |seen: Option<&ObservedObject<'_>>| seen.map(|seen| path(&seen.item.namespace, &seen.item.name));
    let after = match &list.start {
        Start::After(end) => end.clone(),
        Start::Unknown => bound(list.items.first())?,
        Start::Nowhere => return Some((None, "has a page that follows no earlier page of that revision".to_owned())),
    };
    let last = bound(list.items.last()).unwrap_or_default();
    let missing = cursor.select(&selector?).into_iter().find(|version| {
        let key = &version.object.key;
        let is_within = |path: String| after < path && (list.is_last || path < last);
        !listed.contains(&key_ref(key)) && is_within(path(&key.namespace, &key.name))
    })?;
    Some((Some(missing.pos), format!("lacks {}", missing.object.key)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::List;

    #[test]
    fn list_has_no_deleted_object() {
        detects(&GUARANTEE, |h, bad| {
            let a = h.put(map("a"));
            let gone = h.remove(map("a"));
            h.list(Wanted::Any, if bad { gone.rv } else { a.rv }, &[&a]);
        });
    }

    #[test]
    fn page_lacks_nothing_before_its_last_item() {
        detects(&GUARANTEE, |h, bad| {
            let a = h.put(map("a"));
            let b = h.put(map("b"));
            let c = h.put(map("c"));
            let id = h.request("ctl", Verb::List, &map("").key, |_| {});
            let list = List { rv: c.rv, items: vec![if bad { b } else { a }], more: true };
            h.respond(id, 200, |it| it.list = Some(list));
        });
    }

    #[test]
    fn streamed_list_has_all_selected_objects() {
        detects(&GUARANTEE, |h, bad| {
            let a = h.put(map("a").label("app", "x"));
            let b = h.put(map("b").label("app", if bad { "x" } else { "y" }));
            let id = h.watch(|it| (it.initial_events, it.labels) = (true, "app=x".into()));
            h.event(id, EventType::Added, &a);
            h.bookmark(id, b.rv, true);
        });
    }

    #[test]
    fn list_has_no_object_that_a_restore_undid() {
        detects(&GUARANTEE, |h, bad| {
            let old = h.put(map("old"));
            let ghost = h.put(map("ghost"));
            h.restore(old.rv);
            h.list(Wanted::Latest, ghost.rv, &[&ghost, &old]);
            h.wait(6_000);
            h.list(Wanted::Latest, ghost.rv, &[&ghost, &old][usize::from(!bad)..]);
        });
    }

    #[test]
    fn pages_neither_skip_nor_repeat_nor_change_their_revision() {
        for (from, later) in [(2, 0), (0, 0), (1, 1)] {
            detects(&GUARANTEE, |h, bad| {
                let all = ["a", "b", "c"].map(|name| h.put(map(name)));
                let id = h.request("ctl", Verb::List, &map("").key, |_| {});
                h.respond(id, 200, |it| it.list = Some(List { rv: all[2].rv, items: all[..1].into(), more: true }));
                let (from, later) = if bad { (from, later) } else { (1, 0) };
                h.list(Wanted::Continue, all[2].rv + later, &all.each_ref()[from..]);
            });
        }
    }
}
