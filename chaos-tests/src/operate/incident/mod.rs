//! The scripts of the incidents.
//!
//! A script records [`Deadline`]s and sends requests until they are met or over. It fails only if it cannot go on; the
//! checkers decide what is a violation.

mod damage;
mod holder;
pub(crate) mod hosts;
mod lone_start;
mod majority;
mod rollback;
mod rolling;
mod sick;
mod snapshot;
mod standby;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use tokio::time::{sleep, timeout};

use super::Operator;
use super::call::{RETRY_AFTER, note_json, until_serving};
use super::members::leader;
use crate::check::ELECTIONS_MAX;
use crate::fault::Spec;
use crate::history::admin::register;
use crate::history::incident::{DEADLINE, Deadline, KEYS};
use crate::history::{Answered, Figures, KeepAlive, Put, Range, Request};
use crate::model::random::Random;
use crate::traffic::etcd::{Seat, Session, Stage};
pub(crate) use holder::Holder;
use hosts::Hosts;

/// How long an incident waits for the cluster to recover from earlier faults.
const SETTLE_WITHIN: Duration = Duration::from_secs(60);
/// What a deadline allows for the start of a process, and for catching up.
const START_TAKES: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Syncs that one request may wait for: its own and one in progress, on the leader and on two followers.
const SYNCS_PER_REQUEST: u32 = 6;
/// Enough entries for a purge of the log, with a `--snapshot-count` of up to 200.
const PURGE_ENTRIES: u64 = 500;
/// Below every request limit that a plan sets.
const LARGE_VALUE_BYTES: usize = 8 << 10;

struct Script<'a> {
    operator: &'a Operator,
    hosts: &'a dyn Hosts,
    fault: u64,
    /// The fault's planned time.
    time: Duration,
    voters: Vec<usize>,
    /// The leader at the beginning.
    leader: usize,
    /// The time for elections that I-12 allows.
    elections: Duration,
    request_timeout: Duration,
    puts: AtomicU64,
}

/// Waits until every voter serves.
pub(super) async fn settle(operator: &Operator) -> Result<()> {
    let serving = join_all(operator.voters().into_iter().map(until_serving));
    timeout(SETTLE_WITHIN, serving).await.map(drop).context("not every voter served before the incident")
}

/// Carries out an incident. The caller lifts what is left in force.
pub(super) async fn play(
    operator: &Operator,
    hosts: &dyn Hosts,
    fault: u64,
    incident: &Spec,
    time: Duration,
) -> Result<Figures> {
    let delay = match *incident {
        Spec::SlowSyncs { delay_ms, .. } | Spec::RollingRenewals { delay_ms, .. } => Duration::from_millis(delay_ms),
        _ => Duration::ZERO,
    };
    let script = Script {
        operator,
        hosts,
        fault,
        time,
        voters: operator.voters().iter().map(|seat| seat.member as usize - 1).collect(),
        leader: leader(operator).await.0,
        elections: hosts.election_timeout().await? * 2 * ELECTIONS_MAX as u32,
        request_timeout: REQUEST_TIMEOUT + delay * SYNCS_PER_REQUEST,
        puts: AtomicU64::new(0),
    };
    match *incident {
        Spec::DamagedFile { file, damage } => damage::play(&script, file, damage).await,
        Spec::Rollback => rollback::play(&script).await,
        Spec::HiddenRollback => rollback::hidden(&script).await,
        Spec::Dialling { leader, inbound } => majority::dialling(&script, leader, inbound).await,
        Spec::SlowSyncs { restart, .. } => majority::slow_syncs(&script, delay, restart).await,
        Spec::SlowSnapshot => snapshot::play(&script).await,
        Spec::StaggeredStart => lone_start::staggered(&script).await,
        Spec::IsolatedStart => lone_start::isolated(&script).await,
        Spec::Sick { victims, sickness } => sick::play(&script, victims, sickness).await,
        Spec::RollingRenewals { leases, .. } => rolling::play(&script, leases, delay).await,
        Spec::Standby => standby::play(&script).await,
        _ => anyhow::bail!("it is no incident"),
    }
}

/// What came of a start after which the member may exit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Start {
    Served,
    Exited,
    Stalled,
}

/// Sends requests until one succeeds.
async fn until_ok(session: &mut Session, request: impl Fn() -> Request) -> Answered {
    loop {
        if let Some(response) = session.ask(request()).await.ok() {
            return response;
        }
        sleep(RETRY_AFTER).await;
    }
}

impl Script<'_> {
    fn seat(&self, member: usize) -> &Seat {
        &self.operator.seats[member]
    }

    fn random(&self) -> Random {
        Random::new(self.operator.seed ^ (self.fault << 32))
    }

    fn peers(&self, member: usize) -> Vec<usize> {
        self.voters.iter().copied().filter(|peer| *peer != member).collect()
    }

    fn any_voter(&self) -> Result<usize> {
        self.random().pick(&self.voters).copied().context("no voter is left")
    }

    fn follower(&self) -> Result<usize> {
        ensure!(self.voters.len() > 2, "the incident needs three voters");
        self.random().pick(&self.peers(self.leader)).copied().context("there is no follower")
    }

    fn learner(&self) -> Result<usize> {
        self.operator.seats.iter().position(|seat| seat.standing.get() == Stage::Joining).context("there is no learner")
    }

    fn session(&self, member: usize) -> Result<Session> {
        self.session_with_timeout(member, self.request_timeout)
    }

    fn session_with_timeout(&self, member: usize, timeout: Duration) -> Result<Session> {
        let seat = std::slice::from_ref(self.seat(member));
        Ok(Session::open(&self.operator.recorder, seat, 0, true, timeout)?)
    }

    /// A name that is unique in the run.
    fn unique(&self) -> String {
        format!("{KEYS}{}/{}", self.fault, self.puts.fetch_add(1, Ordering::Relaxed))
    }

    /// A put of a new key, whose value begins with the key and is padded to `bytes`.
    fn put(&self, bytes: usize) -> Request {
        let key = self.unique();
        Request::Put(Put { value: format!("{key:.<bytes$}"), key, ..Put::default() })
    }

    /// Writes until the leader has applied the entry at `index`.
    async fn write_until(&self, index: u64) -> Result<()> {
        let mut session = self.session(self.leader)?;
        let put = || Request::Put(Put { key: "filler".to_owned(), value: self.unique(), ..Put::default() });
        while leader(self.operator).await.1 < index {
            for _ in 0..25 {
                until_ok(&mut session, put).await;
            }
        }
        Ok(())
    }

    fn deadline(&self, members: &[usize], within: Duration, when: &str) -> Deadline {
        Deadline {
            members: members.iter().map(|member| self.seat(*member).member).collect(),
            needed: members.len(),
            within_ms: within.as_millis() as u64,
            may_exit: false,
            lease: None,
            when: when.to_owned(),
        }
    }

    fn record(&self, deadline: &Deadline) {
        note_json(&self.operator.recorder, register(DEADLINE, self.fault), deadline);
    }

    /// Sends the requests of a deadline until enough members have served them. Returns whether that was in time.
    async fn probe(&self, deadline: &Deadline) -> Result<bool> {
        let probes = FuturesUnordered::new();
        for member in &deadline.members {
            let mut session = self.session(*member as usize - 1)?;
            probes.push(async move {
                // The read comes first, because a read that fails leaves no unknown outcome.
                until_ok(&mut session, || Request::Range(Range { key: KEYS.to_owned(), ..Range::default() })).await;
                until_ok(&mut session, || self.put(0)).await;
                if let Some(lease) = deadline.lease {
                    until_ok(&mut session, || Request::KeepAlive(KeepAlive { lease })).await;
                }
            });
        }
        Ok(timeout(Duration::from_millis(deadline.within_ms), probes.take(deadline.needed).count()).await.is_ok())
    }

    /// Records a deadline and returns whether it is met.
    async fn meets(&self, deadline: &Deadline) -> Result<bool> {
        self.record(deadline);
        self.probe(deadline).await
    }

    /// Starts those of `members` that are down. Then every voter has to serve.
    async fn recover(&self, members: &[usize], when: &str) -> Result<()> {
        for member in members {
            self.hosts.bring_up(*member).await?;
        }
        let deadline = self.deadline(&self.voters, START_TAKES + self.elections, when);
        ensure!(self.meets(&deadline).await?, "not every voter served {when}");
        Ok(())
    }

    /// Starts a member that has to serve or exit.
    async fn try_start(&self, member: usize, when: &str) -> Result<Start> {
        let deadline = Deadline { may_exit: true, ..self.deadline(&[member], START_TAKES + self.elections, when) };
        self.record(&deadline);
        self.hosts.try_start(member).await?;
        tokio::select! {
            biased;
            exit = self.hosts.until_exit(member) => exit.map(|()| Start::Exited),
            served = self.probe(&deadline) => Ok(if served? { Start::Served } else { Start::Stalled }),
        }
    }
}
