//! PodTopologyLabels: a pod learns in which zone and region it runs.
//!
//! Source: k8s.io/kubernetes `plugin/pkg/admission/podtopologylabels/admission.go`.

use std::sync::Arc;

use async_trait::async_trait;
use fairlead_api::gvk::GroupResource;
use fairlead_api::object::Object;
use fairlead_api::status::Status;

use super::parts::{map, spec, text};
use super::{Operation, Plugin, Review};
use crate::objects::Objects;

const NODES: GroupResource = GroupResource::of("", "nodes");
const LABELS: [&str; 2] = ["topology.kubernetes.io/zone", "topology.kubernetes.io/region"];

/// Copies the labels of a pod's node.
#[derive(Debug)]
pub(super) struct PodTopologyLabels(pub(super) Arc<dyn Objects>);

/// The node that a pod, or what binds one, names.
fn node<'o>(object: &'o Object, subresource: &str) -> &'o str {
    let target = map(&object.fields, "target");
    match subresource {
        "" => text(spec(object), "nodeName"),
        "binding" if text(target, "kind") == "Node" => text(target, "name"),
        _ => "",
    }
}

#[async_trait]
impl Plugin for PodTopologyLabels {
    async fn admit(&self, review: &mut Review) -> Result<(), Status> {
        let is_meant =
            review.operation == Operation::Create && review.resource_group.is_empty() && review.resource == "pods";
        let Some(object) = review.object.as_mut().filter(|_| is_meant) else { return Ok(()) };
        let name = node(object, &review.subresource);
        let node = if name.is_empty() { None } else { self.0.get(&NODES, "", name).await? };
        for (key, value) in node.iter().flat_map(|node| node.labels()).filter(|(key, _)| LABELS.contains(key)) {
            let labels = object.metadata_mut().map_entry("labels");
            if labels.get(key).is_none() {
                labels.insert(key.to_owned(), value);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{changed, json, objects, review, said};
    use super::*;

    #[tokio::test]
    async fn pods_and_bindings_get_the_labels_of_their_node() {
        let node =
            "{apiVersion: v1, kind: Node, metadata: {name: 'n', labels: {topology.kubernetes.io/zone: z, other: x}}}";
        let plugin = PodTopologyLabels(objects(node).await);
        let binding = "{apiVersion: v1, kind: Binding, metadata: {name: p}, target: {kind: Node, name: 'n'}}";
        let mut write = review("{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {nodeName: 'n'}}", None);
        assert_eq!(said(&plugin, &mut write).await, "");
        assert_eq!(json(changed(&write), &["metadata", "labels"]), r#"{"topology.kubernetes.io/zone":"z"}"#);
        write.object = Some(crate::objects::testing::object(binding));
        write.subresource = "binding".into();
        assert_eq!(said(&plugin, &mut write).await, "");
        assert_eq!(json(changed(&write), &["metadata", "labels"]), r#"{"topology.kubernetes.io/zone":"z"}"#);
    }
}
