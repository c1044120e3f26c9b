//! autoscaling: how many replicas there are to be.

mod horizontal_pod_autoscaler;
mod metric;

use crate::strategy::Strategy;

pub(crate) fn strategy(resource: &str) -> Option<&'static dyn Strategy> {
    match resource {
        "horizontalpodautoscalers" => Some(&horizontal_pod_autoscaler::HorizontalPodAutoscaler),
        _ => None,
    }
}
