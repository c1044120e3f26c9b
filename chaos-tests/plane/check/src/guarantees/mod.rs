//! The catalogue of guarantees. Each has a file with its checker and tests.

mod api;
mod controller;
mod election;
mod informer;
mod matrix;
mod node;
mod process;
mod scheduler;

pub(crate) use api::event_delays::event_delays;
pub use api::request_kinds::FINAL_CHECK;
pub(crate) use api::request_kinds::{Outcome, by_kind};
pub use controller::workloads_converge::unconverged;
pub(crate) use election::leases::{elections, identities, is_contested, is_marking, lease_facts};
pub(crate) use node::containers::executions;

use crate::findings::Findings;
use crate::run::Run;

/// A property that a history is checked for.
#[derive(Debug)]
pub struct Guarantee {
    /// The invariant that it belongs to, such as `I-52`. Several guarantees may share one.
    pub id: &'static str,
    /// Its unique name, such as `watch-complete`.
    pub name: &'static str,
    /// What it promises, in one sentence.
    pub statement: &'static str,
    pub(crate) check: for<'a> fn(&'a Run<'a>, &mut Findings),
}

impl Guarantee {
    /// Whether `name` is its name or its id.
    pub fn is_named(&self, name: &str) -> bool {
        self.name == name || self.id == name
    }
}

/// All guarantees, from the apiserver up to the containers.
pub fn guarantees() -> &'static [&'static Guarantee] {
    CATALOGUE
}

static CATALOGUE: &[&Guarantee] = &[
    &api::consistent_reads::GUARANTEE,
    &api::read_versions::GUARANTEE,
    &api::watch_complete::GUARANTEE,
    &api::watch_keeps_up::GUARANTEE,
    &api::watch_ends_after_restore::GUARANTEE,
    &api::reads_match_store::GUARANTEE,
    &api::bookmarks::GUARANTEE,
    &api::writes_are_stored::GUARANTEE,
    &api::writes_are_journaled::GUARANTEE,
    &api::changes_are_requested::GUARANTEE,
    &api::preconditions::GUARANTEE,
    &api::writes_apply_once::GUARANTEE,
    &api::errors_are_true::GUARANTEE,
    &api::expiry_is_true::GUARANTEE,
    &api::no_relist_storm::GUARANTEE,
    &api::isolation::GUARANTEE,
    &api::requests_succeed::GUARANTEE,
    &informer::informer_converges::GUARANTEE,
    &informer::informer_order::GUARANTEE,
    &informer::informer_deletes::GUARANTEE,
    &informer::informer_notifies::GUARANTEE,
    &informer::informer_no_phantoms::GUARANTEE,
    &informer::informer_new_uid::GUARANTEE,
    &informer::informer_syncs_fresh::GUARANTEE,
    &election::new_leader_syncs_first::GUARANTEE,
    &election::lease_exclusive::GUARANTEE,
    &election::no_deposed_writes::GUARANTEE,
    &election::writes_carry_epoch::GUARANTEE,
    &election::leader_stops_in_time::GUARANTEE,
    &election::release_after_writes::GUARANTEE,
    &election::handover_time::GUARANTEE,
    &election::prompt_takeover::GUARANTEE,
    &election::live_leader_stays::GUARANTEE,
    &election::overload_keeps_leaders::GUARANTEE,
    &controller::workloads_converge::GUARANTEE,
    &controller::no_hot_loop::GUARANTEE,
    &controller::replica_set_bounded::GUARANTEE,
    &controller::rollout_bounded::GUARANTEE,
    &controller::stateful_set_ordered::GUARANTEE,
    &controller::job_bounded::GUARANTEE,
    &controller::daemon_set_bounded::GUARANTEE,
    &controller::cron_job_runs_once::GUARANTEE,
    &controller::owned_objects_survive::GUARANTEE,
    &controller::orphans_are_collected::GUARANTEE,
    &controller::writes_carry_uid::GUARANTEE,
    &controller::evictions_are_due::GUARANTEE,
    &controller::live_nodes_stay_ready::GUARANTEE,
    &controller::overload_keeps_nodes::GUARANTEE,
    &scheduler::bound_once::GUARANTEE,
    &scheduler::nodes_not_overcommitted::GUARANTEE,
    &scheduler::pods_get_scheduled::GUARANTEE,
    &scheduler::preemption_has_cause::GUARANTEE,
    &node::no_pod_runs_twice::GUARANTEE,
    &node::containers_start_once::GUARANTEE,
    &node::containers_match_pods::GUARANTEE,
    &node::live_pods_keep_running::GUARANTEE,
    &node::deleted_pods_never_start::GUARANTEE,
    &node::finished_pods_stay_finished::GUARANTEE,
    &node::deleted_pods_stop::GUARANTEE,
    &matrix::work_goes_on::GUARANTEE,
    &matrix::stale_cache_gives_way::GUARANTEE,
    &matrix::watch_passes_bad_object::GUARANTEE,
    &matrix::watch_outlasts_webhook::GUARANTEE,
    &matrix::leaders_stay::GUARANTEE,
    &process::no_crash::GUARANTEE,
    &process::memory_is_flat::GUARANTEE,
    &process::workload_assertions::GUARANTEE,
    &process::coverage::GUARANTEE,
];
