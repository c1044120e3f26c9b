//! Requests that the apiserver passes on to nodes and pods: `log`, `exec`, `attach`, `portforward`, `proxy` and `metrics.k8s.io`.
//!
//! The caller's credentials and impersonation headers are never forwarded, and redirects are never followed.

mod dial;
mod logs;
mod metrics;
mod proxy;
mod rejection;
mod retained;
mod rewrite;
mod streams;
mod usage;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use axum::body::Body;
use fairlead_api::gvk::GroupResource;
use fairlead_api::object::Object;
use fairlead_api::status::Status;
use fairlead_api::text::percent_encode;
use fairlead_streams::{Io, upgrade};
use fairlead_task::SpawnBoxed as _;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Node, Pod};
use futures::future::BoxFuture;
use http::{Request, Response};
use hyper::upgrade::OnUpgrade;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::api::Connect;
use crate::endpoints::parameters::Parameters;
use crate::filters::permit::Upgrade;
use crate::objects::Objects;
use crate::request::Info;
use dial::Address;

pub(crate) use dial::Dialer;
pub(crate) use metrics::{ResourceMetrics, discovery};
pub(crate) use retained::RetainedLogs;

const NODES: GroupResource = GroupResource::of("", "nodes");
const PODS: GroupResource = GroupResource::of("", "pods");
/// Upgraded connections at a time.
const TUNNELS_MAX: usize = 10_000;

/// Connects clients to nodes, pods and services.
#[derive(Debug)]
pub(crate) struct Nodes {
    objects: Arc<dyn Objects>,
    dialer: Dialer,
    tunnels: TaskTracker,
    closing: CancellationToken,
}

impl Nodes {
    pub(crate) fn new(objects: Arc<dyn Objects>, dialer: Dialer) -> Nodes {
        Nodes { objects, dialer, tunnels: TaskTracker::new(), closing: CancellationToken::new() }
    }

    /// Waits for `shutdown`, and then closes all upgraded connections.
    pub(crate) async fn run(self: Arc<Self>, shutdown: CancellationToken) {
        shutdown.cancelled().await;
        self.closing.cancel();
        self.tunnels.close();
        self.tunnels.wait().await;
    }

    /// The kubelet that runs a pod.
    async fn kubelet_of(&self, pod: &Pod) -> Result<Address, Status> {
        let name = pod.spec().node_name();
        let node = self.objects.get_live(&NODES, "", name).await?.ok_or_else(|| Status::not_found(&NODES, name))?;
        self.dialer.kubelet(Node::from_ref(&node))
    }

    /// Calls `relay` with the client's and the backend's connection once both have switched protocols. When the apiserver stops,
    /// it is cancelled after `grace`.
    fn tunnel(
        &self,
        grace: Duration,
        client: Upgrade,
        backend: OnUpgrade,
        relay: impl FnOnce(Box<dyn Io>, Box<dyn Io>) -> BoxFuture<'static, ()> + Send + 'static,
    ) {
        let relaying = async move {
            match futures::future::try_join(upgrade::upgraded(client.pending), upgrade::upgraded(backend)).await {
                Ok((near, far)) => client.permit.run(relay(near, far)).await.unwrap_or_default(),
                Err(error) => tracing::debug!(%error, "cannot switch protocols"),
            }
        };
        let closing = self.closing.clone();
        self.tunnels.spawn_boxed(async move {
            let closed = async {
                closing.cancelled().await;
                tokio::time::sleep(grace).await;
            };
            tokio::select! { () = relaying => {}, () = closed => {} }
        });
    }
}

#[async_trait]
impl Connect for Nodes {
    async fn connect(&self, info: &Info, object: &Object, request: Request<Body>) -> Result<Response<Body>, Status> {
        if upgrade::requested(request.headers()).is_some() && self.tunnels.len() >= TUNNELS_MAX {
            return Err(Status::too_many_requests("too many streaming connections, please try again later", 1));
        }
        // The query of the request, not that of `info`: admission may have changed it.
        let parameters = Parameters::read(request.uri().query().unwrap_or_default());
        match info.subresource.as_str() {
            "proxy" => proxy::serve(self, info, object, request).await,
            "log" => logs::serve(self, Pod::from_ref(object), &parameters, request).await,
            verb => streams::serve(self, verb, Pod::from_ref(object), &parameters, request).await,
        }
    }
}

/// The container that a request names, or else the pod's only one. The endpoint has validated the choice.
fn container<'a>(pod: &'a Pod, parameters: &'a Parameters) -> &'a str {
    let named = parameters.text("container").filter(|name| !name.is_empty());
    named.or_else(|| pod.spec().containers().first().map(|container| container.name())).unwrap_or_default()
}

/// Percent-encodes what may not appear in a URL's path.
fn escape_path(path: &str) -> String {
    percent_encode(path, b"/$&+,:;=@")
}

#[cfg(test)]
mod nodes_test;
