//! A simulated run: a seed goes in, a history and its verdicts come out.
//!
//! ```text
//! warm-up ─▶ safety (the schedule) ─▶ heal ─▶ liveness ─▶ end: final reads, hashes, logs ─▶ judged
//! ```
//! The traffic is that of runs on processes, and so are the checkers. Everything runs on one thread, made for the run.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::anyhow;
use fairlead_etcd_client::Client;
use fairlead_store::base::config;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::restore::{replace_cluster, restore_all};
use super::schedule::{Blow, Strike, draw};
use super::stage::Stage;
use super::{ASK_WITHIN, STATUS_WITHIN, scripted, strike};
use crate::fault::Spec;
use crate::history::{Event, HashKv, Header, Limits, Phase, Range, Request, SCHEMA, SIMULATION};
use crate::operate::{Epoch, epochs};
use crate::record::Recorder;
use crate::run::{Ran, converge_on, judge_history};
use crate::traffic::etcd::{Crowd, Kind, Scribes, Session, Standing, Traffic};

/// Steps of a run that is not told otherwise.
pub const STEPS: u64 = 20_000;
/// Of those: without faults before and after them, and for the end, where nothing is drawn.
const WARM_UP_STEPS: u64 = 1_500;
const LIVENESS_STEPS: u64 = 2_000;
/// The election timeout of members whose flags no fault has changed, milliseconds.
const ELECTION_MS: u64 = 500;
/// Within which every part of the end has to come about.
const END_STEPS_MAX: u64 = 40_000;
/// More than the deadlines of an operator's scripts together.
const SCRIPTS_STEPS_MAX: u64 = 1_000_000;
/// Patience of clients.
const REQUEST_WITHIN: Duration = Duration::from_millis(400);
/// Calls under way when the traffic stops are over after this.
const DRAIN_STEPS: u64 = 100;
/// Longer than a log waits, when it is idle, until it writes what is committed.
const MARK_STEPS: u64 = 300;
/// Between two looks at who leads.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Looks between two records of how far a member is.
const STATUS_EVERY: u32 = 10;

/// What a run does; the whole of it is in its history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// Of all chance.
    pub seed: u64,
    /// Milliseconds of the simulation until its end begins.
    pub steps: u64,
    /// Members.
    pub members: usize,
    /// The clients.
    pub crowds: Vec<Crowd>,
    /// The faults.
    pub schedule: Vec<Strike>,
}

impl Plan {
    /// The plan of a seed: three members, everybody, faults as drawn.
    #[must_use]
    pub fn of(seed: u64, steps: u64) -> Plan {
        let crowd = |kind, clients, pause_ms| Crowd { kind, clients, pause_ms };
        let crowds = vec![
            crowd(Kind::Register, 4, 60),
            crowd(Kind::OldTxn, 2, 80),
            crowd(Kind::Append, 2, 80),
            crowd(Kind::Kube, 1, 80),
            crowd(Kind::Lease, 2, 100),
            crowd(Kind::Lock, 2, 120),
            crowd(Kind::Watch, 3, 80),
            crowd(Kind::Compact, 1, 500),
        ];
        let safety = steps.saturating_sub(WARM_UP_STEPS + LIVENESS_STEPS);
        Plan { seed, steps, members: 3, crowds, schedule: draw(seed ^ 0x6661_756c_7473, safety) }
    }

    /// The longest election timeout of any member, milliseconds: such a member withholds its vote for longer.
    fn election_ms_max(&self) -> u64 {
        let set = self.schedule.iter().filter_map(|strike| match strike.blow {
            Blow::Flags(flags) => Some(flags.election_ms),
            _ => None,
        });
        set.fold(ELECTION_MS, u64::max)
    }
}

/// Runs a plan on a thread of its own; its history is written to `history`.
///
/// # Errors
/// When it could not be carried out; a run that was has a verdict, however bad.
pub fn run(plan: &Plan, history: &Path) -> anyhow::Result<Ran> {
    on_a_thread(plan, history, || ())
}

/// As [`run`], with a bug switched on.
///
/// # Errors
/// As [`run`].
#[cfg(feature = "planted")]
pub fn run_with_bug(plan: &Plan, history: &Path, bug: fairlead_store::base::planted::Bug) -> anyhow::Result<Ran> {
    on_a_thread(plan, history, move || fairlead_store::base::planted::on_this_thread(Some(bug)))
}

/// As [`run`], with members that get random answers when they check whether their leader is dead.
///
/// # Errors
/// As [`run`].
pub fn run_with_lying_detector(plan: &Plan, history: &Path) -> anyhow::Result<Ran> {
    on_a_thread(plan, history, fairlead_store::base::simulated::let_detector_lie)
}

fn on_a_thread(plan: &Plan, history: &Path, begin: impl FnOnce() + Send + 'static) -> anyhow::Result<Ran> {
    let (plan, history) = (plan.clone(), history.to_owned());
    let running = std::thread::Builder::new().name(format!("seed-{}", plan.seed)).spawn(move || {
        fairlead_store::base::simulated::this_thread(plan.seed);
        begin();
        simulate(&plan, history)
    })?;
    running.join().map_err(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        anyhow!(
            "the simulation has panicked: {}",
            text.unwrap_or_else(|| format!("{:?}", panic.downcast_ref::<&str>()))
        )
    })?
}

fn simulate(plan: &Plan, history: PathBuf) -> anyhow::Result<Ran> {
    let folder = tempfile::Builder::new().prefix("fairlead-simulation-").tempdir()?;
    let header = Header {
        schema: SCHEMA,
        seed: plan.seed,
        target: SIMULATION.to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        argv: Vec::new(),
        members: (1..=plan.members as u64).collect(),
        limits: Limits {
            election_ms: 2 * plan.election_ms_max(),
            converge_ms: 20_000,
            rate_floor: 20,
            return_gap_ms: 300,
            ..Limits::default()
        },
        plan: Some(serde_json::to_value(plan)?),
    };
    let make = || Ok(Recorder::create(&history, &header)?);
    let spares = plan.schedule.iter().filter_map(|strike| strike.blow.script()).map(Spec::spares).sum();
    let mut stage = Stage::build((plan.members, spares), &store(), folder.path(), plan.seed, make)?;
    let doubts = play_epochs(plan, &mut stage)?;
    let recorder = Arc::clone(&stage.recorder);
    drop(stage);
    recorder.finish()?;
    let (_, judged) = judge_history(&history)?;
    Ok(Ran {
        scenario: "simulation".to_owned(),
        seed: plan.seed,
        history,
        report: None,
        counted: recorder.counted(),
        faults: plan.schedule.len() as u64,
        doubts,
        logged: true,
        judged,
    })
}

/// Members that elect fast, and snapshot, purge and compact often.
fn store() -> config::Config {
    config::Config {
        heartbeat_interval: Duration::from_millis(50),
        election_timeout: Duration::from_millis(ELECTION_MS),
        snapshot_count: 60,
        snapshot_catchup_entries: 20,
        log_retained_bytes_max: 256 << 10,
        // Small, so that a short run fills, purges and reuses many.
        log_segment_bytes: 64 << 10,
        compaction_batch_limit: 20,
        compaction_sleep_interval: Duration::from_millis(4),
        // The strict check would hold most changes of the members back until the other faults are over.
        strict_reconfig_check: false,
        ..config::Config::default()
    }
}

/// Plays one epoch after the other, with a restore between two; what is doubtful about them.
fn play_epochs(plan: &Plan, stage: &mut Stage) -> anyhow::Result<Vec<String>> {
    let (mut doubts, safety) = (Vec::new(), plan.steps.saturating_sub(WARM_UP_STEPS + LIVENESS_STEPS));
    let describe = |strike: &Strike| (strike.at_ms, strike.for_ms, strike.blow.script().cloned());
    for (number, epoch) in epochs(&plan.schedule, safety, describe).iter().enumerate() {
        doubts.extend(play(plan, number, epoch, stage)?);
        restore_all(stage, &store(), plan.seed, number)?;
        if let Some(bump) = epoch.restore
            && !replace_cluster(stage, number, bump)?
        {
            doubts.push("the run ended at a restore".to_owned());
            break;
        }
    }
    Ok(doubts)
}

/// All phases of an epoch; what is doubtful about them.
fn play(plan: &Plan, number: usize, epoch: &Epoch<Strike>, stage: &mut Stage) -> anyhow::Result<Vec<String>> {
    epoch.faults.iter().for_each(|it| strike::plan(stage, it));
    let seats = Arc::new(stage.seats());
    let client = |host| Ok((stage.standing(host).clone(), stage.client(host, STATUS_WITHIN)?));
    let clients = (0..stage.count()).map(client).collect::<anyhow::Result<Vec<_>>>()?;
    let leader = Arc::new(AtomicUsize::new(0));
    let recorder = Arc::clone(&stage.recorder);
    let (looking, traffic, scribes) = stage.as_clients(|| {
        let looking = fairlead_task::spawn(look(clients, Arc::clone(&recorder), Arc::clone(&leader)));
        let traffic = Traffic::start(&plan.crowds, number, plan.seed, REQUEST_WITHIN, &seats, &recorder, &stage.lull);
        Ok::<_, anyhow::Error>((looking, traffic?, Scribes::start(&recorder, &seats)?))
    })?;
    // Until there is a leader, nobody is served.
    stage.steps(WARM_UP_STEPS / 3)?;
    stage.record(&Event::Phase(Phase::WarmUp));
    stage.steps(WARM_UP_STEPS - WARM_UP_STEPS / 3)?;

    stage.record(&Event::Phase(Phase::Safety));
    let scripts = suffer(epoch, stage, &leader)?;

    stage.record(&Event::Phase(Phase::Heal));
    if !scripts.is_empty() {
        // A script that fails has recorded its fault as missed.
        stage.until_done(SCRIPTS_STEPS_MAX, join_all(scripts))?;
    }
    stage.record(&Event::Phase(Phase::Liveness));
    stage.steps(LIVENESS_STEPS + 2 * (plan.election_ms_max() - ELECTION_MS))?;
    let operator = Arc::clone(&stage.operator);
    stage.until_done(END_STEPS_MAX, async move {
        traffic.stop().await;
        operator.stop_clients().await;
    })?;
    stage.steps(DRAIN_STEPS)?;
    // The last word of each member is that of the end, when all are asked together.
    looking.abort();
    end(stage, scribes)
}

/// Carries out the faults of an epoch. Returns the operator's scripts, which may still run.
fn suffer(
    epoch: &Epoch<Strike>,
    stage: &mut Stage,
    leader: &AtomicUsize,
) -> anyhow::Result<Vec<JoinHandle<Result<(), String>>>> {
    let mut strikes = epoch.faults.iter().cloned().peekable();
    let (mut in_force, mut scripts) = (BTreeMap::new(), Vec::new());
    for now in epoch.span.clone() {
        while let Some(strike) = strikes.next_if(|strike| strike.at_ms <= now) {
            if let Some(operation) = strike.blow.script() {
                scripts.push(scripted::operate(stage, strike.number, operation.clone(), strike.for_ms));
                continue;
            }
            let force = strike::apply(stage, strike.clone(), leader.load(Ordering::Relaxed))?;
            in_force.insert((strike.at_ms + strike.for_ms, strike.number), force);
        }
        while let Some(over) = in_force.first_entry().filter(|first| first.key().0 <= now) {
            over.remove().undo(stage)?;
        }
        stage.step()?;
    }
    in_force.into_values().try_for_each(|force| force.undo(stage))?;
    Ok(scripts)
}

/// Everybody at the same index, the final reads, the hashes, the watches, the logs.
fn end(stage: &mut Stage, mut scribes: Scribes) -> anyhow::Result<Vec<String>> {
    stage.record(&Event::Phase(Phase::End));
    let mut doubts = Vec::new();
    let operator = Arc::clone(&stage.operator);
    stage.until_done(SCRIPTS_STEPS_MAX, async move { operator.audit().await })?;
    let voters = (0..stage.count()).filter(|host| stage.standing(*host).is_voter());
    let clients = voters.map(|host| Ok((host as u64 + 1, stage.client(host, ASK_WITHIN)?)));
    let clients = clients.collect::<anyhow::Result<Vec<_>>>()?;
    let (recorder, seats) = (Arc::clone(&stage.recorder), stage.seats());
    let within = Duration::from_secs(20);
    let ended = stage.until_done(END_STEPS_MAX, async move {
        let ask = || join_all(clients.iter().map(|(number, client)| async { (*number, client.status().await.ok()) }));
        let revision = converge_on(&recorder, within, LOOK_EVERY, ask).await;
        let mut session = Session::open(&recorder, &seats, 0, false, ASK_WITHIN)?;
        let everything = Range { key: "\0".to_owned(), end: Some("\0".to_owned()), ..Range::default() };
        let read = session.ask(Request::Range(everything)).await.ok().is_some();
        for (number, client) in &clients {
            // Not recorded, it is missed by the checker.
            let Ok(answer) = client.hash_kv(revision).await else { continue };
            let (compact_revision, hash) = (answer.compact_revision, answer.hash);
            recorder.record(&Event::HashKv(HashKv { member: *number, revision, compact_revision, hash }));
        }
        let late = scribes.reach(revision, Duration::from_secs(10)).await;
        scribes.stop().await;
        Ok::<_, fairlead_etcd_client::Error>((read, late))
    })?;
    let (read, late) = ended?;
    if !read {
        doubts.push("the final read failed".to_owned());
    }
    if !late.is_empty() {
        tracing::warn!(?late, "watches have not come to the end");
    }
    // What was committed last is marked so in the logs once they are idle.
    stage.steps(MARK_STEPS)?;
    stage.close()?;
    Ok(doubts)
}

/// Looks who leads and how far each member is, until it is dropped.
async fn look(clients: Vec<(Standing, Client)>, recorder: Arc<Recorder>, leader: Arc<AtomicUsize>) {
    let mut leading = (0, 0);
    for look in 0u32.. {
        let running: Vec<_> = (1..).zip(&clients).filter(|(_, (standing, _))| standing.should_run()).collect();
        let statuses = join_all(running.iter().map(|(_, (_, client))| client.status())).await;
        for ((number, _), status) in running.into_iter().zip(statuses) {
            let Ok(status) = status else { continue };
            if look.is_multiple_of(STATUS_EVERY) {
                recorder.status(number, &status);
            }
            if recorder.new_leader(number, &status, &mut leading) {
                leader.store(number as usize - 1, Ordering::Relaxed);
            }
        }
        sleep(LOOK_EVERY).await;
    }
}
