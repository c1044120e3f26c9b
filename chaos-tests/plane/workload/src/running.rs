//! Starts, paces and stops the clients of some workloads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fairlead_api::status::Reason;
use fairlead_client::chance::Chance;
use fairlead_client::rest::{self, Client, Options, Pipe};
use fairlead_errors::chain;
use fairlead_plane_history::{Event, Process, ProcessInfo, ProcessStep, Recorder, Role};
use fairlead_task::SpawnBoxed as _;
use fairlead_typed::apps_v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use fairlead_typed::core_v1::Namespace;
use futures::future::{join_all, try_join_all};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::actor::{Actor, Me};
use crate::apps::Changer;
use crate::{ASIDE, Error, Kind, NAMESPACE, Workload};
use crate::{batch, bulk, config_maps, elector, garbage, informer, nodes, plan, scheduling, widgets};

/// The cluster has converged after this many successful checks in a row.
const CONVERGED_CHECKS: u32 = 3;
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a request may take. A probe waits longer, so that a stall is not hidden by its next request.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(5);
const PROBE_TIME_MAX: Duration = Duration::from_secs(15);

/// How long a client's first step is repeated, and how often.
const INSIST_TIME_MAX: Duration = Duration::from_secs(30);
const INSIST_PAUSE: Duration = Duration::from_millis(200);

/// Where workloads run.
pub struct Context {
    /// The run's history.
    pub recorder: Arc<Recorder>,
    /// Decides every choice of every client.
    pub seed: u64,
    /// The names of the nodes.
    pub nodes: Vec<String>,
    /// How each of [`crate::client_names`] reaches the apiservers, with all rights.
    pub configs: BTreeMap<String, rest::Config>,
}

/// What differs from a run of small ConfigMaps on a cluster of the suite's own.
#[derive(Default)]
pub struct Environment {
    /// Whether the nodes run real containers.
    pub has_containers: bool,
    /// What writers, listers, watchers and informers work on.
    pub objects: Objects,
    /// An existing namespace for those clients, and for probes and electors.
    pub namespace: Option<String>,
    /// Connections in place of [`Context::configs`], by client.
    pub pipes: BTreeMap<String, Pipe>,
}

/// The objects of writers, listers, watchers and informers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Objects {
    /// ConfigMaps of a few hundred bytes.
    #[default]
    Small,
    /// Some have up to 1 MB. The first writer keeps `size` large ones in another namespace, and resumes watches of them.
    Large,
    /// Custom resources in two versions, whose CRD exists. There must be only one writer.
    Widgets,
}

/// Workloads that run. Dropping this ends them at once.
pub struct Running {
    recorder: Arc<Recorder>,
    actors: Vec<(Arc<Me>, Arc<dyn Actor>)>,
    informers: Vec<(String, watch::Receiver<informer::Current>)>,
    /// Clients that end at `stop`, and the others.
    changing: JoinSet<()>,
    lasting: JoinSet<()>,
    stop: CancellationToken,
    finish: CancellationToken,
}

fn actor(me: &Me, kind: &Kind) -> Option<Arc<dyn Actor>> {
    Some(match kind {
        Kind::Informer(_) | Kind::Elector(_) => return None,
        Kind::Writer if me.objects == Objects::Widgets => Arc::new(widgets::Writer),
        Kind::Writer if me.objects == Objects::Large && me.name == "writer-1" => Arc::new(bulk::Writer::default()),
        Kind::Writer => Arc::new(config_maps::Writer::default()),
        Kind::Lister => Arc::new(config_maps::Lister::default()),
        Kind::Watcher => Arc::new(config_maps::Watcher::default()),
        Kind::Probe => Arc::new(config_maps::Probe),
        Kind::ReplicaSet => Arc::new(Changer::<ReplicaSet>::default()),
        Kind::Deployment => Arc::new(Changer::<Deployment>::default()),
        Kind::StatefulSet => Arc::new(Changer::<StatefulSet>::default()),
        Kind::DaemonSet => Arc::new(Changer::<DaemonSet>::default()),
        Kind::Job => Arc::new(batch::Jobs),
        Kind::CronJob => Arc::new(batch::CronJobs),
        Kind::Drain => Arc::new(nodes::Drain),
        Kind::FlappingNode => Arc::new(nodes::Flapping),
        Kind::Namespace => Arc::new(garbage::Namespaces),
        Kind::Garbage => Arc::new(garbage::Garbage),
        Kind::Packing => Arc::new(scheduling::Packing),
        Kind::Preemption => Arc::new(scheduling::Preemption),
    })
}

impl Running {
    /// Starts the clients, and returns when each that acts in steps has made its first one.
    ///
    /// # Errors
    /// If a workload is invalid, a client has no configuration, or its first step still fails after 30 s.
    pub async fn start(workloads: &[Workload], context: Context, environment: &Environment) -> Result<Running, Error> {
        Running::start_with(workloads, context, environment, &|config, options| Client::new(config.clone(), options))
            .await
    }

    pub(crate) async fn start_with(
        workloads: &[Workload],
        context: Context,
        environment: &Environment,
        connect: &(dyn Fn(&rest::Config, Options) -> Result<Client, rest::Error> + Sync),
    ) -> Result<Running, Error> {
        Workload::check(workloads)?;
        let (seeds, nodes) = (Chance::seeded(context.seed), Arc::<[String]>::from(context.nodes));
        let seeded = || Chance::seeded(seeds.fraction().to_bits());
        let mut clients = Vec::new();
        for (name, index) in plan::clients(workloads) {
            let Workload { kind, period_ms, size, .. } = &workloads[index];
            if nodes.is_empty() && matches!(kind, Kind::Drain | Kind::FlappingNode | Kind::Packing | Kind::Preemption) {
                return Err(Error::Invalid(format!("{name} needs a node")));
            }
            let options = Options {
                user_agent: name.clone(),
                rate: 0.0,
                request_time_max: if *kind == Kind::Probe { PROBE_TIME_MAX } else { REQUEST_TIME_MAX },
                chance: seeded(),
                ..Options::default()
            };
            let client = match (environment.pipes.get(&name), context.configs.get(&name)) {
                (Some(pipe), _) => Client::piped(pipe.clone(), options),
                (None, Some(config)) => connect(config, options),
                (None, None) => return Err(Error::Invalid(format!("{name} has no configuration"))),
            };
            let me = Me {
                client: client.map_err(|error| failed(&name, &error))?,
                name,
                namespace: environment.namespace.as_deref().unwrap_or(NAMESPACE).to_owned(),
                aside: environment.namespace.as_deref().unwrap_or(ASIDE).to_owned(),
                objects: environment.objects,
                recorder: context.recorder.clone(),
                nodes: Arc::clone(&nodes),
                has_containers: environment.has_containers,
                period: Duration::from_millis(*period_ms),
                size: *size,
                chance: seeded(),
                serial: 0.into(),
            };
            clients.push((Arc::new(me), kind, index));
        }
        if let Some((me, ..)) = clients.first().filter(|_| environment.namespace.is_none()) {
            for name in [NAMESPACE, ASIDE] {
                let namespace = Namespace::named("", name);
                insist(me, || me.ensure(&namespace)).await?;
            }
        }

        let (stop, finish) = (CancellationToken::new(), CancellationToken::new());
        let (mut changing, mut lasting) = (JoinSet::new(), JoinSet::new());
        let (actors, kinds): (Vec<_>, Vec<_>) =
            clients.iter().filter_map(|(me, kind, _)| Some(((Arc::clone(me), actor(me, kind)?), *kind))).unzip();
        for ((me, _), kind) in actors.iter().zip(&kinds) {
            record_start(me, if **kind == Kind::Probe { Role::Probe } else { Role::Workload });
        }
        try_join_all(actors.iter().map(|(me, actor)| insist(me, || actor.step(me)))).await?;
        for ((me, actor), kind) in actors.iter().cloned().zip(kinds) {
            match kind {
                Kind::Probe => lasting.spawn_boxed(act(me, actor, finish.clone())),
                _ => changing.spawn_boxed(act(me, actor, stop.clone())),
            };
        }
        let (mut elections, mut informers) = (Vec::new(), Vec::new());
        for (me, kind, index) in clients {
            if let Kind::Informer(settings) = kind {
                record_start(&me, Role::Informer);
                let (sender, current) = watch::channel(None);
                informers.push((me.name.clone(), current));
                lasting.spawn_boxed(informer::run(me, settings.clone(), sender, stop.clone(), finish.clone()));
            } else if let Kind::Elector(settings) = kind {
                if elections.last() != Some(&index) {
                    elections.push(index);
                }
                let electing =
                    elector::run(me, settings.clone(), format!("election-{}", elections.len()), stop.clone());
                let finish = finish.clone();
                lasting.spawn_boxed(async move { finish.run_until_cancelled(electing).await.unwrap_or_default() });
            }
        }
        Ok(Running { recorder: context.recorder, actors, informers, changing, lasting, stop, finish })
    }

    /// Lets each client finish its step and make no more changes. Probes, informers and elections go on.
    pub async fn stop(&mut self) {
        self.stop.cancel();
        self.join(false).await;
        // What cannot be undone now is tried again by `unmet`, and reported there.
        join_all(self.actors.iter().map(|(me, actor)| actor.settle(me))).await;
    }

    /// Waits until nothing is [unmet](Running::unmet) and `is_converged` holds, or for `within`. Returns what is still unmet.
    pub async fn converge(&self, within: Duration, is_converged: impl Fn() -> bool) -> Vec<String> {
        let (deadline, mut checks) = (Instant::now() + within, 0);
        loop {
            let unmet = self.unmet().await;
            checks = if unmet.is_empty() && is_converged() { checks + 1 } else { 0 };
            if checks == CONVERGED_CHECKS || Instant::now() > deadline {
                return unmet;
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// How the cluster differs from the end state that the clients want, by live reads; empty if it does not. Informers
    /// must have caught up too. For use after [`Running::stop`].
    pub async fn unmet(&self) -> Vec<String> {
        let all = self.actors.iter().map(|(me, actor)| async move {
            let unmet = async { actor.settle(me).await.and(actor.unmet(me).await) }.await;
            let unmet = unmet.unwrap_or_else(|error| vec![chain(&error)]);
            unmet.into_iter().map(|each| format!("{}: {each}", me.name))
        });
        let mut unmet: Vec<String> = join_all(all).await.into_iter().flatten().collect();
        // Without a client that acts there is no change for an informer to miss.
        if let Some((me, _)) = self.actors.first() {
            unmet.extend(informer::behind(me, &self.informers).await.unwrap_or_else(|error| vec![chain(&error)]));
        }
        unmet
    }

    /// Records the informers' caches for the last time, and ends all clients.
    pub async fn finish(mut self) {
        self.stop.cancel();
        self.finish.cancel();
        self.join(false).await;
        self.join(true).await;
    }

    async fn join(&mut self, is_last: bool) {
        let tasks = if is_last { &mut self.lasting } else { &mut self.changing };
        while let Some(ended) = tasks.join_next().await {
            if let Err(error) = ended {
                self.recorder.record(Event::Doubt(format!("a client of the workload has failed: {error}")));
            }
        }
    }
}

fn record_start(me: &Me, role: Role) {
    let step = ProcessStep::Start(Box::new(ProcessInfo { role, ..ProcessInfo::default() }));
    me.recorder.record(Process { name: me.name.clone(), step });
}

fn failed(client: &str, error: &rest::Error) -> Error {
    Error::Start { client: client.to_owned(), cause: chain(error) }
}

/// Whether a request can never succeed, which is the workload's mistake.
fn is_malformed(error: &rest::Error) -> bool {
    matches!(error.reason(), Some(Reason::Invalid | Reason::BadRequest))
}

async fn insist<F: Future<Output = Result<(), rest::Error>>>(me: &Me, attempt: impl Fn() -> F) -> Result<(), Error> {
    let end = Instant::now() + INSIST_TIME_MAX;
    loop {
        match attempt().await {
            Ok(()) => return Ok(()),
            Err(error) if is_malformed(&error) || Instant::now() > end => return Err(failed(&me.name, &error)),
            Err(_) => sleep(INSIST_PAUSE).await,
        }
    }
}

async fn act(me: Arc<Me>, actor: Arc<dyn Actor>, until: CancellationToken) {
    let mut has_doubted = false;
    while until.run_until_cancelled(sleep(me.about(me.period))).await.is_some() {
        if let Err(error) = actor.step(&me).await
            && is_malformed(&error)
            && !std::mem::replace(&mut has_doubted, true)
        {
            me.recorder.record(Event::Doubt(format!("{} sent an invalid request: {}", me.name, chain(&error))));
        }
    }
}
