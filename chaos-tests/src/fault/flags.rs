//! F-76: a member restarts with flags that differ from its peers', and keeps them for the rest of the run.
//!
//! A leader gets its leadership back. A member with a raised size limit is sent one put that only its own limit allows.

use serde::{Deserialize, Serialize};

use super::leadership::move_leadership;
use super::{Error, Fault, Ground, figures};
use crate::history::{Figures, Put, Request};

/// The default of `--election-timeout`, in milliseconds.
pub(crate) const ELECTION_MS_DEFAULT: u64 = 1_000;
/// The default of `--max-request-bytes`.
const REQUEST_BYTES_DEFAULT: u32 = 1_572_864;

/// The flags in which one member differs from the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberFlags {
    /// `--heartbeat-interval`.
    pub heartbeat_ms: u64,
    /// `--election-timeout`.
    pub election_ms: u64,
    /// `--max-request-bytes`.
    pub request_bytes: u32,
    /// `--snapshot-count`.
    pub snapshot_count: u64,
}

impl MemberFlags {
    /// The given timing, the default size limit, and a snapshot every 100 entries.
    #[must_use]
    pub const fn timing(heartbeat_ms: u64, election_ms: u64) -> MemberFlags {
        MemberFlags { heartbeat_ms, election_ms, request_bytes: REQUEST_BYTES_DEFAULT, snapshot_count: 100 }
    }

    /// The size of the put that exercises a raised limit; 0 if the limit is not raised enough for one.
    pub(crate) fn large_put_bytes(&self) -> u32 {
        Some(self.request_bytes / 2).filter(|half| *half > REQUEST_BYTES_DEFAULT).unwrap_or(0)
    }

    pub(super) fn figures(&self) -> Figures {
        figures([
            ("heartbeat_ms", self.heartbeat_ms),
            ("election_ms", self.election_ms),
            ("request_bytes", u64::from(self.request_bytes)),
            ("snapshot_count", self.snapshot_count),
        ])
    }

    fn arguments(&self) -> Vec<String> {
        vec![
            format!("--heartbeat-interval={}", self.heartbeat_ms),
            format!("--election-timeout={}", self.election_ms),
            format!("--max-request-bytes={}", self.request_bytes),
            format!("--snapshot-count={}", self.snapshot_count),
        ]
    }
}

pub(super) struct Flags {
    number: u64,
    flags: MemberFlags,
    on: Vec<String>,
    large_puts: u64,
}

impl Flags {
    pub(super) fn new(number: u64, flags: MemberFlags) -> Flags {
        Flags { number, flags, on: Vec::new(), large_puts: 0 }
    }

    /// Writes a large value through a member, then a small one over it so that later reads stay small.
    async fn put_large(&mut self, ground: &Ground, name: &str) -> Result<(), Error> {
        let mut session = ground.session(ground.index(name))?;
        let key = format!("large/{}/{name}", self.number);
        let value = "x".repeat(self.flags.large_put_bytes() as usize);
        let large = session.ask(Request::Put(Put { key: key.clone(), value, ..Put::default() })).await;
        self.large_puts += u64::from(large.ok().is_some());
        session.ask(Request::Put(Put { key, value: "small".to_owned(), ..Put::default() })).await;
        Ok(())
    }
}

#[tonic::async_trait]
impl Fault for Flags {
    async fn apply(&mut self, ground: &Ground, on: &[String]) -> Result<Figures, Error> {
        let leader = ground.leader().await;
        for name in on {
            self.on.push(name.clone());
            ground.cluster.member(name)?.set_flags(self.flags.arguments());
            ground.set_election_ms(name, self.flags.election_ms);
            ground.restart(name).await?;
            if leader.as_ref() == Some(name) {
                move_leadership(ground.admins(), ground.index(name)).await;
            }
            if self.flags.large_put_bytes() > 0 {
                self.put_large(ground, name).await?;
            }
        }
        Ok(Figures::new())
    }

    async fn witness(&mut self, ground: &Ground) -> Result<Figures, Error> {
        for name in &self.on {
            let pid = ground.cluster.member(name)?.pid().unwrap_or(0);
            let command = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            if !self.flags.arguments().iter().all(|flag| command.split('\0').any(|word| word == flag)) {
                return Err(Error::NoEffect(format!("{name} does not run with the new flags")));
            }
        }
        Ok(figures([("restarted", self.on.len() as u64), ("large_puts", self.large_puts)]))
    }

    async fn heal(&mut self, ground: &Ground) -> Result<Figures, Error> {
        ground.start_together(&self.on).await?;
        Ok(Figures::new())
    }
}
