//! The test's view of the API server. Its methods act at once, are not counted as requests, and panic on failure.

use std::collections::BTreeSet;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use fairlead_api::body::{self, Form};
use fairlead_api::json::Unknown;
use fairlead_api::object::Object;
use fairlead_client::cache::Key;
use fairlead_client::clock::Clock;
use fairlead_client::fake::wire::has_words;
use fairlead_client::rest::{Client, Resource};
use fairlead_client::typed::resource;
use fairlead_kinds::Part;
use fairlead_sync::Mutex;
use fairlead_typed::core_v1::{Event, Pod, PodCondition};
use fairlead_typed::meta_v1::DeleteOptions;
use fairlead_typed::{Instant, Kind, ResourceKind};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing_subscriber::EnvFilter;

use crate::crash::Fault;
use crate::server::{RESOURCES, is_write};
use crate::store::Store;

/// Where every cluster's clock starts: 2030-01-01T00:00:00Z.
const START: Instant = Instant { seconds: 1_893_456_000, nanos: 0 };

/// An API server in memory; cheap to clone.
#[derive(Clone)]
pub struct Cluster {
    state: Arc<Mutex<State>>,
    changed: watch::Sender<()>,
    clock: Clock,
}

pub(crate) struct State {
    pub(crate) store: Store,
    pub(crate) requests: Vec<String>,
    pub(crate) responses: Vec<(String, Object)>,
    pub(crate) delays: Vec<(String, Duration)>,
    /// Request lines with their fencing epochs.
    pub(crate) epochs: Vec<(String, String)>,
    pub(crate) client_rate: f32,
    pub(crate) frozen: BTreeSet<Resource>,
    pub(crate) watch_delay: Duration,
    pub(crate) writes: usize,
    pub(crate) fault: Fault,
    /// Why the test must fail.
    pub(crate) failure: Option<String>,
}

/// An object from YAML. `apiVersion` and `kind` may be left out; an unknown field panics.
#[track_caller]
pub fn parse<K: Kind>(yaml: &str) -> K {
    K::from_object(decode(yaml, Some(&K::default())))
}

#[track_caller]
fn decode(yaml: &str, like: Option<&Object>) -> Object {
    let body = body::decode(yaml.as_bytes(), Form::Yaml, like.map(|object| &object.kind), Unknown::Report);
    let body = body.expect("the manifest is valid");
    assert!(body.problems.is_empty(), "{:?}", body.problems);
    body.object
}

impl Default for Cluster {
    fn default() -> Cluster {
        Cluster::new()
    }
}

impl Cluster {
    /// An empty cluster. Namespaces need not exist.
    pub fn new() -> Cluster {
        // Only the first test of a process installs it.
        let _ = tracing_subscriber::fmt().with_env_filter(EnvFilter::from_default_env()).with_test_writer().try_init();
        let clock = Clock::starting_at(START);
        let state = State {
            store: Store::new(clock),
            requests: Vec::new(),
            responses: Vec::new(),
            delays: Vec::new(),
            epochs: Vec::new(),
            client_rate: 0.0,
            frozen: BTreeSet::new(),
            watch_delay: Duration::ZERO,
            writes: 0,
            fault: Fault::None,
            failure: None,
        };
        Cluster { state: Arc::new(Mutex::new(state)), changed: watch::Sender::new(()), clock }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut Store) -> T) -> T {
        let result = change(&mut self.state().store);
        self.changed.send_replace(());
        result
    }

    /// Its clock, which follows tokio's.
    pub fn clock(&self) -> Clock {
        self.clock
    }

    /// The time on its clock.
    pub fn now(&self) -> Instant {
        self.clock.now()
    }

    /// A client. It has no rate limit unless [`Cluster::limit_rate`] was called.
    pub fn client(&self) -> Client {
        self.connect(CancellationToken::new())
    }

    /// Lets time pass. Panics if a controller has failed.
    pub async fn advance(&self, seconds: u64) {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        let failure = self.state().failure.clone();
        assert_eq!(failure, None);
    }

    /// Creates the objects of a manifest with `---` between documents, in `default` unless they name a namespace.
    #[track_caller]
    pub fn apply(&self, yaml: &str) {
        for document in yaml.split("\n---").filter(|document| !document.trim().is_empty()) {
            self.create_untyped(decode(document, None));
        }
    }

    /// Creates an object, in `default` unless it names a namespace. A status that it has is set too.
    #[track_caller]
    pub fn create<K: ResourceKind>(&self, object: K) -> K {
        K::from_object(self.create_untyped(object.into_object()))
    }

    #[track_caller]
    fn create_untyped(&self, mut object: Object) -> Object {
        let resource = RESOURCES.iter().find(|resource| resource.gvk() == object.kind).expect("the kind is built in");
        if resource.namespaced && object.namespace().is_empty() {
            object.set_namespace("default");
        }
        let status = object.fields.get("status").cloned();
        let mut created = self.change(|store| store.create(resource, object)).expect("the object is accepted");
        let Some(status) = status else { return created };
        created.fields.insert("status", status);
        self.change(|store| store.update(resource, Part::Status, created)).expect("the status is accepted")
    }

    /// An object by `name` or `namespace/name`; the namespace is `default` if left out.
    pub fn find<K: ResourceKind>(&self, name: &str) -> Option<K> {
        self.state().store.objects.get(&resource::<K>(), &key::<K>(name)).ok().map(K::from_object)
    }

    /// Like [`Cluster::find`], for an object that must exist.
    #[track_caller]
    pub fn get<K: ResourceKind>(&self, name: &str) -> K {
        let Some(object) = self.find(name) else { panic!("{} {name} does not exist", K::KIND) };
        object
    }

    /// All objects of a kind, sorted by key.
    pub fn list<K: ResourceKind>(&self) -> Vec<K> {
        self.state().store.objects.list(&resource::<K>()).cloned().map(K::from_object).collect()
    }

    /// Every state that objects of a kind have had, oldest first, with whether it was the object's last.
    pub fn history<K: ResourceKind>(&self) -> Vec<(K, bool)> {
        let state = self.state();
        let changes = state.store.objects.changes_after(0).iter().filter(|change| change.resource == resource::<K>());
        changes.map(|change| (K::from_object(change.object.clone()), change.is_deletion)).collect()
    }

    /// Changes an object, but not its status.
    #[track_caller]
    pub fn edit<K: ResourceKind>(&self, name: &str, edit: impl FnOnce(&mut K)) {
        self.edit_part(name, Part::Main, edit);
    }

    /// Changes an object's status.
    #[track_caller]
    pub fn edit_status<K: ResourceKind>(&self, name: &str, edit: impl FnOnce(&mut K)) {
        self.edit_part(name, Part::Status, edit);
    }

    #[track_caller]
    fn edit_part<K: ResourceKind>(&self, name: &str, part: Part, edit: impl FnOnce(&mut K)) {
        let mut object = self.get::<K>(name);
        edit(&mut object);
        self.change(|store| store.update(&resource::<K>(), part, object.into_object()))
            .expect("the change is accepted");
    }

    /// Changes an object without defaults or validation, for example to a state that clients cannot decode.
    #[track_caller]
    pub fn overwrite<K: ResourceKind>(&self, name: &str, edit: impl FnOnce(&mut K)) {
        let mut object = self.get::<K>(name);
        edit(&mut object);
        self.change(|store| store.commit(&resource::<K>(), object.into_object()));
    }

    /// Deletes an object with its default grace period.
    #[track_caller]
    pub fn delete<K: ResourceKind>(&self, name: &str) {
        self.delete_with::<K>(name, &DeleteOptions::default());
    }

    /// Deletes an object with no grace period. Finalizers still hold it.
    #[track_caller]
    pub fn force_delete<K: ResourceKind>(&self, name: &str) {
        self.delete_with::<K>(name, &DeleteOptions::default().with_grace_period_seconds(0));
    }

    /// Deletes an object with any options.
    #[track_caller]
    pub fn delete_with<K: ResourceKind>(&self, name: &str, options: &DeleteOptions) {
        self.change(|store| store.delete(&resource::<K>(), &key::<K>(name), options)).expect("the object exists");
    }

    /// Does once what a scheduler and a kubelet would: terminating pods end, and pending pods become ready, on `node` if unbound.
    pub fn run_pods(&self, node: &str) {
        for mut pod in self.list::<Pod>() {
            if pod.is_terminating() {
                self.force_delete::<Pod>(&Key::of(&pod).to_string());
            } else if pod.status().phase() == "Pending" {
                if pod.spec().node_name().is_empty() {
                    pod.spec_mut().set_node_name(node);
                }
                let ready = PodCondition::default().with_type("Ready").with_status("True");
                pod.status_mut().set_condition(ready.with_last_transition_time(self.now()));
                pod.status_mut().set_phase("Running");
                self.change(|store| store.commit(&resource::<Pod>(), pod.into_object()));
            }
        }
    }

    /// Withholds, or releases, the watch events of a kind.
    pub fn freeze<K: ResourceKind>(&self, is_frozen: bool) {
        let mut state = self.state();
        state.frozen.remove(&resource::<K>());
        state.frozen.extend(is_frozen.then(resource::<K>));
        self.changed.send_replace(());
    }

    /// Responds with `response`, and does nothing else, to requests whose `METHOD path` contains all `words`. `None` ends that.
    pub fn respond(&self, words: &str, response: Option<Object>) {
        let responses = &mut self.state().responses;
        responses.retain(|(each, _)| each != words);
        responses.extend(response.map(|response| (words.to_owned(), response)));
    }

    /// Holds requests whose `METHOD path` contains all `words` for this long before they take effect.
    pub fn delay(&self, words: &str, delay: Duration) {
        self.state().delays.push((words.to_owned(), delay));
    }

    /// Limits clients that are created after this call to so many requests a second.
    pub fn limit_rate(&self, rate: f32) {
        self.state().client_rate = rate;
    }

    /// From now on a foreground or orphaning deletion adds its finalizer, which only a garbage collector removes.
    pub fn enable_garbage_collection(&self) {
        self.state().store.has_garbage_collector = true;
    }

    /// The fencing epochs of the requests so far that have one and whose `METHOD path` contains all `words`.
    pub fn epochs(&self, words: &str) -> Vec<String> {
        let state = self.state();
        state.epochs.iter().filter(|(line, _)| has_words(line, words)).map(|(_, epoch)| epoch.clone()).collect()
    }

    /// The requests so far, as `METHOD path`, that contain all `words`.
    pub fn requests(&self, words: &str) -> Vec<String> {
        self.state().requests.iter().filter(|line| has_words(line, words)).cloned().collect()
    }

    /// The writes so far, as `METHOD path`, without those of Events.
    pub fn writes(&self) -> Vec<String> {
        self.state().requests.iter().filter(|line| is_write(line)).cloned().collect()
    }

    /// The Events so far, as `Reason: message`.
    pub fn events(&self) -> Vec<String> {
        self.list::<Event>().iter().map(|event| format!("{}: {}", event.reason(), event.message())).collect()
    }
}

fn key<K: ResourceKind>(name: &str) -> Key {
    let (namespace, name) = name.split_once('/').unwrap_or(("default", name));
    Key::new(if K::NAMESPACED { namespace } else { "" }, name)
}
