//! Starts the store under a cluster, with the faults, clients and history of the store's own suite.

use std::path::{Path, PathBuf};

use fairlead_chaos_tests::history::Limits;
use fairlead_chaos_tests::run::{self, Host, Plan};
use fairlead_chaos_tests::traffic::etcd::{Crowd, Kind};
use fairlead_plane_history::Header;

use super::{Layout, Options};
use crate::{Error, Target};

/// The store's history that belongs to a control plane's.
pub(crate) fn store_history(history: &Path) -> PathBuf {
    let stem = history.file_stem().unwrap_or_default().to_string_lossy();
    let name = stem.strip_suffix(".plane").map_or_else(|| format!("{stem}.store"), str::to_owned);
    history.with_file_name(format!("{name}.jsonl"))
}

pub(super) async fn start(layout: &Layout, target: &Target, options: &Options, header: &Header) -> Result<Host, Error> {
    let crowds = [(Kind::Register, 3), (Kind::Append, 2)];
    let crowds = crowds.map(|(kind, clients)| Crowd { kind, clients, pause_ms: 200 });
    let patience = layout.timing.store_patience_ms;
    let plan = Plan {
        scenario: header.scenario.clone(),
        seed: header.seed,
        members: layout.members,
        // The token that a restore gives the data. Release 469ad0c does not start with another.
        flags: [&["--initial-cluster-token=restored".to_owned()], &target.store_flags[..]].concat(),
        disk_mib: None,
        clocks: false,
        request_ms: patience,
        crowds: if layout.store_clients { crowds.into() } else { Vec::new() },
        warm_up_ms: 0,
        schedule: Vec::new(),
        safety_ms: 0,
        liveness_ms: if layout.store_clients { 2_000 } else { 0 },
        limits: Limits { election_ms: patience, watch_ms: patience.saturating_mul(4), ..Limits::default() },
    };
    let options = run::Options {
        history: store_history(&options.history),
        ledgers: options.ledgers.clone(),
        argv: options.argv.clone(),
        keep: options.keep.clone(),
    };
    Ok(Host::start(&plan, target.store(), &options).await?)
}
