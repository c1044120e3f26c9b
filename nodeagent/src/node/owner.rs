//! Binds a Node to one machine. Only one creation of a Node succeeds, and deleting the Node frees its name.
//!
//! This prevents accidents. It is no authentication: a holder of the node's credentials can change the annotation.

use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Node;

/// The annotation of a Node that holds `--node-owner`.
pub const NODE_OWNER: &str = "fairlead.io/node-owner";
/// Part of the error with which an agent stops if its Node has another owner.
pub const FOREIGN_NODE: &str = "belongs to another machine";

pub(super) fn check(node: &Node, owner: Option<&str>) -> Result<(), String> {
    match (node.name(), node.annotation(NODE_OWNER).zip(owner)) {
        (name, Some((theirs, ours))) if theirs != ours => Err(format!(
            "the Node {name} {FOREIGN_NODE}; if that one is gone, run `kubectl delete node {name}`, and otherwise remove this \
             machine's pods with `fairlead reset` and join under another name"
        )),
        _ => Ok(()),
    }
}
