//! The steps of each informer under test.

use std::collections::{HashMap, HashSet};

use fairlead_plane_history::{Event, History, InformerStep, Item, Scope, Side, WatchStep};

use super::{Call, KeyRef, Selector, item_key};

pub(crate) struct InformerIncarnation<'h> {
    pub(crate) start: usize,
    pub(crate) client: &'h str,
    pub(crate) scope: &'h Scope,
    /// `None` if the history lacks a field that it selects by.
    pub(crate) selector: Option<Selector<'h>>,
    pub(crate) steps: Vec<(usize, &'h InformerStep)>,
    /// Objects of which the proxy dropped an event from a stream that went on. No client can notice that.
    pub(crate) deceived: HashSet<KeyRef<'h>>,
}

impl<'h> InformerIncarnation<'h> {
    pub(crate) fn key(&self, item: &'h Item) -> KeyRef<'h> {
        item_key(&self.scope.resource, item)
    }

    /// Its cache at each time it was recorded.
    pub(crate) fn snapshots(&self) -> impl Iterator<Item = (usize, &'h [Item])> {
        self.steps.iter().filter_map(|&(pos, step)| match step {
            InformerStep::Synced(items) | InformerStep::Snapshot(items) => Some((pos, items.as_slice())),
            _ => None,
        })
    }

    /// The position at which it first reported that it had synced.
    pub(crate) fn synced(&self) -> Option<(usize, &'h [Item])> {
        self.steps.iter().find_map(|&(pos, step)| match step {
            InformerStep::Synced(items) => Some((pos, items.as_slice())),
            _ => None,
        })
    }
}

pub(super) fn index<'h>(history: &'h History, calls: &[Call<'h>]) -> Vec<InformerIncarnation<'h>> {
    let mut dropped = HashMap::<&str, HashSet<KeyRef<'h>>>::new();
    for call in calls.iter().filter(|call| call.steps.iter().any(|step| step.side == Side::Server)) {
        dropped.entry(&call.request.client).or_default().extend(dropped_events(call));
    }
    let mut informers = Vec::<InformerIncarnation<'h>>::new();
    let mut by_id = HashMap::new();
    for (pos, record) in history.records.iter().enumerate() {
        let Event::Informer(informer) = &record.event else { continue };
        if let InformerStep::Start { client, scope } = &informer.step {
            by_id.insert(informer.id, informers.len());
            let deceived = dropped.get(client.as_str()).cloned().unwrap_or_default();
            let selector = Selector::of_scope(scope);
            informers.push(InformerIncarnation { start: pos, client, scope, selector, steps: Vec::new(), deceived });
        } else if let Some(&index) = by_id.get(&informer.id) {
            informers[index].steps.push((pos, &informer.step));
        }
    }
    informers
}

/// The objects with an event that was never delivered, although the client was not told to list again.
fn dropped_events<'h>(call: &Call<'h>) -> Vec<KeyRef<'h>> {
    let mut undelivered = HashSet::new();
    for step in &call.steps {
        match (step.step, step.side) {
            (WatchStep::Event(_, item), Side::Server) => drop(undelivered.insert(item)),
            (WatchStep::Event(_, item), Side::Client) => drop(undelivered.remove(item)),
            (WatchStep::Error { code: 410, .. }, Side::Both | Side::Client) => return Vec::new(),
            _ => {}
        }
    }
    // A client that resumes after its last event gets the later ones again.
    let resumes_at = call.steps.iter().filter(|step| step.side.is_delivered()).filter_map(|step| match step.step {
        WatchStep::Event(_, Item { rv, .. }) | WatchStep::Bookmark { rv, .. } => Some(*rv),
        _ => None,
    });
    let resumes_at = resumes_at.max().unwrap_or(0);
    let lost = undelivered.into_iter().filter(|item| item.rv <= resumes_at || call.end().is_none());
    lost.map(|item| item_key(&call.request.key.resource, item)).collect()
}
