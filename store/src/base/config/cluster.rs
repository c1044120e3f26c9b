//! Settings of membership changes and of the checks between members.

use std::time::Duration;

/// Settings of membership changes and of the checks between members. The defaults are etcd's.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// Learners beyond which this member rejects a request to add one (`--max-learners`).
    pub learners_max: usize,
    /// Removes all other members at start (`--force-new-cluster`).
    pub force_new_cluster: bool,
    /// Campaigns early after a restart (`--initial-election-tick-advance`).
    pub election_tick_advance: bool,
    /// Of the fit voters, the one with the highest number leads (`--leader-priority`).
    pub leader_priority: u32,
    /// Compares the key space with the peers' before serving (`--initial-corrupt-check`).
    pub initial_corrupt_check: bool,
    /// Time between comparisons of the current key space on the leader (`--corrupt-check-time`); zero is off.
    pub corrupt_check_interval: Duration,
    /// Time between checks for a new compaction to compare on the leader (`--compact-hash-check-time`); zero is off.
    pub compact_hash_check_interval: Duration,
    /// The name that peers' certificates must have in place of their URL's host, as after DNS SRV discovery.
    pub peer_server_name: Option<String>,
    /// Dials peers from this member's advertised address (the feature gate `SetMemberLocalAddr`).
    pub set_member_local_addr: bool,
    /// Time after which a starting member accepts clients without a quorum (`--wait-cluster-ready-timeout`); zero is never.
    pub wait_cluster_ready_timeout: Duration,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            learners_max: 1,
            force_new_cluster: false,
            election_tick_advance: true,
            leader_priority: 0,
            initial_corrupt_check: false,
            corrupt_check_interval: Duration::ZERO,
            compact_hash_check_interval: Duration::ZERO,
            peer_server_name: None,
            set_member_local_addr: false,
            wait_cluster_ready_timeout: Duration::ZERO,
        }
    }
}
