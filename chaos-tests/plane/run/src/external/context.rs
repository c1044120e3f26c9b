//! What the parts of a run on an external cluster share: its clients, its probes and its recorder.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use fairlead_api::object::Object;
use fairlead_chaos_tests::external::{Probe, Schedule, Subject};
use fairlead_chaos_tests::history::FaultStep as Step;
use fairlead_chaos_tests::record::Counted;
use fairlead_client::rate::Bucket;
use fairlead_client::rest::{self, Client, Patch, Pipe};
use fairlead_client::typed::resource;
use fairlead_plane_history::{
    EXTERNAL, Event, Fault, FaultStep, Header, Impact, Limits, Phase, Process, ProcessInfo, ProcessStep, Recorder,
    Role, lock,
};
use fairlead_plane_proxy::Proxy;
use fairlead_typed::Kind as _;
use fairlead_typed::coordination_v1::Lease;
use fairlead_typed::core_v1::ConfigMap;
use tokio_util::sync::CancellationToken;

use super::connections::Connections;
use super::namespace::PREFIX;
use super::observer::revision_of;
use super::seen::Seen;
use crate::Error;
use crate::error::During as _;

/// The name of the ConfigMap and of the Lease that the probes write.
pub(super) const PROBE: &str = "probe";
/// The name of the electors' Lease.
pub(super) const ELECTION: &str = "election-1";
pub(super) const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);
const BURST: u32 = 10;
const REQUIRED: [&str; 5] =
    ["consistent-reads", "watch-complete", "writes-are-stored", "requests-succeed", "informer-converges"];

pub(super) struct Context {
    pub(super) schedule: Schedule,
    /// The apiserver's URL without a user or a password. It is also the cluster's name as a process of the history.
    pub(super) server: String,
    pub(super) is_foreign: bool,
    pub(super) namespace: String,
    pub(super) history: PathBuf,
    pub(super) recorder: Arc<Recorder>,
    pub(super) proxy: Proxy,
    /// Creates and removes the namespace. Its requests are not recorded.
    pub(super) client: Client,
    /// Of the load and the observer together.
    pub(super) rate: Arc<Bucket>,
    pub(super) stop: CancellationToken,
    pub(super) seen: Arc<Mutex<Seen>>,
    pub(super) connections: Connections,
}

fn options() -> rest::Options {
    let user_agent = "fairlead-chaos".to_owned();
    rest::Options { user_agent, rate: 0.0, request_time_max: REQUEST_TIME_MAX, ..Default::default() }
}

pub(super) fn connect(config: &rest::Config) -> Result<Client, Error> {
    Client::new(config.clone(), options()).map_err(|error| Error::Precondition(fairlead_errors::chain(&error)))
}

fn without_user(url: &str) -> String {
    match (url.split_once("://"), url.rsplit_once('@')) {
        (Some((scheme, _)), Some((_, host))) => format!("{scheme}://{host}"),
        _ => url.to_owned(),
    }
}

fn header(schedule: &Schedule, server: &str, version: &str) -> Header {
    let converge_ms = schedule.recovery_timeout.as_secs() * 1_000;
    let command = ["chaos", "run", "listwatch", "--kubeconfig=FILE"].map(str::to_owned);
    Header {
        targets: [(server.to_owned(), version.to_owned())].into(),
        limits: Limits { converge_ms, catch_up_ms: converge_ms / 2, slack_ms: converge_ms / 2, ..Limits::default() },
        argv: command.into_iter().chain(schedule.flags()).collect(),
        required: REQUIRED.map(str::to_owned).into(),
        ..Header::new(EXTERNAL, schedule.seed)
    }
}

/// The file of the records so far, which lack the observed changes.
pub(super) fn partial(history: &Path) -> PathBuf {
    history.with_extension("partial")
}

impl Context {
    /// Begins the history. Sends no request.
    pub(super) fn new(
        config: &rest::Config,
        schedule: &Schedule,
        namespace: String,
        version: &str,
        clients: Vec<String>,
        interrupt: &CancellationToken,
    ) -> Result<Context, Error> {
        let history = schedule.out.join(format!("{EXTERNAL}-{}.plane.jsonl", namespace.trim_start_matches(PREFIX)));
        let (start, is_foreign) = (Instant::now(), !version.contains("+fairlead"));
        let server = without_user(&config.server);
        let header = header(schedule, &server, version);
        let recorder = std::fs::create_dir_all(&schedule.out)
            .and_then(|()| Recorder::create(&partial(&history), &header, move || start.elapsed().as_nanos() as u64));
        let recorder = Arc::new(recorder.during(format_args!("create {}", history.display()))?);
        recorder.record(Phase::Setup);
        let info = ProcessInfo { role: Role::Apiserver, foreign: is_foreign, election: None };
        recorder.record(Process { name: server.clone(), step: ProcessStep::Start(Box::new(info)) });
        let (proxy, seen) = (Proxy::new(Arc::clone(&recorder)), Arc::<Mutex<Seen>>::default());
        let tapped = Arc::clone(&seen);
        proxy.tap(move |event| lock(&tapped).note(event));
        Ok(Context {
            schedule: schedule.clone(),
            client: connect(config)?,
            rate: Arc::new(Bucket::every(Duration::from_secs(1) / schedule.load_rate(), BURST)),
            stop: interrupt.child_token(),
            connections: Connections::new(config, clients)?,
            server,
            is_foreign,
            namespace,
            history,
            recorder,
            proxy,
            seen,
        })
    }

    /// By client. Their requests are recorded, and count against the rate.
    pub(super) fn pipes(&self) -> BTreeMap<String, Pipe> {
        let pipes = self.connections.all.iter().map(|it| {
            let pipe = self.proxy.pipe(&it.name, &self.server, it.client.clone(), Arc::clone(&self.rate));
            (it.name.clone(), it.closable(pipe))
        });
        pipes.collect()
    }

    /// A client that uses the pipe of this name.
    pub(super) fn recorded(&self, name: &str) -> Result<Client, Error> {
        let pipe = self.pipes().remove(name).ok_or_else(|| Error::Harness(format!("{name} has no connection")))?;
        Client::piped(pipe, options()).during(format_args!("set up the client {name}"))
    }

    /// The ConfigMaps or the Leases of the namespace.
    pub(super) fn api(&self, client: &Client, kind: Probe) -> rest::Api {
        let resource = if kind == Probe::Write { resource::<ConfigMap>() } else { resource::<Lease>() };
        client.api(&resource).within(&self.namespace)
    }

    /// The same ConfigMap or Lease, with an annotation that no other write has.
    pub(super) fn annotated(&self, object: Object) -> Object {
        // Only the metadata is touched, which all kinds share.
        let mut object = ConfigMap::from_object(object);
        object.meta_mut().set_annotations([("chaos.fairlead.io/probe", self.recorder.next_id().to_string())]);
        object.into_object()
    }

    /// Changes an object, only at the revision `condition` if there is one. Returns its resource version, or 0 if that is no number.
    pub(super) async fn patch(
        &self,
        client: &Client,
        kind: Probe,
        name: &str,
        condition: Option<u64>,
    ) -> Result<u64, rest::Error> {
        let mut patch = ConfigMap::default();
        if let Some(revision) = condition {
            patch.meta_mut().set_resource_version(revision.to_string());
        }
        let patch = self.annotated(patch.into_object());
        let revision = revision_of(&self.api(client, kind).patch(name, &Patch::Merge(patch.fields)).await?);
        lock(&self.seen).revisions(kind).insert(revision);
        Ok(revision)
    }

    /// Patches a probe's object.
    pub(super) async fn touch(&self, client: &Client, kind: Probe) -> Result<u64, rest::Error> {
        self.patch(client, kind, PROBE, None).await
    }
}

/// The start of a fault of which nothing is known but its name.
pub(super) fn fault_start(kind: String, server: &str) -> FaultStep {
    FaultStep::Start { kind, targets: vec![server.to_owned()], impact: Impact::Cluster }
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
            Step::Planned { kind, .. } => fault_start(format!("{kind:?}"), &self.server),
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
        self.connections.probe(self, kind).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_of_the_server_has_no_password() {
        assert_eq!(["https://a:b@c:1", "https://c:1"].map(without_user), ["https://c:1"; 2]);
    }
}
