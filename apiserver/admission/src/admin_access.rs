//! Whoever wants to see devices that are others' may do so in namespaces that are labelled for it.
//!
//! Promises: no flag leaves this out, since upstream asks it where it validates claims.
//! Source: k8s.io/kubernetes `pkg/registry/resource/utils.go`.

use std::sync::Arc;

use async_trait::async_trait;
use fairlead_api::field::{Error, Path};
use fairlead_api::gvk::GroupResource;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::status::Status;

use super::namespaces::labels;
use super::parts::{map, spec, text};
use super::{Operation, Plugin, Review};
use crate::objects::Objects;

const NAMESPACES: GroupResource = GroupResource::of("", "namespaces");
const LABEL: &str = "resource.kubernetes.io/admin-access";
const ADMIN_ACCESS: &str = "adminAccess";

/// Judges claims of devices and templates of claims.
#[derive(Debug)]
pub struct AdminAccess(pub Arc<dyn Objects>);

fn is_asked(of: &Map) -> bool {
    of.get(ADMIN_ACCESS).and_then(Value::as_bool) == Some(true)
}

/// Which request of a claim's spec asks for it. Upstream's path leaves `exactly` out, and of templates the outer `spec`.
fn requested(spec: &Map) -> Option<Path> {
    let at = map(spec, "devices").maps("requests").position(|request| is_asked(map(request, "exactly")))?;
    Some(Path::new("spec").child("devices").child("requests").index(at).child(ADMIN_ACCESS))
}

/// Which device was given with it.
fn given(claim: &Object) -> Option<Path> {
    let allocation = map(claim.fields.map("status")?, "allocation");
    let at = map(allocation, "devices").maps("results").position(is_asked)?;
    let path = Path::new("status").child("allocation").child("devices").child("results");
    Some(path.index(at).child(ADMIN_ACCESS))
}

/// Where a write newly asks for it: what is asked for never changes, and what was given neither.
fn asked(review: &Review) -> Option<Path> {
    let object = review.object.as_ref().filter(|_| review.resource_group == "resource.k8s.io")?;
    match (review.operation, &*review.resource, &*review.subresource) {
        (Operation::Create, "resourceclaims", "") => requested(spec(object)),
        (Operation::Create, "resourceclaimtemplates", "") => requested(map(spec(object), "spec")),
        (Operation::Update, "resourceclaims", "status") if review.old.as_deref().and_then(given).is_none() => {
            given(object)
        }
        _ => None,
    }
}

#[async_trait]
impl Plugin for AdminAccess {
    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        let Some(path) = asked(review) else {
            review.was_idle = true;
            return Ok(());
        };
        let namespace = self.0.get_live(&NAMESPACES, "", &review.namespace).await?;
        if namespace.is_some_and(|namespace| text(labels(&namespace), LABEL) == "true") {
            return Ok(());
        }
        let said = format!("admin access to devices requires the `{LABEL}: true` label on the containing namespace");
        Err(Status::invalid(&review.kind, review.shown_name(), &[Error::forbidden(&path, said)]))
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{objects, review, said};
    use super::*;

    const CLUSTER: &str = "
{apiVersion: v1, kind: Namespace, metadata: {name: open, labels: {resource.kubernetes.io/admin-access: 'true'}}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: shut, labels: {resource.kubernetes.io/admin-access: 'True'}}}";

    fn refusal(kind: &str, path: &str) -> String {
        format!(
            "{kind}.resource.k8s.io \"c\" is invalid: {path}.adminAccess: Forbidden: admin access to devices requires the \
             `resource.kubernetes.io/admin-access: true` label on the containing namespace"
        )
    }

    #[tokio::test]
    async fn devices_of_others_are_seen_from_labelled_namespaces() {
        let plugin = AdminAccess(objects(CLUSTER).await);
        let spec =
            |asks: bool| format!("{{devices: {{requests: [{{name: a}}, {{exactly: {{adminAccess: {asks}}}}}]}}}}");
        for (namespace, asks, is_refused) in [("open", true, false), ("shut", false, false), ("shut", true, true)] {
            let head = format!("apiVersion: resource.k8s.io/v1, metadata: {{name: c, namespace: {namespace}}}");
            let claim = format!("{{{head}, kind: ResourceClaim, spec: {}}}", spec(asks));
            let template = format!("{{{head}, kind: ResourceClaimTemplate, spec: {{spec: {}}}}}", spec(asks));
            for (kind, object) in [("ResourceClaim", &claim), ("ResourceClaimTemplate", &template)] {
                let expected = if is_refused { refusal(kind, "spec.devices.requests[1]") } else { String::new() };
                assert_eq!(said(&plugin, &mut review(object, None)).await, expected, "{object}");
            }
        }
    }

    #[tokio::test]
    async fn nobody_gives_them_to_claims_of_other_namespaces() {
        let plugin = AdminAccess(objects(CLUSTER).await);
        let claim = |asks: bool| {
            format!(
                "{{apiVersion: resource.k8s.io/v1, kind: ResourceClaim, metadata: {{name: c, namespace: shut}}, \
                 status: {{allocation: {{devices: {{results: [{{adminAccess: {asks}}}]}}}}}}}}"
            )
        };
        for (before, expected) in
            [(true, String::new()), (false, refusal("ResourceClaim", "status.allocation.devices.results[0]"))]
        {
            let mut write = review(&claim(true), Some(&claim(before)));
            write.subresource = "status".into();
            assert_eq!(said(&plugin, &mut write).await, expected);
        }
    }
}
