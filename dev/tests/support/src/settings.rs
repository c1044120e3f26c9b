//! The binary under test, election timing and the switch for long runs, shared by the test binaries.

use std::path::PathBuf;

pub use fairlead_chaos_tests::cluster::process::PATIENT;
use fairlead_chaos_tests::cluster::process::{Config, Target};

/// Our store: `FAIRLEAD_BIN`, which `make proof` sets, or the binary that cargo has built for this test.
pub fn program() -> PathBuf {
    std::env::var_os("FAIRLEAD_BIN").map_or_else(crate::binary, PathBuf::from)
}

pub fn ours() -> Target {
    Target::Fairlead(program())
}

/// Three members that keep their leader on a busy machine, with the default heartbeat interval.
pub fn steady() -> anyhow::Result<Config> {
    let [_, election_timeout] = PATIENT;
    Ok(Config { args: vec![election_timeout.to_owned()], ..Config::new(ours()) })
}

/// The variable that puts a process on one thread, as on two cores. Only there does a blocking call stop heartbeats and renewals.
pub fn one_thread() -> (String, String) {
    ("FAIRLEAD_RUNTIME_WORKERS".to_owned(), "1".to_owned())
}

/// Whether this is `make proof`, which runs one test at a time on a release build and so can assert real-time bounds.
pub fn is_proof() -> bool {
    std::env::var_os("FAIRLEAD_PROOF").is_some()
}
