//! A trial of the store: three new members under load, both followers restarted, and then one condition at one level.

use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use futures::future::{BoxFuture, LocalBoxFuture};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::holders::Holders;
use super::{Condition, Flags, Harm, Observed, Point, SCENARIO_PREFIX, Subject, fingerprint};
use crate::check::{Op, operations};
use crate::cluster::process::State;
use crate::fault::{Ground, MEASURED_MS, Spec};
use crate::history::{Answer, Event, FaultStep, History, MemberStep, Outcome, Request};
use crate::nemesis::{Done, Nemesis, Planned, Role, execute_until};
use crate::run::target::Candidate;
use crate::run::{Options, Plan, run_with};
use crate::scenario::Setting;
use crate::scenario::build::{crowd, plan, schedule};
use crate::traffic::etcd::{Kind, probe};

/// The numbers of the two faults.
const CONDITION: u64 = 1;
const KILL: u64 = 2;

/// How long a client waits for a response, as etcdctl does.
const REQUEST_MS: u64 = 5_000;
/// How long a lasting condition is in force, which is over two TTLs and two requests' time.
const STEADY_MS: u64 = 12_000;
/// How long the members have the condition before the kill.
const BEFORE_KILL_MS: u64 = 5_000;
/// How long the others have to elect a leader and to apply a write under it, in election timeouts.
const ELECTIONS_MAX: u32 = 20;
/// After the restarts, for clients to connect again and for the history to have the present term.
const SETTLE: Duration = Duration::from_millis(1_500);
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Nanoseconds before a fault's record, in which a request that the fault catches may have been sent.
const IN_FLIGHT: u64 = 500_000_000;

/// A program with etcd's flags.
#[derive(Debug)]
pub struct StoreSubject {
    candidate: Candidate,
    flags: Flags,
    ledgers: PathBuf,
}

impl StoreSubject {
    /// `ledgers` is the directory of the undo ledgers.
    #[must_use]
    pub fn new(candidate: Candidate, flags: Flags, ledgers: PathBuf) -> StoreSubject {
        StoreSubject { candidate, flags, ledgers }
    }

    fn plan(&self, point: Point) -> anyhow::Result<Plan> {
        let (level, election_ms) = (point.level, self.flags.election_ms());
        let (on, fault) = match point.condition {
            Condition::RoundTrip => (Role::All, Spec::RoundTrip { ms: level, idle: false }),
            Condition::FollowerSync => (Role::Follower(0), Spec::SlowFsync { delay_ms: level }),
            Condition::LeaderSync => (Role::Leader, Spec::SlowFsync { delay_ms: level }),
            Condition::AllSyncs => (Role::All, Spec::SlowFsync { delay_ms: level }),
            Condition::LeaderPause => (Role::Leader, Spec::Pause),
            other => bail!("{other} is no condition of the store"),
        };
        let rows = match point.kills {
            // The trial itself ends both. The leader is frozen, as if its machine had died: a process that is killed closes its
            // connections, and that starts an election by a shorter way.
            true => {
                let (at_ms, for_ms) = (BEFORE_KILL_MS + level, 2 * u64::from(ELECTIONS_MAX) * election_ms);
                vec![(0, at_ms + for_ms, on, fault), (at_ms, for_ms, Role::Leader, Spec::Pause)]
            }
            false if fault == Spec::Pause => vec![(0, level, on, fault)],
            false => vec![(0, STEADY_MS.max(4 * election_ms), on, fault)],
        };
        let crowds = [Kind::Register, Kind::Txn, Kind::Watch].map(|kind| crowd(kind, 3, 150));
        let setting = Setting { seed: 1, ours: self.candidate.is_ours() };
        let mut plan =
            plan(&format!("{SCENARIO_PREFIX}{}", point.file_name()), &setting, crowds.into(), schedule(rows));
        plan.flags.extend(self.flags.store());
        (plan.request_ms, plan.warm_up_ms, plan.safety_ms, plan.liveness_ms) = (REQUEST_MS, 500, 0, 1_000);
        // The members may have a backlog, and a slow sync in flight, when the condition ends.
        (plan.limits.election_ms, plan.limits.rate_floor) = (2 * election_ms + level, 0);
        Ok(plan)
    }

    async fn run(&self, point: Point, history: PathBuf) -> anyhow::Result<Observed> {
        let argv = std::env::args().skip(1).collect();
        let options = Options { history, ledgers: self.ledgers.clone(), argv, keep: None };
        let script = Script { point, election_ms: self.flags.election_ms(), has_leader: CancellationToken::new() };
        let ran = run_with(&self.plan(point)?, &self.candidate, &options, Some(&script)).await?;
        let violated: Vec<String> = ran.violated().map(|it| it.invariant.to_string()).collect();
        if let Some(doubt) = ran.doubts.first().filter(|_| violated.is_empty()) {
            bail!("{doubt}");
        }
        let history = History::read(BufReader::new(File::open(&ran.history)?))?;
        let (measured, mut harms) =
            observe(&history, point, script.election_ms).context("the fault was not applied")?;
        if point.kills {
            harms = Vec::from_iter((!script.has_leader.is_cancelled()).then_some(Harm::NoLeader));
        }
        let report = ran.history.with_extension("html").file_name().unwrap_or_default().to_string_lossy().into_owned();
        Ok(Observed { measured, harms, violated, report })
    }
}

impl Subject for StoreSubject {
    fn name(&self) -> &str {
        &self.candidate.name
    }

    fn version(&self) -> String {
        self.candidate.description()
    }

    fn identity(&self) -> String {
        format!("{} {} {}", fingerprint(self.candidate.program.program()), self.version(), self.flags)
    }

    fn trial<'a>(
        &'a self,
        point: Point,
        directory: &'a Path,
        stem: &'a str,
    ) -> LocalBoxFuture<'a, anyhow::Result<Observed>> {
        Box::pin(self.run(point, directory.join(format!("{stem}.jsonl"))))
    }
}

struct Script {
    point: Point,
    election_ms: u64,
    /// Cancelled when a new leader has applied a write after the kill.
    has_leader: CancellationToken,
}

impl Nemesis for Script {
    fn execute<'a>(&'a self, ground: &'a Ground, schedule: &'a [Planned]) -> BoxFuture<'a, Done> {
        Box::pin(async move {
            match self.play(ground, schedule).await {
                Ok(done) => done,
                Err(error) => Done { stuck: vec![format!("{error:#}")], ..Done::default() },
            }
        })
    }
}

impl Script {
    async fn play(&self, ground: &Ground, schedule: &[Planned]) -> anyhow::Result<Done> {
        let leader = ground.cluster.wait_leader(Duration::from_millis(self.election_ms) * ELECTIONS_MAX).await?;
        for name in ground.names() {
            ground.set_election_ms(&name, self.election_ms);
            if name != leader {
                // After SIGTERM, etcd would wait 7 s for its watchers.
                ground.kill(&name).await?;
                ground.start(&name).await?;
            }
        }
        sleep(SETTLE).await;
        let end = CancellationToken::new();
        if self.point.kills {
            let faults = async {
                let _ends_the_wait = end.clone().drop_guard();
                execute_until(ground, schedule, &end).await
            };
            let wait = async {
                end.run_until_cancelled(self.wait_for_leader(ground)).await;
                end.cancel();
            };
            return Ok(tokio::join!(faults, wait).0);
        }
        let holders = Holders::start(ground).await.context("a lease was not granted")?;
        let done = execute_until(ground, schedule, &end).await;
        if self.point.condition == Condition::LeaderPause {
            // A request that the pause has caught fails only when its time is over.
            sleep(Duration::from_millis(REQUEST_MS.saturating_sub(self.point.level)) + SETTLE).await;
        }
        holders.finish(ground).await;
        Ok(done)
    }

    async fn wait_for_leader(&self, ground: &Ground) {
        while ground.cluster.members().iter().all(|it| it.state() != State::Paused) {
            sleep(LOOK_EVERY).await;
        }
        if timeout(Duration::from_millis(self.election_ms) * ELECTIONS_MAX, leader_applies(ground)).await.is_ok() {
            self.has_leader.cancel();
        }
    }
}

/// Returns when a member's revision has risen while it led. Winning an election is not enough.
async fn leader_applies(ground: &Ground) {
    let mut first_seen = None;
    loop {
        if let Some(name) = ground.leader().await
            && let Some(status) = ground.status(&name).await
        {
            let revision = status.header.unwrap_or_default().revision;
            match first_seen {
                Some((term, first)) if term == status.raft_term && revision > first => return,
                Some((term, _)) if term == status.raft_term => {}
                _ => first_seen = Some((status.raft_term, revision)),
            }
        }
        sleep(LOOK_EVERY).await;
    }
}

/// The measured level and the harms in a trial's history. `None` if one of its faults was not applied.
pub(super) fn observe(history: &History, point: Point, election_ms: u64) -> Option<(Option<u64>, Vec<Harm>)> {
    let (mut applied, mut measured, mut is_killed) = (None, None, false);
    let (mut term, mut has_election, mut leaders) = (0, false, Vec::new());
    for record in history.records() {
        match &record.event {
            Event::Fault(fault) => match (fault.id, &fault.step) {
                (CONDITION, FaultStep::Applied { members, .. }) => applied = Some((record.at, members)),
                (CONDITION, FaultStep::Witnessed { figures }) => {
                    measured = figures.get(MEASURED_MS).map(|ms| ms.unsigned_abs());
                }
                (CONDITION, FaultStep::Healed { .. }) if point.condition == Condition::LeaderPause => {
                    measured = applied.map(|(at, _)| (record.at - at) / 1_000_000);
                }
                (KILL, FaultStep::Applied { .. }) => is_killed = true,
                _ => {}
            },
            Event::Member(member) => match member.step {
                MemberStep::Status { term: now, .. } if applied.is_none() => term = term.max(now),
                MemberStep::Status { term: now, .. } => has_election |= now > term,
                MemberStep::Leader { term: now } if applied.is_some() && now > term => leaders.push(member.id),
                _ => {}
            },
            _ => {}
        }
    }
    let (since, affected) = applied.filter(|_| is_killed == point.kills)?;
    let is_needed = match point.condition {
        Condition::LeaderSync => matches!(leaders[..], [new] if !affected.contains(&new)),
        Condition::LeaderPause => point.level >= election_ms,
        _ => false,
    };
    let ops = operations(history);
    let harms = [
        (Harm::FailedRequests, ops.iter().any(|op| op.invoked.at + IN_FLIGHT >= since && has_failed(op))),
        (Harm::LeaseEnds, ops.iter().any(shows_ended_lease)),
        (Harm::NeedlessElection, has_election && !is_needed),
        (Harm::AnyElection, has_election),
    ];
    let harms = harms.into_iter().filter(|(harm, is_seen)| *is_seen && point.condition.harms().contains(harm));
    Some((measured, harms.map(|(harm, _)| harm).collect()))
}

/// The probes of a round trip have a shorter timeout, and a renewal is sent again before its own ends.
fn has_failed(op: &Op<'_>) -> bool {
    let counts = match op.request {
        Request::Put(put) => !put.key.starts_with(&probe::prefix(CONDITION)),
        Request::Range(range) => !range.key.starts_with(&probe::prefix(CONDITION)),
        Request::KeepAlive(_) => false,
        _ => true,
    };
    counts && op.returned.is_some_and(|(_, it)| !matches!(it, Outcome::Ok(_)) && !it.is_expected_rejection())
}

fn shows_ended_lease(op: &Op<'_>) -> bool {
    op.ok().is_some_and(|(_, response)| matches!(&response.answer, Answer::KeptAlive(kept) if kept.ttl <= 0))
}
