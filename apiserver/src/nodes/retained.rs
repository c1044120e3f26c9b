//! `pods/NAME/log?retained=true`: the logs that node agents keep, also of pods that no longer exist.
//!
//! The request is authorized as any other for `pods/log`. The name `*` stands for all pods of the namespace, and is authorized without a name.
//! With `node=NAME` the
//! response is that node's; without, it lists the nodes. The client merges. A node takes the namespace and the pod from the path
//! alone, so no parameter can widen what was authorized. It is also told when the namespace was created, and leaves out the
//! logs of an earlier one of that name.

use std::sync::Arc;

use async_trait::async_trait;
use axum::body::{Body, to_bytes};
use fairlead_api::gvk::GroupResource;
use fairlead_api::status::Status;
use fairlead_etcd_client::{self as etcd, kv};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Node;
use http::{Request, Response, StatusCode};

use super::dial::{self, Target};
use super::{NODES, Nodes};
use crate::endpoints::parameters::Parameters;
use crate::endpoints::respond;
use crate::handler::{Handler, typed_response};
use crate::request::{Info, parameter};

const NAMESPACES: GroupResource = GroupResource::of("", "namespaces");
const ERROR_BODY_MAX: usize = 4096;

/// Serves retained logs, and passes all other requests on.
#[derive(Debug)]
pub(crate) struct RetainedLogs {
    pub(crate) nodes: Arc<Nodes>,
    pub(crate) store: etcd::Client,
    /// The store's keys begin with it.
    pub(crate) prefix: String,
    pub(crate) next: Arc<dyn Handler>,
}

fn is_for_retained_logs(info: &Info) -> bool {
    info.subresource == "log"
        && (info.group.as_str(), info.version.as_str(), info.resource.as_str()) == ("", "v1", "pods")
        && info.verb == "get"
        && parameter(&info.query, "retained").is_some_and(|value| value == "true")
}

impl RetainedLogs {
    async fn body(&self, info: &Info, parameters: &Parameters) -> Result<Body, Status> {
        if [&info.namespace, &info.name].iter().any(|part| part.is_empty() || part.contains('/')) {
            return Err(Status::bad_request("retained logs need a namespace, and a pod's name or *"));
        }
        let Some(name) = parameters.text("node") else {
            let nodes = self.nodes.objects.list(&NODES, "").await?;
            let names: Vec<&str> = nodes.iter().map(|node| node.name()).collect();
            return Ok(Body::from(serde_json::json!({"nodes": names}).to_string()));
        };
        let node = self.nodes.objects.get(&NODES, "", name).await?.ok_or_else(|| Status::not_found(&NODES, name))?;
        let target = Target::kubelet(self.nodes.dialer.kubelet(Node::from_ref(&node))?);
        // A deleted namespace has no RoleBindings, so its reader has the right in the whole cluster.
        let namespace = self.nodes.objects.get_live(&NAMESPACES, "", &info.namespace).await?;
        let created = namespace.and_then(|it| it.creation_timestamp()).map_or(0, |time| time.seconds);
        // Objects do not show the revision of their creation, which unlike its time depends on no clock.
        let key = format!("{}/namespaces/{}", self.prefix.trim_end_matches('/'), info.namespace);
        let stored = self.store.range(kv::key(key)).await.map_err(|error| Status::internal(&error.to_string()))?;
        let revision = stored.kvs.first().map_or(0, |it| it.create_revision);
        let query = format!("namespaceCreated={created}&namespaceRevision={revision}&{}", info.query);
        let request = dial::request(&format!("/retainedLogs/{}/{}", info.namespace, info.name), &query)?;
        let response = self.nodes.dialer.send(&target, request).await;
        let (head, body) = response.map_err(|error| Status::unknown(error.to_string()))?.into_parts();
        match head.status {
            StatusCode::OK => Ok(body),
            StatusCode::NOT_FOUND => Err(Status::unknown("the node does not retain logs".to_owned())),
            status => {
                let text = to_bytes(body, ERROR_BODY_MAX).await.unwrap_or_default();
                Err(Status::unknown(format!("{status}: {}", String::from_utf8_lossy(&text).trim_end())))
            }
        }
    }
}

#[async_trait]
impl Handler for RetainedLogs {
    async fn serve(&self, request: Request<Body>) -> Response<Body> {
        let Some(info) = request.extensions().get::<Arc<Info>>().filter(|info| is_for_retained_logs(info)).cloned()
        else {
            return self.next.serve(request).await;
        };
        let parameters = Parameters::read(&info.query);
        match self.body(&info, &parameters).await {
            Ok(body) => typed_response("application/json", body),
            Err(status) => respond::status(request.headers(), &parameters, &status),
        }
    }
}
