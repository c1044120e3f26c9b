//! What the load's responses and events have shown so far.

use std::collections::{BTreeSet, HashMap};

use fairlead_chaos_tests::external::Probe;
use fairlead_chaos_tests::record::Counted;
use fairlead_plane_history::{Event, Verb, Watch, WatchStep};

/// Grows with the number of requests, which the schedule limits.
#[derive(Default)]
pub(super) struct Seen {
    pub(super) counted: Counted,
    /// The latest epoch whose leader has patched its ConfigMap.
    pub(super) led_epoch: i64,
    /// Of ConfigMaps and of Leases: the resource version of every object in a response or an event.
    revisions: [BTreeSet<u64>; 2],
    /// By request: its resource, and the epoch of a leader's patch.
    requests: HashMap<u64, (Probe, Option<i64>)>,
}

impl Seen {
    pub(super) fn revisions(&mut self, kind: Probe) -> &mut BTreeSet<u64> {
        &mut self.revisions[usize::from(kind != Probe::Write)]
    }

    pub(super) fn note(&mut self, event: &Event) {
        match event {
            Event::Request(request) => {
                let kind = if request.key.resource == "leases" { Probe::Renewal } else { Probe::Write };
                let fence = request.fence.as_ref().filter(|_| request.verb == Verb::Patch);
                self.requests.insert(request.id, (kind, fence.map(|(_, epoch)| *epoch)));
            }
            Event::Watch(Watch { id, step: WatchStep::Event(_, item), .. }) => {
                let Some(&(kind, _)) = self.requests.get(id) else { return };
                self.revisions(kind).insert(item.rv);
            }
            Event::Response(response) => {
                let Some(&(kind, epoch)) = self.requests.get(&response.id) else { return };
                let items = response.list.iter().flat_map(|list| &list.items).chain(&response.object);
                self.revisions(kind).extend(items.map(|item| item.rv));
                self.led_epoch = self.led_epoch.max(epoch.filter(|_| response.is_success()).unwrap_or(0));
                let count = match response.code {
                    // The load provokes 404, 409 and 410.
                    200..300 | 404 | 409 | 410 => &mut self.counted.succeeded,
                    300..500 => &mut self.counted.failed,
                    _ => &mut self.counted.unknown,
                };
                *count += u64::from(response.side.is_delivered());
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use fairlead_plane_history::{EventType, Item, Request, Side};

    use super::*;

    /// Another client's object may come and go between two lists of the observer.
    #[test]
    fn revision_that_only_a_watch_has_shown_is_seen() {
        let (mut seen, step) = (Seen::default(), WatchStep::Event(EventType::Added, Item { rv: 7, ..Item::default() }));
        seen.note(&Request { id: 1, ..Request::default() }.into());
        seen.note(&Watch { id: 1, side: Side::Both, step }.into());
        assert_eq!(seen.revisions, [BTreeSet::from([7]), BTreeSet::new()]);
    }
}
