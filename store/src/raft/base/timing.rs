//! openraft's settings from etcd's two flags.
//!
//! Unless `failover` is earlier, a follower campaigns when the leader's lease (`election_timeout_max`) and a random part of
//! [min, max) have passed since it last heard from it. With etcd's defaults (100 ms, 1 s) that is after 1.25 to 1.7 s.
//! A sync may take a whole election timeout. Calls between members get further time for their distance (`Peers::with_distance`).

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

use crate::base::config;
use crate::base::planted::{self, Bug};

/// What the raft room needs to know of time and bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Timing {
    /// Between two heartbeats.
    pub(crate) heartbeat: Duration,
    /// etcd's election timeout.
    pub(crate) election: Duration,
    /// Whether a pre-vote precedes each election.
    pub(crate) pre_vote: bool,
    /// How long a request may take altogether: 5 s for the disks and two elections, as etcd.
    pub(crate) budget: Duration,
    /// Whether another member could call this one. With port 0 in all its peer URLs, none knows where it listens.
    is_reachable: bool,
}

impl Timing {
    pub(crate) fn new(config: &config::Config) -> Self {
        let election = config.election_timeout;
        let mut peer_urls = config.listen_peer_urls.iter().chain(&config.initial_advertise_peer_urls);
        Self {
            heartbeat: config.heartbeat_interval,
            election,
            pre_vote: config.pre_vote,
            budget: Duration::from_secs(5) + 2 * election,
            is_reachable: peer_urls.any(|url| url.is_unix() || url.port() != 0),
        }
    }

    /// The leader's lease: how long it is believed without a sign of life.
    pub(crate) fn lease(&self) -> Duration {
        self.election * 85 / 100
    }

    /// How long a lone voter serves no client after its start. A leader elsewhere sends it at least two heartbeats meanwhile.
    pub(crate) fn probation(&self) -> Duration {
        if self.is_reachable { self.election / 2 } else { Duration::ZERO }
    }

    /// The longest wait for a response that needs the peer's disk: a round trip, the sync under way, and its own.
    pub(crate) fn sync_deadline(&self) -> Duration {
        3 * self.election
    }

    /// The same for a disk that may be slower than the flags allow for. A majority with such a disk still has to serve.
    pub(crate) fn slow_sync_deadline(&self) -> Duration {
        4 * self.sync_deadline()
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// openraft's own configuration.
pub(crate) fn openraft_config(config: &config::Config, timing: Timing) -> Result<Config, String> {
    let heartbeat = millis(timing.heartbeat).max(1);
    let election = millis(timing.election);
    let max = election * 85 / 100;
    let min = (election * 4 / 10).max(heartbeat + heartbeat / 4 + 1).min(max.saturating_sub(1));
    // A heartbeat that was suppressed after an append must still come before a follower campaigns.
    let suppress = heartbeat.min(min.saturating_sub(heartbeat + 1));
    let openraft = Config {
        cluster_name: config.initial_cluster_token.clone(),
        heartbeat_interval: heartbeat,
        election_timeout_min: min,
        election_timeout_max: max,
        heartbeat_min_interval: Some(suppress),
        install_snapshot_timeout: 60_000,
        max_payload_entries: 1024,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshot_count.max(1)),
        // It never purges by itself: `retention` does, and two would contradict each other.
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: config.snapshot_count + config.snapshot_catchup_entries,
        enable_pre_vote: Some(config.pre_vote && !planted::is(Bug::PreVoteOff)),
        // A restarted leader would campaign without a pre-vote, and before it could learn that its disk was rolled back.
        enable_leader_restore: Some(false),
        // A follower that was rolled back gets its entries again; `voting` guards the elections until then.
        allow_log_reversion: Some(true),
        quorum_loss_probe_interval: Some(2 * max),
        ..Config::default()
    };
    openraft.validate().map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_legal_pair_of_flags_gives_settings_that_openraft_accepts() {
        for (heartbeat, factor) in [(1, 5), (10, 5), (10, 10), (100, 5), (100, 10), (100, 500), (1000, 5), (5000, 10)] {
            let config = config::Config {
                heartbeat_interval: Duration::from_millis(heartbeat),
                election_timeout: Duration::from_millis(heartbeat * factor),
                ..config::Config::default()
            };
            let openraft = openraft_config(&config, Timing::new(&config));
            let openraft = openraft.unwrap_or_else(|error| panic!("{heartbeat} ms × {factor}: {error}"));
            assert!(openraft.election_timeout_min > openraft.heartbeat_interval, "{heartbeat} ms × {factor}");
        }
    }

    #[test]
    fn a_lone_voter_waits_only_if_another_member_could_call_it() {
        for (listen, advertise, millis) in [
            ("https://127.0.0.1:0", "https://127.0.0.1:0", 0),
            ("http://127.0.0.1:2380", "http://127.0.0.1:2380", 500),
            ("http://127.0.0.1:0", "http://127.0.0.1:2380", 500),
            ("http://127.0.0.1:0,http://127.0.0.1:2380", "http://127.0.0.1:0", 500),
            ("unix://localhost:0", "unix://localhost:0", 500),
        ] {
            let config = config::Config {
                listen_peer_urls: config::Url::parse_list(listen).unwrap(),
                initial_advertise_peer_urls: config::Url::parse_list(advertise).unwrap(),
                ..config::Config::default()
            };
            assert_eq!(Timing::new(&config).probation(), Duration::from_millis(millis), "{listen} as {advertise}");
        }
    }

    #[test]
    fn etcds_defaults_give_a_lease_of_850_ms() {
        let config = config::Config::default();
        let timing = Timing::new(&config);
        let openraft = openraft_config(&config, timing).expect("defaults are legal");
        assert_eq!((openraft.election_timeout_min, openraft.election_timeout_max), (400, 850));
        assert_eq!((timing.lease(), timing.budget), (Duration::from_millis(850), Duration::from_secs(7)));
    }
}
