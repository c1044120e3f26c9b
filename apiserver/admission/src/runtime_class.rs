//! RuntimeClass: what running a pod takes beside its containers, and where it can run.
//!
//! Source: k8s.io/kubernetes `plugin/pkg/admission/runtimeclass/admission.go`.

use std::sync::Arc;

use async_trait::async_trait;
use fairlead_api::gvk::GroupResource;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::status::Status;
use fairlead_api::text::quote;

use super::parts::{map, spec, text};
use super::tolerations::merged;
use super::{Operation, Plugin, Review};
use crate::objects::Objects;

const CLASSES: GroupResource = GroupResource::of("node.k8s.io", "runtimeclasses");
const MISMATCH: &str = "pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead";

/// Gives pods what their runtime class says.
#[derive(Debug)]
pub(super) struct RuntimeClass(pub(super) Arc<dyn Objects>);

impl RuntimeClass {
    async fn class(&self, review: &Review) -> Result<Option<Arc<Object>>, Status> {
        let name = review.object.as_ref().map(|pod| text(spec(pod), "runtimeClassName")).unwrap_or_default();
        if name.is_empty() {
            return Ok(None);
        }
        let found = match self.0.get(&CLASSES, "", name).await? {
            Some(class) => Some(class),
            None => self.0.get_live(&CLASSES, "", name).await?,
        };
        let missing = || review.forbidden(&format!("pod rejected: RuntimeClass {} not found", quote(name)));
        found.ok_or_else(missing).map(Some)
    }
}

fn is_meant(review: &Review) -> bool {
    review.operation == Operation::Create && review.is_of("", "pods")
}

fn overhead(class: &Object) -> Option<&Map> {
    class.fields.map("overhead").map(|overhead| map(overhead, "podFixed"))
}

fn set(pod: &mut Object, class: &Object) -> Result<(), String> {
    let spec = pod.fields.map_entry("spec");
    if let Some(overhead) = overhead(class) {
        if spec.map("overhead").is_some_and(|said| said != overhead) {
            return Err(MISMATCH.to_owned());
        }
        spec.insert("overhead", overhead.clone());
    }
    let Some(scheduling) = class.fields.map("scheduling") else { return Ok(()) };
    for (key, wanted) in map(scheduling, "nodeSelector").iter() {
        let selector = spec.map_entry("nodeSelector");
        let wanted = wanted.as_str().unwrap_or_default();
        if let Some(said) = selector.text(key).filter(|said| *said != wanted) {
            return Err(format!(
                "conflict: runtimeClass.scheduling.nodeSelector[{key}] = {wanted}; pod.spec.nodeSelector[{key}] = {said}"
            ));
        }
        selector.insert(key.to_owned(), wanted);
    }
    let tolerations = merged(spec.list("tolerations"), scheduling.list("tolerations"));
    if !tolerations.is_empty() {
        spec.insert("tolerations", Value::List(tolerations));
    }
    Ok(())
}

#[async_trait]
impl Plugin for RuntimeClass {
    async fn admit(&self, review: &mut Review) -> Result<(), Status> {
        if !is_meant(review) {
            return Ok(());
        }
        let Some(class) = self.class(review).await? else { return Ok(()) };
        let done = review.object.as_mut().map_or(Ok(()), |pod| set(pod, &class));
        done.map_err(|why| review.forbidden(&why))
    }

    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        if !is_meant(review) {
            return Ok(());
        }
        let class = self.class(review).await?;
        let said = review.object.as_ref().and_then(|pod| spec(pod).map("overhead"));
        match class.as_deref().and_then(overhead) {
            Some(overhead) if said != Some(overhead) => Err(review.forbidden(MISMATCH)),
            None if said.is_some() => {
                Err(review
                    .forbidden("pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead"))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{changed, json, objects, review, said};
    use super::*;

    const CLASS: &str = "{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: vm}, handler: vm, \
        overhead: {podFixed: {cpu: 100m}}, scheduling: {nodeSelector: {vm: 'yes'}, tolerations: [{key: vm, operator: Exists}]}}";

    #[tokio::test]
    async fn pods_have_what_their_class_says() {
        let plugin = RuntimeClass(objects(CLASS).await);
        for (given, expected) in [
            ("runtimeClassName: none", r#"pod rejected: RuntimeClass "none" not found"#),
            ("runtimeClassName: vm, overhead: {cpu: 1}", MISMATCH),
            (
                "overhead: {cpu: 1}",
                "pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead",
            ),
            (
                "runtimeClassName: vm, nodeSelector: {vm: 'no'}",
                "conflict: runtimeClass.scheduling.nodeSelector[vm] = yes; pod.spec.nodeSelector[vm] = no",
            ),
            ("runtimeClassName: vm", ""),
        ] {
            let pod = format!("{{apiVersion: v1, kind: Pod, metadata: {{name: p}}, spec: {{{given}}}}}");
            let mut write = review(&pod, None);
            let said = said(&plugin, &mut write).await;
            assert_eq!(said.strip_prefix(r#"pods "p" is forbidden: "#).unwrap_or_default(), expected, "{given}");
            if said.is_empty() {
                assert_eq!(
                    json(changed(&write), &["spec"]),
                    r#"{"nodeSelector":{"vm":"yes"},"overhead":{"cpu":"100m"},"runtimeClassName":"vm","tolerations":[{"key":"vm","operator":"Exists"}]}"#
                );
            }
        }
    }
}
