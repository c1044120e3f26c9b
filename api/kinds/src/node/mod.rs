//! node.k8s.io: what runs pods.

mod runtime_class;

use crate::strategy::Strategy;

pub(crate) fn strategy(resource: &str) -> Option<&'static dyn Strategy> {
    match resource {
        "runtimeclasses" => Some(&runtime_class::RuntimeClass),
        _ => None,
    }
}
