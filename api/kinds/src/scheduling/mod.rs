//! scheduling.k8s.io: which pods come first.

mod priority_class;

use crate::strategy::Strategy;

pub(crate) fn strategy(resource: &str) -> Option<&'static dyn Strategy> {
    match resource {
        "priorityclasses" => Some(&priority_class::PriorityClass),
        _ => None,
    }
}
