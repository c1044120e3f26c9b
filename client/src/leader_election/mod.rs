//! Who may act, where several could: the one whose name stands in a Lease.
//!
//! ```text
//!  candidate ──▶ Elector::acquire ──▶ Term ──▶ Term::keep ──▶ Loss
//!                                      │ permit()                 stop acting, then stand again
//!                                      ▼
//!                             Client::permitted: asked before each write
//! ```
//!
//! Promises: a [`Term`] ends, on the leader's own monotonic clock, [`Election::renew_deadline`] after the last renewal was *sent*;
//! others wait [`Election::lease_duration`] after they have *seen* it. So two never act together as long as no clock runs faster than
//! the other by more than the ratio of the two, and no write is under way for longer than their difference. A process that was
//! paused finds its permit gone before its next write. What a write under way can still do ends only where the server checks the
//! fence, as ours does (see [`Election::fenced`]).
//! A leader that [allows a takeover](Elector::allowing_takeover) relies on the fence alone, and needs no clock to be safe.
//! Does not: stop anybody's work. Who loses its term has to.
//! Source: client-go `tools/leaderelection/leaderelection.go`, `resourcelock/leaselock.go`.

mod elector;
mod record;
mod rules;
mod stuck;
pub mod takeover;
mod term;
mod watch;

use std::time::Duration;

pub use elector::Elector;
pub use term::{Leadership, Loss, Term};

/// What is elected for, and how fast.
#[derive(Clone, Debug)]
pub struct Election {
    /// The Lease's namespace. Default `kube-system`.
    pub namespace: String,
    /// The Lease's name.
    pub name: String,
    /// Who we are: no other process may ever have the same name, nor this one after a restart.
    pub identity: String,
    /// How long the others wait after they have last seen a renewal, rounded up to whole seconds. Default 15 s.
    pub lease_duration: Duration,
    /// How long a leader acts after it has last sent a renewal that went well. Default 10 s; less than `lease_duration`.
    pub renew_deadline: Duration,
    /// How often a leader renews and a candidate looks. Default 2 s.
    pub retry_period: Duration,
    /// Whether writes carry the Lease, its transitions and its holder: our apiserver then refuses those of former leaders, with a
    /// conflict. Others overlook it. A change of the transitions then ends the term. Default no.
    pub fenced: bool,
}

impl Election {
    /// With upstream's times.
    pub fn new(name: impl Into<String>, identity: impl Into<String>) -> Election {
        Election {
            namespace: "kube-system".to_owned(),
            name: name.into(),
            identity: identity.into(),
            lease_duration: Duration::from_secs(15),
            renew_deadline: Duration::from_secs(10),
            retry_period: Duration::from_secs(2),
            fenced: false,
        }
    }

    /// Time limit of one attempt to take or renew the Lease: half the deadline, so that a request that hangs leaves time for another.
    fn attempt_timeout(&self) -> Duration {
        self.renew_deadline / 2
    }
}

#[cfg(test)]
mod leader_election_test;
#[cfg(test)]
mod model_test;
#[cfg(test)]
mod stuck_test;
#[cfg(test)]
mod takeover_test;
