//! What the parts of a run on an external cluster share: its clients, its probes and its recorder.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use fairlead_chaos_tests::external::{Probe, Schedule, Subject};
use fairlead_chaos_tests::history::FaultStep as Step;
use fairlead_chaos_tests::record::Counted;
use fairlead_client::rate::Bucket;
use fairlead_client::rest::{self, Client, Patch, Pipe};
use fairlead_client::typed::resource;
use fairlead_plane_history::{
    EXTERNAL, Event, Fault, FaultStep, Header, Impact, Limits, Phase, Process, ProcessInfo, ProcessStep, Recorder,
    Role, Watch, WatchStep,
};
use fairlead_plane_proxy::Proxy;
use fairlead_typed::Kind as _;
use fairlead_typed::coordination_v1::Lease;
use fairlead_typed::core_v1::ConfigMap;
use tokio_util::sync::CancellationToken;

use super::namespace::PREFIX;
use crate::Error;
use crate::error::During as _;

/// The cluster's name as a process of the history.
const APISERVER: &str = "apiserver";
/// The name of the ConfigMap and of the Lease that the probes write.
pub(super) const PROBE: &str = "probe";
/// The name of the electors' Lease.
pub(super) const ELECTION: &str = "election-1";
pub(super) const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);
const BURST: u32 = 10;
const REQUIRED: [&str; 4] = ["consistent-reads", "watch-complete", "writes-are-stored", "informer-converges"];

/// What the load's responses have shown so far.
#[derive(Default)]
pub(super) struct Seen {
    counted: Counted,
    /// The resource version of every object in a response or an event.
    pub(super) revisions: BTreeSet<u64>,
}

pub(super) struct Context {
    pub(super) schedule: Schedule,
    pub(super) server: String,
    pub(super) is_foreign: bool,
    pub(super) namespace: String,
    pub(super) history: PathBuf,
    pub(super) recorder: Arc<Recorder>,
    pub(super) proxy: Proxy,
    /// Its requests are not recorded.
    pub(super) client: Client,
    /// Of the load and the observer together.
    pub(super) rate: Arc<Bucket>,
    pub(super) stop: CancellationToken,
    pub(super) seen: Arc<Mutex<Seen>>,
    /// Each client of the load has its own connections, so that a load balancer spreads them.
    remotes: Vec<(String, Client)>,
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn connect(config: &rest::Config) -> Result<Client, Error> {
    let user_agent = "fairlead-chaos".to_owned();
    let options = rest::Options { user_agent, rate: 0.0, request_time_max: REQUEST_TIME_MAX, ..Default::default() };
    Client::new(config.clone(), options).map_err(|error| Error::Precondition(rest::chain(&error)))
}

fn header(schedule: &Schedule, version: &str) -> Header {
    let converge_ms = schedule.recovery_timeout.as_secs() * 1_000;
    let command = ["chaos", "run", "listwatch", "--kubeconfig=FILE"].map(str::to_owned);
    Header {
        targets: [(APISERVER.to_owned(), version.to_owned())].into(),
        limits: Limits { converge_ms, catch_up_ms: converge_ms / 2, slack_ms: converge_ms / 2, ..Limits::default() },
        argv: command.into_iter().chain(schedule.flags()).collect(),
        required: REQUIRED.map(str::to_owned).into(),
        ..Header::new(EXTERNAL, schedule.seed)
    }
}

fn partial(history: &Path) -> PathBuf {
    history.with_extension("partial")
}

impl Seen {
    fn note(&mut self, event: &Event) {
        if let Event::Watch(Watch { step: WatchStep::Event(_, item), .. }) = event {
            self.revisions.insert(item.rv);
        }
        let Event::Response(response) = event else { return };
        let items = response.list.iter().flat_map(|list| &list.items).chain(&response.object);
        self.revisions.extend(items.map(|item| item.rv));
        let count = match response.code {
            // The load provokes 404 and 409.
            200..300 | 404 | 409 => &mut self.counted.succeeded,
            300..500 => &mut self.counted.failed,
            _ => &mut self.counted.unknown,
        };
        *count += u64::from(response.side.is_delivered());
    }
}

impl Context {
    /// Begins the history. Sends no request.
    pub(super) fn new(
        config: &rest::Config,
        schedule: &Schedule,
        namespace: String,
        version: &str,
        clients: &[String],
        interrupt: &CancellationToken,
    ) -> Result<Context, Error> {
        let history = schedule.out.join(format!("{EXTERNAL}-{}.plane.jsonl", namespace.trim_start_matches(PREFIX)));
        let (start, is_foreign) = (Instant::now(), !version.contains("+fairlead"));
        let recorder = std::fs::create_dir_all(&schedule.out).and_then(|()| {
            Recorder::create(&partial(&history), &header(schedule, version), move || start.elapsed().as_nanos() as u64)
        });
        let recorder = Arc::new(recorder.during(format_args!("create {}", history.display()))?);
        recorder.record(Phase::Setup);
        let info = ProcessInfo { role: Role::Apiserver, foreign: is_foreign, election: None };
        recorder.record(Process { name: APISERVER.to_owned(), step: ProcessStep::Start(Box::new(info)) });
        let (proxy, seen) = (Proxy::new(Arc::clone(&recorder)), Arc::<Mutex<Seen>>::default());
        let tapped = Arc::clone(&seen);
        proxy.tap(move |event| lock(&tapped).note(event));
        Ok(Context {
            schedule: schedule.clone(),
            server: config.server.clone(),
            client: connect(config)?,
            rate: Arc::new(Bucket::every(Duration::from_secs(1) / schedule.load_rate(), BURST)),
            stop: interrupt.child_token(),
            remotes: clients.iter().map(|name| Ok((name.clone(), connect(config)?))).collect::<Result<_, Error>>()?,
            is_foreign,
            namespace,
            history,
            recorder,
            proxy,
            seen,
        })
    }

    /// The file of the records so far, which lack the observed changes.
    pub(super) fn partial(&self) -> PathBuf {
        partial(&self.history)
    }

    pub(super) fn pipes(&self) -> BTreeMap<String, Pipe> {
        let pipe = |name, remote: &Client| self.proxy.pipe(name, APISERVER, remote.clone(), Arc::clone(&self.rate));
        self.remotes.iter().map(|(name, remote)| (name.clone(), pipe(name, remote))).collect()
    }

    /// The ConfigMaps or the Leases of the namespace.
    pub(super) fn api(&self, kind: Probe) -> rest::Api {
        let resource = if kind == Probe::Write { resource::<ConfigMap>() } else { resource::<Lease>() };
        self.client.api(&resource).within(&self.namespace)
    }

    /// Changes a probe's object, and returns its resource version, or 0 if that is no number.
    pub(super) async fn touch(&self, kind: Probe) -> Result<u64, rest::Error> {
        let mut patch = ConfigMap::default();
        patch.meta_mut().set_annotations([("chaos.fairlead.io/probe", self.recorder.next_id().to_string())]);
        let written = self.api(kind).patch(PROBE, &Patch::Merge(patch.into_object().fields)).await?;
        Ok(written.resource_version().parse().unwrap_or(0))
    }
}

/// The start of a fault of which nothing is known but its name.
pub(super) fn fault_start(kind: String) -> FaultStep {
    FaultStep::Start { kind, targets: vec![APISERVER.to_owned()], impact: Impact::Cluster }
}

#[async_trait::async_trait]
impl Subject for Context {
    fn schedule(&self) -> &Schedule {
        &self.schedule
    }

    fn stop(&self) -> &CancellationToken {
        &self.stop
    }

    fn history(&self) -> &Path {
        &self.history
    }

    fn now(&self) -> Duration {
        Duration::from_nanos(self.recorder.now())
    }

    fn endpoints(&self) -> Vec<(u64, String)> {
        vec![(1, self.server.clone())]
    }

    fn counted(&self) -> Counted {
        lock(&self.seen).counted
    }

    fn record_fault(&self, id: u64, step: Step) {
        let step = match step {
            // The quotes keep it apart from the suite's own faults, to which checkers give a meaning.
            Step::Planned { kind, .. } => fault_start(format!("{kind:?}")),
            Step::Witnessed { figures } => FaultStep::Witness(format!("the probes measured {figures:?}")),
            Step::Healed { .. } => FaultStep::Healed,
            _ => return,
        };
        self.recorder.record(Fault { id, step });
    }

    fn record_doubt(&self, why: String) {
        self.recorder.record(Event::Doubt(why));
    }

    async fn probe(&self, _: usize, kind: Probe) -> bool {
        let (sent, touched) = (Instant::now(), self.touch(kind).await);
        if touched.is_err() && sent.elapsed() >= REQUEST_TIME_MAX {
            // The connections may lead to a machine that is gone.
            self.remotes.iter().map(|(_, remote)| remote).chain([&self.client]).for_each(Client::reconnect);
        }
        touched.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use fairlead_plane_history::{EventType, Item, Side};

    use super::*;

    /// Another client's object may come and go between two lists of the observer.
    #[test]
    fn revision_that_only_a_watch_has_shown_is_seen() {
        let (mut seen, step) = (Seen::default(), WatchStep::Event(EventType::Added, Item { rv: 7, ..Item::default() }));
        seen.note(&Watch { id: 1, side: Side::Both, step }.into());
        assert_eq!(seen.revisions, BTreeSet::from([7]));
    }
}
