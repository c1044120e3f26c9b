//! The phases of a run on an external store, from the preflight to the reports.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fairlead_etcd_client::{self as etcd, kv};
use fairlead_task::SpawnBoxed as _;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::preflight::{self, Endpoint};
use super::{
    Probe, Probes, Role, Schedule, Settings, Subject, Table, Target, closing, finish, inject_faults, recovery, status,
};
use crate::history::admin::{self, ADMIN_FROM, SET};
use crate::history::external::{External, GAPS, SCENARIO, SEVERAL_MEMBERS};
use crate::history::{Answer, Answered, Event, FaultStep, Header, Limits, MemberStep, Outcome, Phase, SCHEMA};
use crate::record::{Counted, Recorder};
use crate::report::{self, Files};
use crate::run::{Error, Ran, judge_history};
use crate::traffic::etcd::{Crowd, Kind, Lull, Rate, Scope, Scribes, Traffic};

/// Kind and number of the clients. No transaction reads an old revision: after a compaction, that can make the members of an
/// older etcd diverge (etcd#18667).
const CLIENTS: [(Kind, u32); 9] = [
    (Kind::Register, 6),
    (Kind::Unique, 3),
    (Kind::Txn, 3),
    (Kind::Append, 3),
    (Kind::Kube, 2),
    (Kind::Lease, 3),
    (Kind::Lock, 3),
    (Kind::Election, 2),
    (Kind::Watch, 3),
];
/// Guarantees without which a run is inconclusive: linearizability, durability, served requests, reliable and prompt watches,
/// lease expiry, and locks.
const REQUIRED: [u8; 7] = [1, 4, 12, 23, 27, 30, 34];
/// Required too if watches request progress notifications.
const BOOKMARKABLE: u8 = 25;
/// The fault-free time for which a kind of request may fail, an event may take, and a lease may outlive its TTL.
pub(super) const BOUND: Duration = Duration::from_secs(10);
/// How long watches may take to deliver the last event.
const WATCHES_WITHIN: Duration = Duration::from_secs(30);
/// The store's election timeout is not known, so the checkers assume twice the largest that etcd accepts.
const ELECTION_MS: u64 = 100_000;
/// Of the probes' lease.
const LEASE_TTL_SECONDS: i64 = 60;

/// What the parts of a run share.
pub(super) struct Context {
    pub(super) settings: Settings,
    pub(super) endpoints: Vec<Endpoint>,
    /// The prefix of all keys, the load's and the probes'.
    pub(super) prefix: String,
    pub(super) probe_lease: i64,
    pub(super) scope: Arc<Scope>,
    pub(super) history: PathBuf,
    pub(super) recorder: Arc<Recorder>,
    /// Ends the run early.
    pub(super) stop: CancellationToken,
}

impl Context {
    fn new(settings: &Settings, mut endpoints: Vec<Endpoint>, id: i64, stop: CancellationToken) -> Result<Self, Error> {
        let prefix = prefix(settings, id);
        let external = External {
            endpoints: settings.endpoints.clone(),
            prefix: format!("{prefix}load/"),
            start_revision: endpoints.iter().map(|it| it.header.revision).max().unwrap_or(0),
            progress: endpoints.iter().all(Endpoint::has_reliable_progress),
            lease_base: Some(id),
            bound_ms: Some(BOUND.as_secs() * 1_000),
        };
        let history = settings.schedule.out.join(format!("{SCENARIO}-{id:x}.jsonl"));
        std::fs::create_dir_all(&settings.schedule.out).map_err(Error::file(&settings.schedule.out))?;
        let recorder = Arc::new(Recorder::create(&history, &header(settings, &endpoints, &external))?);
        let rate = Rate::per_second(settings.schedule.load_rate());
        let scope = Arc::new(Scope::new(external.prefix, id, external.start_revision, external.progress, rate));
        for endpoint in &mut endpoints {
            endpoint.seat.scope = Some(Arc::clone(&scope));
            scope.note_member(endpoint.seat.member, endpoint.header.member_id);
            recorder.member(endpoint.seat.member, MemberStep::Ready);
        }
        Ok(Context { settings: settings.clone(), endpoints, prefix, probe_lease: id, scope, history, recorder, stop })
    }

    pub(super) fn endpoint_of(&self, member_id: u64) -> Option<&Endpoint> {
        let number = self.scope.endpoint_of(member_id)?;
        self.endpoints.iter().find(|endpoint| endpoint.seat.member == number)
    }
}

#[tonic::async_trait]
impl Subject for Context {
    fn schedule(&self) -> &Schedule {
        &self.settings.schedule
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
        self.endpoints.iter().map(|it| (it.seat.member, it.seat.url.clone())).collect()
    }

    fn counted(&self) -> Counted {
        self.recorder.counted()
    }

    fn rejected(&self) -> Counted {
        self.recorder.rejections.counted()
    }

    fn record_fault(&self, id: u64, step: FaultStep) {
        self.recorder.fault(id, step);
    }

    fn record_doubt(&self, why: String) {
        self.recorder.record(&Event::Doubt(why));
    }

    async fn probe(&self, index: usize, kind: Probe) -> bool {
        let (client, lease) = (&self.endpoints[index].client, self.probe_lease);
        match kind {
            Probe::Write => client.put(kv::put(format!("{}probe", self.prefix), "")).await.is_ok(),
            Probe::Renewal => match client.lease_renew(lease).await {
                // At the start, after a long outage, and after a restore. Another probe may grant it first.
                Err(etcd::Error::LeaseNotFound { .. }) => match client.lease_grant(LEASE_TTL_SECONDS, lease).await {
                    Ok(_) => true,
                    Err(error) => error.message().contains("lease already exists"),
                },
                renewed => renewed.is_ok(),
            },
        }
    }

    async fn find(&self, role: Role, round: usize) -> Result<Target, String> {
        status::find(self, role, round).await
    }
}

fn prefix(settings: &Settings, id: i64) -> String {
    format!("{}{id:x}/", settings.prefix)
}

fn header(settings: &Settings, endpoints: &[Endpoint], external: &External) -> Header {
    let watch_ms = WATCHES_WITHIN.as_secs() * 1_000;
    let about = REQUIRED.into_iter().chain(external.progress.then_some(BOOKMARKABLE)).collect();
    Header {
        schema: SCHEMA,
        seed: settings.schedule.seed,
        target: "store".to_owned(),
        version: endpoints.iter().find_map(|it| it.version.clone()).unwrap_or_default(),
        argv: settings.argv(),
        members: endpoints.iter().map(|it| it.seat.member).collect(),
        limits: Limits { election_ms: ELECTION_MS, watch_ms, about, ..Limits::default() },
        plan: Some(external.plan()),
    }
}

/// Loads and checks the store. After `interrupt` it still ends the active fault, cleans up and writes the reports.
/// Also returns the table of successes and delays that ends the report.
///
/// # Errors
/// [`Error::Precondition`] for invalid settings, an unusable endpoint or a missing right; others if a file cannot be written.
#[fairlead_task::compiled_once]
pub async fn run(settings: &Settings, interrupt: &CancellationToken) -> Result<(Ran, Table), Error> {
    let unmet = |what| Error::Precondition { what };
    settings.validate().map_err(unmet)?;
    // Names the prefix and is the first lease ID. It does not come from the seed, so that two runs never share either.
    let id = (1 << 61) | (rand::random::<u64>() >> 3).cast_signed();
    let prefix = prefix(settings, id);
    let connected = interrupt.run_until_cancelled(preflight::connect(settings, &prefix)).await;
    let endpoints = connected.unwrap_or_else(|| Err("interrupted before any load".to_owned())).map_err(unmet)?;
    let context = match preflight::check_rights(settings, &endpoints, &prefix).await {
        Ok(()) => Context::new(settings, endpoints.clone(), id, interrupt.child_token()),
        Err((what, false)) => return Err(unmet(what)),
        Err((what, true)) => Err(unmet(what)),
    };
    if context.is_err() {
        // One by one, because they may be different clusters.
        for endpoint in endpoints.chunks(1) {
            finish::clean_up(endpoint, &prefix, Vec::new(), Duration::ZERO)
                .await
                .unwrap_or_else(|left| (settings.schedule.show)(&left));
        }
    }
    let context = Arc::new(context?);
    context.show(&format!("sending at most {} requests a second, below {prefix}", settings.schedule.rate));
    let recorded = record(&context, interrupt).await;
    let leases = [context.scope.leases(), vec![context.probe_lease]].concat();
    let left = finish::clean_up(&endpoints, &prefix, leases, settings.schedule.recovery_timeout).await.err();
    context.show(left.as_deref().unwrap_or("removed the run's keys and leases"));
    recorded?;
    let path = context.history.clone();
    let checked = fairlead_task::spawn_blocking(move || check(&context, left)).await;
    checked.map_err(Error::file(&path))?
}

/// Records the whole history.
async fn record(context: &Arc<Context>, interrupt: &CancellationToken) -> Result<(), Error> {
    let (settings, recorder) = (&context.settings, &context.recorder);
    let seats = Arc::new(context.endpoints.iter().map(|it| it.seat.clone()).collect::<Vec<_>>());
    // Each endpoint gets a client of the registers.
    let least = |kind| if kind == Kind::Register { seats.len() as u32 } else { 0 };
    let crowds = CLIENTS.map(|(kind, clients)| Crowd { kind, clients: clients.max(least(kind)), pause_ms: 1 });
    recorder.phase(Phase::Safety);
    let watches = Scribes::start(recorder, &seats)?;
    let traffic =
        Traffic::start(&crowds, 0, settings.schedule.seed, settings.load_timeout, &seats, recorder, &Lull::default())?;
    let (probes, mut probing) = Probes::start(context.clone());
    for index in 0..seats.len() {
        probing.spawn_boxed(status::poll(Arc::clone(context), Arc::clone(&probes), index));
    }
    let load_over = context.stop.child_token();
    let load = async {
        load_over.run_until_cancelled(sleep(settings.schedule.load_max())).await;
        traffic.stop().await;
    };
    let faults = async {
        let _stops_load = load_over.clone().drop_guard();
        inject_faults(&**context, &probes).await?;
        recorder.phase(Phase::Liveness);
        recovery(&**context, &probes).await
    };
    let ((), recovered) = tokio::join!(load, faults);
    if recovered.is_ok() && !context.stop.is_cancelled() {
        closing::run(context, &probes).await;
        context.stop.run_until_cancelled(finish::read_oldest(context)).await;
    }
    let patience = if recovered.is_ok() { settings.schedule.recovery_timeout } else { Duration::ZERO };
    recovered.unwrap_or_else(|why| context.doubt(why));
    if interrupt.is_cancelled() {
        context.doubt("the run was interrupted".to_owned());
    }
    conclude(context, watches, (&probes, probing), patience).await
}

/// The phase `end`. The probes run until its last request, so that the history has every gap.
async fn conclude(
    context: &Context,
    mut watches: Scribes,
    (probes, mut probing): (&Probes, JoinSet<()>),
    patience: Duration,
) -> Result<(), Error> {
    context.recorder.phase(Phase::End);
    let are_watches_due = match finish::audit(context, patience).await {
        Some(revision) => match context.stop.run_until_cancelled(watches.reach(revision, WATCHES_WITHIN)).await {
            // A late watch is the store's fault only if its endpoint still serves.
            Some(late) => late.is_empty() || finish::audit(context, Duration::ZERO).await.is_some(),
            None => false,
        },
        None => false,
    };
    probing.shutdown().await;
    probes.show_longest_gaps();
    for (from, to) in probes.outages() {
        set_register(&context.recorder, format!("{GAPS}{}-{}", from.as_nanos(), to.as_nanos()));
    }
    for endpoint in context.scope.with_several_members() {
        context.show(&format!("several members responded at endpoint {endpoint}, so its reads and terms may go back"));
        set_register(&context.recorder, admin::register(SEVERAL_MEMBERS, endpoint));
    }
    // I-27 checks the watches that are open at the end of the history.
    if are_watches_due {
        context.recorder.finish()?;
    }
    watches.stop().await;
    Ok(context.recorder.finish()?)
}

fn set_register(recorder: &Recorder, register: String) {
    let op = recorder.invoke(recorder.client(), ADMIN_FROM, admin::change([(register, Some(SET))]));
    recorder.returned(op, Outcome::Ok(Answered { revision: 0, term: 0, answer: Answer::Done }));
}

/// Checks the history and writes the reports. `left` says what the clean-up could not remove.
fn check(context: &Context, left: Option<String>) -> Result<(Ran, Table), Error> {
    let (history, judged) = judge_history(&context.history)?;
    let files = Files::beside(&context.history);
    let table = crate::check::table(&history).unwrap_or_default();
    let summary = report::write_with(&files, &context.history, &history, &judged, Some(&table))?;
    // As in the table, an expected rejection of a lock or a campaign does not count as unknown.
    let (all, rejected) = (context.recorder.counted(), crate::check::rejected_unknowns(&history));
    let ran = Ran {
        scenario: SCENARIO.to_owned(),
        seed: context.settings.schedule.seed,
        history: context.history.clone(),
        counted: Counted { failed: all.failed + rejected, unknown: all.unknown.saturating_sub(rejected), ..all },
        faults: summary.faults.len() as u64,
        report: Some(Box::new((files, summary))),
        doubts: Vec::from_iter(left),
        logged: false,
        judged,
    };
    Ok((ran, table))
}
