//! The loop from informers to the kernel.
//!
//! Nothing is written before all caches are complete, and nothing is removed at the end, so traffic flows across a restart.

use std::collections::BTreeSet;
use std::time::Duration;

use fairlead_api::time::{Instant as Timestamp, Precision};
use fairlead_client::cache::Key;
use fairlead_client::clock;
use fairlead_client::controller::Context;
use fairlead_client::events::{Recorder, Severity};
use fairlead_client::rest::Selection;
use fairlead_client::typed::{Changes, Delta, Informer};
use fairlead_nft::Commit;
use fairlead_services::{Unreachable, service_of, slices_of};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Node, Service};
use fairlead_typed::discovery_v1::EndpointSlice;
use futures::FutureExt as _;
use prometheus::Registry;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, sleep};

use crate::apiservers::Apiservers;
use crate::health::{Health, HealthChecks};
use crate::metrics::Metrics;
use crate::service::{Host, Plan};
use crate::state::State;
use crate::{Config, flows};

/// How often the kernel's table is verified, and a failed sync is repeated.
const VERIFY_INTERVAL: Duration = Duration::from_secs(2);
/// Repairs what verification cannot see.
const FULL_SYNC_INTERVAL: Duration = Duration::from_secs(3_600);
const TRIGGER_TIME_ANNOTATION: &str = "endpoints.kubernetes.io/last-change-trigger-time";
const AUTOSCALER_TAINT: &str = "ToBeDeletedByClusterAutoscaler";

fn seconds(time: Timestamp) -> f64 {
    time.seconds as f64 + f64::from(time.nanos) / 1e9
}

/// The state of the proxy after its last sync.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// Whether the rules have been written since the start.
    pub is_synced: bool,
    /// The number of Services in the kernel.
    pub services: usize,
    /// The number of their endpoints.
    pub endpoints: usize,
    /// Why the last sync failed.
    pub error: Option<String>,
}

/// The Service proxy of one node.
#[derive(Debug)]
pub struct Proxy {
    context: Context,
    services: Informer<Service>,
    slices: Informer<EndpointSlice>,
    node: Informer<Node>,
    recorder: Recorder,
    state: State,
    health_checks: HealthChecks,
    summary: watch::Sender<Summary>,
    pub(crate) health: watch::Sender<Health>,
    pub(crate) metrics: Metrics,
    /// The Services whose plans are out of date.
    dirty: BTreeSet<Key>,
    /// When the changes behind the waiting EndpointSlices happened.
    triggers: Vec<Timestamp>,
    unreachable: watch::Receiver<Unreachable>,
    /// The value of `unreachable` that the plans are made with.
    avoided: Unreachable,
    apiservers: Apiservers,
}

impl Proxy {
    /// Starts the informers for Services, EndpointSlices and this Node. It must be called in a Tokio runtime.
    pub fn new(config: Config, context: &Context) -> Proxy {
        Proxy::with_registry(&config, context, &Registry::new())
    }

    pub(crate) fn with_registry(config: &Config, context: &Context, registry: &Registry) -> Proxy {
        let this_node = Selection { fields: format!("metadata.name={}", config.node_name), ..Selection::default() };
        Proxy {
            context: context.clone(),
            services: context.informer(),
            slices: context.informer(),
            node: context.partial_informer("", this_node),
            recorder: context.recorder("kube-proxy", context.client()),
            state: State::new(Host::new(config, None)),
            health_checks: HealthChecks::default(),
            summary: watch::Sender::default(),
            health: watch::Sender::new(Health { last_updated: None, deadline: None, is_node_eligible: true }),
            metrics: Metrics::new(registry),
            dirty: BTreeSet::new(),
            triggers: Vec::new(),
            unreachable: watch::Sender::default().subscribe(),
            avoided: Unreachable::default(),
            apiservers: Apiservers::default(),
        }
    }

    /// Makes new flows avoid the endpoints at these addresses while their Service has others. Established connections to such an
    /// endpoint end once it is no longer listed as serving.
    #[must_use]
    pub fn avoiding(self, unreachable: watch::Receiver<Unreachable>) -> Proxy {
        Proxy { unreachable, ..self }
    }

    /// Follows the proxy's state.
    pub fn summary(&self) -> watch::Receiver<Summary> {
        self.summary.subscribe()
    }

    /// Keeps the rules up to date until the context shuts down. Failures are logged and retried.
    #[fairlead_task::compiled_once]
    pub async fn run(mut self) {
        let shutdown = self.context.shutdown().clone();
        shutdown.run_until_cancelled(self.follow()).await;
    }

    async fn follow(&mut self) {
        tokio::join!(self.services.synced(), self.slices.synced(), self.node.synced());
        let (mut services, mut slices) = (self.services.every_change(), self.slices.every_change());
        let mut node = self.node.every_change();
        let interval = VERIFY_INTERVAL.min(self.state.host.config.sync_period).max(Duration::from_millis(10));
        let mut verify = tokio::time::interval_at(Instant::now() + interval, interval);
        verify.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut full_sync_at = Instant::now() + FULL_SYNC_INTERVAL;
        loop {
            drain(&mut services).for_each(|delta| self.service_changed(&delta));
            drain(&mut slices).for_each(|delta| self.slice_changed(&delta));
            drain(&mut node).for_each(drop);
            let is_synced = self.sync().await;
            sleep(if is_synced { self.state.host.config.min_sync_period } else { interval }).await;
            tokio::select! {
                biased;
                _ = verify.tick() => {
                    self.state.table.verify().await;
                    if Instant::now() >= full_sync_at {
                        full_sync_at = Instant::now() + FULL_SYNC_INTERVAL;
                        self.state.table.invalidate();
                    }
                }
                Some(delta) = services.next() => self.service_changed(&delta),
                Some(delta) = slices.next() => self.slice_changed(&delta),
                Some(_) = node.next() => {}
                Ok(()) = self.unreachable.changed() => {}
            }
        }
    }

    fn service_changed(&mut self, delta: &Delta<Service>) {
        self.metrics.service_changes.inc();
        self.dirty.insert(delta.key());
    }

    fn slice_changed(&mut self, delta: &Delta<EndpointSlice>) {
        self.metrics.endpoint_changes.inc();
        self.dirty.extend(delta.states().filter_map(|slice| service_of(slice)));
        if let Delta::Updated { old, new } = delta
            && let Some(trigger) = new.annotation(TRIGGER_TIME_ANNOTATION)
            && old.annotation(TRIGGER_TIME_ANNOTATION) != Some(trigger)
        {
            self.triggers.extend(Timestamp::parse(trigger, Precision::Seconds));
        }
    }

    /// Starts again from all Services if something about the Node has changed that the rules depend on.
    fn read_node(&mut self) {
        let node = self.node.lister().named("", &self.state.host.config.node_name);
        let is_leaving = node.as_ref().is_some_and(|node| {
            node.is_terminating() || node.spec().taints().iter().any(|taint| taint.key() == AUTOSCALER_TAINT)
        });
        self.health.send_modify(|health| health.is_node_eligible = !is_leaving);
        // A Node that is deleted leaves the rules as they are.
        let Some(host) = node.map(|node| Host::new(&self.state.host.config, Some(&node))) else { return };
        if host != self.state.host {
            self.dirty.extend(self.state.set_host(host));
        }
    }

    fn read_unreachable(&mut self) {
        if *self.unreachable.borrow_and_update() != self.avoided {
            let now = self.unreachable.borrow().clone();
            self.dirty.extend(now.affected_services(&self.avoided, &self.slices.lister()));
            self.avoided = now;
            // An endpoint that the slices no longer have may still have connections.
            self.state.suspect_all();
        }
    }

    async fn sync(&mut self) -> bool {
        let (started, sync_period) = (Instant::now(), self.state.host.config.sync_period);
        self.read_node();
        self.read_unreachable();
        self.health.send_modify(|health| health.queue(sync_period));
        if !self.dirty.is_empty() {
            self.metrics.last_queued.set(seconds(clock::now()));
        }
        let (services, slices) = (self.services.lister(), self.slices.lister());
        let kubernetes = Key::new("default", "kubernetes");
        for key in std::mem::take(&mut self.dirty) {
            let plan = services
                .get(&key)
                .and_then(|service| Plan::new(&self.state.host, &service, &slices_of(&slices, &key), &self.avoided));
            if key == kubernetes {
                let backends = plan.iter().flat_map(|plan| &plan.frontends).map(|frontend| &frontend.backends);
                let listed = backends.flat_map(|each| each.serving.iter().chain(&each.suspected));
                self.apiservers.update(listed.copied(), Instant::now());
            }
            let problems = self.state.set(&key, plan);
            self.report("FailedToProxy", problems);
            tokio::task::coop::consume_budget().await;
        }
        let triggers = std::mem::take(&mut self.triggers);
        let commit = match self.state.table.commit().await {
            Ok(commit) => commit,
            Err(error) => {
                self.metrics.failures.inc();
                let error = Some(error.to_string());
                if self.summary.borrow().error != error {
                    tracing::error!(error, "cannot write the rules for Services; retrying");
                }
                self.summary.send_modify(|summary| summary.error = error);
                return false;
            }
        };
        if commit == Commit::Full {
            self.state.suspect_all();
            tracing::info!(services = self.state.services(), "wrote the rules for all Services");
        }
        self.delete_stale_flows().await;
        let failures = self.health_checks.update(&self.state.health_checks, &self.state.host, &self.health).await;
        self.report("FailedToStartServiceHealthcheck", failures);
        self.publish(commit, started.elapsed(), &triggers);
        true
    }

    async fn delete_stale_flows(&mut self) {
        if self.apiservers.expire(Instant::now()) {
            self.state.suspect_all();
        }
        let suspects = std::mem::take(&mut self.state.suspects);
        match flows::delete_stale(suspects, self.avoided.clone(), self.apiservers.spared()).await {
            Ok(deleted) => self.metrics.deleted_flows.inc_by(deleted as u64),
            Err(error) => tracing::warn!(%error, "cannot delete stale flows from conntrack"),
        }
    }

    fn report(&self, reason: &'static str, problems: Vec<(Key, String)>) {
        for (key, problem) in problems {
            tracing::warn!(service = %key, "{problem}");
            if let Some(service) = self.services.lister().get(&key) {
                let message = format!("on node {}: {problem}", self.state.host.config.node_name);
                self.recorder.record(&**service, Severity::Warning, reason, message);
            }
        }
    }

    fn publish(&self, commit: Commit, took: Duration, triggers: &[Timestamp]) {
        let (metrics, now) = (&self.metrics, clock::now());
        if commit != Commit::Nothing {
            metrics.sync.observe(took.as_secs_f64());
            if commit == Commit::Full { &metrics.full_sync } else { &metrics.partial_sync }.observe(took.as_secs_f64());
        }
        triggers.iter().for_each(|time| metrics.programming.observe((seconds(now) - seconds(*time)).max(0.0)));
        metrics.last_synced.set(seconds(now));
        self.health.send_modify(|health| (health.last_updated, health.deadline) = (Some(now), None));
        let (services, endpoints) = (self.state.services(), self.state.endpoints);
        let new = Summary { is_synced: true, services, endpoints, error: None };
        self.summary.send_if_modified(|summary| std::mem::replace(summary, new) != *summary);
    }
}

/// The changes that are waiting.
fn drain<K: fairlead_typed::Kind>(changes: &mut Changes<K>) -> impl Iterator<Item = Delta<K>> {
    std::iter::from_fn(|| changes.next().now_or_never().flatten())
}
