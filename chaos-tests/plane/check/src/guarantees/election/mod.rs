//! Guarantees of one layer. Leader election.

pub(super) mod handover_time;
pub(super) mod leader_stops_in_time;
pub(super) mod lease_exclusive;
pub(super) mod leases;
pub(super) mod live_leader_stays;
pub(super) mod new_leader_syncs_first;
pub(super) mod no_deposed_writes;
pub(super) mod overload_keeps_leaders;
pub(super) mod prompt_takeover;
pub(super) mod release_after_writes;
pub(super) mod writes_carry_epoch;
