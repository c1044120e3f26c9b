//! The store: one member, put together. Config → [`Store::build`] → [`Store::run`].
//!
//! ```text
//! data_dir ─▶ log ─┐
//!        engine ───┴▶ raft ─▶ apply ─▶ hub           build: nothing is answered yet
//! peer listener ─▶ raft runs ─▶ client listener ─▶ published ─▶ "ready to serve client requests"
//! stop: not ready ─▶ leadership handed over ─▶ clients drained ─▶ peer listener, raft ─▶ log
//! ```
//! Promises: whatever fails in `build` says what, why and what to try, and has lost nothing. Does not: read flags, set up
//! logging, listen for signals.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use fairlead_task::SpawnBoxed as _;
use futures::FutureExt as _;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::archive;
use crate::base::config::{ClusterState, Config};
use crate::base::metrics::Metrics;
use crate::base::net::{self, Network};
use crate::base::planted::{self, Bug};
use crate::base::simulated;
use crate::offline::integrity::Reading;
use crate::offline::migration;
use crate::raft::{self, Handle};
use crate::rpc;
use crate::server::fence::prepare::{self, Preparer};
use crate::server::serving::{Listeners, Routes};
use crate::server::tasks::{announce, backup, corruption, settle};
use crate::server::{auto_compaction, founding};
use crate::state::apply::Tables;
use crate::state::auth::Auth;
use crate::state::data_dir::{self, DataDir};
use crate::state::lease::{self, Lessor};
use crate::state::member::cluster_id;
use crate::state::mvcc::{self, Mvcc};
use crate::state::watch::{self, Hub};
use crate::storage::disk::{self, RESERVE_BYTES_DEFAULT, Reserve};
use crate::storage::engine::open::{OpenEngine, rocks_engine};
use crate::storage::log::{self, Log, OpenDisk, RealDisk};

/// How long the tasks may take to end once Raft stops, and the calls that are left to get their errors.
const DRAIN_MAX: Duration = Duration::from_millis(300);

/// How long a removed member goes on, so that the request that removed it gets its response.
const REMOVAL_GRACE: Duration = Duration::from_millis(500);

/// Why a member could not start, or ended by itself.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The data directory is not usable.
    #[error(transparent)]
    DataDir(#[from] data_dir::Error),
    /// The raft log is not usable.
    #[error("cannot open the raft log")]
    Log(#[from] log::Error),
    /// Raft could not start or had to end.
    #[error(transparent)]
    Raft(#[from] raft::Error),
    /// The state is not usable.
    #[error(transparent)]
    Mvcc(#[from] mvcc::Error),
    /// Apply's tables are not usable.
    #[error(transparent)]
    Apply(#[from] crate::state::apply::Error),
    /// An address or a certificate is not usable.
    #[error(transparent)]
    Net(#[from] net::Error),
    /// A task of the member ended.
    #[error("{what} failed: {reason}")]
    Task {
        /// Which.
        what: &'static str,
        /// Why.
        reason: String,
    },
    /// Metrics could not be registered.
    #[error("cannot register the metrics")]
    Metrics(#[from] prometheus::Error),
}

/// A member that is ready to run: everything is open, its addresses are bound, nothing is answered yet.
pub struct Store {
    config: Config,
    membership: raft::Membership,
    running: raft::Running,
    context: rpc::Context,
    rooms: Rooms,
    listeners: Listeners,
    /// Ends the member's tasks; cancelled after the clients have been drained.
    stop: CancellationToken,
    past: data_dir::Past,
    _dir: DataDir,
}

type Tasks = JoinSet<Result<(), Error>>;

/// What runs beside raft.
struct Rooms {
    mvcc: Mvcc,
    compactor: mvcc::Compactor,
    hub: Hub,
    tables: Tables,
    reserve: Reserve,
}

/// What a member stands on: replaced where members are simulated.
pub struct Seams {
    /// The disk of the raft log, in a folder; `false` never syncs. `None` is the real one, which a start can check in read-only mode.
    pub disk: Option<OpenDisk>,
    /// The engine of the state. `None` is RocksDB, which a start can check in read-only mode.
    pub engine: Option<OpenEngine>,
    /// All randomness: ids, boots, jitter.
    pub rng: StdRng,
    /// How members and clients reach each other.
    pub network: Network,
    /// Bounds of the raft log, and what ends the process when it cannot be written. `no_space` is the store's own.
    pub log: log::Config,
    /// Ends the process when raft or the state is dead. Where it returns, the member must be torn down from outside.
    pub end: raft::End,
}

impl Seams {
    /// Files, RocksDB, the system's randomness, and a process that aborts.
    #[must_use]
    pub fn real() -> Seams {
        Seams {
            disk: None,
            engine: None,
            rng: rand::make_rng(),
            network: Network::Sockets,
            log: log::Config::default(),
            end: Arc::new(|_| std::process::abort()),
        }
    }
}

impl Store {
    /// Opens everything, on `seams`.
    ///
    /// # Errors
    /// [`Error`]: what is wrong, and what to try; nothing has been lost.
    #[fairlead_task::compiled_once]
    pub async fn build(config: Config, seams: Seams) -> Result<Store, Error> {
        let Seams { disk, engine, mut rng, network, log, end } = seams;
        let reading =
            Reading { disk: disk.clone(), engine: engine.clone(), is_quick: !config.cluster.initial_corrupt_check };
        let disk = disk.unwrap_or_else(|| Arc::new(|folder, fsync| Ok(Arc::new(RealDisk::new(folder, fsync)?))));
        let engine = engine.unwrap_or_else(rocks_engine);
        let auth = Auth::new(&config.auth, StdRng::from_rng(&mut rng));
        let auth = auth.map_err(|reason| Error::Task { what: "setting up auth", reason })?;
        let imported = migration::import_data_dir(&config, &engine).await;
        imported.map_err(|reason| Error::Task { what: "importing etcd's data directory", reason })?;
        if founding::needs_check(&config) {
            config.validate_bootstrap().map_err(data_dir::Error::from)?;
            let checked = founding::check(&config, &dials(&config, &network)?.unary()).await;
            checked.map_err(|reason| Error::Task { what: "founding a cluster", reason })?;
        }
        let joined = join(&config, &network).await?;
        let (flags, incarnation) = (config.clone(), rng.random());
        let dir = simulated::blocking(move || DataDir::open_checked(&flags, incarnation, joined, &reading)).await;
        let dir = dir.map_err(|error| Error::Task { what: "checking the data", reason: error.to_string() })??;
        let registry = prometheus::Registry::new();
        let listeners = Listeners::bind(&config, &network, &net::Metrics::new(&registry)?)?;
        let metrics = Metrics::at_level(registry, config.metrics)?;
        let stop = CancellationToken::new();
        let reserve = Reserve::on_each(vec![config.data_dir.join("member"), dir.log.clone()], RESERVE_BYTES_DEFAULT);

        let ballast = reserve.release_ballast(&config.data_dir.join("member"));
        let log = open_log(&dir, (&config, log), disk, &reserve, &metrics).await?;
        let opened = raft::open(log, dir.state.clone(), engine).await?;
        dir.finish_creation()?;
        if config.cluster.force_new_cluster && dir.may_force_new_cluster() {
            let urls = config.initial_advertise_peer_urls.iter().map(ToString::to_string).collect();
            opened.force_new_cluster(dir.identity.member, urls, || dir.mark_forced()).await?;
        }
        dir.record_forced(config.cluster.force_new_cluster)?;
        let past = dir.past()?;
        drop(ballast);
        let (mvcc, writer) = Mvcc::open(opened.engine(), mvcc_config(&config, &metrics, &reserve))?;
        let tables = Tables::load(&*opened.engine(), Lessor::default())?;
        let hub = Hub::new(Arc::new(mvcc.clone()), watch_config(&config), StdRng::from_rng(&mut rng));
        let rooms = raft::Rooms {
            mvcc: mvcc.clone(),
            writer,
            tables: tables.clone(),
            hub: hub.clone(),
            metrics: metrics.clone(),
            auth: auth.clone(),
            reserve: reserve.clone(),
        };
        let membership = membership(&config, &dir);
        let outside = raft::Outside { dials: dials(&config, &network)?, boot: rng.random(), end };
        let running = raft::start(&config, &membership, opened, rooms, outside, stop.clone()).await?;
        let rooms = Rooms { compactor: mvcc.compactor(), mvcc, hub, tables, reserve };
        let context = context(&config, &running, &rooms, auth, metrics, StdRng::from_rng(&mut rng), &stop);
        Ok(Store { config, membership, running, context, rooms, listeners, stop, past, _dir: dir })
    }

    #[cfg(test)]
    pub(crate) fn node(&self) -> Handle {
        self.running.handle.clone()
    }

    /// Resolves once [`Store::run`] serves clients and the member has published itself to its cluster.
    pub fn ready(&self) -> impl Future<Output = ()> + use<> {
        self.context.ready()
    }

    /// Serves until `shutdown`, until the member is removed from its cluster, or until it has to end.
    ///
    /// # Errors
    /// Why the member had to end.
    #[fairlead_task::compiled_once]
    pub async fn run(self, shutdown: CancellationToken) -> Result<(), Error> {
        let Store { config, membership, mut running, context, rooms, mut listeners, stop, past, _dir } = self;
        let (mut tasks, mut clients): (Tasks, Tasks) = Default::default();
        let archiver = archive::Archiver::start(&context, running.feed(), &config)?;
        let members = crate::server::http::peer_routes(&context, Arc::clone(&archiver.health));
        let preparer = Arc::new(Preparer::new(&config, membership.incarnation));
        let routes = Routes::new(
            &context,
            &preparer,
            running.peer_routes(&config).into_axum_router().merge(members),
            Arc::clone(&archiver.health),
        );
        let routes = routes.map_err(|reason| Error::Task { what: "setting up the routes", reason })?;
        // Until it has published itself, which comes behind all that was committed before.
        context.hold_reads();
        let settling = settle::begin(context.clone(), running.handle.clone(), past);
        listeners.serve_peers(&routes, &mut tasks, &stop);
        spawn_rooms(&mut tasks, &config, &running.handle, rooms, &context.metrics, &stop);
        tasks.spawn_boxed(rpc::disk_alarm::run(context.clone(), Some(config.data_dir.join("member"))).map(Ok));
        tasks.spawn_boxed(rpc::sharing::run(context.clone(), config.data_dir.join("member")).map(Ok));
        tasks.spawn_boxed(
            backup::run(
                context.clone(),
                config.data_dir.clone(),
                membership.incarnation,
                crate::state::data_dir::founder_ids(&config),
            )
            .map(Ok),
        );
        tasks.spawn_boxed(prepare::run(context.clone(), preparer).map(Ok));
        let handle = running.handle.clone();
        let serving = async {
            let settings = &context.config.cluster;
            if settings.initial_corrupt_check {
                let checked = corruption::check_at_start(&context, &handle).await;
                checked.map_err(|reason| Error::Task { what: "the initial corruption check", reason })?;
            }
            handle.set_leader_priority(settings.leader_priority);
            running.go(&membership).await?;
            tasks.spawn_boxed(settling.map(Ok));
            if settings.election_tick_advance {
                running.advance_first_election();
            }
            listeners.serve_metrics(&routes, &mut tasks, &stop);
            listeners.serve_clients(&routes, &mut clients, &context.stopping().draining);
            tasks.spawn_boxed(rpc::joining::run(context.clone()).map(Ok));
            tasks.spawn_boxed(announce::publish(config, membership, handle.clone(), context.clone()).map(Ok));
            tasks.spawn_boxed(corruption::run(context.clone(), handle.clone()).map(Ok));
            while let Some(task) = tasks.join_next().await {
                finished(task)?;
            }
            Ok(())
        };
        let ended = tokio::select! {
            biased;
            () = shutdown.cancelled() => Ok(()),
            // Only the member itself cancels `stop` before the end.
            () = stop.cancelled() => Err(ended(&handle)),
            () = removal(&handle) => Ok(()),
            ended = serving => ended,
        };
        tracing::info!(target: "store", "stopping");
        handle.begin_stop();
        context.stopping().unready.cancel();
        running.step_down().await;
        if shutdown.is_cancelled() && !planted::is(Bug::StopWithoutDrain) {
            context.drain(async { while clients.join_next().await.is_some() {} }).await;
            // It may have been a candidate, or a leader may have chosen it before it heard of the stop.
            running.step_down().await;
        }
        archiver.stop().await;
        stop.cancel();
        context.tasks().close();
        let drained = tokio::time::timeout(DRAIN_MAX, async {
            while clients.join_next().await.is_some() {}
            while tasks.join_next().await.is_some() {}
            context.tasks().wait().await;
        });
        let drained = drained.await;
        if drained.is_err() {
            tracing::info!(target: "store", "timed out waiting for requests in flight; canceling them");
            clients.shutdown().await;
            tasks.shutdown().await;
        }
        running.stop().await;
        ended
    }
}

/// Resolves shortly after this member has learnt of its removal.
async fn removal(handle: &Handle) {
    handle.removed().await;
    tracing::warn!(target: "store", "the member has been permanently removed from the cluster");
    tracing::warn!(target: "store", "data-dir used by this member must be removed");
    tokio::time::sleep(REMOVAL_GRACE).await;
}

/// The ids for a new data directory in a cluster that exists.
async fn join(config: &Config, network: &Network) -> Result<Option<data_dir::Joined>, Error> {
    if config.initial_cluster_state == ClusterState::New || data_dir::has_member(&config.data_dir) {
        return Ok(None);
    }
    config.validate_bootstrap().map_err(data_dir::Error::from)?;
    let joined = raft::join(config, &dials(config, network)?.unary()).await;
    joined.map_err(|reason| Error::Task { what: "joining the cluster", reason })
}

fn ended(handle: &Handle) -> Error {
    let reason = handle.fatal_reason().unwrap_or_else(|| "the member stopped itself".to_owned());
    Error::Raft(raft::Error::Ended(reason))
}

fn finished(task: Result<Result<(), Error>, tokio::task::JoinError>) -> Result<(), Error> {
    task.unwrap_or_else(|error| Err(Error::Task { what: "a task", reason: error.to_string() }))
}

/// How other members are called.
fn dials(config: &Config, network: &Network) -> Result<raft::Dials, Error> {
    if let Network::InProcess(fabric) = network {
        let fabric = Arc::clone(fabric);
        let dial: raft::Dial = Arc::new(move |url| raft::Way::InProcess(fabric.way(url)));
        return Ok(raft::Dials::of(&dial));
    }
    let connector = net::Connector::new(&config.peer_tls, &config.listen_peer_urls)?;
    let connector = connector.with_server_name(config.cluster.peer_server_name.clone());
    let advertised = config.cluster.set_member_local_addr.then_some(&config.initial_advertise_peer_urls[..]);
    let connector = connector.with_source(advertised.and_then(net::source_address));
    Ok(raft::Dials::over(&connector))
}

async fn open_log(
    dir: &DataDir,
    (config, log_config): (&Config, log::Config),
    disk: OpenDisk,
    reserve: &Reserve,
    metrics: &Metrics,
) -> Result<Log, Error> {
    let reserve = reserve.clone();
    let no_space = Arc::new(move |full| reserve.starving(full));
    let log_config = log::Config { segment_bytes: config.log_segment_bytes, no_space, ..log_config };
    let (folder, fsync, metrics) = (dir.log.clone(), !config.unsafe_no_fsync, log_metrics(metrics));
    let opened = simulated::blocking(move || {
        let disk = disk(&folder, fsync).map_err(|source| log::Error::Io {
            operation: "probe",
            path: folder.clone(),
            source,
        })?;
        Log::open(&folder, disk, log_config, metrics)
    })
    .await;
    Ok(opened.map_err(|error| Error::Task { what: "opening the log", reason: error.to_string() })??)
}

fn log_metrics(metrics: &Metrics) -> log::Metrics {
    let disk = &metrics.disk;
    log::Metrics {
        fsync: disk.wal_fsync_duration_seconds.clone(),
        write: disk.wal_write_duration_seconds.clone(),
        written_bytes: disk.wal_write_bytes_total.clone(),
    }
}

fn mvcc_config(config: &Config, metrics: &Metrics, disk: &Reserve) -> mvcc::Config {
    mvcc::Config {
        disk: Some(disk.clone()),
        metrics: mvcc::Metrics::of(metrics),
        compact_step_rows_max: config.compaction_batch_limit as usize,
        compact_step_pause: config.compaction_sleep_interval,
        ..mvcc::Config::default()
    }
}

fn watch_config(config: &Config) -> watch::Config {
    watch::Config { progress_notify_interval: config.watch_progress_notify_interval, ..watch::Config::default() }
}

fn membership(config: &Config, dir: &DataDir) -> raft::Membership {
    let data_dir::Identity { cluster, member, incarnation, .. } = dir.identity;
    let initial: Vec<_> = dir.initial_ids(config).into_iter().map(|(_, id, urls)| (id, urls)).collect();
    let ids: Vec<u64> = initial.iter().map(|(id, _)| *id).collect();
    // A member that has joined and received nothing yet must not found a cluster, whatever its flags are now.
    let founds =
        config.initial_cluster_state == ClusterState::New && ids.contains(&member) && cluster_id(&ids) == cluster;
    raft::Membership { cluster, member, incarnation, initial: founds.then_some(initial) }
}

fn context(
    config: &Config,
    running: &raft::Running,
    rooms: &Rooms,
    auth: Auth,
    metrics: Metrics,
    rng: StdRng,
    stop: &CancellationToken,
) -> rpc::Context {
    crate::state::quota::warn_if_untested(config.quota_backend_bytes);
    rpc::Context::new(rpc::Parts {
        config: config.clone(),
        auth,
        node: running.handle.clone(),
        consensus: Arc::new(running.handle.clone()),
        mvcc: rooms.mvcc.clone(),
        hub: rooms.hub.clone(),
        leases: Arc::new(rooms.tables.clone()),
        snapshots: Arc::new(running.exporter()),
        members: rooms.tables.members.clone(),
        alarms: rooms.tables.alarms.clone(),
        quota: crate::state::quota::Quota::from_flag(config.quota_backend_bytes),
        writers: rooms.tables.writers.clone(),
        disk: rooms.reserve.clone(),
        limits: rpc::Limits {
            request_bytes_max: config.limits.request_bytes_max as usize,
            txn_ops_max: config.limits.txn_ops_max as usize,
            slow_request: config.warning_unary_request_duration,
            election_timeout: config.election_timeout,
            ranges_per_flow_max: ranges_per_flow_max(),
            ..rpc::Limits::default()
        },
        metrics,
        rng: Mutex::new(rng),
        shutdown: stop.clone(),
    })
}

/// Twice the cores, since a range also waits for the disk. A simulation must not depend on its machine.
fn ranges_per_flow_max() -> usize {
    let cores = std::thread::available_parallelism().ok().filter(|_| !simulated::here());
    (2 * cores.map_or(1, usize::from)).clamp(4, 32)
}

fn spawn_rooms(
    tasks: &mut Tasks,
    config: &Config,
    handle: &Handle,
    rooms: Rooms,
    metrics: &Metrics,
    stop: &CancellationToken,
) {
    let Rooms { mvcc, compactor, hub, tables, reserve } = rooms;
    let failed = |what| move |reason: String| Error::Task { what, reason };
    let watching = stop.clone();
    tasks.spawn_boxed(async move {
        let ended = hub.run(watching).await;
        ended.map_err(|error| failed("the watch hub")(error.to_string()))
    });
    let compacting = stop.clone();
    tasks.spawn_boxed(async move { Ok(compactor.run(compacting).await?) });
    let expired = metrics.server.lease_expired_total.clone();
    let leases = lease::Config::new(config.election_timeout);
    let expiry = lease::Expiry::new(mvcc.clone(), tables.lessor, Arc::new(handle.clone()), leases, expired);
    let expiring = stop.clone();
    tasks.spawn_boxed(async move {
        expiry.run(expiring).await;
        Ok(())
    });
    let asking = stop.clone();
    tasks.spawn_boxed(async move {
        disk::run(reserve, asking).await;
        Ok(())
    });
    let (mode, consensus, stop) = (config.auto_compaction, Arc::new(handle.clone()), stop.clone());
    tasks.spawn_boxed(async move {
        auto_compaction::run(mode, consensus, mvcc, stop).await;
        Ok(())
    });
}

#[cfg(test)]
#[path = "store_test.rs"]
mod tests;
