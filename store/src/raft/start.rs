//! Starting a member: log, state and openraft brought to one point, then the tasks around them.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fairlead_task::SpawnBoxed as _;
use openraft::Raft;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::base::error::Error;
use super::base::timing::{Timing, openraft_config};
use super::base::types::{Peer, StoredMembership, log_id};
use super::base::wire;
use super::leadership::{Leadership, failover, first_election, fitness, leader, transfer};
use super::leases::Leases;
use super::membership::admission::Admission;
use super::membership::reconfigure::{self, Reconfiguration};
use super::node::{Handle, Node};
use super::peers::{self, Dials, Factory, Identity, Incarnations, Peers};
use super::reads::{self, Reads};
use super::service::server;
use super::storage::answers::Answers;
use super::storage::log_store::LogStore;
use super::storage::observed::Observed;
use super::storage::receiving::Inbox;
use super::storage::retention::{Hold, Retention};
use super::storage::snapshot::Exporter;
use super::storage::state_dir::StateDir;
use super::storage::state_machine::StateMachine;
use super::storage::voting::Voting;
use super::storage::watchdog::{self, End};
use super::storage::{Replica, force, roles};
use super::writes::{Writes, proposer, upgrade};
use crate::base::config::Config;
use crate::base::metrics::Metrics;
use crate::base::simulated;
use crate::state::apply::{Applier, Tables};
use crate::state::auth::Auth;
use crate::state::lease::ageing::Periods;
use crate::state::member::Members;
use crate::state::mvcc::{Mvcc, Writer};
use crate::state::watch::Hub;
use crate::storage::disk::Reserve;
use crate::storage::engine::Family;
use crate::storage::log::{self, Log};
use crate::storage::meta;

/// The largest peer message: the largest entry, the smaller ones that are read with it, and their framing. It depends on no
/// flag, so that a member accepts whatever another one has put into the log.
const MESSAGE_BYTES_MAX: usize = proposer::LARGEST_ENTRY_BYTES + (2 << 20);

/// How long a stopping leader waits for its successor.
const STEP_DOWN_MAX: Duration = Duration::from_millis(800);

/// The applied state, opened before openraft starts.
pub struct Opened {
    state: Arc<StateDir>,
    log: Log,
}

/// Opens log and state, and brings them to one point.
///
/// Applied may have become durable before the log was, and a crash right after a snapshot install leaves a log that does
/// not reach it: then the log is dropped up to the applied entry, which the state covers.
///
/// # Errors
/// [`Error`].
#[fairlead_task::compiled_once]
pub async fn open(log: Log, state: PathBuf, engine: crate::storage::engine::open::OpenEngine) -> Result<Opened, Error> {
    let opened = simulated::blocking(move || StateDir::open(&state, engine)).await;
    let state = opened.map_err(|error| Error::State(error.to_string()))?;
    let state = state.map_err(|error| Error::State(with_cause(&error)))?;
    let applied = state.engine().get_durable(Family::Meta, meta::APPLIED)?.map(meta::decode_applied).transpose()?;
    if let Some((term, index)) = applied {
        super::storage::align::align(&log, log::LogId { term, index }).await?;
    }
    Ok(Opened { state: Arc::new(state), log })
}

/// The engine of the state in `folder`, which is made if it is not there. Blocks.
///
/// # Errors
/// [`Error::State`].
pub fn open_state(
    folder: &std::path::Path,
    engine: crate::storage::engine::open::OpenEngine,
) -> Result<Arc<dyn crate::storage::engine::Engine>, Error> {
    let state = StateDir::open(folder, engine).map_err(|error| Error::State(with_cause(&error)))?;
    Ok(state.engine())
}

/// The membership record of a restored state that ends at `index`: as if an entry of term 0 had set it there.
#[must_use]
pub(crate) fn restored_membership(index: u64, members: Vec<(u64, Vec<String>)>) -> bytes::Bytes {
    let nodes: BTreeMap<u64, Peer> = members.into_iter().map(|(id, urls)| (id, Peer { urls })).collect();
    let voters = nodes.keys().copied().collect();
    let membership = super::base::types::Membership::new(vec![voters], nodes).expect("every voter has a node");
    wire::encode_stored_membership(&StoredMembership::new(Some(log_id(0, index)), membership))
}

fn with_cause(error: &dyn std::error::Error) -> String {
    match error.source() {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}

impl Opened {
    /// The engine of the current state.
    #[must_use]
    pub fn engine(&self) -> Arc<dyn crate::storage::engine::Engine> {
        self.state.engine()
    }

    /// Makes `member` the only member of its cluster. `urls` are its peer URLs, unless the cluster knows others.
    /// `mark` is called first if there are other voters.
    pub(crate) async fn force_new_cluster(
        &self,
        member: u64,
        urls: Vec<String>,
        mark: impl FnOnce() -> std::io::Result<()>,
    ) -> Result<(), Error> {
        let members = Members::load(&*self.engine().snapshot()).map_err(|error| Error::State(with_cause(&error)))?;
        force::force_new_cluster(&self.log, members.roster(), member, urls, mark).await
    }
}

/// Who this member is and whom it starts with.
pub(crate) struct Membership {
    /// Cluster id.
    pub cluster: u64,
    /// Member id.
    pub member: u64,
    /// Of the data directory.
    pub incarnation: u64,
    /// Members of a new cluster: id and peer URLs; `None` where the cluster exists already.
    pub initial: Option<Vec<(u64, Vec<String>)>>,
}

/// The rooms that raft drives.
pub(crate) struct Rooms {
    /// Reads, and the counters that an install replaces.
    pub mvcc: Mvcc,
    /// The single writer's half.
    pub writer: Writer,
    /// Leases, members, alarms.
    pub tables: Tables,
    /// Hears of changes.
    pub hub: Hub,
    /// All families.
    pub metrics: Metrics,
    /// Users and roles, which apply keeps.
    pub auth: Auth,
    /// What is kept free of the disk.
    pub reserve: Reserve,
}

/// What a member is given of the world.
pub(crate) struct Outside {
    /// Calls other members.
    pub dials: Dials,
    /// A number of this run of the member.
    pub boot: u64,
    /// Called when the member must not live on.
    pub end: End,
}

/// A running member.
pub struct Running {
    /// For the services.
    pub handle: Handle,
    exporter: Exporter,
    tasks: JoinSet<()>,
    log: Log,
}

/// Starts openraft and the tasks around it. The member serves no client until `Node::settle` is called.
pub(crate) async fn start(
    config: &Config,
    membership: &Membership,
    opened: Opened,
    rooms: Rooms,
    outside: Outside,
    shutdown: CancellationToken,
) -> Result<Running, Error> {
    let Outside { dials, boot, end } = outside;
    let Rooms { mvcc, writer, tables, hub, metrics, auth, reserve } = rooms;
    let timing = Timing::new(config);
    let raft_config = Arc::new(openraft_config(config, timing).map_err(Error::Timing)?);
    let Membership { cluster, member, incarnation, .. } = *membership;
    let identity = Identity { cluster, member, incarnation };
    let incarnations = Incarnations::default();
    incarnations.replace(meta::incarnations(&*opened.state.engine().snapshot())?);
    let vote = opened.log.state().vote.map(wire::decode_vote).transpose();
    let observed = Arc::new(Observed::new(vote.map_err(|error| Error::Raft(error.to_string()))?));
    observed.committing(opened.log.state().committed.map(super::storage::log_store::from_log));
    let names: BTreeMap<u64, String> =
        crate::state::data_dir::initial_ids(config).into_iter().map(|(name, id, _)| (id, name)).collect();
    let contacts = peers::Contacts::new(member, metrics.network.clone());
    let peers =
        Peers::new(identity, incarnations.clone(), dials.unary(), contacts, MESSAGE_BYTES_MAX).with_dials(dials);

    let published = {
        let incarnations = incarnations.clone();
        Box::new(move |id, incarnation| incarnations.set(id, incarnation))
    };
    let applier =
        Applier::new(mvcc.clone(), writer, tables.clone(), hub, &metrics, config.warning_apply_duration, published);
    let applier = applier.with_auth(auth, &*opened.state.engine()).map_err(|error| Error::State(error.to_string()))?;
    // Apply would skip the batches of a run that has the number of an earlier one, as a seeded member does.
    let boot = boot.wrapping_add(opened.log.state().last.or(opened.log.state().purged).map_or(0, |id| id.index));
    let answers = Arc::new(Answers::new(member, boot));
    let (machine, applied) =
        StateMachine::new(applier, Arc::clone(&opened.state), Arc::clone(&answers), metrics.clone())
            .map_err(|error| Error::State(error.to_string()))?;
    let machine = machine.until(shutdown.clone());
    let peers = peers.with_lineage(machine.lineage());
    let incoming = config.data_dir.join("member").join("snap");
    let (state, folder) = (Arc::clone(&opened.state), incoming.clone());
    let exporter = Exporter { state, folder, cluster, member, metrics: metrics.clone() };
    let voting = Voting::new(opened.log.clone(), timing).map_err(|error| Error::Raft(error.to_string()))?;
    let catch_up = Arc::default();
    let factory = Factory {
        peers: peers.clone(),
        exporter: exporter.clone(),
        timing,
        voting: Arc::clone(&voting),
        catch_up: Arc::clone(&catch_up),
        observed: Arc::clone(&observed),
    };
    let log_store = LogStore {
        log: opened.log.clone(),
        observed: Arc::clone(&observed),
        voting: Arc::clone(&voting),
        disk_work: opened.state.disk_work.clone(),
    };
    let raft = Raft::build(member, raft_config, factory, log_store, machine).await;
    let raft = raft.map_err(|error| Error::Raft(error.to_string()))?;

    let mut tasks = JoinSet::new();
    let (signal, roles) = tokio::sync::watch::channel(());
    tasks.spawn_boxed(roles::signal_changes(raft.server_metrics(), signal));
    let (archiving, fatal) = Default::default();
    let replica = Replica {
        me: member,
        raft,
        observed,
        voting,
        answers,
        archiving,
        tables,
        mvcc,
        applied,
        roles,
        timing,
        metrics,
        shutdown: shutdown.clone(),
        fatal,
        deletes_end: std::sync::Mutex::default(),
        settled: tokio::sync::SetOnce::new(),
        wants_jump: false.into(),
    };
    let replica = Arc::new(replica);
    replica.voting.attach(&replica);
    let inbox = Inbox::new(Arc::clone(&replica), Arc::clone(&opened.state), incoming);
    let (node, followed) = assemble(config, &replica, &opened.log, inbox, &peers, names.keys().copied().collect());
    if opened.state.engine().has_files() {
        tasks.spawn_boxed(node.inbox.remove_abandoned_files());
    }
    tasks.spawn_boxed(leader::follow(Arc::clone(&node.leadership), followed, shutdown.clone()));
    let members = replica.tables.members.clone();
    members.set_initial_names(names);
    // For the calls that are made before raft runs.
    peers.learn(&members.roster().seats);
    tasks.spawn_boxed(reconfigure::run(Arc::clone(&node.reconfiguration), shutdown.clone()));
    tasks.spawn_boxed(peers::members::follow(peers.clone(), Arc::clone(&replica)));
    tasks.spawn_boxed(peers::probe::run(peers, shutdown.clone()));
    tasks.spawn_boxed(proposer::run(Arc::clone(&node.writes), shutdown.clone()));
    let (log, disk_work) = (opened.log.clone(), opened.state.disk_work.clone());
    tasks.spawn_boxed(fitness::standstill::run(Arc::clone(&node.leadership), log, disk_work, Arc::clone(&end)));
    let (log, state) = (opened.log.clone(), Arc::clone(&opened.state));
    let sources = fitness::monitor::Sources { log, state, reserve: reserve.clone() };
    let (leases, mut periods) = (Arc::clone(&node.leases), Periods::default());
    let age_leases = Box::new(move |sample| leases.age(&mut periods, sample));
    tasks.spawn_boxed(fitness::monitor::run(Arc::clone(&node.leadership), sources, age_leases));
    tasks.spawn_boxed(fitness::survey::run(Arc::clone(&node.leadership)));
    tasks.spawn_boxed(failover::run(Arc::clone(&node.leadership)));
    tasks.spawn_boxed(reads::run(Arc::clone(&node.reads), shutdown.clone()));
    tasks.spawn_boxed(upgrade::run(Arc::clone(&node.writes), shutdown.clone()));
    let is_moving = is_moving(config, replica.tables.members.clone(), incarnations);
    let retention = Retention::new(config, opened.log.clone(), catch_up, is_moving, reserve);
    tasks.spawn_boxed(retention.run(Arc::clone(&replica), shutdown.clone()));
    tasks.spawn_boxed(watchdog::watch_engine(opened.state, Arc::clone(&end), shutdown.clone()));
    tasks.spawn_boxed(watchdog::watch(replica, end, shutdown));
    Ok(Running { handle: Handle(Arc::new(node)), exporter, tasks, log: opened.log })
}

/// Whether a member has yet to move from etcd, or to catch up after that. A snapshot for it could stop writes for minutes.
fn is_moving(config: &Config, members: Members, incarnations: Incarnations) -> Hold {
    let is_imported = crate::state::data_dir::is_present(&config.data_dir.join("member.etcd"));
    Box::new(move || is_imported && members.roster().seats.keys().any(|id| incarnations.of(*id).is_none()))
}

/// Builds each part from those below it.
fn assemble(
    config: &Config,
    replica: &Arc<Replica>,
    log: &Log,
    inbox: Inbox,
    peers: &Peers,
    initial_members: Vec<u64>,
) -> (Node, leader::Followed) {
    let (replica, peers) = (|| Arc::clone(replica), || peers.clone());
    let (leadership, followed) = Leadership::new(replica(), peers());
    let leadership = || Arc::clone(&leadership);
    let reads = Arc::new(Reads::new(replica(), peers(), leadership()));
    let request_bytes_max = config.limits.request_bytes_max as usize;
    let writes = Arc::new(Writes::new(replica(), peers(), leadership(), Arc::clone(&reads), request_bytes_max));
    let leases = Leases::new(replica(), peers(), leadership(), Arc::clone(&reads), Arc::clone(&writes), log.clone());
    let node = Node {
        replica: replica(),
        inbox,
        peers: peers(),
        leadership: leadership(),
        reads,
        writes,
        leases: Arc::new(leases),
        admission: Arc::new(Admission {
            replica: replica(),
            peers: peers(),
            leadership: leadership(),
            initial_members,
            probation: Default::default(),
        }),
        reconfiguration: Arc::new(Reconfiguration { replica: replica(), peers: peers(), leadership: leadership() }),
        strict_reconfig_check: config.strict_reconfig_check,
    };
    (node, followed)
}

impl Running {
    /// Makes snapshots of this member's state for clients.
    #[must_use]
    pub(crate) fn exporter(&self) -> Exporter {
        self.exporter.clone()
    }

    pub(crate) fn feed(&self) -> super::feed::Feed {
        super::feed::Feed {
            replica: Arc::clone(&self.handle.replica),
            leadership: Arc::clone(&self.handle.leadership),
            lineage: Arc::clone(self.handle.peers.lineage()),
            log: self.log.clone(),
            state: Arc::clone(&self.exporter.state),
        }
    }

    /// The peer services, for the peer listener.
    #[must_use]
    pub(crate) fn peer_routes(&self, _config: &Config) -> tonic::service::Routes {
        server::services(Arc::clone(&self.handle.0), MESSAGE_BYTES_MAX)
    }

    /// Lets openraft run, and founds the cluster where it is new. Call once the peer listener answers.
    ///
    /// # Errors
    /// [`Error::Raft`].
    pub(crate) async fn go(&self, membership: &Membership) -> Result<(), Error> {
        let raft = &self.handle.replica.raft;
        raft.run();
        let failed = |error: &dyn std::fmt::Display| Error::Raft(error.to_string());
        let founded = raft.is_initialized().await.map_err(|error| failed(&error))?;
        if let Some(initial) = membership.initial.as_ref().filter(|_| !founded) {
            let members = initial.iter().map(|(id, urls)| (*id, Peer { urls: urls.clone() }));
            let members: BTreeMap<u64, Peer> = members.collect();
            match raft.initialize(members).await {
                Ok(()) => {}
                // The leader's first append was faster.
                Err(error) if error.api_error().is_some() => {
                    tracing::info!(target: "raft", %error, "the cluster was already bootstrapped by another member");
                }
                Err(error) => return Err(failed(&error)),
            }
        }
        let me = membership.member;
        let is_alone = raft.with_raft_state(move |state| state.membership_state.effective().voter_ids().eq([me]));
        let is_alone = is_alone.await.map_err(|error| failed(&error))?;
        let probation = if is_alone { self.handle.replica.timing.probation() } else { Duration::ZERO };
        self.handle.admission.probation.extend(probation);
        Ok(())
    }

    /// Shortens the first election after a restart. Call after [`Running::go`].
    pub(crate) fn advance_first_election(&mut self) {
        let node = self.handle.clone();
        self.tasks.spawn_boxed(async move {
            node.replica.shutdown.run_until_cancelled(first_election::advance(&node.leadership)).await;
        });
    }

    /// Hands over leadership, ends openraft and the log. Call before cancelling the token of `start`.
    pub(crate) async fn step_down(&self) {
        transfer::step_down(&self.handle.leadership, STEP_DOWN_MAX).await;
    }

    /// Ends openraft, the tasks and the log; the token of `start` is cancelled.
    pub async fn stop(mut self) {
        if let Err(error) = self.handle.replica.raft.shutdown().await {
            tracing::warn!(target: "raft", %error, "raft did not shut down cleanly");
        }
        while let Some(ended) = self.tasks.join_next().await {
            if let Err(error) = ended {
                tracing::error!(target: "raft", %error, "a raft task did not shut down cleanly");
            }
        }
        self.log.close().await;
    }
}
