//! Compares the content of each list, streamed list and get with a replay of the store.
//!
//! A page of a list is compared between its first and last item.

use std::collections::BTreeMap;

use fairlead_plane_history::{EventType, Item, Verb, Version as Wanted, WatchStep};

use crate::Guarantee;
use crate::describe::item;
use crate::findings::Findings;
use crate::run::{Call, Cursor, Epoch, Run, Selector, item_key, key_ref};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-53",
    name: "reads-match-store",
    statement: "A list holds exactly the selected objects of the store at the list's revision, and a get returns a \
                version that was stored.",
    check,
};

struct Listed<'a> {
    call: &'a Call<'a>,
    pos: usize,
    rv: u64,
    items: Vec<&'a Item>,
    is_first: bool,
    is_last: bool,
}

fn check(run: &Run<'_>, found: &mut Findings) {
    let mut lists = Vec::new();
    for (call, reply, epoch) in run
        .answered()
        .filter(|(call, reply, epoch)| reply.response.is_success() && epoch.stores(&call.request.key.resource))
    {
        let request = call.request;
        if let Some(list) = &reply.response.list
            && request.verb == Verb::List
        {
            let (items, is_first) = (list.items.iter().collect(), request.version != Wanted::Continue);
            lists.push((epoch, Listed { call, pos: reply.pos, rv: list.rv, items, is_first, is_last: !list.more }));
        } else if request.initial_events {
            lists.extend(streamed(call).filter(|list| list.pos < epoch.end).map(|list| (epoch, list)));
        } else if let Some(got) = &reply.response.object
            && request.verb == Verb::Get
            && got.rv > 0
            && epoch.covers(got.rv, reply.pos)
        {
            found.case();
            if epoch.find(&request.key.resource, got).is_none_or(|version| version.deleted) {
                found.violation(
                    reply.pos,
                    [],
                    format!("{} returned {}, which the store does not have", request.server, item(got)),
                );
            }
        }
    }
    lists.retain(|(epoch, list)| list.rv > 0 && epoch.covers(list.rv, list.pos));
    lists.sort_by_key(|(epoch, list)| (epoch.start, list.rv));
    for lists in lists.chunk_by(|a, b| a.0.start == b.0.start) {
        let mut cursor = Cursor::new(lists[0].0);
        for (epoch, list) in lists {
            cursor.advance(list.rv);
            found.case();
            if let Some((cause, problem)) = difference(epoch, &cursor, list) {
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

/// The state that a watch with initial events has sent up to their end.
fn streamed<'a>(call: &'a Call<'a>) -> Option<Listed<'a>> {
    let mut items = BTreeMap::new();
    for step in call.sent_steps() {
        match step.step {
            WatchStep::Event(EventType::Deleted, item) => drop(items.remove(&item_key("", item))),
            WatchStep::Event(_, item) => drop(items.insert(item_key("", item), item)),
            &WatchStep::Bookmark { rv, initial_events_end: true } => {
                let items = items.into_values().collect();
                return Some(Listed { call, pos: step.pos, rv, items, is_first: true, is_last: true });
            }
            WatchStep::Bookmark { .. } => {}
            _ => return None,
        }
    }
    None
}

fn difference<'a>(epoch: &Epoch<'_>, cursor: &Cursor<'a, '_>, list: &Listed<'a>) -> Option<(Option<usize>, String)> {
    let (resource, selector) = (&list.call.request.key.resource, Selector::of_request(list.call.request));
    let mut listed = BTreeMap::new();
    for &got in &list.items {
        let stored = epoch.version_at(item_key(resource, got), list.rv);
        let is_selected =
            stored.is_some_and(|it| selector.as_ref().map_or(!it.deleted, |selector| it.is_selected(selector)));
        if !is_selected || stored.is_some_and(|it| (it.revision, &it.object.uid) != (got.rv, &got.uid)) {
            return Some((stored.map(|it| it.pos), format!("has {}, which the store did not have then", item(got))));
        }
        if listed.insert(item_key(resource, got), got).is_some() {
            return Some((None, format!("has {} twice", item(got))));
        }
    }
    let path = |namespace: &str, name: &str| format!("{namespace}/{name}");
    let bound = |item: Option<&&Item>| item.map(|item| path(&item.namespace, &item.name));
    let (first, last) = (bound(list.items.first()), bound(list.items.last()));
    let missing = cursor.select(&selector?).into_iter().find(|version| {
        let key = &version.object.key;
        !listed.contains_key(&key_ref(key))
            && (list.is_first || first.as_ref().is_some_and(|first| *first < path(&key.namespace, &key.name)))
            && (list.is_last || last.as_ref().is_some_and(|last| *last > path(&key.namespace, &key.name)))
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
            let (a, gone) = (h.put(map("a")), h.remove(map("a")));
            h.list(Wanted::Any, if bad { gone.rv } else { a.rv }, &[&a]);
        });
    }

    #[test]
    fn page_lacks_nothing_before_its_last_item() {
        detects(&GUARANTEE, |h, bad| {
            let (a, b, c) = (h.put(map("a")), h.put(map("b")), h.put(map("c")));
            let id = h.request("ctl", Verb::List, &map("").key, |_| {});
            let list = List { rv: c.rv, items: vec![if bad { b } else { a }], more: true };
            h.respond(id, 200, |it| it.list = Some(list));
        });
    }

    #[test]
    fn streamed_list_has_all_selected_objects() {
        detects(&GUARANTEE, |h, bad| {
            let (a, b) = (h.put(map("a").label("app", "x")), h.put(map("b").label("app", if bad { "x" } else { "y" })));
            let id = h.watch(|it| (it.initial_events, it.labels) = (true, "app=x".into()));
            h.event(id, EventType::Added, &a);
            h.bookmark(id, b.rv, true);
        });
    }

    #[test]
    fn list_has_no_object_that_a_restore_undid() {
        detects(&GUARANTEE, |h, bad| {
            let (old, ghost) = (h.put(map("old")), h.put(map("ghost")));
            h.restore(old.rv);
            h.list(Wanted::Latest, ghost.rv, &[&ghost, &old]);
            h.wait(6_000);
            h.list(Wanted::Latest, ghost.rv, &[&ghost, &old][usize::from(!bad)..]);
        });
    }
}
