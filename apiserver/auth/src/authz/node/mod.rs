//! What a kubelet may: what its role says, and of secrets, claims and the like only what its own pods need.
//!
//! [`Node`] follows pods, volumes, attachments and resource slices. Says nothing about anybody but `system:node:*` in the group
//! `system:nodes`, and never says a last no: roles may still allow.
//! Does not: look into the objects that a node writes, which is the admission plugin NodeRestriction's work.
//! Source: k8s.io/kubernetes `plugin/pkg/auth/authorizer/node/node_authorizer.go`.

mod graph;
mod references;

use std::time::Duration;

use async_trait::async_trait;
use fairlead_api::gvk::GroupResource;
use fairlead_api::text::quote;
use fairlead_api::user::User;
use fairlead_sync::RwLock;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use self::graph::{Graph, Kind};
use super::{Attributes, Authorizer, Decision, Held, ResourceTarget, Rule, Target, bootstrap};
use crate::objects::{Change, Objects};

const PODS: GroupResource = GroupResource::of("", "pods");
const VOLUMES: GroupResource = GroupResource::of("", "persistentvolumes");
const ATTACHMENTS: GroupResource = GroupResource::of("storage.k8s.io", "volumeattachments");
const SLICES: GroupResource = GroupResource::of("resource.k8s.io", "resourceslices");

const USER_PREFIX: &str = "system:node:";
const GROUP: &str = "system:nodes";
/// For how long after the start a refusal waits for the first lists. They may show that the node has the right.
const LOAD_WAIT_MAX: Duration = Duration::from_secs(30);

/// Decides about nodes.
#[derive(Debug)]
pub struct Node {
    graph: RwLock<Graph>,
    /// What every node may of things that are nobody's in particular.
    rules: Vec<Rule>,
    /// Until when to wait, while the first lists are loading.
    loading: watch::Sender<Option<Instant>>,
}

impl Default for Node {
    fn default() -> Node {
        Node { graph: RwLock::default(), rules: bootstrap::node_rules(), loading: watch::Sender::new(None) }
    }
}

/// `Ok` for yes; the reason for no, which may be empty.
type Verdict = Result<(), String>;

fn no<T>(why: impl Into<String>) -> Result<T, String> {
    Err(why.into())
}

impl Node {
    /// Keeps up with the objects until `shutdown`.
    pub async fn follow(&self, objects: &dyn Objects, shutdown: &CancellationToken) {
        let [mut pods, mut volumes, mut attachments, mut slices] =
            [PODS, VOLUMES, ATTACHMENTS, SLICES].map(|resource| objects.follow(&resource));
        let mut unlisted = vec![PODS, VOLUMES, ATTACHMENTS, SLICES];
        self.loading.send_replace(Some(Instant::now() + LOAD_WAIT_MAX));
        loop {
            let (resource, change) = tokio::select! {
                biased;
                () = shutdown.cancelled() => return,
                change = volumes.next() => (VOLUMES, change),
                change = attachments.next() => (ATTACHMENTS, change),
                change = slices.next() => (SLICES, change),
                change = pods.next() => (PODS, change),
            };
            self.learn(&resource, change);
            unlisted.retain(|other| *other != resource);
            self.loading.send_if_modified(|until| unlisted.is_empty() && until.take().is_some());
        }
    }

    async fn decide_when_loaded(&self, node: &str, asked: &Attributes) -> Verdict {
        let loading = *self.loading.borrow();
        let verdict = self.decide(node, asked);
        let Some(until) = loading.filter(|_| verdict.is_err()) else { return verdict };
        let mut loading = self.loading.subscribe();
        drop(timeout_at(until, loading.wait_for(Option::is_none)).await);
        self.decide(node, asked)
    }

    fn learn(&self, resource: &GroupResource, change: Change) {
        let mut graph = self.graph.write();
        let (set, gone) = match change {
            Change::Set(object) => (vec![object], None),
            Change::Gone(object) => (Vec::new(), Some(object)),
            Change::All(objects) => {
                match resource {
                    of if *of == PODS => graph.forget_pods(),
                    of if *of == VOLUMES => graph.forget_volumes(),
                    of if *of == ATTACHMENTS => graph.attachments().forget(),
                    _ => graph.slices().forget(),
                }
                (objects, None)
            }
        };
        for object in &set {
            match resource {
                of if *of == PODS => graph.set_pod(object),
                of if *of == VOLUMES => graph.set_volume(object),
                of if *of == ATTACHMENTS => graph.attachments().set(object),
                _ => graph.slices().set(object),
            }
        }
        if let Some(object) = gone {
            match resource {
                of if *of == PODS => graph.remove_pod(&object),
                of if *of == VOLUMES => graph.remove_volume(&object),
                of if *of == ATTACHMENTS => graph.attachments().remove(&object),
                _ => graph.slices().remove(&object),
            }
        }
    }

    fn decide(&self, node: &str, asked: &Attributes) -> Verdict {
        let by_rules = || if self.rules.iter().any(|rule| rule.allows(asked)) { Ok(()) } else { no("") };
        let Target::Resource(target) = &asked.target else { return by_rules() };
        let verb = &*asked.verb;
        let graph = self.graph.read();
        match (&*target.group, &*target.resource) {
            ("", "secrets") => read_own(&graph, node, verb, Kind::Secret, target),
            ("", "configmaps") => read_own(&graph, node, verb, Kind::ConfigMap, target),
            ("", "persistentvolumeclaims") if target.subresource == "status" => match verb {
                "update" | "patch" => own(node, target, |t| graph.refers(node, Kind::Claim, &t.namespace, &t.name)),
                _ => no("can only get/update/patch this type"),
            },
            ("", "persistentvolumeclaims") => {
                get_own(node, verb, target, |t| graph.refers(node, Kind::Claim, &t.namespace, &t.name))
            }
            ("", "persistentvolumes") => get_own(node, verb, target, |t| graph.has_volume(node, &t.name)),
            ("resource.k8s.io", "resourceclaims") => {
                get_own(node, verb, target, |t| graph.refers(node, Kind::ResourceClaim, &t.namespace, &t.name))
            }
            ("storage.k8s.io", "volumeattachments") => {
                get_own(node, verb, target, |t| graph.has_attachment(node, &t.name))
            }
            ("", "serviceaccounts") => service_account(&graph, node, verb, target),
            ("coordination.k8s.io", "leases") => lease(node, verb, target),
            ("storage.k8s.io", "csinodes") => csi_node(node, verb, target),
            ("resource.k8s.io", "resourceslices") => slice(&graph, node, verb, target),
            ("", "nodes") => itself(node, verb, target),
            ("", "pods") => pod(&graph, node, verb, target),
            // Off as long as the feature is a beta that must be asked for.
            ("certificates.k8s.io", "podcertificaterequests") => no(""),
            _ => by_rules(),
        }
    }
}

/// Whether the named object belongs to the node.
fn own(node: &str, target: &ResourceTarget, is_own: impl Fn(&ResourceTarget) -> bool) -> Verdict {
    match () {
        () if target.name.is_empty() => no("No Object name found"),
        () if is_own(target) => Ok(()),
        () => no(format!("no relationship found between node '{node}' and this object")),
    }
}

fn get_own(node: &str, verb: &str, target: &ResourceTarget, is_own: impl Fn(&ResourceTarget) -> bool) -> Verdict {
    match (verb, target.subresource.is_empty()) {
        ("get", true) => own(node, target, is_own),
        ("get", false) => no("cannot get subresource"),
        _ => no("can only get individual resources of this type"),
    }
}

/// Reads one object of a namespace, be it by a list or watch that selects its name.
fn read_own(graph: &Graph, node: &str, verb: &str, kind: Kind, target: &ResourceTarget) -> Verdict {
    match () {
        () if !matches!(verb, "get" | "list" | "watch") => no("can only read resources of this type"),
        () if !target.subresource.is_empty() => no("cannot read subresource"),
        () if target.namespace.is_empty() => no("can only read namespaced object of this type"),
        () => own(node, target, |target| graph.refers(node, kind, &target.namespace, &target.name)),
    }
}

fn service_account(graph: &Graph, node: &str, verb: &str, target: &ResourceTarget) -> Verdict {
    match (verb, &*target.subresource) {
        ("get", "") => read_own(graph, node, verb, Kind::ServiceAccount, target),
        ("create", _) if target.name.is_empty() => no("can only create tokens for individual service accounts"),
        ("create", "token") => {
            own(node, target, |target| graph.refers(node, Kind::ServiceAccount, &target.namespace, &target.name))
        }
        ("create", _) => no("can only create token subresource of serviceaccount"),
        _ => no("can only create tokens for individual service accounts"),
    }
}

const WRITES_AND_GET: [&str; 5] = ["get", "create", "update", "patch", "delete"];

fn lease(node: &str, verb: &str, target: &ResourceTarget) -> Verdict {
    match () {
        () if !WRITES_AND_GET.contains(&verb) => no("can only get, create, update, patch, or delete a node lease"),
        () if target.namespace != "kube-node-lease" => {
            no(r#"can only access leases in the "kube-node-lease" system namespace"#)
        }
        // The name of a new one is not known here; NodeRestriction looks at it.
        () if verb != "create" && target.name != node => {
            no("can only access node lease with the same name as the requesting node")
        }
        () => Ok(()),
    }
}

fn csi_node(node: &str, verb: &str, target: &ResourceTarget) -> Verdict {
    match () {
        () if !target.subresource.is_empty() => no("cannot authorize CSINode subresources"),
        () if !WRITES_AND_GET.contains(&verb) => no("can only get, create, update, patch, or delete a CSINode"),
        () if verb != "create" && target.name != node => {
            no("can only access CSINode with the same name as the requesting node")
        }
        () => Ok(()),
    }
}

fn selects(target: &ResourceTarget, field: &str, node: &str) -> bool {
    target.fields.as_ref().and_then(|fields| fields.exact(field)) == Some(node)
}

fn slice(graph: &Graph, node: &str, verb: &str, target: &ResourceTarget) -> Verdict {
    match verb {
        _ if !target.subresource.is_empty() => no("cannot authorize ResourceSlice subresources"),
        "create" => Ok(()),
        "get" | "update" | "patch" | "delete" => own(node, target, |target| graph.has_slice(node, &target.name)),
        "watch" | "list" | "deletecollection" if selects(target, "spec.nodeName", node) => Ok(()),
        "watch" | "list" | "deletecollection" => {
            no("can only list/watch/deletecollection resourceslices with nodeName field selector")
        }
        _ => no(
            "only the following verbs are allowed for a ResourceSlice: get, watch, list, create, update, patch, delete, \
             deletecollection",
        ),
    }
}

fn itself(node: &str, verb: &str, target: &ResourceTarget) -> Verdict {
    match (&*target.subresource, verb) {
        ("", "create") | ("" | "status", "update" | "patch") => Ok(()),
        ("", "get" | "list" | "watch") => match target.name.as_str() {
            name if name == node => Ok(()),
            "" => no(format!("node '{node}' cannot read all nodes, only its own Node object")),
            name => no(format!("node '{node}' cannot read '{name}', only its own Node object")),
        },
        _ => no(""),
    }
}

fn pod(graph: &Graph, node: &str, verb: &str, target: &ResourceTarget) -> Verdict {
    let is_own = |target: &ResourceTarget| graph.has_pod(node, &target.namespace, &target.name);
    match (&*target.subresource, verb) {
        ("", "get") => get_own(node, verb, target, is_own),
        ("", "list" | "watch") if selects(target, "spec.nodeName", node) => Ok(()),
        ("", "list" | "watch") if !target.name.is_empty() => own(node, target, is_own),
        ("", "list" | "watch") => no("can only list/watch pods with spec.nodeName field selector"),
        ("", "create" | "delete") | ("status", "update" | "patch") | ("eviction", "create") => Ok(()),
        _ => no(""),
    }
}

fn is_node(user: &User) -> bool {
    user.name.starts_with(USER_PREFIX) && user.is_in(GROUP)
}

#[async_trait]
impl Authorizer for Node {
    async fn authorize(&self, attributes: &Attributes) -> Decision {
        let user = &attributes.user;
        let verdict = match user.name.strip_prefix(USER_PREFIX).filter(|_| is_node(user)) {
            None => no(""),
            Some("") => no(format!("unknown node for user {}", quote(&user.name))),
            Some(node) => self.decide_when_loaded(node, attributes).await,
        };
        verdict.map_or_else(Decision::NoOpinion, |()| Decision::Allow(String::new()))
    }

    async fn held(&self, user: &User, _: &str) -> Held {
        match is_node(user) {
            false => Held::default(),
            true => Held {
                rules: Vec::new(),
                is_incomplete: true,
                errors: vec!["node authorizer does not support user rule resolution".to_owned()],
            },
        }
    }
}

#[cfg(test)]
mod node_test;
