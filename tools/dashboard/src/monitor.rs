//! Watches a namespace, or all of them, for the overview. All tabs share it, so the overview's cost does not depend on their number.
//!
//! It keeps counts, the names of unhealthy objects, the latest changes and samples of usage, but no copy of the objects. Whether a
//! Service or an Ingress works depends on other objects, so `why` surveys the scope now and then, while a tab shows it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use fairlead_api::object::{Map, Object, Value};
use fairlead_client::clock::now;
use fairlead_client::rest::{Api, Client, Event, ListOptions, Resource, Selection, WatchOptions};
use fairlead_client::typed::resource;
use fairlead_explain::why::{Finding, Report, Verdict};
use fairlead_inspect::{Session, Target};
use fairlead_typed::{Kind as _, Quantity, apps_v1, batch_v1, core_v1, metadata, networking_v1};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::cluster::{by_fields, page};
use crate::health::{self, Health};
use crate::lock;
use crate::pages::events::last_seen;
use crate::problem::{Cause, Result};
use crate::ui::{self, Tone};
use crate::view::{REFRESH, long_rest, rest};

/// Scopes that stay watched while no tab shows them; the least recently opened is dropped.
const SCOPES_MAX: usize = 3;
const RECENT_MAX: usize = 8;
const CHUNK_OBJECTS: u32 = 250;
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
const SAMPLES_KEPT: Duration = Duration::from_secs(590);
const FORBIDDEN_RETRY: Duration = Duration::from_secs(30);
const SURVEY_INTERVAL_MIN: Duration = Duration::from_secs(10);
/// A survey is discarded when no tab has asked for the next one for this long.
const SURVEY_KEPT: Duration = Duration::from_secs(15);
/// Of any one kind. A survey holds them all in memory.
const SURVEY_OBJECTS_MAX: usize = 5000;

/// In the order in which their problems are shown.
pub(crate) static KINDS: [Resource; 11] = [
    resource::<core_v1::Node>(),
    resource::<apps_v1::Deployment>(),
    resource::<apps_v1::StatefulSet>(),
    resource::<apps_v1::DaemonSet>(),
    resource::<batch_v1::Job>(),
    resource::<core_v1::Pod>(),
    resource::<core_v1::Service>(),
    resource::<networking_v1::Ingress>(),
    resource::<core_v1::PersistentVolumeClaim>(),
    resource::<core_v1::Namespace>(),
    resource::<core_v1::Event>(),
];

#[derive(Clone, Copy, Default)]
pub(crate) struct Usage {
    pub(crate) cores: f64,
    pub(crate) bytes: f64,
}

pub(crate) struct Unhealthy {
    pub(crate) health: Health,
    /// Of a pod.
    pub(crate) workload: Option<Workload>,
}

pub(crate) struct Workload {
    pub(crate) group: String,
    pub(crate) kind: String,
    pub(crate) name: String,
}

pub(crate) struct Change {
    pub(crate) at: Option<fairlead_typed::Instant>,
    pub(crate) target: Target,
    pub(crate) what: Health,
}

/// What is kept of one kind.
#[derive(Default)]
pub(crate) struct Summary {
    pub(crate) count: usize,
    /// By namespace and name.
    pub(crate) unhealthy: BTreeMap<(String, String), Unhealthy>,
    /// The name of each Job's CronJob, by the Job's namespace and name.
    pub(crate) cron_jobs: BTreeMap<(String, String), String>,
    /// The newest first.
    pub(crate) changes: Vec<Change>,
    pub(crate) warnings: Vec<Object>,
}

#[derive(Default)]
pub(crate) struct State {
    /// For each of [`KINDS`]; `None` until its first list has ended.
    pub(crate) kinds: [Option<Result<Summary>>; 11],
    pub(crate) samples: VecDeque<(Instant, Usage)>,
    pub(crate) sample_problem: Option<String>,
    pub(crate) survey: Option<Result<Report>>,
}

impl State {
    /// `None` unless the kind has been listed.
    pub(crate) fn summary(&self, kind: &str) -> Option<&Summary> {
        self.kinds[KINDS.iter().position(|each| each.kind == kind)?].as_ref()?.as_ref().ok()
    }

    /// What is only in progress is left to the watches, which see its end at once.
    pub(crate) fn findings(&self) -> impl Iterator<Item = &Finding> {
        let findings = self.survey.iter().flatten().flat_map(|report| &report.findings);
        findings.filter(|finding| finding.report.verdict != Verdict::Progressing)
    }
}

pub(crate) struct Monitor {
    /// Asks for the next survey.
    pub(crate) is_shown: Arc<Notify>,
    namespace: String,
    pub(crate) state: Arc<Mutex<State>>,
    _task: AbortOnDropHandle<()>,
}

#[derive(Default)]
pub(crate) struct Monitors(Mutex<VecDeque<Arc<Monitor>>>);

impl Monitors {
    pub(crate) fn of(&self, session: &Session, namespace: &str) -> Arc<Monitor> {
        let mut monitors = lock(&self.0);
        let found = monitors.iter().position(|each| each.namespace == namespace).and_then(|at| monitors.remove(at));
        let monitor = found.unwrap_or_else(|| {
            let (state, is_shown) = (Arc::<Mutex<State>>::default(), Arc::<Notify>::default());
            let task = fairlead_task::spawn(run(
                session.clone(),
                namespace.to_owned(),
                Arc::clone(&state),
                Arc::clone(&is_shown),
            ));
            Arc::new(Monitor { is_shown, namespace: namespace.to_owned(), state, _task: AbortOnDropHandle::new(task) })
        });
        monitors.push_front(Arc::clone(&monitor));
        monitors.truncate(SCOPES_MAX);
        monitor
    }
}

impl Summary {
    pub(crate) fn record(&mut self, resource: &Resource, event: Event) {
        let (object, verb, at) = match event {
            Event::Added(object) => {
                self.count += 1;
                let created = object.creation_timestamp();
                (object, Some("Created"), created)
            }
            Event::Modified(object) => (object, None, Some(now())),
            Event::Deleted(object) => {
                self.count = self.count.saturating_sub(1);
                (object, Some("Deleted"), Some(now()))
            }
            Event::Bookmark { .. } => return,
        };
        let exists = verb != Some("Deleted");
        if resource.kind == "Event" {
            self.warnings.retain(|each| each.uid() != object.uid());
            let place = self.warnings.partition_point(|each| last_seen(each) > last_seen(&object));
            self.warnings.splice(place..place, exists.then_some(object));
            return self.warnings.truncate(RECENT_MAX);
        }
        let (key, health) = ((object.namespace().to_owned(), object.name().to_owned()), health::of(&object));
        let pod = (resource.kind == "Pod").then(|| core_v1::Pod::from_ref(&object));
        let workload = pod.and_then(workload);
        match metadata(&object).controller().filter(|owner| exists && owner.kind() == "CronJob") {
            Some(owner) => self.cron_jobs.insert(key.clone(), owner.name().to_owned()),
            None => self.cron_jobs.remove(&key),
        };
        // A workload replaces its failed pods, or fails itself.
        let is_replaced = workload.is_some() && pod.is_some_and(core_v1::Pod::is_finished);
        let problem = health.clone().filter(|health| exists && health.tone <= Tone::Warn && !is_replaced);
        let before = match problem.clone() {
            Some(health) => self.unhealthy.insert(key, Unhealthy { health, workload }),
            None => self.unhealthy.remove(&key),
        };
        let changed = health.filter(|_| before.map(|before| before.health) != problem);
        if let Some(what) = verb.map(|verb| Health { tone: Tone::Soft, text: verb.to_owned() }).or(changed) {
            let target = ui::target(resource, &object);
            self.changes.retain(|each| each.target != target);
            self.changes.insert(self.changes.partition_point(|each| each.at > at), Change { at, target, what });
            self.changes.truncate(RECENT_MAX);
        }
    }
}

fn workload(pod: &core_v1::Pod) -> Option<Workload> {
    let owner = metadata(pod).controller().filter(|owner| owner.kind() != "Node")?;
    let deployment = pod.label("pod-template-hash").and_then(|hash| owner.name().strip_suffix(hash)?.strip_suffix('-'));
    let (kind, name) = deployment.map_or((owner.kind(), owner.name()), |name| ("Deployment", name));
    let group = owner.api_version().split_once('/').map_or("", |(group, _)| group);
    Some(Workload { group: group.to_owned(), kind: kind.to_owned(), name: name.to_owned() })
}

async fn run(session: Session, namespace: String, state: Arc<Mutex<State>>, is_shown: Arc<Notify>) {
    let watches = (0..KINDS.len()).map(|index| keep_watching(&session.client, &namespace, index, &state));
    tokio::join!(
        futures::future::join_all(watches),
        keep_sampling(&session.client, &namespace, &state),
        keep_surveying(&session, &namespace, &state, &is_shown),
    );
}

async fn keep_surveying(session: &Session, namespace: &str, state: &Mutex<State>, is_shown: &Notify) {
    loop {
        while timeout(SURVEY_KEPT, is_shown.notified()).await.is_err() {
            lock(state).survey = None;
        }
        let started = tokio::time::Instant::now();
        let is_large = lock(state).kinds.iter().flatten().flatten().any(|kind| kind.count > SURVEY_OBJECTS_MAX);
        let survey = match is_large {
            true => Err(Cause::Invalid
                .with(format!("a kind has over {SURVEY_OBJECTS_MAX} objects. Choose a smaller namespace."))),
            false => Ok(fairlead_inspect::why::survey(session, namespace).await),
        };
        lock(state).survey = Some(survey);
        sleep(long_rest(started, SURVEY_INTERVAL_MIN)).await;
    }
}

async fn keep_watching(client: &Client, namespace: &str, index: usize, state: &Mutex<State>) {
    let api = client.api(&KINDS[index]).within(namespace);
    let selection = match &*KINDS[index].kind {
        "Event" => by_fields("type=Warning".to_owned()),
        "Namespace" if !namespace.is_empty() => by_fields(format!("metadata.name={namespace}")),
        _ => Selection::default(),
    };
    loop {
        let mut pause = REFRESH;
        if let Err(problem) = list_and_watch(&api, &selection, index, state).await {
            if problem.cause != Cause::Unavailable {
                pause = FORBIDDEN_RETRY;
            }
            lock(state).kinds[index] = Some(Err(problem));
        }
        sleep(pause).await;
    }
}

/// Returns `Ok` when a new list is needed.
async fn list_and_watch(api: &Api, selection: &Selection, index: usize, state: &Mutex<State>) -> Result<()> {
    let mut summary = Summary::default();
    let mut options = ListOptions { selection: selection.clone(), limit: CHUNK_OBJECTS, ..ListOptions::default() };
    let after = loop {
        let list = page(api, &options).await?;
        list.items.into_iter().for_each(|object| summary.record(api.resource(), Event::Added(object)));
        options.continued = list.continued;
        if options.continued.is_empty() {
            break list.resource_version;
        }
    };
    lock(state).kinds[index] = Some(Ok(summary));
    let watch = WatchOptions { selection: options.selection, after, ..WatchOptions::default() };
    let Ok(mut events) = api.watch(&watch).await else {
        // The user may be allowed to list, but not to watch.
        sleep(SAMPLE_INTERVAL).await;
        return Ok(());
    };
    while let Some(Ok(event)) = events.next().await {
        if let Some(Ok(summary)) = &mut lock(state).kinds[index] {
            summary.record(api.resource(), event);
        }
    }
    Ok(())
}

pub(crate) const NODE_METRICS: Resource = Resource::cluster("metrics.k8s.io", "v1beta1", "nodes", "NodeMetrics");
pub(crate) const POD_METRICS: Resource = Resource::namespaced("metrics.k8s.io", "v1beta1", "pods", "PodMetrics");

/// The sum over NodeMetrics or PodMetrics.
pub(crate) fn usage(metrics: &[Object]) -> Usage {
    let containers = metrics.iter().flat_map(|each| each.fields.list("containers")).filter_map(Value::as_map);
    let parts: Vec<&Map> = metrics.iter().map(|each| &each.fields).chain(containers).collect();
    sum(&parts)
}

pub(crate) fn container_usage(pod_metrics: &Object, name: &str) -> Option<Usage> {
    let mut containers = pod_metrics.fields.list("containers").iter().filter_map(Value::as_map);
    containers.find(|each| each.text("name") == Some(name)).map(|container| sum(&[container]))
}

fn sum(parts: &[&Map]) -> Usage {
    let sum = |name| {
        let amounts = parts.iter().filter_map(|part| Quantity::parse(part.map("usage")?.text(name)?).ok());
        amounts.fold(0.0, |sum, amount| sum + ui::number(&amount))
    };
    Usage { cores: sum("cpu"), bytes: sum("memory") }
}

async fn keep_sampling(client: &Client, namespace: &str, state: &Mutex<State>) {
    let api = client.api(&if namespace.is_empty() { NODE_METRICS } else { POD_METRICS }).within(namespace);
    loop {
        let started = tokio::time::Instant::now();
        let sample = page(&api, &ListOptions::default()).await.map(|list| (Instant::now(), usage(&list.items)));
        {
            let mut state = lock(state);
            state.sample_problem = sample.as_ref().err().map(|problem| match problem.cause {
                Cause::NotFound => "The cluster does not serve metrics.k8s.io.".to_owned(),
                _ => problem.message.clone(),
            });
            state.samples.extend(sample);
            state.samples.retain(|(at, _)| at.elapsed() < SAMPLES_KEPT);
        }
        sleep(rest(started, SAMPLE_INTERVAL)).await;
    }
}
