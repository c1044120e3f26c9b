//! Placeholders for objects that exist but cannot be decoded.

use super::{Map, Object, Value};
use crate::json;

/// The top-level field that marks a placeholder. Its value is [`Value::Raw`], which no decoder produces for an unknown field, so
/// a client cannot forge it.
const MARKER: &str = "fairlead.io/undecodable";

impl Object {
    /// The decoder's error as a JSON string, if this is a placeholder for an object that could not be decoded.
    ///
    /// A placeholder has the object's valid values. It shows that the object exists and what it uses, but must not be acted on or
    /// written back. It fails closed: as a NetworkPolicy or a role it allows nothing, and as a pod or a node it is unschedulable.
    pub fn decode_error(&self) -> Option<&str> {
        match self.fields.get(MARKER)? {
            Value::Raw(error) => Some(error),
            _ => None,
        }
    }

    pub(crate) fn mark_undecodable(&mut self, error: &str) {
        let mut quoted = Vec::new();
        json::string(&mut quoted, error);
        self.fields.insert(MARKER, Value::Raw(String::from_utf8_lossy(&quoted).into()));
        // In these kinds, a missing value lifts a restriction.
        match (&*self.kind.group, &*self.kind.kind) {
            ("rbac.authorization.k8s.io", "Role" | "ClusterRole") => drop(self.fields.remove("rules")),
            ("networking.k8s.io", "NetworkPolicy") => {
                let spec = self.fields.map_entry("spec");
                spec.retain(|name, _| name == "podSelector");
                spec.insert("policyTypes", vec![Value::from("Ingress"), Value::from("Egress")]);
            }
            ("", "Node") => drop(self.fields.map_entry("spec").insert("unschedulable", true)),
            ("", "Pod") if self.fields.map("spec").is_none_or(|spec| spec.get("nodeName").is_none()) => {
                let gate = Value::Map(Map::from_iter([("name", MARKER)]));
                self.fields.map_entry("spec").insert("schedulingGates", vec![gate]);
            }
            _ => {}
        }
    }
}
