//! What the subject has requested and received, from the proxy's records.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_plane_history::{Event, Key, Request, Verb, WatchStep};
use tokio::time::Instant;

use crate::is_noise;

/// The subject's name at the proxy.
pub(crate) const SUBJECT: &str = "subject";
const WRITES_MAX: usize = 100_000;

/// Writes of one verb to one resource or subresource, after one step of the workload.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WriteClass {
    pub(crate) step: usize,
    pub(crate) verb: Verb,
    pub(crate) resource: String,
    pub(crate) subresource: String,
}

/// A successful write.
#[derive(Clone, Debug)]
pub(crate) struct Write {
    pub(crate) class: WriteClass,
    /// Its place in its class, from 1.
    pub(crate) nth: u64,
    pub(crate) key: Key,
    pub(crate) has_precondition: bool,
    /// The newest revision that the subject had seen when it sent the write.
    pub(crate) known_revision: u64,
}

/// What the current process of the subject has done.
#[derive(Debug, Default)]
struct Life {
    has_called: bool,
    has_written_lease: bool,
    resources_read: BTreeSet<String>,
    /// The resources of its successful lists and watches.
    resources_listed: BTreeSet<String>,
}

#[derive(Debug)]
pub(crate) struct Traffic {
    /// The last step that changed something.
    pub(crate) step: usize,
    pub(crate) writes: Vec<Write>,
    /// The resources of the watch events that the subject has received, by step.
    pub(crate) events: BTreeSet<(usize, String)>,
    /// When the subject last read a resource for the first time since its start.
    pub(crate) last_new_read: Instant,
    open: BTreeMap<u64, (Request, usize, u64)>,
    class_sizes: BTreeMap<WriteClass, u64>,
    known_revision: u64,
    is_elected: bool,
    life: Life,
}

impl Traffic {
    pub(crate) fn new() -> Traffic {
        Traffic {
            step: 0,
            writes: Vec::new(),
            events: BTreeSet::new(),
            last_new_read: Instant::now(),
            open: BTreeMap::new(),
            class_sizes: BTreeMap::new(),
            known_revision: 0,
            is_elected: false,
            life: Life::default(),
        }
    }

    pub(crate) fn restart(&mut self) {
        self.life = Life::default();
    }

    /// Whether the subject has used the API since its start, and leads again if it uses leader election.
    pub(crate) fn is_working(&self) -> bool {
        self.life.has_called && self.life.has_written_lease == self.is_elected
    }

    /// Whether the subject has listed or watched all these resources since its start.
    pub(crate) fn has_listed(&self, resources: &BTreeSet<String>) -> bool {
        resources.is_subset(&self.life.resources_listed)
    }

    pub(crate) fn observe(&mut self, event: &Event) {
        match event {
            Event::Request(request) if request.client == SUBJECT => {
                let resource = &request.key.resource;
                self.life.has_called |= !is_noise(resource);
                if !request.verb.is_write() && self.life.resources_read.insert(resource.clone()) {
                    self.last_new_read = Instant::now();
                }
                self.open.insert(request.id, (Request::clone(request), self.step, self.known_revision));
            }
            Event::Response(response) => {
                let Some(call) = self.open.remove(&response.id).filter(|_| response.is_success()) else { return };
                let object = response.object.as_ref();
                let is_listing = matches!(call.0.verb, Verb::List | Verb::Watch);
                if is_listing && self.life.resources_listed.insert(call.0.key.resource.clone()) {
                    self.last_new_read = Instant::now();
                }
                if call.0.verb == Verb::Watch {
                    self.open.insert(response.id, call);
                } else if call.0.key.resource == "leases" && call.0.verb.is_write() {
                    if !std::mem::replace(&mut self.life.has_written_lease, true) {
                        (self.is_elected, self.last_new_read) = (true, Instant::now());
                    }
                } else if !is_noise(&call.0.key.resource) {
                    let revision = object.map(|object| object.rv).or(response.list.as_ref().map(|list| list.rv));
                    self.known_revision = self.known_revision.max(revision.unwrap_or(0));
                    self.note_write(call, object.map(|object| object.name.as_str()));
                }
            }
            Event::Watch(watch) => match (self.open.get(&watch.id), &watch.step) {
                (_, WatchStep::End) => drop(self.open.remove(&watch.id)),
                (Some((request, ..)), WatchStep::Event(_, item)) if !is_noise(&request.key.resource) => {
                    self.known_revision = self.known_revision.max(item.rv);
                    self.events.insert((self.step, request.key.resource.clone()));
                }
                (Some(_), WatchStep::Bookmark { rv, initial_events_end: true }) => {
                    self.known_revision = self.known_revision.max(*rv);
                }
                _ => {}
            },
            _ => {}
        }
    }

    fn note_write(&mut self, (request, step, known_revision): (Request, usize, u64), name: Option<&str>) {
        if !request.verb.is_write() || self.writes.len() == WRITES_MAX {
            return;
        }
        let has_precondition = !request.if_uid.is_empty() || request.if_rv.is_some();
        let Request { verb, mut key, subresource, .. } = request;
        if key.name.is_empty() {
            key.name = name.unwrap_or_default().to_owned();
        }
        let class = WriteClass { step, verb, resource: key.resource.clone(), subresource };
        let size = self.class_sizes.entry(class.clone()).or_default();
        *size += 1;
        self.writes.push(Write { class, nth: *size, key, has_precondition, known_revision });
    }
}

pub(crate) fn verb_name(verb: Verb) -> String {
    format!("{verb:?}").to_lowercase()
}

#[cfg(test)]
mod tests {
    use fairlead_plane_history::Response;

    use super::*;

    #[test]
    fn only_successful_lists_of_the_current_process_count_as_listed() {
        let (mut traffic, pods) = (Traffic::new(), BTreeSet::from(["pods".to_owned()]));
        let calls = [(Verb::List, "namespaces", 200), (Verb::Get, "pods", 200), (Verb::Watch, "pods", 422)];
        for (id, (verb, resource, code)) in (1..).zip(calls.into_iter().chain([(Verb::List, "pods", 200)])) {
            assert!(!traffic.has_listed(&pods));
            let key = Key::new(resource, "", "");
            traffic.observe(&Request { id, client: SUBJECT.to_owned(), verb, key, ..Request::default() }.into());
            traffic.observe(&Response { id, code, ..Response::default() }.into());
        }
        assert!(traffic.has_listed(&pods));
        traffic.restart();
        assert!(!traffic.has_listed(&pods));
    }
}
