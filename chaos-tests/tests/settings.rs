//! Election timing and the switch for long runs, shared by the tests of this binary.

use fairlead_chaos_tests::cluster::process::{Config, Target};

/// With the default, a machine that stalls for a second can cause an election.
const ELECTION_TIMEOUT: &str = "--election-timeout=3000";

/// Flags for tests that wait for no election, on Fairlead or on etcd.
pub(crate) const PATIENT: [&str; 2] = ["--heartbeat-interval=300", ELECTION_TIMEOUT];

/// Three members that keep their leader on a busy machine, with the default heartbeat interval.
pub(crate) fn steady() -> anyhow::Result<Config> {
    Ok(Config { args: vec![ELECTION_TIMEOUT.to_owned()], ..Config::new(Target::fairlead()?) })
}

/// Whether this is `make proof`, which runs one test at a time on a release build and so can assert real-time bounds.
pub(crate) fn is_proof() -> bool {
    std::env::var_os("FAIRLEAD_PROOF").is_some()
}
