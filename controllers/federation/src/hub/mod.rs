//! The hub's controllers. They share one queue, and a change costs work only for the objects that it concerns.

mod members;
mod neighbors;
mod object;
mod orphan;
mod policies;
mod rights;
mod shadow;
mod sharing;
mod sources;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use fairlead_client::cache::Key;
use fairlead_client::controller::{self, Context, Controller, Next, Reconciler, Writer};
use fairlead_client::events::Recorder;
use fairlead_client::rest::discovery::Discovery;
use fairlead_client::rest::{self, Client, Config};
use fairlead_client::typed::{Cached, Delta, Lister, resource};
use fairlead_client::workqueue::Queue;
use fairlead_federation_api::{NAMESPACE, ObjectId};
use fairlead_sync::Mutex;
use fairlead_typed::ResourceKind;
use fairlead_typed::apps_v1::ReplicaSet;
use fairlead_typed::coordination_v1::Lease;
use fairlead_typed::core_v1::{Namespace, ResourceQuota};
use fairlead_typed::rbac_v1::{ClusterRole, Role, RoleBinding};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::kinds::{
    ClusterOverridePolicy, ClusterPlacementPolicy, ClusterProfile, CustomResourceDefinition, MemberReport,
    OverridePolicy, Placement, PlacementPolicy, ServiceExport, SharedNetwork, SharedService, Work,
};
use crate::membership::{apply, cluster_roles};
use crate::metrics::{Families, Metrics};
use crate::{Endpoint, Error, MANAGER, clusterset, crds};

const WORKERS: usize = 8;
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Task {
    Object(ObjectId),
    /// A namespace, and `KIND/NAME`.
    Policy(String, String),
    Member(String),
    /// A member, and the name of its SharedService.
    Export(String, String),
    /// A namespace in which a workload has moved.
    Companions(String),
    /// The namespace and name of a ReplicaSet for Helm that has lost its owner.
    Shadow(String, String),
}

impl fmt::Display for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Task::Object(id) => write!(f, "{id} in {:?}", id.namespace),
            Task::Policy(namespace, title) => write!(f, "{title} in {namespace:?}"),
            Task::Member(name) => write!(f, "member {name}"),
            Task::Export(member, name) => write!(f, "export {name} of {member}"),
            Task::Companions(namespace) => write!(f, "objects without pods in {namespace:?}"),
            Task::Shadow(namespace, name) => write!(f, "replicaset/{name} in {namespace:?}"),
        }
    }
}

type Outcome = Result<Next, controller::Error>;

/// The state of one term as leader.
struct Hub {
    context: Context,
    queue: Queue<Task>,
    recorder: Recorder,
    started: Instant,
    metrics: Families,
    namespaces: Lister<Namespace>,
    works: Lister<Work>,
    placements: Lister<Placement>,
    profiles: Lister<ClusterProfile>,
    leases: Lister<Lease>,
    definitions: Lister<CustomResourceDefinition>,
    replica_sets: Lister<ReplicaSet>,
    services: Lister<SharedService>,
    networks: Lister<SharedNetwork>,
    bindings: Lister<RoleBinding>,
    roles: Lister<Role>,
    cluster_roles: Lister<ClusterRole>,
    quotas: Lister<ResourceQuota>,
    sources: Mutex<sources::Sources>,
    policies: Mutex<policies::Policies>,
    members: Mutex<members::Members>,
}

struct Shared(Arc<Hub>);

impl Reconciler for Shared {
    type Key = Task;

    async fn reconcile(&self, task: &Task, writer: &Writer) -> Outcome {
        match task {
            Task::Object(id) => self.0.sync_object(id, writer).await,
            Task::Policy(namespace, title) => self.0.sync_policy(namespace, title, writer).await,
            Task::Member(name) => self.0.sync_member(name, writer).await,
            Task::Export(member, name) => self.0.sync_export(member, name, writer).await,
            Task::Shadow(namespace, name) => self.0.remove_shadow(namespace, name, writer).await,
            Task::Companions(namespace) => {
                self.0.enqueue_companions(namespace);
                Ok(Next::Done)
            }
        }
    }
}

/// Runs the controllers until `stop`. With a `lease` duration they run only in the elected replica.
///
/// # Errors
/// If the settings cannot be used, or a controller panics.
#[fairlead_task::compiled_once]
pub async fn run(
    config: Config,
    lease: Option<Duration>,
    endpoint: Option<Endpoint>,
    stop: CancellationToken,
) -> Result<(), Error> {
    let mut election = crate::election("fairlead-federation-hub", lease.unwrap_or_default());
    election.enabled = lease.is_some();
    crate::run_elected(&config, &election, endpoint.as_ref(), &stop, &|client, metrics, stop| {
        Box::pin(lead(client, metrics, stop))
    })
    .await
}

async fn prepare(client: &Client) -> Result<Discovery, rest::Error> {
    let resources = [
        resource::<PlacementPolicy>(),
        resource::<ClusterPlacementPolicy>(),
        resource::<OverridePolicy>(),
        resource::<ClusterOverridePolicy>(),
        resource::<Placement>(),
        resource::<Work>(),
        resource::<MemberReport>(),
        resource::<SharedService>(),
        resource::<SharedNetwork>(),
        resource::<ClusterProfile>(),
        resource::<ServiceExport>(),
    ];
    crds::install(client, &resources).await?;
    for role in cluster_roles() {
        apply(client, &role).await?;
    }
    // The last one shows that the hub is prepared.
    for namespace in [clusterset::NAMESPACE, NAMESPACE] {
        apply(client, &Namespace::named("", namespace)).await?;
    }
    client.discover().await
}

fn on<K: ResourceKind>(controller: &mut Controller<Task>, hub: &Arc<Hub>, handle: fn(&Hub, &Delta<K>)) {
    let hub = Arc::clone(hub);
    controller.watch(move |delta, _| handle(&hub, &delta));
}

async fn lead(client: Client, metrics: Metrics, stop: CancellationToken) -> Result<(), Error> {
    let discovery = loop {
        match prepare(&client).await {
            Ok(discovery) => break discovery,
            Err(error) => tracing::warn!(error = fairlead_errors::chain(&error), "cannot prepare the hub; retrying"),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    };
    let context = Context::new(client, stop).with_metrics(metrics.common);
    let mut controller = context.controller("federation", MANAGER)?;
    let definitions = context.informer::<CustomResourceDefinition>();
    definitions.synced().await;
    let hub = Arc::new(Hub {
        queue: controller.queue().clone(),
        recorder: controller.recorder(MANAGER),
        started: Instant::now(),
        metrics: metrics.families.clone(),
        namespaces: controller.lister(),
        works: controller.lister(),
        placements: controller.lister(),
        profiles: controller.lister(),
        leases: controller.lister(),
        definitions: controller.lister(),
        replica_sets: controller.lister(),
        services: controller.lister(),
        networks: controller.lister(),
        bindings: controller.lister(),
        roles: controller.lister(),
        cluster_roles: controller.lister(),
        quotas: controller.lister(),
        sources: Mutex::new(sources::Sources::new(&discovery, &definitions.lister())),
        policies: Mutex::default(),
        members: Mutex::default(),
        context,
    });
    on(&mut controller, &hub, Hub::definition_changed);
    on(&mut controller, &hub, Hub::policy_changed::<PlacementPolicy>);
    on(&mut controller, &hub, Hub::policy_changed::<ClusterPlacementPolicy>);
    on(&mut controller, &hub, Hub::policy_changed::<OverridePolicy>);
    on(&mut controller, &hub, Hub::policy_changed::<ClusterOverridePolicy>);
    on(&mut controller, &hub, Hub::work_changed);
    on(&mut controller, &hub, Hub::namespace_changed);
    on(&mut controller, &hub, Hub::quota_changed);
    on(&mut controller, &hub, Hub::role_changed::<Role>);
    on(&mut controller, &hub, Hub::role_changed::<ClusterRole>);
    on(&mut controller, &hub, Hub::placement_changed);
    on(&mut controller, &hub, Hub::lease_changed);
    on(&mut controller, &hub, Hub::report_changed);
    on(&mut controller, &hub, Hub::profile_changed);
    on(&mut controller, &hub, Hub::export_changed);
    on(&mut controller, &hub, Hub::network_changed);
    on(&mut controller, &hub, Hub::shadow_changed);
    tracing::info!("running the federation's controllers");
    tokio::select! {
        result = controller.run(WORKERS, Shared(Arc::clone(&hub))) => Ok(result?),
        never = hub.monitor() => match never {},
    }
}

/// Creates, updates or deletes an object, so that its top-level `field` is `wanted`.
async fn store<K: ResourceKind>(
    writer: &Writer,
    old: Option<Cached<K>>,
    key: Key,
    field: &'static str,
    wanted: Option<fairlead_api::object::Value>,
) -> Result<(), rest::Error> {
    if old.as_ref().map(|old| old.fields.get(field)) == wanted.as_ref().map(Some) {
        return Ok(());
    }
    let new = wanted.map(|wanted| {
        let mut new = old.as_ref().map_or_else(|| crate::kinds::named(key.namespace(), key.name()), Cached::to_mut);
        new.fields.insert(field, wanted);
        new
    });
    replace(writer, old, new).await
}

async fn replace<K: ResourceKind>(writer: &Writer, old: Option<Cached<K>>, new: Option<K>) -> Result<(), rest::Error> {
    match (old, new) {
        (Some(old), None) => writer.delete(&*old).await,
        (Some(old), Some(new)) if *old != new => writer.update(&new).await.map(drop),
        (None, Some(new)) => writer.create(&new).await.map(drop),
        _ => Ok(()),
    }
}
