//! What may grow: PersistentVolumeClaimResize asks a claim's storage class, PodResizeValidator the pod's node.
//!
//! Source: k8s.io/kubernetes `plugin/pkg/admission/storage/persistentvolume/resize`, `plugin/pkg/admission/podresize`.

use std::sync::Arc;

use async_trait::async_trait;
use fairlead_api::gvk::GroupResource;
use fairlead_api::object::{Object, Value};
use fairlead_api::quantity::Quantity;
use fairlead_api::status::Status;
use fairlead_api::text::quote;
use fairlead_kinds::check::resources::quantity;
use fairlead_kinds::pod_needs;

use super::parts::{annotation, map, spec, text};
use super::{Operation, Plugin, Review};
use crate::objects::Objects;

const CLASSES: GroupResource = GroupResource::of("storage.k8s.io", "storageclasses");
const NODES: GroupResource = GroupResource::of("", "nodes");

/// Lets claims grow whose class allows it.
#[derive(Debug)]
pub(super) struct ClaimResize(pub(super) Arc<dyn Objects>);

fn size(claim: &Object) -> Option<Quantity> {
    quantity(map(map(spec(claim), "resources"), "requests").get("storage")?)
}

/// The class of a claim, which may stand in an annotation from before there was a field.
pub(super) fn class(claim: &Object) -> &str {
    annotation(claim, "volume.beta.kubernetes.io/storage-class")
        .unwrap_or_else(|| text(spec(claim), "storageClassName"))
}

#[async_trait]
impl Plugin for ClaimResize {
    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        let is_meant = review.operation == Operation::Update && review.is_of("", "persistentvolumeclaims");
        let (Some(claim), Some(old), true) = (&review.object, &review.old, is_meant) else { return Ok(()) };
        if size(claim) <= size(old) {
            return Ok(());
        }
        if old.fields.map("status").and_then(|status| status.text("phase")) != Some("Bound") {
            return Err(review.forbidden("Only bound persistent volume claims can be expanded"));
        }
        let name = class(claim);
        let class = if name == class(old) && !name.is_empty() { self.0.get(&CLASSES, "", name).await? } else { None };
        let may_grow = class.and_then(|class| class.fields.get("allowVolumeExpansion")?.as_bool());
        match may_grow {
            Some(true) => Ok(()),
            _ => Err(review.forbidden(
                "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support resize",
            )),
        }
    }
}

/// Lets pods grow as far as their node has room.
#[derive(Debug)]
pub(super) struct PodResize(pub(super) Arc<dyn Objects>);

#[async_trait]
impl Plugin for PodResize {
    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        let is_meant = review.resource_group.is_empty() && review.resource == "pods" && review.subresource == "resize";
        let (Some(pod), Some(old), true) = (&review.object, &review.old, is_meant) else { return Ok(()) };
        let name = text(spec(pod), "nodeName");
        if name.is_empty() || pod.generation() == old.generation() {
            return Ok(());
        }
        let node = self.0.get(&NODES, "", name).await?;
        let node = node.ok_or_else(|| review.forbidden(&format!("node {} not found", quote(name))))?;
        let system = node.labels().find(|(key, _)| *key == "kubernetes.io/os").map_or("linux", |(_, system)| system);
        if system != "linux" {
            let why = format!("pod resize is only supported on linux nodes, node {} is {}", quote(name), quote(system));
            return Err(review.forbidden(&why).with_cause("UnsupportedPlatform", "", ""));
        }
        let requests = pod_needs(pod.fields.get("spec").unwrap_or(&Value::Null), "requests");
        let room = map(map(&node.fields, "status"), "allocatable");
        let missing = [
            ("cpu", Quantity::milli_value as fn(&Quantity) -> i64),
            ("memory", Quantity::value as fn(&Quantity) -> i64),
        ];
        let missing = missing.into_iter().filter_map(|(name, count)| {
            let asked = requests.get(name)?;
            let room = room.get(name).and_then(quantity);
            let is_beyond = room.as_ref().map_or(asked.sign() > 0, |room| asked > room);
            let room = room.as_ref().map_or(0, count);
            is_beyond.then(|| format!("{name}, requested: {}, allocatable: {room}", count(asked)))
        });
        let missing: Vec<String> = missing.collect();
        match missing.is_empty() {
            true => Ok(()),
            false => {
                let why = format!("node didn't have enough allocatable resources: {}", missing.join("; "));
                Err(review.forbidden(&why).with_cause("NodeCapacity", "", ""))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{objects, review, said};
    use super::*;

    const CLASSES: &str = "
{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: rigid}, provisioner: x}
---
{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: soft}, provisioner: x, allowVolumeExpansion: true}";

    #[tokio::test]
    async fn claims_grow_if_their_class_lets_them() {
        let claim = |class: &str, size: &str, phase: &str| {
            format!(
                "{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: c}}, status: {{phase: {phase}}}, \
                 spec: {{storageClassName: {class}, resources: {{requests: {{storage: {size}}}}}}}}}"
            )
        };
        const RIGID: &str = r#"persistentvolumeclaims "c" is forbidden: only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support resize"#;
        const UNBOUND: &str =
            r#"persistentvolumeclaims "c" is forbidden: Only bound persistent volume claims can be expanded"#;
        let plugin = ClaimResize(objects(CLASSES).await);
        for (class, size, phase, expected) in [
            ("soft", "2Gi", "Bound", ""),
            ("rigid", "1Gi", "Bound", ""),
            ("rigid", "2Gi", "Bound", RIGID),
            ("soft", "2Gi", "Pending", UNBOUND),
        ] {
            let mut write = review(&claim(class, size, phase), Some(&claim(class, "1Gi", phase)));
            assert_eq!(said(&plugin, &mut write).await, expected, "{class} {size} {phase}");
        }
    }

    #[tokio::test]
    async fn pods_grow_as_far_as_their_node_has_room() {
        let plugin = PodResize(
            objects(
                "{apiVersion: v1, kind: Node, metadata: {name: 'n'}, status: {allocatable: {cpu: 2, memory: 1Gi}}}",
            )
            .await,
        );
        let pod = |cpu: &str, generation: u32| {
            format!(
                "{{apiVersion: v1, kind: Pod, metadata: {{name: p, generation: {generation}}}, \
                 spec: {{nodeName: 'n', containers: [{{name: c, resources: {{requests: {{cpu: {cpu}}}}}}}]}}}}"
            )
        };
        for (cpu, expected) in [
            ("2", ""),
            (
                "3",
                r#"pods "p" is forbidden: node didn't have enough allocatable resources: cpu, requested: 3000, allocatable: 2000"#,
            ),
        ] {
            let mut write = review(&pod(cpu, 2), Some(&pod("1", 1)));
            write.subresource = "resize".into();
            assert_eq!(said(&plugin, &mut write).await, expected);
        }
    }
}
