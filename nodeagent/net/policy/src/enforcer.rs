//! The loop from informers to the kernel.
//!
//! Nothing is written before all caches are complete, and nothing is removed at the end.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fairlead_client::cache::{InformerOptions, Key};
use fairlead_client::controller::Context;
use fairlead_client::events::{Recorder, Severity};
use fairlead_client::typed::{Api, Changes, Delta, Informer};
use fairlead_nft::Table;
use fairlead_typed::Kind;
use fairlead_typed::core_v1::{Namespace, Node, Pod};
use fairlead_typed::networking_v1::NetworkPolicy;
use futures::FutureExt as _;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, sleep};

use crate::compile::{Caches, compile};
use crate::gate::{Progress, Registry};
use crate::{Config, Gate, TABLE, pods, proxy};

/// How often the kernel's table is verified, and a failed sync is repeated.
const VERIFY_INTERVAL: Duration = Duration::from_secs(1);
/// Repairs what verification cannot see.
const FULL_SYNC_INTERVAL: Duration = Duration::from_secs(600);
/// Changes are collected for this many times as long as the last compilation took, unless a pod waits at the gate.
const REST_FACTOR: u32 = 4;
const REST_MIN: Duration = Duration::from_millis(20);

/// The state of the enforcer after its last sync.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// Whether the rules have been written since the start.
    pub is_synced: bool,
    /// This node's pods that a policy selects, each with those policies.
    pub isolated: BTreeMap<Key, BTreeSet<Key>>,
    /// Why the last sync failed.
    pub error: Option<String>,
}

/// Enforces NetworkPolicy on one node.
#[derive(Debug)]
pub struct Enforcer {
    config: Config,
    context: Context,
    pods: Informer<Pod>,
    namespaces: Informer<Namespace>,
    policies: Informer<NetworkPolicy>,
    nodes: Informer<Node>,
    proxy_ports: Option<[u16; 2]>,
    recorder: Recorder,
    registry: watch::Sender<Registry>,
    progress: watch::Sender<Progress>,
    summary: watch::Sender<Summary>,
    table: Table,
    /// From the last compilation.
    version: u64,
    isolated: BTreeMap<Key, BTreeSet<Key>>,
    problems: BTreeSet<(Key, String)>,
}

impl Enforcer {
    /// Starts the informers for Namespaces, Nodes and NetworkPolicies. It must be called in a Tokio runtime.
    pub fn new(config: Config, context: &Context) -> Enforcer {
        let mut registry = Registry::default();
        config.sandboxes.iter().for_each(|sandbox| registry.insert(sandbox));
        let options = InformerOptions { trim: pods::trim, ..InformerOptions::default() };
        Enforcer {
            config,
            context: context.clone(),
            pods: Informer::new(&Api::new(context.client()), options),
            namespaces: context.informer(),
            policies: context.informer(),
            nodes: context.informer(),
            proxy_ports: None,
            recorder: context.recorder("network-policy", context.client()),
            registry: watch::Sender::new(registry),
            progress: watch::Sender::default(),
            summary: watch::Sender::default(),
            table: Table::new(TABLE),
            version: 0,
            isolated: BTreeMap::new(),
            problems: BTreeSet::new(),
        }
    }

    /// Sets the HTTP and the HTTPS port of the nodes' ingress proxies, to which an egress rule that selects them leads.
    #[must_use]
    pub fn with_ingress_ports(self, ports: Option<(u16, u16)>) -> Enforcer {
        Enforcer { proxy_ports: ports.map(Into::into), ..self }
    }

    fn caches(&self) -> Caches {
        let (pods, nodes) = (self.pods.lister(), self.nodes.lister());
        Caches { pods, nodes, namespaces: self.namespaces.lister(), policies: self.policies.lister() }
    }

    /// The gate for new sandboxes. It admits them only while [`Enforcer::run`] runs.
    pub fn gate(&self) -> Gate {
        Gate {
            node_name: self.config.node_name.clone(),
            api: Api::new(self.context.client()),
            caches: self.caches(),
            registry: self.registry.clone(),
            progress: self.progress.subscribe(),
        }
    }

    /// Follows the enforcer's state.
    pub fn summary(&self) -> watch::Receiver<Summary> {
        self.summary.subscribe()
    }

    /// Keeps the rules up to date until the context shuts down. Failures are logged and retried.
    #[fairlead_task::compiled_once]
    pub async fn run(mut self) {
        let (shutdown, pods) = (self.context.shutdown().clone(), self.pods.clone());
        tokio::join!(pods.run(shutdown.clone()), shutdown.run_until_cancelled(self.follow()));
    }

    async fn follow(&mut self) {
        tokio::join!(self.pods.synced(), self.namespaces.synced(), self.policies.synced(), self.nodes.synced());
        let mut nodes = self.nodes.every_change();
        let (mut pods, mut namespaces) = (self.pods.every_change(), self.namespaces.every_change());
        let (mut policies, mut registry) = (self.policies.every_change(), self.registry.subscribe());
        let mut verify = tokio::time::interval(VERIFY_INTERVAL);
        verify.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut is_dirty, mut full_sync_at) = (true, Instant::now() + FULL_SYNC_INTERVAL);
        loop {
            let mut rest = Duration::ZERO;
            if is_dirty {
                discard(&mut pods);
                discard(&mut namespaces);
                discard(&mut policies);
                discard(&mut nodes);
                // The caches are read after the registry, so they have what the gate saw in them.
                let (started, current) = (Instant::now(), registry.borrow_and_update().clone());
                self.compile(&current);
                rest = REST_MIN.max(started.elapsed() * REST_FACTOR);
            }
            if !self.commit().await {
                rest = VERIFY_INTERVAL;
            }
            let change = async {
                sleep(rest).await;
                tokio::select! {
                    biased;
                    _ = verify.tick() => false,
                    Some(_) = policies.next() => true,
                    Some(_) = namespaces.next() => true,
                    () = next_relevant(&mut pods, pods::is_equivalent) => true,
                    () = next_relevant(&mut nodes, |old, new| proxy::addresses(old) == proxy::addresses(new)) => true,
                }
            };
            is_dirty = tokio::select! {
                _ = registry.changed() => true,
                is_dirty = change => is_dirty,
            };
            if Instant::now() >= full_sync_at {
                full_sync_at = Instant::now() + FULL_SYNC_INTERVAL;
                self.table.invalidate();
            }
            // Also before a pod is admitted, which a damaged table would leave open.
            self.table.verify().await;
        }
    }

    fn compile(&mut self, registry: &Registry) {
        let compiled = compile(&self.config, self.proxy_ports, &registry.leases, &self.caches());
        for (key, problem) in compiled.problems.difference(&self.problems) {
            tracing::warn!(policy = %key, "{problem}");
            if let Some(policy) = self.policies.lister().get(key) {
                self.recorder.record(&**policy, Severity::Warning, "InvalidPolicy", problem);
            }
        }
        self.table.replace(compiled.ruleset);
        (self.version, self.isolated, self.problems) = (registry.version, compiled.isolated, compiled.problems);
    }

    async fn commit(&mut self) -> bool {
        let error = self.table.commit().await.err().map(|error| error.to_string());
        let old = self.summary.borrow().clone();
        if error.is_some() && error != old.error {
            tracing::error!(error, "cannot write the rules for NetworkPolicy; retrying");
        }
        let new = match &error {
            None => Summary { is_synced: true, isolated: self.isolated.clone(), error: None },
            Some(_) => Summary { error: error.clone(), ..old },
        };
        self.summary.send_if_modified(|summary| std::mem::replace(summary, new) != *summary);
        self.progress.send_replace((self.version, error.clone()));
        error.is_none()
    }
}

fn discard<K: Kind>(changes: &mut Changes<K>) {
    while changes.next().now_or_never().flatten().is_some() {}
}

/// Waits for a change that can change the rules.
async fn next_relevant<K: Kind>(changes: &mut Changes<K>, is_equivalent: fn(&K, &K) -> bool) {
    loop {
        match changes.next().await {
            Some(Delta::Updated { old, new }) if is_equivalent(&old, &new) => {}
            Some(_) => return,
            None => std::future::pending().await,
        }
    }
}
