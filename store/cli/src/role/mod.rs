//! The store's commands, a module for each.

mod back;
mod certs;
mod doctor;
pub mod etcd;
pub mod etcdutl;
mod member;
mod pod;
pub mod process;
mod runbook;
mod snapshot;
pub mod store;
mod trial;
mod usage;
pub mod version;
mod workers;

use std::process::ExitCode;

pub(crate) use member::etcdctl::Flags as EtcdctlFlags;

/// The commands for a store's operator.
#[derive(Debug, clap::Subcommand)]
#[non_exhaustive]
pub enum Tool {
    /// Create and renew a CA and the certificates of the store's members and clients.
    Certs(certs::Args),
    /// Replace or repair a member, or recover from a lost quorum.
    Member(member::Args),
    /// Check data directories, disks, peers, clocks, ports and certificates.
    Doctor(doctor::Args),
    /// Show which clients load the store, and under which prefixes.
    Top(usage::top::Args),
    /// Show which prefixes take the space of a store, also of etcd.
    Du(usage::du::Args),
    /// Save, verify or restore a snapshot.
    Snapshot(snapshot::Snapshot),
    /// Join a running etcd as a learner, apply its log, and compare the result with every member.
    Trial(Box<trial::Args>),
    /// Fence a running cluster, and switch its members back to etcd with every acknowledged write.
    BackToEtcd(back::Args),
    /// Convert the data directory of a running etcd member, so that the move pauses writes only for seconds.
    ImportAhead(store::import_ahead::Args),
}

impl Tool {
    /// Runs the command.
    pub fn run(&self) -> ExitCode {
        match self {
            Tool::Certs(args) => certs::run(args),
            Tool::Member(args) => member::run(args),
            Tool::Doctor(args) => doctor::run(args),
            Tool::Top(args) => usage::top::run(args),
            Tool::Du(args) => usage::du::run(args),
            Tool::Snapshot(args) => snapshot::run(args),
            Tool::Trial(args) => trial::run(args),
            Tool::BackToEtcd(args) => back::run(args),
            Tool::ImportAhead(args) => store::import_ahead::run(args),
        }
    }
}
