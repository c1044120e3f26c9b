//! The agent of a member: it pulls its Works from the hub, carries them out, and reports back.
//!
//! It needs only the Kubernetes API of the member, and keeps its state there. Several replicas elect one. Without the hub it
//! goes on repairing drift by the last orders, and it deletes an object only on an order.

#[cfg(test)]
mod agent_test;
mod apply;
mod binding;
mod capacity;
mod claims;
mod delete;
mod fence;
mod kept;
mod namespace;
mod services;
mod session;
mod ungated;

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use fairlead_client::controller::Context;
use fairlead_client::rest::{self, Client, Config, Resource, Selection};
use fairlead_client::typed::Informer;
use fairlead_client::workqueue::{Queue, RateLimit};
use fairlead_sync::Mutex;
use fairlead_task::BoxFuture;
use fairlead_typed::core_v1::Secret;
use futures::future::join_all;
use ipnet::Ipv4Net;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::kinds::{LEASE_SECONDS, WorkSpec, WorkStatus};
use crate::membership::{STATE, SYSTEM, credentials_in};
use crate::metrics::Metrics;
use crate::{Endpoint, Error, Token};

pub(crate) use fence::delete_permitted_pods;
pub(crate) use services::remove_imports;
pub(crate) use session::{next_heartbeat, send_status};

const WORKERS: usize = 4;
const ELECTION_LEASE_MIN: Duration = Duration::from_secs(6);

/// The settings of an agent.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// The silence after which the hub counts the member as lost. Heartbeats are an eighth of it apart. Default 40 s.
    pub lease: Duration,
    /// Whether other replicas may run. Default yes.
    pub elects: bool,
    /// Whether to share Services with other members. Default no.
    pub clusterset: bool,
    /// The range of the member's pods. Default: the one that `fairlead server` publishes.
    pub cluster_cidr: Option<Ipv4Net>,
    /// Where to serve health and metrics. Default nowhere.
    pub endpoint: Option<Endpoint>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings { lease: Duration::from_secs(40), elects: true, clusterset: false, cluster_cidr: None, endpoint: None }
    }
}

impl Settings {
    /// Checks the settings.
    ///
    /// # Errors
    /// If the Lease's duration is out of range.
    pub fn check(&self) -> Result<(), Error> {
        match LEASE_SECONDS.contains(&self.lease.as_secs()) && self.lease.subsec_nanos() == 0 {
            true => Ok(()),
            false => Err(Error::Invalid("a member's Lease must last whole seconds, from 8s to 10m".into())),
        }
    }
}

/// A Work that a later heartbeat has shown not to come from a restored hub.
struct Confirmed {
    uid: String,
    generation: i64,
    spec: WorkSpec,
    /// The status that the hub has.
    reported: Mutex<WorkStatus>,
}

/// A session in which the orders are complete and confirmed.
#[derive(Clone)]
struct Link {
    hub: Client,
    member: String,
    /// When the Works were last listed.
    since: tokio::time::Instant,
    /// Until when at-most-one pods may run.
    permit: fairlead_api::time::Instant,
}

/// The state of one term as leader.
struct Agent {
    settings: Settings,
    context: Context,
    metrics: Metrics,
    secret: Informer<Secret>,
    caches: capacity::Caches,
    /// An object may have become an orphan, or stopped being one.
    orphans_changed: Notify,
    /// By the Work's name, as are the queues' keys and the next two maps.
    orders: Mutex<BTreeMap<String, Arc<Confirmed>>>,
    applied: Mutex<HashMap<String, apply::Applied>>,
    outcomes: Mutex<HashMap<String, (Arc<Confirmed>, WorkStatus)>>,
    to_apply: Queue<String>,
    to_report: Queue<String>,
    watches: Mutex<HashMap<Resource, (fairlead_client::cache::Informer, AbortOnDropHandle<()>)>>,
    link: watch::Sender<Option<Link>>,
}

fn queue(name: &'static str, metrics: &Metrics) -> Queue<String> {
    let limit = RateLimit { most: Duration::from_secs(10), ..RateLimit::default() };
    let queue = Queue::new(limit, Some(metrics.common.queue(name)));
    let observed = queue.clone();
    metrics.common.watch_load(name, move || observed.load());
    queue
}

type Handle<'a> = &'a (dyn Fn(String) -> BoxFuture<'a, Result<(), rest::Error>> + Sync);

/// Works a queue off, and tries a key again after a failure.
async fn serve(queue: &Queue<String>, operation: &str, handle: Handle<'_>) -> Infallible {
    let worker = |_| async {
        while let Some(key) = queue.get().await {
            match handle(key.clone()).await {
                Ok(()) => queue.forget(&key),
                Err(error) => {
                    if !error.is_conflict() {
                        tracing::warn!(
                            key = *key,
                            error = fairlead_errors::chain(&error),
                            "cannot {operation}; retrying"
                        );
                    }
                    queue.retry(key.clone());
                }
            }
            tokio::task::coop::consume_budget().await;
        }
    };
    join_all((0..WORKERS).map(worker)).await;
    std::future::pending().await
}

impl Agent {
    fn client(&self) -> &Client {
        self.context.client()
    }

    fn order(&self, name: &str) -> Option<Arc<Confirmed>> {
        self.orders.lock().get(name).cloned()
    }

    fn credentials(&self) -> Result<Token, Error> {
        let secret = self.secret.lister().named(SYSTEM, STATE);
        credentials_in(
            &*secret.ok_or_else(|| Error::Invalid("this cluster is not a member; join with a token".into()))?,
        )
    }
}

/// Runs the agent of a member that has joined, until `stop` or until it leaves.
///
/// # Errors
/// If the settings cannot be used, or the cluster has not joined.
#[fairlead_task::compiled_once]
pub async fn run(member: Config, settings: Settings, stop: CancellationToken) -> Result<(), Error> {
    settings.check()?;
    // A standby takes over before the at-most-one pods' permit ends.
    let mut election = crate::election("fairlead-federation-agent", (settings.lease / 5).max(ELECTION_LEASE_MIN));
    election.enabled = settings.elects;
    let stop = stop.child_token();
    crate::run_elected(&member, &election, settings.endpoint.as_ref(), &stop, &|client, metrics, term| {
        Box::pin(lead(client, metrics, &settings, term, &stop))
    })
    .await
}

async fn lead(
    client: Client,
    metrics: Metrics,
    settings: &Settings,
    term: CancellationToken,
    exit: &CancellationToken,
) -> Result<(), Error> {
    let context = Context::new(client, term.child_token());
    let secret = context
        .partial_informer(SYSTEM, Selection { fields: format!("metadata.name={STATE}"), ..Selection::default() });
    secret.synced().await;
    let mut changes = secret.every_change();
    let agent = &Agent {
        settings: settings.clone(),
        caches: capacity::Caches::new(&context),
        orphans_changed: Notify::new(),
        context,
        secret,
        orders: Mutex::default(),
        applied: Mutex::default(),
        outcomes: Mutex::default(),
        to_apply: queue("federation_apply", &metrics),
        to_report: queue("federation_report", &metrics),
        metrics,
        watches: Mutex::default(),
        link: watch::Sender::new(None),
    };
    agent.credentials()?;
    let left = async {
        while !agent.secret.lister().list().is_empty() {
            if changes.next().await.is_none() {
                std::future::pending::<()>().await;
            }
        }
    };
    let apply: Handle<'_> = &|name| Box::pin(agent.carry_out(name));
    tokio::select! {
        never = agent.stay_connected() => match never {},
        never = serve(&agent.to_apply, "carry out a Work", apply) => match never {},
        never = agent.fence() => match never {},
        never = agent.watch_earlier_kinds() => match never {},
        () = left => tracing::info!("this cluster has left the federation"),
    }
    // It may have permitted a pod since `leave` deleted them.
    delete_permitted_pods(agent.client()).await?;
    remove_imports(agent.client()).await?;
    exit.cancel();
    Ok(())
}
