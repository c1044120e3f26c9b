//! Carries out a plan from the first process to the verdicts.

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::outcome::{is_logged, judge_history};
use super::target::Candidate;
use super::{Error, Plan, Ran, archive, finals, left, liveness, logs, restore, watcher};
use crate::cluster::process::{Cluster, Config, Network, State, Target};
use crate::fault::ledger::{Ledger, Process, Undo, undo_abandoned};
use crate::fault::{self, Firewall, Ground, Sickness, Spec};
use crate::history::archive::Listing;
use crate::history::external::External;
use crate::history::{Entry, Event, Header, MemberStep, Phase, SCHEMA};
use crate::nemesis::{Done, Nemesis, Planned, execute};
use crate::operate::{Epoch, epochs};
use crate::record::Recorder;
use crate::report::{self, Files};
use crate::traffic::etcd::{Scribes, Seat, Traffic};

/// How long an operation may be under way after the traffic was told to stop.
pub(super) const DRAIN: Duration = Duration::from_millis(300);

/// How long a member may take to end.
const END_WITHIN: Duration = Duration::from_secs(5);

/// How long traffic may take to come up to its floor, and how often that is looked at.
const SPEED_WITHIN: Duration = Duration::from_secs(30);
const SPEED_LOOK: Duration = Duration::from_millis(500);

/// How a run is done, beside its plan.
#[derive(Clone, Debug)]
pub struct Options {
    /// Where the history goes.
    pub history: PathBuf,
    /// Where undo ledgers are.
    pub ledgers: PathBuf,
    /// The command line, for the history.
    pub argv: Vec<String>,
    /// Keep the members' data and logs here.
    pub keep: Option<PathBuf>,
}

/// The plan in a history.
///
/// # Errors
/// When it cannot be read, or has none.
pub fn replay_plan(path: &Path) -> Result<Plan, Error> {
    let (history, _) = judge_history(path)?;
    if External::of(history.header()).is_some() {
        let what = format!("{} was recorded with --endpoints, so its faults cannot be replayed", path.display());
        return Err(Error::Precondition { what });
    }
    let plan = history.header().plan.clone().and_then(|plan| serde_json::from_value(plan).ok());
    plan.ok_or_else(|| Error::NoPlan { path: path.to_owned() })
}

/// Carries out a plan on a target.
///
/// # Errors
/// When it could not be carried out; a run that was carried out has a verdict, however bad.
pub async fn run(plan: &Plan, candidate: &Candidate, options: &Options) -> Result<Ran, Error> {
    run_with(plan, candidate, options, None).await
}

/// As [`run`]. With a `nemesis`, the plan does not say all that is done, so the history does not have it.
pub(crate) async fn run_with(
    plan: &Plan,
    candidate: &Candidate,
    options: &Options,
    nemesis: Option<&dyn Nemesis>,
) -> Result<Ran, Error> {
    let first_program = first_program(plan, candidate)?;
    let ground = set_up(plan, nemesis.is_none(), candidate, first_program, options).await?;
    let recorder = Arc::clone(&ground.recorder);
    let mut processes = HashSet::new();
    let doubts = play_epochs(plan, &ground, &mut processes, nemesis).await?;
    close(ground, &Vec::from_iter(processes), options).await?;
    recorder.finish()?;
    let (path, report) = (options.history.clone(), Files::beside(&options.history));
    let files = report.clone();
    // Seconds of pure work: not on a thread that serves sockets.
    let judging = fairlead_task::spawn_blocking(move || {
        let (history, judged) = judge_history(&path)?;
        let summary = report::write(&files, &path, &history, &judged)?;
        Ok::<_, Error>((is_logged(&history), judged, summary))
    });
    let (logged, judged, summary) = judging.await.map_err(Error::file(&options.history))??;
    Ok(Ran {
        scenario: plan.scenario.clone(),
        seed: plan.seed,
        history: options.history.clone(),
        report: Some(Box::new((report, summary))),
        counted: recorder.counted(),
        faults: plan.schedule.len() as u64,
        doubts,
        logged,
        judged,
    })
}

/// Opens the history and the ledger, and starts the members on `program`. Only the history of a replayable run has the whole plan.
pub(super) async fn set_up(
    plan: &Plan,
    is_replayable: bool,
    candidate: &Candidate,
    program: Target,
    options: &Options,
) -> Result<Arc<Ground>, Error> {
    undo_abandoned(&options.ledgers).map_err(Error::file(&options.ledgers))?;
    let recorder = Arc::new(recorder(plan, is_replayable, candidate, options)?);
    let ledger = Ledger::open(&options.ledgers).map_err(Error::file(&options.ledgers))?;
    let cluster = start(plan, program, options).await?;
    if options.keep.is_none() {
        ledger.enter(Undo::Folder(cluster.dir().to_owned())).map_err(Error::file(&options.ledgers))?;
    }
    let ground = Ground::new(cluster, recorder, ledger, candidate.program.clone(), plan)?;
    for number in 1..=plan.members as u64 {
        ground.recorder.member(number, MemberStep::Started);
        ground.recorder.member(number, MemberStep::Ready);
    }
    Ok(Arc::new(ground))
}

fn recorder(plan: &Plan, is_replayable: bool, candidate: &Candidate, options: &Options) -> Result<Recorder, Error> {
    let stored = match is_replayable {
        true => serde_json::to_value(plan).map_err(Error::file(&options.history))?,
        false => serde_json::json!({"scenario": plan.scenario}),
    };
    let header = Header {
        schema: SCHEMA,
        seed: plan.seed,
        target: candidate.name.clone(),
        version: candidate.description(),
        argv: options.argv.clone(),
        members: (1..=plan.members as u64).collect(),
        limits: plan.limits.clone(),
        plan: Some(stored),
    };
    if let Some(folder) = options.history.parent() {
        fs::create_dir_all(folder).map_err(Error::file(folder))?;
    }
    Ok(Recorder::create(&options.history, &header)?)
}

/// The program that the members start on; an error if the plan needs something that is missing.
fn first_program(plan: &Plan, candidate: &Candidate) -> Result<Target, Error> {
    let missing = |what: String| Err(Error::Precondition { what: format!("{}: {what}", plan.scenario) });
    if !candidate.is_ours() && plan.faults().any(|fault| matches!(fault, Spec::Backup { .. })) {
        return missing("only backups of fairlead can be compared with the history".to_owned());
    }
    if !candidate.is_ours() && plan.sicknesses().contains(&Sickness::StalledApply) {
        return missing("it depends on fairlead's threads".to_owned());
    }
    if plan.archive_points().is_some() && !candidate.can_archive() {
        return missing(format!("{} has no --archive-to", candidate.name));
    }
    let tool = restore::restore_tool(&candidate.program);
    for fault in plan.faults() {
        match (fault, &tool) {
            (Spec::Restore { .. }, None) => return missing("etcdutl or etcdctl has to be beside etcd".to_owned()),
            (Spec::Restore { bump: true }, Some(tool)) if tool.ends_with("etcdctl") => {
                return missing("--bump-revision needs etcdutl beside etcd".to_owned());
            }
            (Spec::DamagedFile { .. } | Spec::SlowSnapshot, _) if !candidate.is_ours() => {
                return missing("it depends on fairlead's files and log retention".to_owned());
            }
            (Spec::Firewall(Firewall::PreferredCutOff), _) if !candidate.is_ours() => {
                return missing(format!("{} has no --leader-priority", candidate.name));
            }
            _ => {}
        }
    }
    let Some(from) = plan.upgrade_from() else { return Ok(candidate.program.clone()) };
    if from.as_os_str().is_empty() {
        return missing("the binary to upgrade from is missing; give --upgrade-from PATH".to_owned());
    }
    match fs::canonicalize(from) {
        Err(error) => missing(format!("cannot upgrade from {}: {error}", from.display())),
        Ok(old) if fs::canonicalize(candidate.program.program()).is_ok_and(|new| new == old) => {
            missing(format!("cannot upgrade from {}: it is the target itself", from.display()))
        }
        Ok(old) => Ok(if candidate.is_ours() { Target::Fairlead(old) } else { Target::Etcd(old) }),
    }
}

async fn start(plan: &Plan, program: Target, options: &Options) -> Result<Cluster, Error> {
    let spares = plan.faults().map(Spec::spares).sum();
    let has_firewall = plan.faults().any(|fault| matches!(fault, Spec::Firewall(_)));
    let network = has_firewall.then(|| Network::create(plan.members + spares)).transpose();
    let network = network.map_err(|error| Error::Precondition { what: format!("{}: {error}", plan.scenario) })?;
    let mut config = Config::new(program);
    config.members = plan.members;
    config.args = plan.flags.clone();
    config.disk_mib = plan.disk_mib;
    config.dir = options.keep.clone();
    let archives = plan.archive_points().is_some();
    if plan.clocks || archives {
        // The members' clock files and their archive lie in the cluster's folder, which has to be known before.
        let dir = match &config.dir {
            Some(dir) => dir.clone(),
            None => tempfile::Builder::new()
                .prefix("fairlead-chaos-")
                .tempdir()
                .map(tempfile::TempDir::keep)
                .map_err(Error::file(&std::env::temp_dir()))?,
        };
        if plan.clocks {
            // The harness fills in `{name}` for each member.
            config.env = fault::clock_environment(&dir.join("{name}.clock")).unwrap_or_default();
        }
        if archives {
            fault::archive::create(&dir).map_err(Error::file(&dir))?;
            config.args.push(format!("--archive-to={}", fault::archive::location(&dir).display()));
        }
        config.dir = Some(dir);
    }
    match Cluster::start_in(network, config, spares).await {
        Err(error @ crate::cluster::process::Error::Disk { .. }) => {
            Err(Error::Precondition { what: error.to_string() })
        }
        other => Ok(other?),
    }
}

/// Plays one epoch after the other, with a restore between two; what is doubtful about them.
async fn play_epochs(
    plan: &Plan,
    ground: &Arc<Ground>,
    processes: &mut HashSet<Process>,
    nemesis: Option<&dyn Nemesis>,
) -> Result<Vec<String>, Error> {
    let mut doubts = Vec::new();
    let describe = |planned: &Planned| (planned.at_ms, planned.for_ms, Some(planned.fault.clone()));
    for (number, epoch) in epochs(&plan.schedule, plan.safety_ms, describe).iter().enumerate() {
        let mut playing = Playing::start(ground, plan)?;
        let played = playing.play(plan, number, epoch, nemesis).await;
        let listing = std::mem::take(&mut playing.listing);
        processes.extend(playing.end().await);
        doubts.extend(played?);
        if ground.logs.lock().unwrap_or_else(PoisonError::into_inner).is_some() || epoch.restore.is_some() {
            stop_members(ground).await?;
        }
        let log = record_logs(ground, &mut doubts);
        archive::restore_points(ground, plan, &listing, &log).await?;
        if let Some(bump) = epoch.restore
            && !restore::replace_cluster(ground, number, bump).await
        {
            doubt(&ground.recorder, &mut doubts, "the run ended at a restore".to_owned());
            break;
        }
    }
    // etcd reports a rollback with a panic.
    let may_panic = matches!(ground.program, Target::Etcd(_))
        && plan.faults().any(|it| matches!(it, Spec::Rollback | Spec::HiddenRollback));
    logs::scan(ground, plan.members, plan.may_end() || may_panic).map_err(Error::file(ground.cluster.dir()))?;
    Ok(doubts)
}

/// What goes on beside the schedule.
struct Playing {
    ground: Arc<Ground>,
    watcher: JoinHandle<()>,
    scribes: Option<Scribes>,
    seats: Arc<Vec<Seat>>,
    /// Every process that has been seen.
    processes: HashSet<Process>,
    /// What the archive holds at the end, if there is one.
    listing: Listing,
}

impl Playing {
    fn start(ground: &Arc<Ground>, plan: &Plan) -> Result<Playing, Error> {
        let seats = ground.proxied_seats();
        let mut playing = Playing {
            ground: Arc::clone(ground),
            watcher: fairlead_task::spawn(watcher::watch(Arc::clone(ground))),
            scribes: Some(Scribes::start_on((plan.first_key(), "\0"), &ground.recorder, &seats)?),
            seats: Arc::new(seats),
            processes: HashSet::new(),
            listing: Listing::default(),
        };
        playing.note_processes();
        Ok(playing)
    }

    /// Ends what goes on beside the schedule; every process that was seen.
    async fn end(self) -> Vec<Process> {
        self.watcher.abort();
        // Its clone of the ground goes with it; an error says that it was aborted.
        self.watcher.await.unwrap_or_default();
        if let Some(scribes) = self.scribes {
            scribes.stop().await;
        }
        self.processes.into_iter().collect()
    }

    fn note_processes(&mut self) {
        let pids = self.ground.cluster.members().iter().filter_map(|member| member.pid());
        self.processes.extend(pids.filter_map(Process::of));
    }

    /// All phases of an epoch; what is doubtful about them.
    async fn play(
        &mut self,
        plan: &Plan,
        number: usize,
        epoch: &Epoch<Planned>,
        nemesis: Option<&dyn Nemesis>,
    ) -> Result<Vec<String>, Error> {
        let ground = Arc::clone(&self.ground);
        let recorder = &ground.recorder;
        let timeout = Duration::from_millis(plan.request_ms);
        if let Some(neighbour) = plan.neighbour() {
            fault::neighbour::prepare(&ground, neighbour).await?;
        }
        let traffic = Traffic::start(&plan.crowds, number, plan.seed, timeout, &self.seats, recorder, &ground.lull)?;
        up_to_speed(recorder, plan.limits.rate_floor).await;
        recorder.phase(Phase::WarmUp);
        sleep(Duration::from_millis(plan.warm_up_ms)).await;

        recorder.phase(Phase::Safety);
        let until = Instant::now() + Duration::from_millis(epoch.span.end - epoch.span.start);
        let shifted = |planned: &Planned| Planned { at_ms: planned.at_ms - epoch.span.start, ..planned.clone() };
        let schedule: Vec<Planned> = epoch.faults.iter().map(shifted).collect();
        let Done { missed, stuck, .. } = match nemesis {
            Some(nemesis) => nemesis.execute(&ground, &schedule).await,
            None => execute(&ground, &schedule).await,
        };
        tokio::time::sleep_until(until).await;

        recorder.phase(Phase::Heal);
        let mut doubts = missed;
        // What could not be undone ends the run: what came after it would mean nothing.
        if stuck.is_empty() {
            self.heal().await?;
            liveness::observe(recorder, plan.liveness_ms, plan.limits.election_ms).await;
        } else {
            stuck.into_iter().for_each(|what| doubt(recorder, &mut doubts, format!("the harness is stuck: {what}")));
        }
        traffic.stop().await;
        ground.operator.stop_clients().await;
        sleep(DRAIN).await;

        recorder.phase(Phase::End);
        ground.operator.audit().await;
        let revision = finals::converge(&ground, Duration::from_millis(plan.limits.converge_ms)).await;
        if !finals::read_all(&ground, plan.first_key()).await? {
            doubt(recorder, &mut doubts, "a final read failed".to_owned());
        }
        finals::hashes(&ground, revision).await;
        if let Some(mut scribes) = self.scribes.take() {
            let late = scribes.reach(revision, Duration::from_millis(plan.limits.watch_ms)).await;
            if !late.is_empty() {
                tracing::warn!(?late, revision, "watches have not come to the end");
            }
            scribes.stop().await;
        }
        if plan.archive_points().is_some() {
            self.listing = archive::list(&ground, revision, Duration::from_millis(plan.limits.converge_ms)).await;
        }
        restore::restore_all(&ground, number).await?;
        self.note_processes();
        Ok(doubts)
    }

    /// Opens every link and starts whoever is down.
    async fn heal(&mut self) -> Result<(), Error> {
        self.ground.cluster.heal();
        self.ground.start_together(&self.ground.voters()).await?;
        self.note_processes();
        Ok(())
    }
}

/// Waits, within bounds, until clients have their connections and the members their leader.
async fn up_to_speed(recorder: &Recorder, rate_floor: u64) {
    let until = Instant::now() + SPEED_WITHIN;
    while Instant::now() < until {
        let before = recorder.counted().succeeded;
        sleep(SPEED_LOOK).await;
        let rate = (recorder.counted().succeeded - before) * 1_000 / SPEED_LOOK.as_millis() as u64;
        if rate >= rate_floor {
            return;
        }
    }
}

/// What the run proves less for, in the history too: who judges that later has to know.
pub(super) fn doubt(recorder: &Recorder, doubts: &mut Vec<String>, what: String) {
    recorder.record(&Event::Doubt(what.clone()));
    doubts.push(what);
}

/// Ends the members in order, if they can: a killed member's log does not say yet that its last entries are committed.
async fn stop_members(ground: &Ground) -> Result<(), Error> {
    for member in ground.cluster.members().iter().filter(|member| member.state() != State::Stopped) {
        if member.terminate(END_WITHIN).await.is_err() {
            member.kill().await?;
        }
    }
    Ok(())
}

/// Records and returns the committed logs of the epoch, if the run uses them.
fn record_logs(ground: &Ground, doubts: &mut Vec<String>) -> Vec<Entry> {
    for name in ground.voters() {
        if let Err(error) = ground.read_log(&name) {
            doubt(&ground.recorder, doubts, format!("the log of {name}: {error}"));
        }
    }
    for member in ground.cluster.members().iter().filter(|member| !ground.standing(member.name()).is_voter()) {
        // It may never have had a log. Its data is moved, so that no later epoch takes this log for its own.
        ground.read_log(member.name()).ok();
        fs::rename(member.data_dir(), member.data_dir().with_extension("removed")).ok();
    }
    let logs = ground.logs.lock().unwrap_or_else(PoisonError::into_inner).as_mut().map(std::mem::take);
    let entries = logs.unwrap_or_default().into_entries().unwrap_or_else(|error| {
        doubt(&ground.recorder, doubts, format!("the members' logs: {error}"));
        Vec::new()
    });
    entries.iter().for_each(|entry| ground.recorder.record(&Event::Entry(entry.clone())));
    entries
}

/// Ends the members that still run, closes the ledger, and checks that nothing is left, of `processes` either.
pub(super) async fn close(ground: Arc<Ground>, processes: &[Process], options: &Options) -> Result<(), Error> {
    let Some(Ground { cluster, ledger, .. }) = Arc::into_inner(ground) else {
        return Err(Error::Left { left: vec!["a task of the run".to_owned()] });
    };
    let dir = cluster.dir().to_owned();
    cluster.shutdown().await?;
    ledger.close().map_err(Error::file(&options.ledgers))?;
    let left = left::left(processes, &dir, options.keep.is_some());
    if left.is_empty() { Ok(()) } else { Err(Error::Left { left }) }
}
