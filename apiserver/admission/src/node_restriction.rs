//! NodeRestriction: a kubelet changes its own node and the pods on it, and nothing with which it could draw others to itself.
//!
//! Source: k8s.io/kubernetes `plugin/pkg/admission/noderestriction/admission.go`, `pkg/kubelet/apis/well_known_labels.go`.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use fairlead_api::gvk::GroupResource;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::status::Status;
use fairlead_api::text::quote;

use super::certificates::Subject;
use super::parts::{annotation, containers, map, spec, text};
use super::service_account::names_secrets;
use super::{Operation, Plugin, Review, node_audiences};
use crate::authz::Authorizer;
use crate::objects::Objects;

const PODS: GroupResource = GroupResource::of("", "pods");
const NODES: GroupResource = GroupResource::of("", "nodes");
const NODE_GROUP: &str = "system:nodes";
const NODE_PREFIX: &str = "system:node:";
const MIRROR: &str = "kubernetes.io/config.mirror";
const LEASES: &str = "kube-node-lease";
/// Labels of Kubernetes that a kubelet may set, and prefixes of such.
const LABELS: [&str; 12] = [
    "beta.kubernetes.io/arch",
    "beta.kubernetes.io/instance-type",
    "beta.kubernetes.io/os",
    "failure-domain.beta.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "kubernetes.io/arch",
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "node.kubernetes.io/instance-type",
    "topology.kubernetes.io/region",
    "topology.kubernetes.io/zone",
    "node.kubernetes.io/windows-build",
];
const LABEL_DOMAINS: [&str; 2] = ["kubelet.kubernetes.io", "node.kubernetes.io"];
const RESTRICTED: &str = "node-restriction.kubernetes.io";

/// Keeps kubelets to themselves.
#[derive(Debug)]
pub(super) struct NodeRestriction {
    pub(super) objects: Arc<dyn Objects>,
    pub(super) authorizer: Arc<dyn Authorizer>,
}

/// Why not: in words, or as it stands.
enum Refusal {
    Said(String),
    Other(Status),
}

impl From<String> for Refusal {
    fn from(why: String) -> Refusal {
        Refusal::Said(why)
    }
}

impl From<&str> for Refusal {
    fn from(why: &str) -> Refusal {
        Refusal::Said(why.to_owned())
    }
}

impl From<Status> for Refusal {
    fn from(status: Status) -> Refusal {
        Refusal::Other(status)
    }
}

type Judged = Result<(), Refusal>;

#[async_trait]
impl Plugin for NodeRestriction {
    async fn admit(&self, review: &mut Review) -> Result<(), Status> {
        let node = review.user.name.strip_prefix(NODE_PREFIX).filter(|_| review.user.is_in(NODE_GROUP));
        let Some(node) = node else { return Ok(()) };
        if node.is_empty() {
            return Err(review.forbidden(&format!("could not determine node from user {}", quote(&review.user.name))));
        }
        self.judge(node, review).await.map_err(|refusal| match refusal {
            Refusal::Said(why) => review.forbidden(&why),
            Refusal::Other(status) => status,
        })
    }
}

impl NodeRestriction {
    async fn judge(&self, node: &str, review: &Review) -> Judged {
        let named = || review.object.as_ref().map_or(review.name.as_str(), Object::name) == node;
        match (review.resource_group.as_ref(), review.resource.as_ref(), review.subresource.as_ref()) {
            ("", "pods", "") => self.pod(node, review).await,
            ("", "pods", "status") => pod_status(node, review),
            ("", "pods", "eviction") if review.operation == Operation::Create => {
                let why = format!("node {node} can only evict pods with spec.nodeName set to itself");
                self.is_own(node, review, &why).await
            }
            ("", "pods", part) => {
                Err(format!("unexpected pod subresource {}, only 'status' and 'eviction' are allowed", quote(part))
                    .into())
            }
            ("", "nodes", _) => own_node(node, review),
            ("", "persistentvolumeclaims", "status") => claim_status(node, review),
            ("", "persistentvolumeclaims", _) => Err("may only update PVC status".into()),
            ("", "serviceaccounts", "token") if review.operation == Operation::Create => self.token(node, review).await,
            ("coordination.k8s.io", "leases", _) if review.namespace != LEASES => {
                Err(format!("can only access leases in the {} system namespace", quote(LEASES)).into())
            }
            ("coordination.k8s.io", "leases", _) if !named() => {
                Err("can only access node lease with the same name as the requesting node".into())
            }
            ("storage.k8s.io", "csinodes", _) if !named() => {
                Err("can only access CSINode with the same name as the requesting node".into())
            }
            ("resource.k8s.io", "resourceslices", _) => resource_slice(node, review),
            ("certificates.k8s.io", "certificatesigningrequests", "") => certificate(node, review),
            _ => Ok(()),
        }
    }

    async fn is_own(&self, node: &str, review: &Review, why: &str) -> Judged {
        let pod = self.objects.get(&PODS, &review.namespace, &review.name).await?;
        let pod = pod.ok_or_else(|| Status::not_found(&PODS, &review.name))?;
        if text(spec(&pod), "nodeName") == node { Ok(()) } else { Err(why.into()) }
    }

    async fn pod(&self, node: &str, review: &Review) -> Judged {
        let shown = quote(node);
        match (review.operation, &review.object) {
            (Operation::Create, Some(pod)) => {
                mirrored(node, pod)?;
                let uid = pod.owner_references().first().and_then(Value::as_map).map(|owner| text(owner, "uid"));
                let known = self.objects.get(&NODES, "", node).await?.ok_or_else(|| Status::not_found(&NODES, node))?;
                let uid = uid.unwrap_or_default();
                if uid != known.uid() {
                    return Err(format!("node {node} UID mismatch: expected {uid} got {}", known.uid()).into());
                }
                Ok(())
            }
            (Operation::Delete, _) => {
                let why = format!("node {shown} can only delete pods with spec.nodeName set to itself");
                self.is_own(node, review, &why).await
            }
            (operation, _) => {
                let operation = quote(operation.word());
                Err(format!("unexpected operation {operation}, node {shown} can only create and delete mirror pods")
                    .into())
            }
        }
    }

    async fn token(&self, node: &str, review: &Review) -> Judged {
        let bound = review.object.as_ref().and_then(|request| spec(request).map("boundObjectRef"));
        let is_pod = |bound: &&Map| {
            text(bound, "apiVersion") == "v1" && text(bound, "kind") == "Pod" && !text(bound, "name").is_empty()
        };
        let bound = bound.filter(is_pod).ok_or("node requested token not bound to a pod")?;
        let (name, uid) = (text(bound, "name"), text(bound, "uid"));
        if uid.is_empty() {
            return Err("node requested token with a pod binding without a uid".into());
        }
        let pod =
            self.objects.get(&PODS, &review.namespace, name).await?.ok_or_else(|| Status::not_found(&PODS, name))?;
        if pod.uid() != uid {
            return Err(format!(
                "the UID in the bound object reference ({uid}) does not match the UID in record. The object might have been \
                 deleted and then recreated"
            )
            .into());
        }
        if text(spec(&pod), "nodeName") != node {
            return Err("node requested token bound to a pod scheduled on a different node".into());
        }
        match node_audiences::refusal(&*self.objects, &*self.authorizer, review, &pod).await? {
            None => Ok(()),
            Some(why) => Err(why.into()),
        }
    }
}

/// A pod that a kubelet makes shows what it runs on its own, belongs to its node, and uses nothing of the cluster.
fn mirrored(node: &str, pod: &Object) -> Judged {
    let (spec, shown, owners) = (spec(pod), quote(node), pod.owner_references());
    let truth = |owner: &Map, field: &str| owner.get(field).and_then(Value::as_bool) == Some(true);
    let is_node =
        |owner: &Map| text(owner, "apiVersion") == "v1" && text(owner, "kind") == "Node" && text(owner, "name") == node;
    let owner = owners.first().and_then(Value::as_map);
    let uses = |what: &str| format!("can not create pods that reference {what}");
    let config = containers(spec).any(|container| {
        container.maps("envFrom").any(|source| source.map("configMapRef").is_some())
            || container.maps("env").any(|variable| map(variable, "valueFrom").map("configMapKeyRef").is_some())
    });
    let sources = || spec.maps("volumes").flat_map(|volume| map(volume, "projected").maps("sources"));
    let has_volume = |kind: &str| spec.maps("volumes").any(|volume| volume.map(kind).is_some());
    let why = match () {
        () if annotation(pod, MIRROR).is_none() => {
            return Err(format!(
                "pod does not have {} annotation, node {shown} can only create mirror pods",
                quote(MIRROR)
            )
            .into());
        }
        () if text(spec, "nodeName") != node => "can only create pods with spec.nodeName set to itself".to_owned(),
        () if owners.len() > 1 => "can only create pods with a single owner reference set to itself".to_owned(),
        () if !owner.is_some_and(is_node) => "can only create pods with an owner reference set to itself".to_owned(),
        () if !owner.is_some_and(|owner| truth(owner, "controller")) => {
            "can only create pods with a controller owner reference set to itself".to_owned()
        }
        () if owner.is_some_and(|owner| truth(owner, "blockOwnerDeletion")) => {
            "must not set blockOwnerDeletion on an owner reference".to_owned()
        }
        () if !text(spec, "serviceAccountName").is_empty() => uses("a service account"),
        () if names_secrets(spec) => uses("secrets"),
        () if config || has_volume("configMap") || sources().any(|source| source.map("configMap").is_some()) => {
            uses("configmaps")
        }
        () if sources().any(|source| source.map("clusterTrustBundle").is_some()) => uses("clustertrustbundles"),
        () if has_volume("persistentVolumeClaim") => uses("persistentvolumeclaims"),
        () => return Ok(()),
    };
    Err(format!("node {shown} {why}").into())
}

fn updated(review: &Review) -> Result<(&Object, &Object), Refusal> {
    match (&review.object, &review.old) {
        (Some(new), Some(old)) if review.operation == Operation::Update => Ok((new, old)),
        _ => Err(format!("unexpected operation {}", quote(review.operation.word())).into()),
    }
}

fn pod_status(node: &str, review: &Review) -> Judged {
    let (new, old) = updated(review)?;
    let claims = |pod: &Object| map(&pod.fields, "status").list("resourceClaimStatuses").to_vec();
    let why = match () {
        () if text(spec(old), "nodeName") != node => {
            "can only update pod status for pods with spec.nodeName set to itself"
        }
        () if !new.labels().eq(old.labels()) => "cannot update labels through pod status",
        () if claims(new) != claims(old) => "cannot update resource claim statues",
        () => return Ok(()),
    };
    Err(format!("node {} {why}", quote(node)).into())
}

fn claim_status(node: &str, review: &Review) -> Judged {
    let (new, old) = updated(review)?;
    let bare = |claim: &Object| {
        let mut claim = claim.clone();
        claim.metadata_mut().retain(|name, _| !matches!(name, "resourceVersion" | "managedFields"));
        claim.fields.map_entry("status").retain(|name, _| {
            !matches!(name, "capacity" | "conditions" | "allocatedResources" | "allocatedResourceStatuses")
        });
        claim
    };
    match bare(new) == bare(old) {
        true => Ok(()),
        false => Err(format!(
            "node {} is not allowed to update fields other than status.quantity and status.conditions",
            quote(node)
        )
        .into()),
    }
}

fn is_forbidden(label: &str) -> bool {
    let domain = label.split_once('/').map_or("", |(domain, _)| domain);
    let is_in = |parent: &str| domain.strip_suffix(parent).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    let is_known = LABELS.contains(&label) || LABEL_DOMAINS.into_iter().any(is_in);
    is_in(RESTRICTED) || ((is_in("kubernetes.io") || is_in("k8s.io")) && !is_known)
}

fn own_node(node: &str, review: &Review) -> Judged {
    let shown = quote(node);
    if review.name != node {
        return Err(format!("node {shown} is not allowed to modify node {}", quote(&review.name)).into());
    }
    let Some(new) = &review.object else { return Ok(()) };
    let old = review.old.as_deref();
    let source = |node: &Object| spec(node).get("configSource").cloned();
    let labels = |node: Option<&Object>| -> BTreeSet<(String, String)> {
        node.into_iter().flat_map(Object::labels).map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    };
    let (now, before) = (labels(Some(new)), labels(old));
    let forbidden: BTreeSet<&str> =
        now.symmetric_difference(&before).map(|(key, _)| key.as_str()).filter(|key| is_forbidden(key)).collect();
    let forbidden = forbidden.into_iter().collect::<Vec<_>>().join(", ");
    match old {
        None if source(new).is_some() => {
            Err(format!("node {shown} is not allowed to create pods with a non-nil configSource").into())
        }
        None if !forbidden.is_empty() => {
            Err(format!("node {shown} is not allowed to set the following labels: {forbidden}").into())
        }
        Some(old) if source(new).is_some() && source(new) != source(old) => {
            Err(format!("node {shown} is not allowed to update configSource to a new non-nil configSource").into())
        }
        Some(old) if spec(new).list("taints") != spec(old).list("taints") => {
            Err(format!("node {shown} is not allowed to modify taints").into())
        }
        Some(_) if !forbidden.is_empty() => Err(format!("is not allowed to modify labels: {forbidden}").into()),
        _ => Ok(()),
    }
}

fn resource_slice(node: &str, review: &Review) -> Judged {
    let (slice, verb) = match review.operation {
        Operation::Create => (review.object.as_ref(), "create"),
        Operation::Delete => (review.old.as_deref(), "delete"),
        _ => return Ok(()),
    };
    match slice.map(|slice| text(spec(slice), "nodeName")) == Some(node) {
        true => Ok(()),
        false => Err(format!("can only {verb} ResourceSlice with the same NodeName as the requesting node").into()),
    }
}

fn certificate(node: &str, review: &Review) -> Judged {
    const SIGNERS: [&str; 2] = ["kubernetes.io/kubelet-serving", "kubernetes.io/kube-apiserver-client-kubelet"];
    let request = review.object.as_ref().filter(|request| SIGNERS.contains(&text(spec(request), "signerName")));
    let Some(request) = request.filter(|_| review.operation == Operation::Create) else { return Ok(()) };
    let subject = Subject::read(request).map_err(|why| format!("unable to parse csr: {why}"))?;
    match subject.common_name.strip_prefix(NODE_PREFIX) == Some(node) {
        true => Ok(()),
        false => Err(format!("can only create a node CSR with CN={NODE_PREFIX}{node}").into()),
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::user::User;

    use super::super::testing::{deletion, objects, review, said};
    use super::*;
    use crate::authz::AlwaysDeny;

    fn by_node(mut write: Review, subresource: &str) -> Review {
        write.user =
            Arc::new(User { name: "system:node:n".into(), groups: vec![NODE_GROUP.into()], ..User::default() });
        write.subresource = subresource.to_owned().into();
        write
    }

    async fn plugin() -> NodeRestriction {
        const OBJECTS: &str = "
{apiVersion: v1, kind: Node, metadata: {name: 'n', uid: u}}
---
{apiVersion: v1, kind: Pod, metadata: {name: mine, uid: m},
 spec: {nodeName: 'n', volumes: [{name: t, projected: {sources: [{serviceAccountToken: {path: token}}]}}]}}
---
{apiVersion: v1, kind: Pod, metadata: {name: other, uid: o}, spec: {nodeName: m}}";
        NodeRestriction { objects: objects(OBJECTS).await, authorizer: Arc::new(AlwaysDeny) }
    }

    #[tokio::test]
    async fn a_kubelet_keeps_to_its_own_node() {
        let node = |name: &str, labels: &str, spec: &str| {
            format!(
                "{{apiVersion: v1, kind: Node, metadata: {{name: '{name}', labels: {{{labels}}}}}, spec: {{{spec}}}}}"
            )
        };
        let own = node("n", "", "");
        const TAINT: &str = "taints: [{key: a, effect: NoSchedule}]";
        for (yaml, old, expected) in [
            (node("n", "a: b, kubernetes.io/hostname: 'n'", ""), None, ""),
            (
                node("n", "x.node-restriction.kubernetes.io/a: b", ""),
                None,
                r#"node "n" is not allowed to set the following labels: x.node-restriction.kubernetes.io/a"#,
            ),
            (
                node("n", "node-role.kubernetes.io/master: ''", ""),
                Some(&own),
                "is not allowed to modify labels: node-role.kubernetes.io/master",
            ),
            (node("n", "node.kubernetes.io/pool: a", ""), Some(&own), ""),
            (node("n", "", TAINT), Some(&own), r#"node "n" is not allowed to modify taints"#),
            (node("m", "", ""), None, r#"node "n" is not allowed to modify node "m""#),
        ] {
            let said = said(&plugin().await, &mut by_node(review(&yaml, old.map(String::as_str)), "")).await;
            assert_eq!(said.split_once("forbidden: ").map_or("", |(_, why)| why), expected, "{yaml}");
        }
    }

    #[tokio::test]
    async fn a_kubelet_makes_mirrors_and_deletes_its_own_pods() {
        let pod = |metadata: &str, spec: &str| {
            format!("{{apiVersion: v1, kind: Pod, metadata: {{name: p, {metadata}}}, spec: {{nodeName: 'n', {spec}}}}}")
        };
        const GOOD: &str = "annotations: {kubernetes.io/config.mirror: x}, ownerReferences: [{apiVersion: v1, kind: Node, name: 'n', uid: u, controller: true}]";
        let gone = |name: &str| deletion(&format!("{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}}}"));
        for (write, expected) in [
            (review(&pod(GOOD, ""), None), ""),
            (
                review(&pod("", ""), None),
                r#"pod does not have "kubernetes.io/config.mirror" annotation, node "n" can only create mirror pods"#,
            ),
            (
                review(&pod(GOOD, "serviceAccountName: a"), None),
                r#"node "n" can not create pods that reference a service account"#,
            ),
            (
                review(&pod(GOOD, "containers: [{name: c, envFrom: [{configMapRef: {name: x}}]}]"), None),
                r#"node "n" can not create pods that reference configmaps"#,
            ),
            (gone("mine"), ""),
            (gone("other"), r#"node "n" can only delete pods with spec.nodeName set to itself"#),
        ] {
            let said = said(&plugin().await, &mut by_node(write, "")).await;
            assert_eq!(said.split_once("forbidden: ").map_or("", |(_, why)| why), expected);
        }
    }

    #[tokio::test]
    async fn tokens_and_certificates_are_for_what_runs_there() {
        let token = |name: &str, uid: &str, audiences: &str| {
            let bound = format!(
                "audiences: [{audiences}], boundObjectRef: {{apiVersion: v1, kind: Pod, name: {name}, uid: {uid}}}"
            );
            format!(
                "{{apiVersion: authentication.k8s.io/v1, kind: TokenRequest, metadata: {{name: a}}, spec: {{{bound}}}}}"
            )
        };
        for (name, uid, audiences, expected) in [
            ("mine", "m", "", ""),
            (
                "mine",
                "m",
                "vault",
                r#"audience "vault" not found in pod spec volume, system:node:n is not authorized to request tokens for this audience"#,
            ),
            ("other", "o", "", "node requested token bound to a pod scheduled on a different node"),
            ("mine", "''", "", "node requested token with a pod binding without a uid"),
        ] {
            let mut write =
                by_node(review("{apiVersion: v1, kind: ServiceAccount, metadata: {name: a}}", None), "token");
            write.object = Some(crate::objects::testing::object(&token(name, uid, audiences)));
            let said = said(&plugin().await, &mut write).await;
            assert_eq!(said.split_once("forbidden: ").map_or("", |(_, why)| why), expected, "{name} {uid} {audiences}");
        }
        for (name, expected) in
            [("system:node:n", ""), ("system:node:m", "can only create a node CSR with CN=system:node:n")]
        {
            let request = super::super::certificates::tests::request("kubernetes.io/kubelet-serving", NODE_GROUP, name);
            let said = said(&plugin().await, &mut by_node(review(&request, None), "")).await;
            assert_eq!(said.split_once("forbidden: ").map_or("", |(_, why)| why), expected, "{name}");
        }
    }
}
