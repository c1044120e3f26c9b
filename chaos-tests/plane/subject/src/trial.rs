//! One run of the workload on a new cluster, with at most one perturbation.
//!
//! After each step that changes something, the run waits until the cluster has settled. A perturbed run also waits until its
//! state equals the fault-free one, so a subject that is merely slow passes, and the next step starts from a known state.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fairlead_plane_history::Header;
use fairlead_plane_proxy::{Action, Injected, Rule};
use fairlead_plane_run::{Cluster, Layout, Options};
use fairlead_task::SpawnBoxed as _;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::compare::{Checkpoints, Expected};
use crate::explain::{self, Failure, Symptom};
use crate::perturbation::Fault;
use crate::process::Process;
use crate::session::Settings;
use crate::state::{self, State};
use crate::steps::{self, Steps};
use crate::traffic::{SUBJECT, Traffic, Write};
use crate::workload::{Step, Workload};
use crate::{Error, locked};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// What a completed run did.
#[derive(Debug, Default)]
pub(crate) struct Trace {
    pub(crate) checkpoints: Checkpoints,
    pub(crate) writes: Vec<Write>,
    /// The resources of which the subject received events, by step.
    pub(crate) events: BTreeSet<(usize, String)>,
    /// The resource that each step changed.
    pub(crate) resources: BTreeMap<usize, String>,
    /// The steps whose deletion waited for a finalizer or a grace period.
    pub(crate) pending_deletions: BTreeSet<usize>,
    /// Whether the subject avoided a stale cache by reading consistently.
    pub(crate) is_immune: bool,
}

/// Why a run ended early.
pub(crate) enum Stop {
    Failed(Box<Failure>),
    /// The point for the perturbation never came.
    NotExercised,
    Error(Error),
}

impl<E: Into<Error>> From<E> for Stop {
    fn from(error: E) -> Stop {
        Stop::Error(error.into())
    }
}

struct Trial<'a> {
    settings: &'a Settings,
    workload: &'a Workload,
    perturbed: Option<(&'a Fault, &'a Expected)>,
    cluster: &'a Cluster,
    kubeconfig: PathBuf,
    log: PathBuf,
    state: Arc<Mutex<State>>,
    traffic: Arc<Mutex<Traffic>>,
    steps: Steps,
    subject: Option<Process>,
    /// The last step that changed something.
    step: usize,
    last_action: Instant,
    rule: Option<Injected>,
    /// The number of writes before the perturbation, once it has begun.
    writes_before: Option<usize>,
    stale_view: Vec<String>,
    trace: Trace,
}

/// The log of the subject in a run's directory.
pub(crate) fn log_path(directory: &Path) -> PathBuf {
    directory.join("subject.log")
}

/// Runs the workload, leaving the history and the subject's log in `directory`.
pub(crate) async fn run(
    settings: &Settings,
    directory: &Path,
    perturbed: Option<(&Fault, &Expected)>,
) -> Result<Trace, Stop> {
    let (workload, log) = (&settings.workload, log_path(directory));
    std::fs::create_dir_all(directory)
        .and_then(|()| std::fs::write(&log, ""))
        .map_err(|error| Error::Precondition(format!("cannot write to {}: {error}", directory.display())))?;
    let disabled: String = workload.disable_controllers.iter().map(|name| format!("-{name},")).collect();
    let layout = Layout {
        members: 1,
        apiservers: 1,
        controllers: 1,
        schedulers: workload.nodes.min(1),
        nodes: workload.nodes,
        controller_flags: vec![format!("--controllers={disabled}*")],
        // Nothing here is about elections or lost nodes, so no load may cause either.
        timing: fairlead_plane_run::Timing {
            lease_duration_ms: 120_000,
            renew_deadline_ms: 100_000,
            retry_period_ms: 5_000,
            node_grace_ms: 600_000,
            ..Default::default()
        },
        ..Layout::default()
    };
    let history = directory.join("history.plane.jsonl");
    let options = Options { history, ledgers: settings.ledgers.clone(), ..Options::default() };
    let cluster = Cluster::start(&layout, &settings.target, &options, Header::new("controller", 0)).await?;

    let (state, traffic) = (Arc::new(Mutex::new(State::new(&workload.ignore))), Arc::new(Mutex::new(Traffic::new())));
    let (mut tasks, tapped) = (JoinSet::new(), traffic.clone());
    tasks.spawn_boxed(state::follow(cluster.store_client().clone(), state.clone()));
    cluster.proxy().tap(move |event| locked(&tapped).observe(event));
    let trial = Trial {
        settings,
        workload,
        perturbed,
        cluster: &cluster,
        kubeconfig: cluster.kubeconfig(SUBJECT).await?,
        log,
        state,
        traffic,
        steps: Steps::new(cluster.admin().clone()),
        subject: None,
        step: 0,
        last_action: Instant::now(),
        rule: None,
        writes_before: None,
        stale_view: Vec::new(),
        trace: Trace::default(),
    };
    let result = trial.play().await;
    tasks.shutdown().await;
    let stopped = cluster.stop().await;
    let trace = result?;
    stopped?;
    Ok(trace)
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

    async fn play(mut self) -> Result<Trace, Stop> {
        let workload = self.workload;
        for object in &workload.setup {
            let step = Step::Apply(object.clone());
            self.steps.change(&step, &self.state).await.map_err(during(format!("setup ({step})")))?;
        }
        // A subject may expect its CRDs to be served when it starts.
        for step in &workload.steps {
            self.steps.resource(step).await.map_err(during(step.to_string()))?;
        }
        self.begin_step(0);
        self.restart()?;
        for (number, step) in workload.numbered() {
            let is_hidden = matches!(self.fault(), Some(Fault::Unobserved { first, last, .. }) if (first + 1..=*last).contains(&number));
            match step {
                Step::Wait(..) if is_hidden => {}
                Step::Wait(selection, condition) => {
                    let unmet = |trial: &Self| steps::unmet(&locked(&trial.state), selection, condition);
                    self.until(|trial| unmet(trial).map(|why| Symptom::Unmet(number, why))).await?;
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
        self.finish_fault().await?;
        let mut traffic = locked(&self.traffic);
        Ok(Trace { writes: std::mem::take(&mut traffic.writes), events: traffic.events.clone(), ..self.trace })
    }

    async fn change(&mut self, number: usize, step: &Step) -> Result<(), Stop> {
        let failed = during(self.workload.describe(number));
        self.begin_step(number);
        self.trace.resources.insert(number, self.steps.resource(step).await.map_err(&failed)?);
        if self.steps.change(step, &self.state).await.map_err(&failed)? {
            self.trace.pending_deletions.insert(number);
        }
        self.catch_up().await?;
        self.last_action = Instant::now();
        if matches!(self.fault(), Some(Fault::Unobserved { last, .. }) if *last == number)
            && let Some(rule) = self.rule.take()
        {
            tokio::time::timeout(self.workload.timeout, rule.triggered()).await.map_err(|_| Stop::NotExercised)?;
            rule.discard();
        }
        Ok(())
    }

    /// Waits until the state includes all that has been written.
    async fn catch_up(&mut self) -> Result<(), Stop> {
        let revision = self.cluster.revision().await?;
        while locked(&self.state).revision < revision {
            self.check_state()?;
            sleep(POLL_INTERVAL / 10).await;
        }
        Ok(())
    }

    fn check_state(&self) -> Result<(), Error> {
        locked(&self.state).failure.clone().map_or(Ok(()), |failure| Err(Error::Inconclusive(failure)))
    }

    /// Injects the rule that starts with this step, if any.
    fn begin_step(&mut self, number: usize) {
        (self.step, locked(&self.traffic).step) = (number, number);
        let rule = match self.fault() {
            Some(Fault::Crash(class, nth)) if class.step == number => {
                let rule = Rule::new(Action::HangAfterEffect).verbs(&[class.verb]).resource(&class.resource);
                rule.subresource(&class.subresource).skip(nth - 1).limit(1)
            }
            Some(Fault::Unobserved { resource, first, .. }) if *first == number => {
                self.begin_fault();
                Rule::new(Action::WithholdEvents).resource(resource)
            }
            Some(Fault::Lag(resource)) if number == 0 => {
                self.begin_fault();
                Rule::new(Action::DelayEvents(self.workload.settle / 2)).resource(resource)
            }
            _ => return,
        };
        self.rule = Some(self.cluster.proxy().inject(rule.client(SUBJECT)));
    }

    fn begin_fault(&mut self) {
        self.writes_before = Some(locked(&self.traffic).writes.len());
    }

    /// Applies a stale cache, which comes after the last step, and makes sure that a lag had an effect.
    async fn finish_fault(&mut self) -> Result<(), Stop> {
        let (class, nth) = match self.fault() {
            Some(Fault::Stale(class, nth)) => (class, *nth),
            Some(Fault::Lag(_)) if self.rule.as_ref().is_none_or(|rule| rule.effects() == 0) => {
                return Err(Stop::NotExercised);
            }
            _ => return Ok(()),
        };
        let (write, watched) = {
            let traffic = locked(&self.traffic);
            let write = traffic.writes.iter().find(|write| write.class == *class && write.nth == nth).cloned();
            (write, traffic.events.iter().map(|(_, resource)| resource.clone()).collect())
        };
        let revision = write.ok_or(Stop::NotExercised)?.known_revision;
        self.stale_view = explain::stale_view(&locked(&self.state), revision, &watched);
        self.subject = None;
        self.begin_fault();
        let rule = self
            .cluster
            .proxy()
            .inject(Rule::new(Action::StaleCache { revision }).client(SUBJECT).except_resource("leases"));
        self.restart()?;
        // A wrapper may call the API long before the controller itself fills its caches.
        let has_read = |trial: &Self| locked(&trial.traffic).has_listed(&watched);
        let give_up = Instant::now() + self.workload.timeout.saturating_sub(POLL_INTERVAL);
        self.until(|trial| (!has_read(trial) && Instant::now() < give_up).then_some(Symptom::Silent)).await?;
        self.until(|trial| trial.unsettled()).await?;
        if !has_read(self) {
            return Err(Stop::NotExercised);
        }
        self.trace.is_immune = rule.effects() == 0;
        rule.release();
        self.last_action = Instant::now();
        self.checkpoint().await
    }

    /// Kills the subject if it runs, and starts it.
    fn restart(&mut self) -> Result<(), Error> {
        self.subject = None;
        locked(&self.traffic).restart();
        let started = Process::start(&self.settings.command, &self.kubeconfig, &self.log);
        self.subject =
            Some(started.map_err(|error| Error::Precondition(format!("cannot start the subject: {error}")))?);
        self.last_action = Instant::now();
        Ok(())
    }

    /// Why the cluster does not count as settled.
    fn unsettled(&self) -> Option<Symptom> {
        let ((changed_at, key), traffic) = (locked(&self.state).last_change.clone(), locked(&self.traffic));
        if !traffic.is_working() {
            return Some(Symptom::Silent);
        }
        let last = changed_at.max(traffic.last_new_read).max(self.last_action);
        (last.elapsed() < self.workload.settle).then_some(Symptom::Restless(key))
    }

    fn differences(&self) -> Vec<crate::compare::Difference> {
        let Some((fault, expected)) = self.perturbed else { return Vec::new() };
        let may_skip = matches!(fault, Fault::Unobserved { first, last, .. } if first != last);
        expected.differences(self.step, &locked(&self.state).snapshot(), may_skip)
    }

    async fn checkpoint(&mut self) -> Result<(), Stop> {
        let differs = |trial: &Self| (!trial.differences().is_empty()).then_some(Symptom::Differs);
        self.until(|trial| trial.unsettled().or_else(|| differs(trial))).await?;
        if matches!(self.fault(), Some(Fault::Crash(..))) && self.rule.is_some() {
            return Err(Stop::NotExercised);
        }
        self.trace.checkpoints.insert(self.step, locked(&self.state).snapshot());
        Ok(())
    }

    /// Polls until there is no `obstacle`, crashing the subject when its moment comes.
    async fn until(&mut self, obstacle: impl Fn(&Self) -> Option<Symptom>) -> Result<(), Stop> {
        let mut deadline = Instant::now() + self.workload.timeout;
        loop {
            let crash = self.rule.as_ref().filter(|_| matches!(self.fault(), Some(Fault::Crash(..))));
            if let Some(rule) = crash
                && tokio::time::timeout(POLL_INTERVAL, rule.triggered()).await.is_ok()
            {
                self.restart()?;
                self.rule = None;
                self.begin_fault();
                deadline = Instant::now() + self.workload.timeout;
            } else if crash.is_none() {
                sleep(POLL_INTERVAL).await;
            }
            self.check_state()?;
            if let Some(status) = self.exit_status() {
                return Err(self.fail(Symptom::Exited(status)));
            }
            let Some(symptom) = obstacle(self) else { return Ok(()) };
            let is_exceeded =
                |(_, expected): (_, &Expected)| expected.is_exceeded(self.step, locked(&self.state).counts());
            if self.unsettled().is_none() && self.perturbed.is_some_and(is_exceeded) {
                return Err(self.fail(Symptom::Differs));
            }
            if Instant::now() > deadline {
                return Err(self.fail(if locked(&self.traffic).is_working() { symptom } else { Symptom::Silent }));
            }
        }
    }

    fn exit_status(&mut self) -> Option<ExitStatus> {
        self.subject.as_mut()?.exit_status()
    }

    fn fail(&self, symptom: Symptom) -> Stop {
        let writes = self.writes_before.map(|before| locked(&self.traffic).writes[before..].to_vec());
        let (differences, stale_view) = (self.differences(), self.stale_view.clone());
        Stop::Failed(Box::new(Failure { symptom, step: self.step, differences, writes, stale_view }))
    }
}
