//! What an apiserver makes by itself, so that a cluster can begin: namespaces, its own Service, priority classes, flow control.
//!
//! ```text
//! once, all at a time ─▶ hooks of /readyz ─▶ every ten seconds: renew what expires, make anew what somebody deleted
//! ```
//! Promises: any number of apiservers may do this at once, any number of times. What is there and in order is read from the
//! cache and not written.
//! Does not: make roles (`authz::bootstrap`) or what controllers make (ServiceAccounts, `kube-root-ca.crt`).
//! Source: kubernetes `pkg/controlplane/controller`, `pkg/registry/{scheduling,flowcontrol}/rest`.

mod ensure;
mod flow;
mod identity;
mod presence;
mod service;
mod tracking;
mod trust;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use fairlead_api::gvk::GroupResource;
use fairlead_api::status::Status;
use fairlead_client::clock;
use fairlead_etcd_client::Client;
use futures::future::{join_all, try_join_all};
use serde_json::json;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::health::Done;
use crate::objects::Objects;
use ensure::{Place, ensure, object, present};

pub(crate) use flow::{defaults, mandatory};
pub(crate) use service::first_address;
pub(crate) use trust::ReloadedCas;
pub(crate) use trust::Trust;

/// How often what expires is renewed.
const INTERVAL: Duration = Duration::from_secs(10);
/// The first pause after a round with a failure. Apiservers that start together conflict, and one has to try again.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(100);

/// What is made, by what the flags say.
#[derive(Clone, Debug)]
pub(crate) struct Config {
    /// Where clients reach this apiserver.
    pub advertised: IpAddr,
    /// At which port.
    pub port: u16,
    /// Ranges of Services' addresses; the first address of the first is our own Service's.
    pub service_ranges: Vec<String>,
    /// Our Service's port on each node; 0 for none.
    pub node_port: u16,
    /// Whether we list ourselves as an endpoint of our Service.
    pub lists_itself: bool,
    /// Whom others are to trust.
    pub trust: Trust,
    /// Prefix of all keys in the store.
    pub prefix: String,
}

/// Where each check of `/readyz` hears that it is done.
#[derive(Clone, Debug)]
pub(crate) struct Hooks {
    /// Namespaces, and all that lies in them.
    pub namespaces: Done,
    /// Priority classes.
    pub priority_classes: Done,
    /// FlowSchemas and their levels.
    pub flow_control: Done,
}

/// See above. A task: run it.
#[derive(Debug)]
pub(crate) struct Bootstrap {
    config: Config,
    objects: Arc<dyn Objects>,
    client: Client,
    hooks: Hooks,
    cas: ReloadedCas,
}

static NAMESPACES: GroupResource = GroupResource::of("", "namespaces");
static PRIORITY_CLASSES: GroupResource = GroupResource::of("scheduling.k8s.io", "priorityclasses");

/// Those that a cluster always has; `default` first.
const NAMES: [&str; 4] = ["default", "kube-system", "kube-public", "kube-node-lease"];

impl Bootstrap {
    /// Makes all this through `objects`; `client` is for what is no object.
    pub(crate) fn new(config: Config, objects: Arc<dyn Objects>, client: Client, hooks: Hooks) -> Bootstrap {
        Bootstrap { config, objects, client, hooks, cas: ReloadedCas::default() }
    }

    /// Publishes the current content of these CAs in place of those in the config.
    pub(crate) fn publishing(self, cas: ReloadedCas) -> Bootstrap {
        Bootstrap { cas, ..self }
    }

    /// Runs until `shutdown`, and then takes this apiserver off the list of endpoints.
    pub(crate) async fn run(self, shutdown: CancellationToken) {
        let mut presence = presence::Presence::new(&self.config, self.client.clone());
        let mut identity = identity::Identity::new();
        let (mut pace, mut next) = (Pace::default(), Instant::now());
        loop {
            tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                () = sleep_until(next) => {}
            }
            let begun = Instant::now();
            tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                is_complete = self.once(&mut presence, &mut identity) => next = begun + pace.after(is_complete),
            }
        }
        told("endpoints", presence.leave(&*self.objects).await);
    }

    /// Returns whether everything succeeded.
    async fn once(&self, presence: &mut presence::Presence, identity: &mut identity::Identity) -> bool {
        let objects = &*self.objects;
        let current = self.cas.applied_to(&self.config.trust);
        let first = async {
            if !told("namespaces", namespaces(objects).await) {
                return false;
            }
            let (service, trust, tracking, identity, range) = tokio::join!(
                service::ensure_service(objects, &self.config),
                trust::ensure_trust(objects, &current),
                tracking::ensure_tracking(objects, clock::now()),
                identity.renew(objects),
                service::ensure_range(objects, &self.config),
            );
            let made = [
                ("service", service),
                ("trust", trust),
                ("legacy token tracking", tracking),
                ("identity", identity),
                ("default ServiceCIDR", range),
            ];
            let is_made = made.map(|(what, result)| told(what, result)).iter().all(|is_made| *is_made);
            if is_made {
                self.hooks.namespaces.tell();
            }
            told("endpoints", presence.renew(objects).await) && is_made
        };
        let classes = async {
            told("priority classes", priority_classes(objects).await.map(|()| self.hooks.priority_classes.tell()))
        };
        let flow =
            async { told("flow control", flow::ensure_all(objects).await.map(|()| self.hooks.flow_control.tell())) };
        tokio::join!(first, classes, flow) == (true, true, true)
    }
}

/// The time from the start of one round to the start of the next.
#[derive(Default)]
struct Pace {
    failures: u32,
}

impl Pace {
    fn after(&mut self, is_complete: bool) -> Duration {
        self.failures = if is_complete { 0 } else { self.failures.saturating_add(1) };
        match self.failures.checked_sub(1) {
            None => INTERVAL,
            Some(earlier) => RETRY_PAUSE_MIN.saturating_mul(2_u32.saturating_pow(earlier)).min(INTERVAL),
        }
    }
}

/// Logs what went wrong; it is tried again in the next round.
fn told(what: &'static str, result: Result<(), Status>) -> bool {
    if let Err(error) = &result {
        tracing::warn!(what, error = %error, "failed to create or update bootstrap objects; retrying");
    }
    result.is_ok()
}

async fn namespaces(objects: &dyn Objects) -> Result<(), Status> {
    let make = |name: &'static str| {
        let wanted = object(&json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}));
        ensure(objects, Place { resource: &NAMESPACES, namespace: "", name }, present(wanted))
    };
    join_all(NAMES.map(make)).await.into_iter().collect()
}

/// Source: kubernetes `pkg/apis/scheduling/v1/helpers.go`.
async fn priority_classes(objects: &dyn Objects) -> Result<(), Status> {
    let classes = [
        (
            "system-node-critical",
            2_000_001_000,
            "Used for system critical pods that must not be moved from their current node.",
        ),
        (
            "system-cluster-critical",
            2_000_000_000,
            "Used for system critical pods that must run in the cluster, but can be moved to another node if necessary.",
        ),
    ];
    let make = |(name, value, description): (&'static str, i64, &str)| {
        let wanted = object(&json!({
            "apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": name},
            "value": value, "description": description, "preemptionPolicy": "PreemptLowerPriority",
        }));
        ensure(objects, Place { resource: &PRIORITY_CLASSES, namespace: "", name }, present(wanted))
    };
    try_join_all(classes.map(make)).await.map(drop)
}

#[cfg(test)]
mod bootstrap_test;
