//! Guarantees of one layer. Node agents and their containers.

pub(super) mod containers;
pub(super) mod containers_match_pods;
pub(super) mod containers_start_once;
pub(super) mod deleted_pods_never_start;
pub(super) mod deleted_pods_stop;
pub(super) mod finished_pods_stay_finished;
pub(super) mod live_pods_keep_running;
pub(super) mod no_pod_runs_twice;
