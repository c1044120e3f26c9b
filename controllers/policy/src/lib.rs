//! Controllers for quotas, disruption budgets and autoscaling.
