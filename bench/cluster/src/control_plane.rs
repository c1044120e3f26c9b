//! The control plane of a sample, and the benchmark's own requests and watches.

use std::net::Ipv4Addr;
use std::path::Path;

use fairlead_assembly::{Component, ManagerFlags};
use fairlead_bench_common::control_plane::{ControlPlane, KUBECONFIG};
use fairlead_bench_common::error::{During as _, Result};
use fairlead_bench_common::sandbox::Sandbox;
use fairlead_bench_common::usage::Process;
use fairlead_client::rest::{Client, Selection};
use fairlead_client::typed::{Api, Changes, Informer};
use fairlead_typed::ResourceKind;
use fairlead_typed::core_v1::{Pod, ServiceAccount};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::objects::NAMESPACE;
use crate::programs::{Programs, Side};

/// The benchmark's own requests in flight.
pub(crate) const CONCURRENCY: usize = 64;

pub(crate) fn api<K: ResourceKind>(client: &Client) -> Api<K> {
    if K::NAMESPACED { Api::new(client).within(NAMESPACE) } else { Api::new(client) }
}

pub(crate) async fn create_all<K: ResourceKind>(api: &Api<K>, objects: impl IntoIterator<Item = K>) -> Result<()> {
    let create =
        |object| async move { api.create(&object).await.map(drop).during(format_args!("create a {}", K::KIND)) };
    stream::iter(objects).map(create).buffer_unordered(CONCURRENCY).try_collect().await
}

/// The changes of the pods that a field selector selects.
pub(crate) struct PodWatch {
    pub(crate) changes: Changes<Pod>,
    _stop: DropGuard,
}

impl PodWatch {
    pub(crate) async fn open(client: &Client, fields: &str) -> PodWatch {
        let selection = Selection { fields: fields.to_owned(), ..Selection::default() };
        let options = fairlead_client::cache::InformerOptions { selection, ..Default::default() };
        let (informer, stop) = (Informer::new(&api::<Pod>(client), options), CancellationToken::new());
        let watch = PodWatch { changes: informer.changes(None), _stop: stop.clone().drop_guard() };
        let running = Informer::clone(&informer);
        fairlead_task::spawn(async move { running.run(stop).await });
        informer.synced().await;
        watch
    }
}

/// Starts our store and apiserver, ready to take pods and nodes without any controller.
pub(crate) async fn start(sandbox: &Sandbox, programs: &Programs) -> Result<Client> {
    let plane = ControlPlane::prepare(sandbox, Ipv4Addr::LOCALHOST)?;
    plane.start_store(&programs.server("store"), &[]).await?;
    // Only a controller would remove the taint that this plugin gives to a new node.
    let flags = ["--disable-admission-plugins=TaintNodesByCondition"];
    let client = plane.start_apiserver(&programs.server("apiserver"), &flags).await?;
    create_all(&api(&client), [ServiceAccount::named(NAMESPACE, "default")]).await?;
    Ok(client)
}

/// Starts a scheduler or a controller manager as a single replica without a client rate limit.
pub(crate) fn start_component(sandbox: &Sandbox, programs: &Programs, side: Side, part: Component) -> Result<Process> {
    let flags = ManagerFlags::default().kubeconfig(Path::new(KUBECONFIG)).single_unthrottled().without_port().strings();
    sandbox.start_component(part, &programs.of(side, part), &flags, &[])
}
