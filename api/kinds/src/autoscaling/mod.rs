//! autoscaling: how many replicas there are to be.

pub(crate) mod horizontal_pod_autoscaler;
mod metric;
