//! TaintNodesByCondition: a new node takes no pods before it is known to be ready.
//!
//! Source: k8s.io/kubernetes `plugin/pkg/admission/nodetaint/admission.go`.

use async_trait::async_trait;
use fairlead_api::status::Status;

use super::parts::{list, structure, text};
use super::tolerations::NOT_READY;
use super::{Plugin, Review};

/// Taints new nodes.
#[derive(Debug)]
pub(super) struct TaintNodesByCondition;

#[async_trait]
impl Plugin for TaintNodesByCondition {
    async fn admit(&self, review: &mut Review) -> Result<(), Status> {
        let Some(node) = review.created("", "nodes") else { return Ok(()) };
        let spec = node.fields.map_entry("spec");
        if !spec.maps("taints").any(|taint| text(taint, "key") == NOT_READY && text(taint, "effect") == "NoSchedule") {
            list(spec, "taints").push(structure([("key", NOT_READY.into()), ("effect", "NoSchedule".into())]));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{changed, json, review, said};
    use super::*;

    #[tokio::test]
    async fn new_nodes_are_tainted_once() {
        let mut write = review("{apiVersion: v1, kind: Node, metadata: {name: 'n'}}", None);
        for _ in 0..2 {
            assert_eq!(said(&TaintNodesByCondition, &mut write).await, "");
            let taints = json(changed(&write), &["spec", "taints"]);
            assert_eq!(taints, r#"[{"effect":"NoSchedule","key":"node.kubernetes.io/not-ready"}]"#);
        }
    }
}
