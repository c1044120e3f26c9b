//! Registers the Node and keeps its status current.
//!
//! It wakes when the Node or the pressure changes, and to check the runtime. It writes only on a change or at the report interval.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use fairlead_client::chance::Backoff;
use fairlead_client::clock::Clock;
use fairlead_client::rest::{self, Client};
use fairlead_client::typed::{Api, Delta};
use fairlead_cri::Runtime;
use fairlead_errors::chain;
use fairlead_pods::PodManager;
use fairlead_typed::core_v1::{Node, NodeStatus};
use tokio::sync::watch;
use tokio::time::Instant;

use super::plan::{self, Facts, Profile};
use super::runtime_state::RuntimeMonitor;
use super::{NodeEvents, owner};
use crate::certificate::Rejections;
use crate::eviction::thresholds::Pressures;
use crate::machine;

/// How long the pod manager may take to list the runtime's containers for the first time.
const PODS_START_TIME_MAX: Duration = Duration::from_secs(30);
/// Long, because each attempt may wait for an admission webhook, and delays the status meanwhile.
const METADATA_RETRY_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) struct Reporter {
    pub(crate) profile: Arc<Profile>,
    pub(crate) client: Client,
    /// Creates the Node, only through the kubeconfig's own server. So a server that has been removed from its cluster does not
    /// register again through the others.
    pub(crate) registration: Client,
    pub(crate) clock: Clock,
    pub(crate) events: NodeEvents,
    /// Whether registration records events. Thousands of fake nodes would overflow the queue.
    pub(crate) announces: bool,
    pub(crate) port: u16,
    /// Those of the node's addresses that the machine had at the start. Others may be behind NAT.
    pub(crate) local_addresses: Vec<IpAddr>,
    pub(crate) rejections: Arc<Rejections>,
    pub(crate) pods: PodManager,
    pub(crate) shutting_down: watch::Receiver<bool>,
    pub(crate) network: Option<Arc<fairlead_net::Network>>,
    /// Whether the client has credentials.
    pub(crate) joined: watch::Receiver<bool>,
    pub(crate) watched: watch::Receiver<Option<Delta<Node>>>,
    pub(crate) pressures: watch::Receiver<Pressures>,
    pub(crate) published: watch::Sender<Option<Arc<Node>>>,
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Request(#[from] rest::Error),
    #[error("it does not exist, and registerNode is false")]
    Unregistered,
    #[error("{0}")]
    Foreign(String),
}

struct State {
    /// The newest known Node; `None` if it must be registered or read again.
    node: Option<Arc<Node>>,
    runtime: RuntimeMonitor,
    started: Instant,
    next_report: Instant,
    /// When to set the labels and annotations of a Node that this process has not created.
    metadata_due: Option<Instant>,
    /// The machine's key at the last report. A rejected key is replaced while the Node may stay, and must then name the new one.
    key_id: Option<String>,
}

impl Reporter {
    /// Returns only if the Node is another machine's, with the error.
    pub(crate) async fn run(mut self, runtime: Arc<dyn Runtime>) -> String {
        let (started, frequency) = (Instant::now(), self.profile.settings.update_frequency);
        let runtime = RuntimeMonitor::new(runtime);
        let key_id = self.profile.key_id();
        let mut state = State { node: None, runtime, started, next_report: started, metadata_due: None, key_id };
        let backoff = |first, most| {
            let [first, most] = [first, most].map(Duration::from_millis);
            Backoff::new(first, most, Duration::from_secs(60), self.client.chance().clone())
        };
        let (mut runtime_backoff, mut api_backoff) = (backoff(10, 1000), backoff(50, 3500));
        if self.announces {
            self.events.normal("Starting", "Starting kubelet.".to_owned());
        }
        loop {
            let is_well = state.runtime.check(&self.pod_cidrs()).await;
            let mut pause = if is_well { frequency } else { runtime_backoff.failed().min(frequency) };
            if *self.joined.borrow_and_update()
                && let Err(error) = self.report(&mut state).await
            {
                match &error {
                    Failure::Foreign(message) => return message.clone(),
                    Failure::Request(error) => self.rejections.note(error),
                    Failure::Unregistered => {}
                }
                tracing::warn!(node = self.events.node, error = chain(&error), "cannot update the Node");
                state.node = None;
                pause = api_backoff.failed();
            }
            self.wait(&mut state, Instant::now() + pause).await;
        }
    }

    fn pod_cidrs(&self) -> String {
        let node = self.published.borrow();
        let cidrs: Vec<&str> = node.iter().flat_map(|node| node.spec().pod_cidrs()).collect();
        if cidrs.is_empty() { self.profile.settings.pod_cidrs.clone() } else { cidrs.join(",") }
    }

    /// Returns at `until`, or when there is something new.
    async fn wait(&mut self, state: &mut State, until: Instant) {
        loop {
            tokio::select! {
                () = tokio::time::sleep_until(until) => return,
                Ok(()) = self.joined.changed() => return,
                Ok(()) = self.pressures.changed() => return,
                Ok(()) = self.shutting_down.changed() => return,
                Ok(()) = self.watched.changed() => {}
            }
            let delta = self.watched.borrow_and_update().clone();
            let version = |node: &Node| node.resource_version().parse::<u64>().ok();
            match (delta, &state.node) {
                (Some(Delta::Deleted(gone)), Some(known)) if gone.uid() == known.uid() => state.node = None,
                (Some(Delta::Deleted(_)) | None, _) => continue,
                // The echo of a write, or older.
                (Some(delta), Some(known)) if version(known).is_some() && version(delta.object()) <= version(known) => {
                    continue;
                }
                (Some(delta), Some(known)) if delta.object().uid() == known.uid() => {
                    self.accept(state, delta.object().to_mut());
                }
                (Some(_), _) => state.node = None,
            }
            return;
        }
    }

    fn accept(&self, state: &mut State, mut node: Node) -> Arc<Node> {
        node.metadata_mut().clear_managed_fields();
        let node = Arc::new(node);
        let previous = self.published.send_replace(Some(Arc::clone(&node)));
        let is_cordoned = node.spec().unschedulable();
        if previous.is_some_and(|previous| previous.spec().unschedulable()) != is_cordoned {
            self.announce(if is_cordoned { "NodeNotSchedulable" } else { "NodeSchedulable" });
        }
        Arc::clone(state.node.insert(node))
    }

    fn announce(&self, reason: &'static str) {
        self.events.normal(reason, format!("Node {} status is now: {reason}", self.events.node));
    }

    fn address_problem(&self) -> Option<String> {
        let lost = self.local_addresses.iter().find(|address| machine::lacks(**address))?;
        Some(format!("the machine has lost the node's address {lost}; restart the node agent with its new one"))
    }

    fn check_owner(&self, node: &Node) -> Result<(), Failure> {
        owner::check(node, self.profile.settings.owner.as_deref()).map_err(Failure::Foreign)
    }

    fn facts<'a>(&'a self, state: &'a State, pressures: &'a Pressures) -> Facts<'a> {
        Facts {
            name: &self.events.node,
            port: self.port,
            devices: self.pods.device_counts(),
            runtime: &state.runtime.state,
            pressures,
            pods_problem: self
                .pods
                .health()
                .err()
                .filter(|_| state.started.elapsed() > PODS_START_TIME_MAX)
                .or_else(|| self.shutting_down.borrow().then(|| "node is shutting down".to_owned()))
                .or_else(|| self.address_problem())
                .or_else(|| self.network.as_ref()?.health().err()),
            now: self.clock.now(),
        }
    }

    async fn report(&mut self, state: &mut State) -> Result<(), Failure> {
        let api = Api::<Node>::new(&self.client);
        let pressures = self.pressures.borrow_and_update().clone();
        let node = match state.node.clone() {
            Some(node) => node,
            None => {
                let cidrs = self.pod_cidrs();
                let node = self.register(&api, state, &pressures).await?;
                // Otherwise a restart would briefly report a missing network.
                if cidrs != self.pod_cidrs() {
                    state.runtime.check(&self.pod_cidrs()).await;
                }
                node
            }
        };
        self.check_owner(&node)?;
        let node = self.update_metadata(&api, state, node).await?;
        let facts = self.facts(state, &pressures);
        let wanted = self.profile.status(node.status(), &facts);
        if wanted == *node.status() && Instant::now() < state.next_report {
            return Ok(());
        }
        let patch = plan::status_patch(&node, &wanted, facts.now);
        let patched = api.subresource("status").patch(node.name(), &patch).await?;
        plan::transitions(node.status(), &wanted).into_iter().for_each(|reason| self.announce(reason));
        let (old_boot, boot) = (node.status().node_info().boot_id(), wanted.node_info().boot_id());
        if !old_boot.is_empty() && old_boot != boot {
            self.events.warning("Rebooted", format!("Node {} has been rebooted, boot id: {boot}", node.name()));
        }
        self.reported(state);
        self.accept(state, patched);
        Ok(())
    }

    /// The interval varies, so that nodes that started together do not report together.
    fn reported(&self, state: &mut State) {
        let frequency = self.profile.settings.report_frequency;
        state.next_report = Instant::now() + self.client.chance().between(frequency.mul_f64(0.8), frequency);
    }

    /// Reads first, because admission also runs for the creation of a Node that exists, and may reject or delay it.
    async fn register(&self, api: &Api<Node>, state: &mut State, pressures: &Pressures) -> Result<Arc<Node>, Failure> {
        let name = &self.events.node;
        if let Some(node) = api.get(name).await? {
            self.check_owner(&node)?;
            state.metadata_due.get_or_insert_with(Instant::now);
            return Ok(self.accept(state, node));
        }
        if !self.profile.settings.register {
            return Err(Failure::Unregistered);
        }
        let node = self.profile.new_node(&self.facts(state, pressures));
        let created = Api::<Node>::new(&self.registration).create(&node).await?;
        tracing::info!(node = name, "registered the Node");
        self.rejections.note_registration();
        let reasons = plan::transitions(&NodeStatus::default(), created.status());
        reasons.into_iter().filter(|_| self.announces).for_each(|reason| self.announce(reason));
        self.reported(state);
        Ok(self.accept(state, created))
    }

    /// Sets the agent's own labels and annotations on a Node that existed. The node works without them, so a rejection is no failure.
    async fn update_metadata(&self, api: &Api<Node>, state: &mut State, node: Arc<Node>) -> Result<Arc<Node>, Failure> {
        let key_id = self.profile.key_id();
        if key_id != state.key_id {
            (state.key_id, state.metadata_due) = (key_id, Some(Instant::now()));
        }
        if state.metadata_due.take_if(|due| *due <= Instant::now()).is_none() {
            return Ok(node);
        }
        let Some(patch) = self.profile.metadata_patch(&node) else { return Ok(node) };
        match api.patch(node.name(), &patch).await {
            Ok(patched) => Ok(self.accept(state, patched)),
            Err(error) if error.is_not_found() || error.is_conflict() => Err(error.into()),
            Err(error) => {
                let (name, error) = (node.name(), chain(&error));
                tracing::warn!(node = name, error, "cannot update the Node's labels and annotations");
                state.metadata_due = Some(Instant::now() + METADATA_RETRY_INTERVAL);
                Ok(node)
            }
        }
    }
}
