//! OwnerReferencesPermissionEnforcement: who gives an object an owner may delete the object, and who holds up the owner's end
//! may set the owner's finalizers.
//!
//! Source: k8s.io/kubernetes `plugin/pkg/admission/gc/gc_admission.go`.

use std::sync::Arc;

use async_trait::async_trait;
use fairlead_api::gvk::GroupVersion;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::schema::Registry;
use fairlead_api::status::Status;

use super::parts::text;
use super::{Operation, Plugin, Review};
use crate::authz::{Attributes, Authorizer, Decision};

/// Guards owner references.
#[derive(Debug)]
pub(super) struct OwnerReferences {
    pub(super) authorizer: Arc<dyn Authorizer>,
    pub(super) resources: Registry,
}

fn blocks(owner: &Map) -> bool {
    owner.get("blockOwnerDeletion").and_then(Value::as_bool) == Some(true)
}

/// Owners whose end is newly held up.
fn blocked<'o>(new: &'o Object, old: Option<&Object>) -> Vec<&'o Map> {
    let was = |owner: &Map| {
        let known = old.map(Object::owner_references).unwrap_or_default().iter().filter_map(Value::as_map);
        known.filter(|each| text(each, "uid") == text(owner, "uid")).any(blocks)
    };
    new.owner_references().iter().filter_map(Value::as_map).filter(|owner| blocks(owner) && !was(owner)).collect()
}

impl OwnerReferences {
    /// Why not; `None` if so.
    async fn refusal(&self, asked: &Attributes) -> Option<String> {
        match self.authorizer.authorize(asked).await {
            Decision::Allow(_) => None,
            // Upstream prints its error as well, where there is none too.
            Decision::Deny(why) | Decision::NoOpinion(why) => Some(format!("{why}, <nil>")),
            Decision::Failed { why, .. } => Some(format!(", {why}")),
        }
    }
}

#[async_trait]
impl Plugin for OwnerReferences {
    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        let (is_write, resource) =
            (matches!(review.operation, Operation::Create | Operation::Update), review.group_resource());
        // Old kubelets garble them there, and the strategy keeps them.
        let is_spared = review.resource_group.is_empty() && review.resource == "pods" && review.subresource == "status";
        let Some(object) = review.object.as_ref().filter(|_| is_write && !is_spared) else { return Ok(()) };
        let old = review.old.as_deref();
        if object.owner_references() == old.map(Object::owner_references).unwrap_or_default() {
            return Ok(());
        }
        let delete = Attributes::of_object(&review.user, "delete", &resource, &review.subresource);
        if let Some(why) = self.refusal(&delete.named(&review.namespace, &review.name)).await {
            return Err(review.forbidden(&format!("cannot set an ownerRef on a resource you can't delete: {why}")));
        }
        for owner in blocked(object, old) {
            let (version, kind) = (text(owner, "apiVersion"), text(owner, "kind"));
            let tables = self.resources.tables();
            let found = GroupVersion::parse(version)
                .ok()
                .and_then(|version| tables.kind(&version.kind(kind.to_owned())).cloned());
            let Some(definition) = found else {
                return Err(review.forbidden(&format!(
                    "cannot set blockOwnerDeletion in this case because cannot find RESTMapping for APIVersion {version} \
                     Kind {kind}: no matches for kind \"{kind}\" in version \"{version}\""
                )));
            };
            let of = &definition.resource;
            let namespace = if of.namespaced { review.namespace.as_str() } else { "" };
            let update = Attributes::of_object(&review.user, "update", &of.group_resource(), "finalizers");
            if let Some(why) = self.refusal(&update.named(namespace, text(owner, "name"))).await {
                return Err(review.forbidden(&format!(
                    "cannot set blockOwnerDeletion if an ownerReference refers to a resource you can't set finalizers on: {why}"
                )));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{objects, review, said};
    use super::*;
    use crate::authz::rbac;

    #[tokio::test]
    async fn owners_are_set_by_who_may() {
        const POLICY: &str = "
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: r},
 rules: [{apiGroups: [''], resources: [pods], verbs: [delete]}, {apiGroups: [apps], resources: [replicasets/finalizers], verbs: [update]}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: r},
 roleRef: {kind: ClusterRole, name: r}, subjects: [{kind: User, name: joe}]}";
        let memory = objects("").await;
        let authorizer = rbac::testing::following(&memory, POLICY).await;
        let plugin = OwnerReferences { authorizer, resources: Registry::builtin() };
        let object = |kind: &str, owner: &str| {
            format!(
                "{{apiVersion: v1, kind: {kind}, metadata: {{name: x, namespace: a, ownerReferences: [{{name: o, uid: u, {owner}}}]}}}}"
            )
        };
        for (kind, owner, expected) in [
            ("Pod", "apiVersion: apps/v1, kind: ReplicaSet, blockOwnerDeletion: true", ""),
            ("Pod", "apiVersion: apps/v1, kind: Deployment", ""),
            (
                "Pod",
                "apiVersion: apps/v1, kind: Deployment, blockOwnerDeletion: true",
                "cannot set blockOwnerDeletion if an ownerReference refers to a resource you can't set finalizers on: , <nil>",
            ),
            (
                "ConfigMap",
                "apiVersion: apps/v1, kind: ReplicaSet",
                "cannot set an ownerRef on a resource you can't delete: , <nil>",
            ),
            (
                "Pod",
                "apiVersion: x/v1, kind: 'Y', blockOwnerDeletion: true",
                "cannot set blockOwnerDeletion in this case because cannot find RESTMapping for APIVersion x/v1 Kind Y: no matches for kind \"Y\" in version \"x/v1\"",
            ),
        ] {
            let said = said(&plugin, &mut review(&object(kind, owner), None)).await;
            assert_eq!(said.split_once("forbidden: ").map_or("", |(_, why)| why), expected, "{kind} {owner}");
        }
        let same = object("ConfigMap", "apiVersion: apps/v1, kind: ReplicaSet");
        assert_eq!(said(&plugin, &mut review(&same, Some(&same))).await, "");
    }
}
