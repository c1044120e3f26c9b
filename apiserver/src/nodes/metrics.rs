//! `metrics.k8s.io/v1beta1`, as metrics-server serves it: get and list of `nodes` and `pods`, in JSON.
//!
//! It is served behind the aggregator, so an APIService for the same version takes its place.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use async_trait::async_trait;
use axum::body::Body;
use fairlead_api::gvk::{GroupResource, GroupVersion};
use fairlead_api::object::Object;
use fairlead_api::selector::{Fields, Labels};
use fairlead_api::status::Status;
use fairlead_api::time::{Instant, Precision};
use fairlead_typed::core_v1::Pod;
use fairlead_typed::{Kind as _, metadata};
use http::{Request, Response};
use serde_json::{Value, json};

use super::usage::{Stats, Usage};
use super::{NODES, Nodes, PODS};
use crate::discovery::Other;
use crate::discovery::order::Priority;
use crate::endpoints::parameters::Parameters;
use crate::endpoints::{not_allowed, respond};
use crate::handler::{Handler, typed_response};
use crate::registry::world::{Real, World as _};
use crate::request::Info;

const GROUP: &str = "metrics.k8s.io";
const VERSION: &str = "v1beta1";
const API_VERSION: &str = "metrics.k8s.io/v1beta1";
/// The plural, the kind, and whether it is namespaced.
const RESOURCES: [(&str, &str, bool); 2] = [("nodes", "NodeMetrics", false), ("pods", "PodMetrics", true)];
/// A summary does not state the interval of its CPU rate. This is about what kubelets use.
const WINDOW: &str = "15s";

/// The entry for discovery, with the priorities of metrics-server's APIService.
pub(crate) fn discovery() -> Other {
    let resources = RESOURCES.iter().filter_map(|(resource, kind, is_namespaced)| {
        let entry = json!({
            "resource": resource,
            "responseKind": {"group": GROUP, "version": VERSION, "kind": kind},
            "scope": if *is_namespaced { "Namespaced" } else { "Cluster" },
            "singularResource": "",
            "verbs": ["get", "list"],
        });
        fairlead_api::json::decode_value(entry.to_string().as_bytes()).ok()
    });
    Other {
        group_version: GroupVersion::of(GROUP, VERSION),
        priority: Priority { group: 100, version: 100 },
        resources: resources.collect(),
        is_current: true,
        documents: Vec::new(),
        specification: None,
    }
}

fn resource_list() -> Value {
    let resources = RESOURCES.map(|(name, kind, is_namespaced)| {
        json!({"name": name, "singularName": "", "namespaced": is_namespaced, "kind": kind, "verbs": ["get", "list"]})
    });
    json!({"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": API_VERSION, "resources": resources})
}

/// Serves the metrics API, and passes all other requests on.
#[derive(Debug)]
pub(crate) struct ResourceMetrics {
    nodes: Arc<Nodes>,
    usage: Usage,
    next: Arc<dyn Handler>,
}

impl ResourceMetrics {
    pub(crate) fn new(nodes: Arc<Nodes>, next: Arc<dyn Handler>) -> ResourceMetrics {
        ResourceMetrics { usage: Usage::new(Arc::clone(&nodes)), nodes, next }
    }

    async fn respond(&self, info: &Info, parameters: &Parameters) -> Result<Value, Status> {
        if !info.is_resource {
            return if info.verb == "get" { Ok(resource_list()) } else { Err(not_allowed()) };
        }
        let found = RESOURCES.into_iter().find(|(name, ..)| *name == info.resource && info.subresource.is_empty());
        let (name, kind, is_namespaced) = found.ok_or_else(Status::no_such_resource)?;
        let has_namespace = !info.namespace.is_empty();
        if has_namespace != is_namespaced && (has_namespace || info.is_named) {
            return Err(Status::no_such_resource());
        }
        let resource = GroupResource::of(GROUP, name);
        if !matches!(info.verb.as_ref(), "get" | "list") {
            return Err(Status::method_not_allowed(&resource, &info.verb));
        }
        let objects = self.select(&if is_namespaced { PODS } else { NODES }, info, parameters).await?;
        let mut items = if is_namespaced { self.pods(&objects).await? } else { self.nodes(&objects).await };
        if info.verb == "list" {
            return Ok(
                json!({"kind": format!("{kind}List"), "apiVersion": API_VERSION, "metadata": {}, "items": items}),
            );
        }
        let missing = if is_namespaced { format!("{}/{}", info.namespace, info.name) } else { info.name.clone() };
        let mut item = items.pop().ok_or_else(|| Status::not_found(&resource, &missing))?;
        (item["kind"], item["apiVersion"]) = (kind.into(), API_VERSION.into());
        Ok(item)
    }

    /// The nodes or pods that a request is about.
    async fn select(
        &self,
        resource: &GroupResource,
        info: &Info,
        parameters: &Parameters,
    ) -> Result<Vec<Arc<Object>>, Status> {
        if info.verb == "get" {
            let object = self.nodes.objects.get(resource, &info.namespace, &info.name).await?;
            return Ok(vec![object.ok_or_else(|| Status::not_found(resource, &info.name))?]);
        }
        let labels =
            Labels::parse(parameters.text("labelSelector").unwrap_or_default()).map_err(Status::bad_request)?;
        let fields =
            Fields::parse(parameters.text("fieldSelector").unwrap_or_default()).map_err(Status::bad_request)?;
        let mut names = fields.terms().iter().map(|term| term.field.as_str());
        if let Some(name) = names.find(|name| !matches!(*name, "metadata.name" | "metadata.namespace")) {
            let message =
                format!("{name:?} is not a known field selector: only \"metadata.name\", \"metadata.namespace\"");
            return Err(Status::bad_request(message));
        }
        let mut objects = self.nodes.objects.list(resource, &info.namespace).await?;
        objects.retain(|object| {
            labels.matches(|key| metadata(object).labels().get(key))
                && fields.matches(|field| if field == "metadata.name" { object.name() } else { object.namespace() })
        });
        Ok(objects)
    }

    async fn nodes(&self, nodes: &[Arc<Object>]) -> Vec<Value> {
        let summaries = self.usage.of(nodes).await;
        let items = nodes.iter().filter_map(|node| {
            let stats = &summaries.get(node.name())?.node;
            Some(item(node, stats, "usage", usage(stats)?))
        });
        items.collect()
    }

    async fn pods(&self, pods: &[Arc<Object>]) -> Result<Vec<Value>, Status> {
        let running: Vec<&Pod> =
            pods.iter().map(|pod| Pod::from_ref(pod)).filter(|pod| pod.status().phase() == "Running").collect();
        let names: BTreeSet<&str> =
            running.iter().map(|pod| pod.spec().node_name()).filter(|name| !name.is_empty()).collect();
        let mut nodes = Vec::new();
        for name in names {
            nodes.extend(self.nodes.objects.get(&NODES, "", name).await?);
        }
        let summaries = self.usage.of(&nodes).await;
        // Keyed by node too, so that a node cannot report the usage of pods that run elsewhere.
        let mut reported = HashMap::new();
        for (node, summary) in &summaries {
            for pod in summary.pods.iter().flatten() {
                let key = (node.as_str(), pod.pod_ref.namespace.as_str(), pod.pod_ref.name.as_str());
                reported.insert(key, pod.containers.as_deref().unwrap_or_default());
            }
        }
        let items = running.into_iter().filter_map(|pod| {
            let containers = *reported.get(&(pod.spec().node_name(), pod.namespace(), pod.name()))?;
            // A partial sum would mislead an autoscaler, so a pod needs the usage of all its containers.
            let all: Option<Vec<Value>> =
                containers.iter().map(|stats| Some(json!({"name": stats.name, "usage": usage(stats)?}))).collect();
            Some(item(pod, containers.first()?, "containers", all?.into()))
        });
        Ok(items.collect())
    }
}

fn usage(stats: &Stats) -> Option<Value> {
    let (cpu, memory) = (stats.cpu.as_ref()?.usage_nano_cores?, stats.memory.as_ref()?.working_set_bytes?);
    let cpu = if cpu == 0 { "0".to_owned() } else { format!("{cpu}n") };
    let memory =
        if memory > 0 && memory.is_multiple_of(1024) { format!("{}Ki", memory / 1024) } else { memory.to_string() };
    Some(json!({"cpu": cpu, "memory": memory}))
}

fn item(object: &Object, stats: &Stats, field: &str, value: Value) -> Value {
    let now = Real.now();
    // Parsed, because one malformed time would make clients reject the whole list.
    let sampled = stats.cpu.as_ref().and_then(|cpu| Instant::parse(cpu.time.as_deref()?, Precision::Seconds).ok());
    let mut meta = json!({"name": object.name(), "creationTimestamp": now.format(Precision::Seconds)});
    if !object.namespace().is_empty() {
        meta["namespace"] = object.namespace().into();
    }
    let labels: BTreeMap<&str, &str> = metadata(object).labels().iter().collect();
    if !labels.is_empty() {
        meta["labels"] = json!(labels);
    }
    let mut item =
        json!({"metadata": meta, "timestamp": sampled.unwrap_or(now).format(Precision::Seconds), "window": WINDOW});
    item[field] = value;
    item
}

fn is_metrics(info: &Info) -> bool {
    match info.is_resource {
        true => info.group == GROUP && info.version == VERSION,
        false => info.path.trim_end_matches('/').strip_prefix("/apis/") == Some(API_VERSION),
    }
}

#[async_trait]
impl Handler for ResourceMetrics {
    async fn serve(&self, request: Request<Body>) -> Response<Body> {
        let Some(info) = request.extensions().get::<Arc<Info>>().filter(|info| is_metrics(info)).cloned() else {
            return self.next.serve(request).await;
        };
        let parameters = Parameters::read(&info.query);
        match self.respond(&info, &parameters).await {
            Ok(value) => typed_response("application/json", format!("{value}\n")),
            Err(status) => respond::status(request.headers(), &parameters, &status),
        }
    }
}
