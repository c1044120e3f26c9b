//! Builds small histories for tests. Each record is 1 ms after the previous one, and the limits are the defaults.

use std::collections::BTreeMap;

use fairlead_plane_history::*;

use crate::describe::Explainer;
use crate::run::Run;
use crate::verdict::{Checked, check_one};
use crate::{Guarantee, Status};

pub(crate) struct Script {
    pub(crate) history: History,
    now: u64,
    ids: u64,
    pub(crate) revision: u64,
    live: BTreeMap<Key, Object>,
}

/// Runs a script twice: the guarantee must hold without the mistake and be violated with it.
#[track_caller]
pub(crate) fn detects(guarantee: &'static Guarantee, script: impl Fn(&mut Script, bool)) {
    let good = checked(guarantee, |h| script(h, false));
    assert_eq!(good.status, Status::Held, "{good:#?}");
    let bad = checked(guarantee, |h| script(h, true));
    assert_eq!(bad.status, Status::Violated, "{bad:#?}");
}

/// The guarantee must not be violated by a script that looks suspicious.
#[track_caller]
pub(crate) fn allows(guarantee: &'static Guarantee, script: impl Fn(&mut Script)) {
    let result = checked(guarantee, script);
    assert!(matches!(result.status, Status::Held | Status::NotExercised), "{result:#?}");
}

pub(crate) fn checked(guarantee: &'static Guarantee, script: impl Fn(&mut Script)) -> Checked {
    let history = history(script);
    let run = Run::new(&history);
    check_one(&run, &Explainer::new(&run), guarantee)
}

pub(crate) fn history(script: impl Fn(&mut Script)) -> History {
    let history = History { header: Header::new("test", 1), records: Vec::new() };
    let mut h = Script { history, now: 0, ids: 0, revision: 1, live: BTreeMap::new() };
    h.start("api", Role::Apiserver);
    h.start("ctl", Role::Controller);
    h.start("sched", Role::Scheduler);
    h.start("n1", Role::Node);
    h.record(Phase::Faults);
    script(&mut h);
    h.record(Phase::Final);
    h.record(Phase::End);
    h.history
}

pub(crate) fn object(resource: &str, name: &str, facts: Facts) -> Object {
    let namespace = if matches!(resource, "nodes" | "namespaces") { "" } else { "ns" };
    Object { key: Key::new(resource, namespace, name), uid: format!("{name}-uid"), facts, ..Object::default() }
}

pub(crate) fn map(name: &str) -> Object {
    Object { kind: "ConfigMap".into(), ..object("configmaps", name, Facts::None) }
}

pub(crate) fn pod(name: &str) -> Object {
    object("pods", name, Facts::Pod(Pod::default()))
}

/// A ready node with one core.
pub(crate) fn node(name: &str, edit: impl Fn(&mut Node)) -> Object {
    let allocatable = Resources { cpu_millis: 1_000, memory_bytes: 1 << 30 };
    let mut node = Node { ready: Some(true), allocatable, max_pods: 110, ..Node::default() };
    edit(&mut node);
    object("nodes", name, Facts::Node(node))
}

pub(crate) fn replica_set(name: &str, replicas: u32, status: ReplicaStatus) -> Object {
    object("replicasets", name, Facts::ReplicaSet(ReplicaSet { replicas, status }))
}

/// The Lease of [`Script::candidate`].
pub(crate) fn lease(holder: &str, transitions: i64) -> Object {
    object("leases", "lock", Facts::Lease(Lease { holder: holder.into(), transitions, duration_seconds: 15 }))
}

/// A Lease of epoch 0 with these labels of a takeover.
pub(crate) fn labelled(lease: Object, labels: &[&str]) -> Object {
    lease.edit(|it| it.labels.extend(labels.iter().map(|&label| (label.to_owned(), "0".to_owned()))))
}

pub(crate) trait Edit: Sized {
    fn edit(self, edit: impl FnOnce(&mut Object)) -> Object;

    fn with(self, edit: impl FnOnce(&mut Pod)) -> Object {
        self.edit(|it| match &mut it.facts {
            Facts::Pod(pod) => edit(pod),
            _ => panic!("not a pod"),
        })
    }

    fn on(self, node: &str) -> Object {
        self.with(|pod| pod.node = node.into())
    }

    fn uid(self, uid: &str) -> Object {
        self.edit(|it| it.uid = uid.into())
    }

    fn generation(self, generation: i64) -> Object {
        self.edit(|it| it.generation = generation)
    }

    fn label(self, name: &str, value: &str) -> Object {
        self.edit(|it| drop(it.labels.insert(name.into(), value.into())))
    }

    fn terminating(self) -> Object {
        self.edit(|it| it.deleted_at = Some(1))
    }

    fn owned_by(self, name: &str) -> Object {
        let owner = Owner { name: name.into(), uid: format!("{name}-uid"), controller: true, ..Owner::default() };
        self.edit(|it| it.owners.push(owner))
    }
}

impl Edit for Object {
    fn edit(mut self, edit: impl FnOnce(&mut Object)) -> Object {
        edit(&mut self);
        self
    }
}

impl Script {
    pub(crate) fn record(&mut self, event: impl Into<Event>) {
        self.wait(1);
        self.history.records.push(Record { at: self.now, event: event.into() });
    }

    pub(crate) fn wait(&mut self, ms: u64) {
        self.now += ms * 1_000_000;
    }

    fn id(&mut self) -> u64 {
        self.ids += 1;
        self.ids
    }

    pub(crate) fn process(&mut self, name: &str, step: ProcessStep) {
        self.record(Process { name: name.into(), step });
    }

    pub(crate) fn start(&mut self, name: &str, role: Role) {
        self.process(name, ProcessStep::Start(Box::new(ProcessInfo { role, ..ProcessInfo::default() })));
    }

    /// Starts a candidate with upstream's default times, which reads the Lease.
    pub(crate) fn candidate(&mut self, name: &str, foreign: bool) {
        let lease = lease("", 0).key;
        let election = Election {
            lease: lease.clone(),
            lease_duration_ms: 15_000,
            renew_deadline_ms: 10_000,
            retry_period_ms: 2_000,
        };
        let info = ProcessInfo { role: Role::Elector, foreign, election: Some(election) };
        self.process(name, ProcessStep::Start(Box::new(info)));
        self.request(name, Verb::Get, &lease, |_| {});
    }

    pub(crate) fn fault(&mut self, target: &str, impact: Impact) -> u64 {
        let id = self.id();
        self.record(Fault { id, step: FaultStep::Start { kind: "test".into(), targets: vec![target.into()], impact } });
        id
    }

    pub(crate) fn heal(&mut self, id: u64) {
        self.record(Fault { id, step: FaultStep::Witness("seen".into()) });
        self.record(Fault { id, step: FaultStep::Healed });
    }

    /// Waits while the fault `overload` is active.
    pub(crate) fn overload(&mut self, ms: u64) {
        let id = self.id();
        let kind = "overload".into();
        self.record(Fault { id, step: FaultStep::Start { kind, targets: Vec::new(), impact: Impact::Targets } });
        self.wait(ms);
        self.heal(id);
    }

    /// Waits while a fault is active.
    pub(crate) fn outage(&mut self, ms: u64) {
        let fault = self.fault("api", Impact::Cluster);
        self.wait(ms);
        self.heal(fault);
    }

    pub(crate) fn restore(&mut self, revision: u64) {
        self.record(Restore { revision, resumes_at: revision });
        self.revision = revision;
    }

    /// A change by an unrecorded writer.
    pub(crate) fn put(&mut self, mut object: Object) -> Item {
        self.revision += 1;
        object.rv = self.revision;
        self.live.insert(object.key.clone(), object.clone());
        self.record(Change { revision: self.revision, deleted: false, object: object.clone() });
        object.item()
    }

    pub(crate) fn remove(&mut self, object: Object) -> Item {
        self.revision += 1;
        self.live.remove(&object.key);
        self.record(Change {
            revision: self.revision,
            deleted: true,
            object: Object { key: object.key.clone(), ..Object::default() },
        });
        Item { rv: self.revision, ..object.item() }
    }

    pub(crate) fn request(&mut self, client: &str, verb: Verb, key: &Key, edit: impl FnOnce(&mut Request)) -> u64 {
        let id = self.id();
        let mut request =
            Request { id, client: client.into(), server: "api".into(), verb, key: key.clone(), ..Request::default() };
        edit(&mut request);
        self.record(request);
        id
    }

    pub(crate) fn respond(&mut self, id: u64, code: u16, edit: impl FnOnce(&mut Response)) {
        let mut response = Response { id, code, ..Response::default() };
        edit(&mut response);
        self.record(response);
    }

    /// The request for a create or update, without its effect.
    pub(crate) fn send(&mut self, client: &str, object: &Object, edit: impl FnOnce(&mut Request)) -> u64 {
        let if_rv = self.live.get(&object.key).map(|it| it.rv);
        let verb = if if_rv.is_some() { Verb::Update } else { Verb::Create };
        self.request(client, verb, &object.key, |request| {
            (request.if_rv, request.body) = (if_rv, Some(Box::new(object.clone())));
            edit(request);
        })
    }

    /// The effect of a request from [`Script::send`], and its response.
    pub(crate) fn accept(&mut self, id: u64, object: Object) -> Item {
        let code = if self.live.contains_key(&object.key) { 200 } else { 201 };
        let item = self.put(object);
        self.respond(id, code, |response| response.object = Some(item.clone()));
        item
    }

    pub(crate) fn write(&mut self, client: &str, object: Object) -> Item {
        let id = self.send(client, &object, |_| {});
        self.accept(id, object)
    }

    pub(crate) fn delete(&mut self, client: &str, object: Object) {
        let id =
            self.request(client, Verb::Delete, &object.key, |it| (it.if_uid, it.force) = (object.uid.clone(), true));
        self.remove(object);
        self.respond(id, 200, |_| {});
    }

    /// A list of ConfigMaps and its response.
    pub(crate) fn list(&mut self, version: Version, rv: u64, items: &[&Item]) {
        let id = self.request("ctl", Verb::List, &map("").key, |request| request.version = version);
        let items = items.iter().copied().cloned().collect();
        self.respond(id, 200, |response| response.list = Some(List { rv, items, more: false }));
    }

    /// Opens a watch of ConfigMaps from the current revision.
    pub(crate) fn watch(&mut self, edit: impl FnOnce(&mut Request)) -> u64 {
        let version = Version::AtLeast(self.revision);
        let id = self.request("ctl", Verb::Watch, &map("").key, |request| {
            request.version = version;
            edit(request);
        });
        self.respond(id, 200, |_| {});
        id
    }

    pub(crate) fn step(&mut self, id: u64, side: Side, step: WatchStep) {
        self.record(Watch { id, side, step });
    }

    pub(crate) fn event(&mut self, id: u64, kind: EventType, item: &Item) {
        self.step(id, Side::Both, WatchStep::Event(kind, item.clone()));
    }

    pub(crate) fn bookmark(&mut self, id: u64, rv: u64, initial_events_end: bool) {
        self.step(id, Side::Both, WatchStep::Bookmark { rv, initial_events_end });
    }

    /// Starts the one informer, which is for ConfigMaps.
    pub(crate) fn start_informer(&mut self) {
        let scope = Box::new(Scope { resource: "configmaps".into(), ..Scope::default() });
        self.informer(InformerStep::Start { client: "ctl".into(), scope });
    }

    pub(crate) fn informer(&mut self, step: InformerStep) {
        self.record(Informer { id: 0, step });
    }

    pub(crate) fn container(&mut self, node: &str, pod: &Object, name: &str, attempt: u32, step: ContainerStep) {
        self.record(Container {
            node: node.into(),
            pod: pod.key.clone(),
            uid: pod.uid.clone(),
            name: name.into(),
            attempt,
            step,
        });
    }
}
