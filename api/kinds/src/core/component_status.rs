//! ComponentStatus: whether a part of the control plane answers. Made for each reader, never written.
//!
//! Source: k8s.io/kubernetes `pkg/printers/internalversion/printers.go`.

use fairlead_api::object::Object;

use crate::check::Cursor;
use crate::strategy::{Cell, Strategy};

#[derive(Debug)]
pub(crate) struct ComponentStatus;

impl Strategy for ComponentStatus {
    fn cells(&self, object: &Object) -> Vec<Cell> {
        let conditions = Cursor::field(object, "conditions");
        let health = conditions.items_by("type").find(|(kind, _)| *kind == "Healthy").map(|(_, health)| health);
        let Some(health) = health else { return vec![object.name().into(), "Unknown".into(), "".into(), "".into()] };
        let status = if health.get("status").text() == "True" { "Healthy" } else { "Unhealthy" };
        let texts = ["message", "error"].map(|name| Cell::from(health.get(name).text()));
        [object.name().into(), status.into()].into_iter().chain(texts).collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::check::testing::each_prints;

    #[test]
    fn rows_are_those_of_upstreams_printer() {
        each_prints(
            "",
            "componentstatuses",
            "{apiVersion: v1, kind: ComponentStatus, metadata: {name: etcd-0}}",
            &[
                ("", "etcd-0 | Unknown |  | "),
                ("conditions = [{type: Healthy, status: 'True', message: ok}]", "etcd-0 | Healthy | ok | "),
                ("conditions = [{type: Healthy, status: 'False', error: bad}]", "etcd-0 | Unhealthy |  | bad"),
            ],
        );
    }
}
