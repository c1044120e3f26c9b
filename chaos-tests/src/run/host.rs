//! A store that another run builds on: its members, its faults and its history, while other programs write to it too.
//!
//! The history has only the plan's own clients. The revisions of other programs are gaps in it, so the members' logs are left out.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use fairlead_task::SpawnBoxed as _;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::run_plan::{DRAIN, close, doubt, set_up};
use super::target::Candidate;
use super::{Error, Options, Plan, finals, liveness, logs, restore, watcher};
use crate::cluster::process::Cluster;
use crate::fault::ledger::Process;
use crate::fault::{Ground, MEASURED_MS};
use crate::history::{Phase, Put, Range, Request};
use crate::nemesis::{Planned, execute};
use crate::record::Recorder;
use crate::traffic::etcd::{Kind, Scribes, Traffic};

/// The keys of the clients that a host can have. Kubernetes' keys start with a slash, or are `compact_rev_key`.
const OWN_KEYS: (&str, &str) = ("l", "v");

/// A running store. Dropping it kills the members.
pub struct Host {
    /// `None` once the history is complete.
    traffic: Mutex<Option<(Traffic, Scribes)>>,
    watcher: Mutex<JoinSet<()>>,
    ground: Arc<Ground>,
    plan: Plan,
    options: Options,
}

impl Host {
    /// Starts the plan's members and clients. Its schedule is left to [`Host::inject`].
    ///
    /// # Errors
    /// When the cluster or its history cannot be set up, or the plan has clients that would see other programs' keys.
    pub async fn start(plan: &Plan, candidate: &Candidate, options: &Options) -> Result<Host, Error> {
        let keeps_to_itself = |kind| matches!(kind, Kind::Register | Kind::Append | Kind::Unique);
        if let Some(crowd) = plan.crowds.iter().find(|crowd| !keeps_to_itself(crowd.kind)) {
            return Err(Error::Precondition { what: format!("{:?} clients cannot share a store", crowd.kind) });
        }
        // The plan lacks the faults and the other programs, so it must not be replayed.
        let ground = set_up(plan, false, candidate, candidate.program.clone(), options).await?;
        *ground.logs.lock().unwrap_or_else(PoisonError::into_inner) = None;
        let mut watcher = JoinSet::new();
        watcher.spawn_boxed(watcher::watch(Arc::clone(&ground)));
        let seats = Arc::new(ground.proxied_seats());
        let timeout = Duration::from_millis(plan.request_ms);
        let scribes = Scribes::start_on(OWN_KEYS, &ground.recorder, &seats)?;
        let traffic = Traffic::start(&plan.crowds, 0, plan.seed, timeout, &seats, &ground.recorder, &ground.lull)?;
        ground.recorder.phase(Phase::WarmUp);
        let (plan, options) = (plan.clone(), options.clone());
        Ok(Host { traffic: Mutex::new(Some((traffic, scribes))), watcher: Mutex::new(watcher), ground, plan, options })
    }

    /// The members.
    pub fn cluster(&self) -> &Cluster {
        &self.ground.cluster
    }

    /// The recorder, whose clock runs on after the history is complete.
    pub fn recorder(&self) -> &Arc<Recorder> {
        &self.ground.recorder
    }

    /// Applies a fault after its `at_ms`, witnesses it and undoes it. Returns the milliseconds that a slow sync or a round trip really took.
    ///
    /// # Errors
    /// Why it had no effect, or could not be undone.
    pub async fn inject(&self, planned: &Planned) -> Result<Option<u64>, String> {
        let done = execute(&self.ground, std::slice::from_ref(planned)).await;
        let measured = done.figures.get(MEASURED_MS).map(|ms| ms.unsigned_abs());
        done.stuck.into_iter().chain(done.missed).next().map_or(Ok(measured), Err)
    }

    /// Completes the history with the liveness phase, final reads and hashes. The members run on. A second call does nothing.
    ///
    /// # Errors
    /// When a member cannot be started, or the history cannot be written.
    pub async fn conclude(&self) -> Result<(), Error> {
        let Some((traffic, mut scribes)) = self.traffic.lock().unwrap_or_else(PoisonError::into_inner).take() else {
            return Ok(());
        };
        let (ground, recorder) = (&self.ground, self.recorder());
        recorder.phase(Phase::Heal);
        ground.start_together(&ground.voters()).await?;
        // Without clients there is no progress to wait for.
        if !self.plan.crowds.is_empty() {
            liveness::observe(recorder, self.plan.liveness_ms, self.plan.limits.election_ms).await;
        }
        traffic.stop().await;
        // The store's latest revision may be another program's, which the scribes do not see.
        let mut session = ground.session(0)?;
        let (deadline, mut last) = (Instant::now() + Duration::from_millis(self.plan.limits.converge_ms), None);
        while last.is_none() && Instant::now() < deadline {
            let put = Put { key: "last".to_owned(), value: recorder.now().to_string(), ..Put::default() };
            last = session.ask(Request::Put(put)).await.revision();
            sleep(DRAIN).await;
        }
        recorder.phase(Phase::End);
        let revision = finals::converge(ground, Duration::from_millis(self.plan.limits.converge_ms)).await;
        let own = Range { key: OWN_KEYS.0.to_owned(), end: Some(OWN_KEYS.1.to_owned()), ..Range::default() };
        let (deadline, mut is_read) = (Instant::now() + Duration::from_millis(self.plan.limits.converge_ms), false);
        while !is_read && Instant::now() < deadline {
            is_read = session.ask(Request::Range(own.clone())).await.ok().is_some();
            sleep(DRAIN).await;
        }
        if !is_read || last.is_none() {
            doubt(recorder, &mut Vec::new(), "the last write or the final read failed".to_owned());
        }
        scribes.reach(last.unwrap_or(0), Duration::from_millis(self.plan.limits.watch_ms)).await;
        scribes.stop().await;
        finals::hashes(ground, revision).await;
        logs::scan(ground, self.plan.members, self.plan.may_end()).map_err(Error::file(ground.cluster.dir()))?;
        Ok(recorder.finish()?)
    }

    /// Kills the members, and starts them from a backup. `bump` is the value of `--bump-revision`, or 0. The history has to be
    /// complete.
    ///
    /// # Errors
    /// What failed.
    pub async fn restore(&self, backup: &Path, bump: u64) -> Result<(), String> {
        let members = Vec::from_iter(self.cluster().members());
        for member in &members {
            self.ground.kill(member.name()).await.map_err(|error| error.to_string())?;
        }
        restore::restore_members(&self.ground, &members, backup, "restored", bump).await
    }

    /// Completes the history, stops the members, and checks that nothing is left.
    ///
    /// # Errors
    /// As [`Host::conclude`], or when something is left behind.
    pub async fn stop(self) -> Result<(), Error> {
        self.conclude().await?;
        let Host { watcher, ground, options, .. } = self;
        watcher.into_inner().unwrap_or_else(PoisonError::into_inner).shutdown().await;
        let processes: Vec<Process> = ground.cluster.members().iter().filter_map(|it| Process::of(it.pid()?)).collect();
        close(ground, &processes, &options).await
    }
}
