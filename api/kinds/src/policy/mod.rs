//! policy: how many pods may be missing.

pub(crate) mod pod_disruption_budget;
