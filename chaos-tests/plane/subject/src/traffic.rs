//! What the subject has requested and received, and who made each change, from the proxy's records.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_plane_history::{Event, Key, Request, Response, Scope, Verb, Version, Watch, WatchStep};
use tokio::time::Instant;

use crate::is_noise;

/// The subject's name at the proxy.
pub(crate) const SUBJECT: &str = "subject";
const WRITES_MAX: usize = 100_000;
const REJECTIONS_MAX: usize = 1_000;

/// Requests of one verb to one resource or subresource, after one step of the workload.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RequestClass {
    pub(crate) step: usize,
    pub(crate) verb: Verb,
    pub(crate) resource: String,
    pub(crate) subresource: String,
}

/// A successful write.
#[derive(Clone, Debug)]
pub(crate) struct Write {
    pub(crate) class: RequestClass,
    /// Its place in its class, from 1.
    pub(crate) nth: u64,
    pub(crate) key: Key,
    pub(crate) has_version_precondition: bool,
    /// False for a dry run, and for an update that returned the version that it found.
    pub(crate) has_effect: bool,
    pub(crate) at: Instant,
    /// The version that it returned, or 0.
    pub(crate) revision: u64,
    /// The newest revision that the subject had seen when it sent the write.
    pub(crate) known_revision: u64,
}

/// The request that made a change.
#[derive(Clone, Debug)]
pub(crate) struct Author {
    pub(crate) client: String,
    pub(crate) verb: Verb,
    pub(crate) has_precondition: bool,
}

/// A request of the subject that got an error.
#[derive(Clone, Debug)]
pub(crate) struct Rejection {
    pub(crate) at: Instant,
    pub(crate) key: Key,
    pub(crate) code: u16,
    pub(crate) is_injected: bool,
    pub(crate) text: String,
}

#[derive(Debug)]
struct Call {
    request: Request,
    step: usize,
    known_revision: u64,
    has_response: bool,
}

/// What the current process of the subject has done, and what it is still expected to do.
#[derive(Debug, Default)]
struct Life {
    has_called: bool,
    resources_read: BTreeSet<String>,
    /// The resources of its successful lists and watches.
    resources_listed: BTreeSet<String>,
    streams_rejected: BTreeSet<String>,
    awaited_lists: BTreeSet<String>,
    awaited_relists: BTreeSet<Scope>,
    awaits_election: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Traffic {
    /// The last step that changed something.
    pub(crate) step: usize,
    pub(crate) writes: Vec<Write>,
    /// The subject's successful gets and lists.
    pub(crate) reads: BTreeSet<RequestClass>,
    pub(crate) rejections: Vec<Rejection>,
    /// The resources of the watch events that the subject has received, by step.
    pub(crate) events: BTreeSet<(usize, String)>,
    /// The resources that the subject has watched, or read in a way that accepts old data.
    pub(crate) cached: BTreeSet<String>,
    /// The resources whose lists the proxy holds back.
    pub(crate) held: BTreeSet<String>,
    /// The Leases that the subject wrote before the first step.
    pub(crate) leases: BTreeSet<Key>,
    /// The resources that the cluster's own components watch.
    pub(crate) watched_by_cluster: BTreeSet<String>,
    /// Rises whenever the subject gets further in starting or relisting.
    pub(crate) progress: u64,
    /// The authors of creations and updates, by revision.
    pub(crate) writers: BTreeMap<u64, Author>,
    /// The authors of deletions, by UID.
    pub(crate) deleters: BTreeMap<String, Author>,
    open: BTreeMap<u64, Call>,
    class_sizes: BTreeMap<RequestClass, u64>,
    known_revision: u64,
    watched_at_start: BTreeSet<String>,
    life: Life,
}

impl Traffic {
    pub(crate) fn restart(&mut self, awaits_election: bool) {
        self.life = Life { awaited_lists: self.watched_at_start.clone(), awaits_election, ..Life::default() };
    }

    /// Whether the subject has requested a resource since its start.
    pub(crate) fn has_called(&self) -> bool {
        self.life.has_called
    }

    /// Whether the subject has listed or watched all these resources since its start.
    pub(crate) fn has_listed(&self, resources: &BTreeSet<String>) -> bool {
        resources.is_subset(&self.life.resources_listed)
    }

    /// Whether the subject has started up as far as it did the first time.
    pub(crate) fn has_started(&self) -> bool {
        self.has_listed(&self.watched_at_start)
    }

    /// Whether the proxy has made the subject fall back from a streaming list since its start.
    pub(crate) fn has_rejected_streams(&self) -> bool {
        !self.life.streams_rejected.is_empty()
    }

    /// Whether the subject has probably not finished starting or relisting. This is a reason to wait, never a verdict.
    pub(crate) fn is_awaited(&self) -> bool {
        let relists = self.life.awaited_relists.iter().any(|scope| !self.held.contains(&scope.resource));
        relists || self.life.awaits_election || !self.has_listed(&self.life.awaited_lists)
    }

    pub(crate) fn stop_awaiting(&mut self) {
        (self.life.awaited_lists, self.life.awaited_relists, self.life.awaits_election) = Default::default();
    }

    /// Whether any client waits for the apiserver.
    pub(crate) fn is_in_flight(&self) -> bool {
        self.open.values().any(|call| !call.has_response && !self.held.contains(&call.request.key.resource))
    }

    pub(crate) fn count(&self, class: &RequestClass) -> u64 {
        self.class_sizes.get(class).copied().unwrap_or(0)
    }

    /// The resources that the subject has written, and `RESOURCE/status` for those whose status it has.
    pub(crate) fn written(&self) -> BTreeSet<String> {
        let statuses = self.class_sizes.keys().filter(|class| class.subresource == "status");
        let resources = self.class_sizes.keys().map(|class| class.resource.clone());
        resources.chain(statuses.map(|class| format!("{}/status", class.resource))).collect()
    }

    pub(crate) fn observe(&mut self, event: &Event) {
        match event {
            Event::Request(request) => self.note_request(request),
            Event::Response(response) => self.note_response(response),
            Event::Watch(watch) if watch.side.is_delivered() => self.note_event(watch),
            _ => {}
        }
    }

    fn note_request(&mut self, request: &Request) {
        let resource = &request.key.resource;
        if request.client == SUBJECT {
            self.life.has_called |= !is_noise(resource);
            self.progress += u64::from(!request.verb.is_write() && self.life.resources_read.insert(resource.clone()));
        }
        let (step, known_revision) = (self.step, self.known_revision);
        self.open.insert(request.id, Call { request: request.clone(), step, known_revision, has_response: false });
    }

    fn note_response(&mut self, response: &Response) {
        let Some(call) = self.open.remove(&response.id) else { return };
        let request = &call.request;
        let (is_subject, is_watch) = (request.client == SUBJECT, request.verb == Verb::Watch && response.is_success());
        match (is_subject, response.is_success()) {
            (true, true) if request.verb.is_write() => self.note_write(&call, response),
            (true, true) => self.note_read(&call, response),
            (true, false) => self.note_rejection(request, response),
            (false, _) if is_watch => _ = self.watched_by_cluster.insert(request.key.resource.clone()),
            (false, _) => {}
        }
        if request.verb.is_write() && response.is_success() && !request.dry_run && !is_noise(&request.key.resource) {
            self.note_author(request, response);
        }
        // A write whose client has gone may still succeed.
        if is_subject && (is_watch || request.verb.is_write() && response.code == 0 && !response.side.is_sent()) {
            self.open.insert(response.id, Call { has_response: true, ..call });
        }
    }

    fn note_event(&mut self, watch: &Watch) {
        let Some(Call { request, .. }) = self.open.get(&watch.id) else { return };
        match &watch.step {
            WatchStep::End => drop(self.open.remove(&watch.id)),
            WatchStep::Event(_, item) if !is_noise(&request.key.resource) => {
                self.known_revision = self.known_revision.max(item.rv);
                self.events.insert((self.step, request.key.resource.clone()));
            }
            WatchStep::Bookmark { rv, initial_events_end: true } => self.known_revision = self.known_revision.max(*rv),
            WatchStep::Error { code: 410, .. } => _ = self.life.awaited_relists.insert(request.scope()),
            _ => {}
        }
    }

    fn note_read(&mut self, call: &Call, response: &Response) {
        let (request, resource) = (&call.request, &call.request.key.resource);
        let is_watch = request.verb == Verb::Watch;
        self.progress += u64::from(request.verb != Verb::Get && self.life.resources_listed.insert(resource.clone()));
        self.progress += u64::from(is_watch && self.life.awaited_relists.remove(&request.scope()));
        if is_noise(resource) {
            return;
        }
        self.known_revision = self.known_revision.max(revision(response));
        if is_watch || matches!(request.version, Version::Any | Version::AtLeast(_)) {
            self.cached.insert(resource.clone());
        }
        if !is_watch {
            self.reads.insert(call.class());
        } else if call.step == 0 {
            self.watched_at_start.insert(resource.clone());
        }
    }

    fn note_write(&mut self, call: &Call, response: &Response) {
        let (request, mut key) = (&call.request, call.request.key.clone());
        if key.resource == "leases" {
            self.leases.extend((call.step == 0).then(|| key.clone()));
            self.progress += u64::from(self.leases.contains(&key) && std::mem::take(&mut self.life.awaits_election));
        }
        if is_noise(&key.resource) || self.writes.len() == WRITES_MAX {
            return;
        }
        if let Some(object) = response.object.as_ref().filter(|_| key.name.is_empty()) {
            key.name.clone_from(&object.name);
        }
        let (class, revision, known_revision) = (call.class(), revision(response), call.known_revision);
        let is_old = (1..=known_revision).contains(&revision) || self.writers.contains_key(&revision);
        let has_effect = !(request.dry_run || is_old && matches!(request.verb, Verb::Update | Verb::Patch));
        let size = self.class_sizes.entry(class.clone()).or_default();
        *size += 1;
        let (nth, at, has_version_precondition) = (*size, Instant::now(), request.if_rv.is_some());
        self.writes.push(Write { class, nth, key, has_version_precondition, has_effect, at, revision, known_revision });
        self.known_revision = self.known_revision.max(revision);
    }

    fn note_rejection(&mut self, request: &Request, response: &Response) {
        let (key, code, is_injected) = (request.key.clone(), response.code, !response.side.is_sent());
        if request.initial_events && code == 422 {
            // A client that asks again has no other way to list.
            if is_injected && !self.life.streams_rejected.insert(key.resource.clone()) {
                self.life.resources_listed.insert(key.resource);
            }
            return;
        }
        let is_ordinary =
            code == 0 || code == 404 && !request.verb.is_write() || code != 403 && is_noise(&key.resource);
        if !is_ordinary && (is_injected || self.rejections.len() < REJECTIONS_MAX) {
            let target = format!("{} {key} {}", verb_name(request.verb), request.subresource);
            let text = format!("{}: {code} {}", target.trim_end(), response.message);
            self.rejections.push(Rejection { at: Instant::now(), key, code, is_injected, text });
        }
    }

    fn note_author(&mut self, request: &Request, response: &Response) {
        let has_precondition = !request.if_uid.is_empty() || request.if_rv.is_some();
        let author = || Author { client: request.client.clone(), verb: request.verb, has_precondition };
        for item in response.object.iter().chain(response.list.iter().flat_map(|list| &list.items)) {
            if matches!(request.verb, Verb::Delete | Verb::DeleteCollection) {
                self.deleters.entry(item.uid.clone()).or_insert_with(author);
            } else if request.if_rv != Some(item.rv) {
                self.writers.entry(item.rv).or_insert_with(author);
            }
        }
    }
}

impl Call {
    fn class(&self) -> RequestClass {
        let Request { verb, key, subresource, .. } = &self.request;
        RequestClass { step: self.step, verb: *verb, resource: key.resource.clone(), subresource: subresource.clone() }
    }
}

fn revision(response: &Response) -> u64 {
    response.object.as_ref().map(|object| object.rv).or(response.list.as_ref().map(|list| list.rv)).unwrap_or(0)
}

pub(crate) fn verb_name(verb: Verb) -> String {
    format!("{verb:?}").to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_successful_lists_of_the_current_process_count_as_listed() {
        let (mut traffic, pods) = (Traffic::default(), BTreeSet::from(["pods".to_owned()]));
        let calls = [(Verb::List, "namespaces", 200), (Verb::Get, "pods", 200), (Verb::Watch, "pods", 422)];
        for (id, (verb, resource, code)) in (1..).zip(calls.into_iter().chain([(Verb::List, "pods", 200)])) {
            assert!(!traffic.has_listed(&pods));
            let key = Key::new(resource, "", "");
            traffic.observe(&Request { id, client: SUBJECT.to_owned(), verb, key, ..Request::default() }.into());
            traffic.observe(&Response { id, code, ..Response::default() }.into());
        }
        assert!(traffic.has_listed(&pods));
        traffic.restart(false);
        assert!(!traffic.has_listed(&pods));
    }

    fn call(traffic: &mut Traffic, verb: Verb, resource: &str) {
        let key = Key::new(resource, "a", "b");
        traffic.observe(&Request { client: SUBJECT.to_owned(), verb, key, ..Request::default() }.into());
        traffic.observe(&Response { code: 200, ..Response::default() }.into());
    }

    #[test]
    fn a_restarted_subject_is_expected_to_repeat_only_what_it_did_at_its_start() {
        let mut traffic = Traffic::default();
        call(&mut traffic, Verb::Watch, "pods");
        traffic.step = 1;
        call(&mut traffic, Verb::Watch, "secrets");
        call(&mut traffic, Verb::Create, "leases");
        assert!(traffic.leases.is_empty());
        traffic.restart(false);
        assert!(traffic.is_awaited());
        call(&mut traffic, Verb::Watch, "pods");
        assert!(traffic.has_called() && !traffic.is_awaited());
    }
}
