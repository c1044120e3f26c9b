//! Replays the store against the stream that an apiserver sent for a watch.
//!
//! The replay starts at the watch's resource version, at the end of its initial events, or, if it has neither, at the
//! first step that cannot be a synthetic `ADDED`. It ends at the first flaw, the end of the stream, or a restore.

use std::collections::BTreeMap;

use fairlead_plane_history::{EventType, Item, Version as Wanted, WatchStep};

use crate::run::{Call, Cursor, Epoch, Selector, Step, Version, item_key, key_ref};

pub(super) enum StreamDefect<'a> {
    Skipped(&'a Version<'a>),
    Unexpected(EventType, &'a Item),
}

#[derive(Default)]
pub(super) struct Replayed<'a> {
    pub(super) flaw: Option<(usize, StreamDefect<'a>)>,
    /// The last step that was right.
    pub(super) last_pos: Option<usize>,
    /// The change that a flawless stream would send next.
    pub(super) unsent: Option<&'a Version<'a>>,
}

/// The revision after which the replay starts, and the position from which the steps belong to it.
pub(super) fn start(call: &Call<'_>) -> Option<(u64, usize)> {
    match call.request.version {
        _ if call.request.initial_events => call.initial_events_end(),
        Wanted::AtLeast(rv) => Some((rv, call.pos)),
        _ => call.sent_steps().find_map(|step| match *step.step {
            WatchStep::Bookmark { rv, .. } => Some((rv, step.pos)),
            WatchStep::Event(kind, ref item) if kind != EventType::Added => Some((item.rv.saturating_sub(1), step.pos)),
            _ => None,
        }),
    }
}

/// Whether the additions that a watch sent before a position are the selected objects at `revision` or at a later one.
pub(super) fn has_sent_state(call: &Call<'_>, epoch: &Epoch<'_>, revision: u64, before: usize) -> Option<bool> {
    let selector = Selector::of_request(call.request)?;
    let mut cursor = Cursor::new(epoch);
    let sent = call.sent_steps().take_while(|step| step.pos < before).filter_map(|step| match step.step {
        WatchStep::Event(_, item) => Some((item_key(selector.resource, item), item.rv)),
        _ => None,
    });
    let sent: BTreeMap<_, _> = sent.collect();
    let later = epoch.since(selector.resource, revision).take_while(|it| it.not_before < before);
    let is_state = [revision].into_iter().chain(later.map(|it| it.revision)).any(|revision| {
        cursor.advance(revision);
        let state = cursor.select(&selector);
        state.len() == sent.len() && state.iter().all(|it| sent.get(&key_ref(&it.object.key)) == Some(&it.revision))
    });
    Some(is_state || sent.values().any(|&rv| rv > epoch.last_revision()))
}

/// Calls `matched` for each event that is the expected one.
pub(super) fn replay<'a>(
    call: &'a Call<'a>,
    epoch: &'a Epoch<'a>,
    mut matched: impl FnMut(&'a Version<'a>, Step<'a>),
) -> Replayed<'a> {
    let request = call.request;
    let mut replayed = Replayed::default();
    let (resource, Some(selector)) = (&request.key.resource, Selector::of_request(request)) else { return replayed };
    let Some((start, from)) = start(call) else { return replayed };
    let steps = call.sent_steps().skip_while(|step| step.pos < from).take_while(|step| step.pos < epoch.end);
    if !epoch.stores(resource) || from >= epoch.end {
        return replayed;
    }
    let closed = call.end().and(call.steps.last()).map_or(usize::MAX, |step| step.pos);
    let changes = epoch.since(resource, start).take_while(|version| version.not_before < closed);
    let mut expected = changes.filter(|version| version.concerns(&selector)).peekable();
    for step in steps {
        let flaw = match *step.step {
            WatchStep::Event(_, ref item) if !epoch.covers(item.rv, step.pos) => return replayed,
            WatchStep::Event(kind, ref item) => match expected.next() {
                Some(version) if version.revision < item.rv => StreamDefect::Skipped(version),
                Some(version) if is_event_of(version, &selector, kind, item) => {
                    matched(version, step);
                    replayed.last_pos = Some(step.pos);
                    continue;
                }
                _ => StreamDefect::Unexpected(kind, item),
            },
            WatchStep::Bookmark { rv, .. } => match expected.next_if(|version| version.revision <= rv) {
                Some(version) => StreamDefect::Skipped(version),
                None => continue,
            },
            WatchStep::Undecodable => return replayed,
            WatchStep::Error { .. } | WatchStep::End => break,
        };
        return Replayed { flaw: Some((step.pos, flaw)), ..replayed };
    }
    Replayed { unsent: expected.next(), ..replayed }
}

fn is_event_of(version: &Version<'_>, selector: &Selector<'_>, kind: EventType, item: &Item) -> bool {
    let expected = match (version.old.is_some_and(|old| selector.matches(old)), version.is_selected(selector)) {
        (false, _) => EventType::Added,
        (true, true) => EventType::Modified,
        (true, false) => EventType::Deleted,
    };
    let object = version.object;
    (expected, version.revision, &object.uid, key_ref(&object.key))
        == (kind, item.rv, &item.uid, item_key(selector.resource, item))
}
