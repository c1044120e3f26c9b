//! Faults: what is done to a cluster under load. Those of links share a file, and each other has its own.
//!
//! A fault is applied, is in force for its time, shows that it had an effect, and is undone. What it needs undone stands in
//! the run's ledger before it is done ([`ledger`]). Each step has a deadline. A fault without a witnessed effect has proved
//! nothing, and the checkers make the run unknown for it. Faults act from outside a member, on processes that the harness
//! started, and through etcd's API; none needs a target's source.

mod activity;
pub(crate) mod archive;
mod backup;
mod clock;
mod compaction;
mod corrupt;
mod disk_full;
pub mod doctor;
mod error;
mod fail_fsync;
pub(crate) mod firewall;
mod flags;
mod ground;
mod hosts;
pub(crate) mod incident;
mod json;
mod kill;
mod lag;
mod late_link;
pub(crate) mod leadership;
pub mod ledger;
mod links;
mod machines;
pub(crate) mod neighbour;
mod no_space;
mod pause;
mod power_cut;
mod proc;
mod round_trip;
mod sickness;
mod slow_fsync;
mod spec;
pub(crate) mod stale_replies;
mod terminate;
mod tracer;
mod transfer;
mod upgrade;

use std::time::Duration;

pub use clock::environment as clock_environment;
pub use error::Error;
pub use firewall::{Firewall, FirewallAction};
pub(crate) use flags::ELECTION_MS_DEFAULT;
pub use flags::MemberFlags;
pub(crate) use ground::Ground;
pub use incident::{DataFile, FileDamage};
pub use sickness::{Sickness, Victims};
pub use spec::{Damage, NAMES, Spec};

use crate::history::Figures;

/// How long a fault may take to come into force, its time aside.
pub(crate) const APPLY_WITHIN: Duration = Duration::from_secs(90);
/// How long its effect may take to be seen.
pub(crate) const WITNESS_WITHIN: Duration = Duration::from_secs(40);
/// How long it may take to be undone; a member that starts replays its log.
pub(crate) const HEAL_WITHIN: Duration = Duration::from_secs(60);

/// The witnessed figure that has the mean time of a delayed sync or round trip.
pub(crate) const MEASURED_MS: &str = "measured_ms";

/// One fault of a run.
#[tonic::async_trait]
pub(crate) trait Fault: Send {
    /// Brings it into force on these members; figures say how much.
    async fn apply(&mut self, ground: &Ground, on: &[String]) -> Result<Figures, Error>;

    /// What has been seen of its effect; an error when nothing has.
    async fn witness(&mut self, ground: &Ground) -> Result<Figures, Error>;

    /// Whether the moment at which it is no longer in force is the one before it is undone: where a checker counts on every
    /// instant of it.
    fn ends_before_heal(&self) -> bool {
        false
    }

    /// Undoes it. Undoing what is not in force is nothing.
    async fn heal(&mut self, ground: &Ground) -> Result<Figures, Error>;
}

/// Figures from pairs.
pub(crate) fn figures<const N: usize>(pairs: [(&str, u64); N]) -> Figures {
    pairs.into_iter().map(|(name, value)| (name.to_owned(), i64::try_from(value).unwrap_or(i64::MAX))).collect()
}

/// The figures of an effect, of which the first counts it. With a count of 0 there was none, and `otherwise` says so.
fn witnessed<const N: usize>(pairs: [(&str, u64); N], otherwise: &str) -> Result<Figures, Error> {
    if pairs[0].1 == 0 { Err(Error::NoEffect(otherwise.to_owned())) } else { Ok(figures(pairs)) }
}
