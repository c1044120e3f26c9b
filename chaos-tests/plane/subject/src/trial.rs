//! One run of the workload on a new cluster, with at most one perturbation.
//!
//! After each step that changes something, the run waits until the cluster has settled. A perturbed run also waits until its
//! state equals the fault-free one, so a subject that is merely slow passes, and the next step starts from a known state.

mod inject;
mod lifecycle;
mod stale;
mod wait;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use fairlead_plane_history::{Header, lock};
use fairlead_plane_run::{Cluster, Layout, Options};
use fairlead_task::SpawnBoxed as _;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::compare::{Checkpoints, Expected};
use crate::effect::{Effect, effects};
use crate::environment::Environment;
use crate::explain::{Failure, Staleness, Symptom};
use crate::perturbation::Fault;
use crate::process::Process;
use crate::report::Lane;
use crate::session::Settings;
use crate::state::{self, State};
use crate::steps::{self, Steps};
use crate::traffic::{Rejection, RequestClass, Traffic, Write};
use crate::workload::{Step, Workload};
use crate::{Error, project};

/// What a run did.
#[derive(Debug, Default)]
pub(crate) struct Trace {
    pub(crate) checkpoints: Checkpoints,
    pub(crate) writes: Vec<Write>,
    pub(crate) reads: BTreeSet<RequestClass>,
    pub(crate) rejections: Vec<Rejection>,
    pub(crate) effects: Vec<Effect>,
    /// What the harness did.
    pub(crate) notes: Vec<(Instant, Lane, String)>,
    /// The resources of which the subject received events, by step.
    pub(crate) events: BTreeSet<(usize, String)>,
    /// The store's revision before each step that changes something.
    pub(crate) revisions: BTreeMap<usize, u64>,
    /// The resource that each step changed.
    pub(crate) resources: BTreeMap<usize, String>,
    /// The steps whose deletion waited for a finalizer or a grace period.
    pub(crate) pending_deletions: BTreeSet<usize>,
    /// The store's revision at the start of the step or round in which the perturbation took effect.
    pub(crate) perturbed_since: Option<u64>,
    pub(crate) staleness: Staleness,
    /// Whether the subject avoided a stale cache by reading consistently.
    pub(crate) is_immune: bool,
}

impl Trace {
    /// The changes from a step to the next.
    pub(crate) fn effects_of(&self, step: usize) -> impl Iterator<Item = &Effect> {
        let start = |step| self.revisions.range(step..).next().map_or(u64::MAX, |(_, revision)| revision + 1);
        let revisions = start(step)..start(step + 1);
        self.effects.iter().filter(move |effect| revisions.contains(&effect.change.version.revision))
    }
}

/// Why a run ended early.
pub(crate) enum Stop {
    Failed(Box<Failure>),
    /// The point for the perturbation never came. The subject made this many writes of its class.
    NotExercised(u64),
    Error(Error),
}

impl<E: Into<Error>> From<E> for Stop {
    fn from(error: E) -> Stop {
        Stop::Error(error.into())
    }
}

struct Trial<'a> {
    workload: &'a Workload,
    perturbed: Option<(&'a Fault, &'a Expected)>,
    cluster: &'a Cluster,
    environment: Environment,
    log: PathBuf,
    state: Arc<Mutex<State>>,
    traffic: Arc<Mutex<Traffic>>,
    steps: Steps,
    subject: Option<Process>,
    serves_webhooks: bool,
    /// The last step that changed something.
    step: usize,
    clock: wait::Clock,
    injection: inject::Injection,
    trace: &'a mut Trace,
}

/// The log of the subject in a run's directory.
pub(crate) fn log_path(directory: &Path) -> PathBuf {
    directory.join("subject.log")
}

fn layout(workload: &Workload) -> Layout {
    let disabled: String = workload.disable_controllers.iter().map(|name| format!("-{name},")).collect();
    let mut controller_flags = vec![format!("--controllers={disabled}*")];
    if !project::custom_resources(&workload.setup).is_empty() {
        // The manager is restarted after the setup.
        controller_flags.push("--leader-elect=false".to_owned());
    }
    Layout {
        members: 1,
        apiservers: 1,
        controllers: 1,
        schedulers: workload.nodes.min(1),
        nodes: workload.nodes,
        controller_flags,
        // Nothing here is about elections or lost nodes, so no load may cause either.
        timing: fairlead_plane_run::Timing {
            lease_duration_ms: 120_000,
            renew_deadline_ms: 100_000,
            retry_period_ms: 5_000,
            node_grace_ms: 600_000,
            ..Default::default()
        },
        ..Layout::default()
    }
}

/// Runs the workload, leaving the history and the subject's log in `directory`. `trace` is filled even if the run fails.
pub(crate) async fn run(
    settings: &Settings,
    directory: &Path,
    job: usize,
    perturbed: Option<(&Fault, &Expected)>,
    trace: &mut Trace,
) -> Result<(), Stop> {
    let (workload, log) = (&settings.workload, log_path(directory));
    std::fs::create_dir_all(directory)
        .and_then(|()| std::fs::write(&log, ""))
        .map_err(|error| Error::Precondition(format!("cannot write to {}: {error}", directory.display())))?;
    let environment = Environment::new(&settings.command, job)?;
    let history = directory.join("history.plane.jsonl");
    let options = Options { history, ledgers: settings.ledgers.clone(), ..Options::default() };
    let cluster = Cluster::start(&layout(workload), &settings.target, &options, Header::new("controller", 0)).await?;

    let (state, traffic) = (Arc::new(Mutex::new(State::new(&workload.ignore))), Arc::<Mutex<Traffic>>::default());
    let (mut tasks, tapped) = (JoinSet::new(), traffic.clone());
    tasks.spawn_boxed(state::follow(cluster.store_client().clone(), state.clone()));
    cluster.proxy().tap(move |event| lock(&tapped).observe(event));
    let mut trial = Trial {
        workload,
        perturbed,
        cluster: &cluster,
        environment,
        log,
        state,
        traffic,
        steps: Steps::new(cluster.admin().clone()),
        subject: None,
        serves_webhooks: false,
        step: 0,
        clock: wait::Clock::default(),
        injection: inject::Injection::default(),
        trace,
    };
    let result = trial.play().await;
    trial.kill_subject().await;
    trial.complete_trace();
    tasks.shutdown().await;
    let stopped = cluster.stop().await;
    result?;
    Ok(stopped?)
}

/// Says in which step an error occurred.
fn during(place: String) -> impl Fn(Error) -> Error {
    move |error| match error {
        Error::Usage(problem) => Error::Usage(format!("workload: {place}: {problem}")),
        other => Error::Inconclusive(format!("{place}: {other}")),
    }
}

impl<'a> Trial<'a> {
    fn fault(&self) -> Option<&'a Fault> {
        self.perturbed.map(|(fault, _)| fault)
    }

    fn note(&mut self, lane: Lane, text: impl Into<String>) {
        self.trace.notes.push((Instant::now(), lane, text.into()));
    }

    async fn play(&mut self) -> Result<(), Stop> {
        let workload = self.workload;
        self.set_up().await?;
        self.begin_step(0);
        self.restart().await?;
        for (number, step) in workload.numbered() {
            let is_hidden = matches!(self.fault(), Some(Fault::Unobserved { first, last, .. }) if (first + 1..=*last).contains(&number));
            match step {
                Step::Wait(..) if is_hidden => {}
                Step::Wait(selection, condition) => {
                    let unmet = |trial: &Self| steps::unmet(&lock(&trial.state), selection, condition);
                    self.until(&|trial| unmet(trial).map(|why| Symptom::Unmet(number, why))).await?;
                    self.note(Lane::Workload, format!("{} is met", workload.describe(number)));
                }
                _ => {
                    if !is_hidden {
                        self.checkpoint().await?;
                    }
                    self.change(number, step).await?;
                }
            }
        }
        self.checkpoint().await?;
        match self.fault() {
            Some(Fault::Stale(class, nth)) => self.try_stale_caches(class, *nth).await,
            Some(_) if self.trace.perturbed_since.is_none() => Err(Stop::NotExercised(0)),
            _ => Ok(()),
        }
    }

    async fn change(&mut self, number: usize, step: &Step) -> Result<(), Stop> {
        let failed = during(self.workload.describe(number));
        self.note(Lane::Workload, self.workload.describe(number));
        self.begin_step(number);
        self.trace.resources.insert(number, self.steps.resource(step).await.map_err(&failed)?);
        if self.steps.change(step, &self.state).await.map_err(&failed)? {
            self.trace.pending_deletions.insert(number);
        }
        self.catch_up().await?;
        self.clock.restart();
        self.end_step(number).await
    }

    async fn checkpoint(&mut self) -> Result<(), Stop> {
        let differs = |trial: &Self| trial.clock.differs().then_some(Symptom::Differs);
        self.until(&|trial| trial.unsettled().or_else(|| differs(trial))).await?;
        self.check_exercised()?;
        if self.perturbed.is_none() {
            let snapshot = self.snapshot();
            self.trace.checkpoints.insert(self.step, snapshot);
        }
        Ok(())
    }

    fn complete_trace(self) {
        let (state, mut traffic) = (lock(&self.state), lock(&self.traffic));
        self.trace.effects = effects(&state, &traffic);
        self.trace.staleness.has_rejected_streams = traffic.has_rejected_streams();
        let Traffic { mut writes, reads, rejections, events, .. } = std::mem::take(&mut *traffic);
        // The update that removes the last finalizer returns the version before it.
        let mut last_versions = state.last_terminating_versions();
        writes.iter_mut().rev().for_each(|write| write.has_effect |= last_versions.remove(&write.revision));
        (self.trace.writes, self.trace.reads) = (writes, reads);
        (self.trace.rejections, self.trace.events) = (rejections, events);
    }
}
