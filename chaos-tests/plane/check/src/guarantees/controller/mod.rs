//! Guarantees of one layer. Controllers.

pub(super) mod cron_job_runs_once;
pub(super) mod daemon_set_bounded;
mod desired;
pub(super) mod evictions_are_due;
pub(super) mod job_bounded;
pub(super) mod live_nodes_stay_ready;
pub(super) mod no_hot_loop;
pub(super) mod orphans_are_collected;
pub(super) mod overload_keeps_nodes;
pub(super) mod owned_objects_survive;
pub(super) mod replica_set_bounded;
pub(super) mod rollout_bounded;
pub(super) mod stateful_set_ordered;
pub(super) mod workloads_converge;
pub(super) mod writes_carry_uid;
