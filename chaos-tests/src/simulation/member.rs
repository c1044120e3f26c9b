//! A member of a simulation: its disk and engines, which outlive it, and the life that runs on them now.
//!
//! The store is whole, from `rpc` to `log`; its log lies on a disk in memory that forgets what was not synced, its state in an
//! engine in memory that goes back to its last flush, as RocksDB without its own log does.

mod files;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use fairlead_store::base::config::{ClusterState, Config, InitialCluster, Url};
use fairlead_store::base::net::{self, Fabric, Served};
use fairlead_store::offline::restore;
use fairlead_store::storage::log::{self, Log, MemDisk, RealDisk};
use fairlead_store::{Seams, Store};
use futures::future::BoxFuture;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tower::util::BoxCloneSyncService;

use super::call::Caller;
use super::network::{Host, Network, Sender};
use super::world::{STEP, World};
use crate::cluster::sim::power::{Engines, Plug};
use crate::cluster::sim::seams::{self, Matter, Tell};
use crate::fault::MemberFlags;

/// The log's cache, and its limit of unsynced entries. Small, so that a short run fills them.
const LOG_BUFFER_BYTES: usize = 64 << 10;

/// How a member ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// Its process ends; its disk has what was written.
    Kill,
    /// Its disk forgets what was not synced, and nothing answers for it.
    Power,
}

/// A member.
pub(crate) struct Member {
    host: Host,
    pub(crate) config: Config,
    engines: Engines,
    disk: MemDisk,
    /// An earlier copy of disk and engines.
    copy: Option<(MemDisk, Engines)>,
    chance: StdRng,
    plug: Option<Arc<Plug>>,
    /// Why it would have ended its process.
    ended: watch::Receiver<Option<String>>,
    /// Cancelled in place of SIGTERM.
    shutdown: CancellationToken,
    /// Its disk fails by our own will: it may end.
    pub(crate) may_end: bool,
}

/// Where clients find a member.
pub(crate) fn client_url(host: Host) -> String {
    format!("http://10.0.0.{}:2379", host + 1)
}

pub(crate) fn peer_url(host: Host) -> String {
    format!("http://10.0.0.{}:2380", host + 1)
}

/// Another name of [`peer_url`].
pub(crate) fn second_peer_url(host: Host) -> String {
    format!("http://10.0.1.{}:2380", host + 1)
}

/// Members without power, with their folders in `folder`: `count` that form a cluster, and `spares`.
pub(crate) fn members(
    world: &World,
    store: &Config,
    (count, spares): (usize, usize),
    folder: &Path,
    seed: u64,
) -> anyhow::Result<Vec<Member>> {
    let mut chance = StdRng::seed_from_u64(seed);
    let cluster: Vec<String> = (0..count).map(|host| format!("n{}={}", host + 1, peer_url(host))).collect();
    let cluster = InitialCluster::parse(&cluster.join(","))?;
    (0..count + spares)
        .map(|host| {
            let (client, peer) = (Url::parse(&client_url(host))?, Url::parse(&peer_url(host))?);
            world.network.name(&client.to_string(), host);
            world.network.name(&peer.to_string(), host);
            world.network.alias(&second_peer_url(host), &peer_url(host));
            let name = format!("n{}", host + 1);
            let mut config = Config {
                data_dir: folder.join(&name),
                listen_client_urls: vec![client.clone()],
                advertise_client_urls: vec![client],
                listen_peer_urls: vec![peer.clone()],
                initial_advertise_peer_urls: vec![peer],
                initial_cluster: cluster.clone(),
                name,
                ..store.clone()
            };
            config.auth.bcrypt_cost = 4;
            Ok(Member {
                host,
                config,
                engines: Engines::default(),
                disk: MemDisk::new(true),
                chance: StdRng::from_rng(&mut chance),
                copy: None,
                plug: None,
                ended: watch::channel(None).1,
                shutdown: CancellationToken::new(),
                may_end: false,
            })
        })
        .collect()
}

impl Member {
    /// Whether it runs, or has ended by itself and was not cleared away.
    pub(crate) fn has_power(&self) -> bool {
        self.plug.is_some()
    }

    /// Why it would have ended its process, if it would have.
    pub(crate) fn has_ended(&self) -> Option<String> {
        let folder = self.config.data_dir.parent().map(|folder| folder.display().to_string()).unwrap_or_default();
        self.has_power().then(|| self.ended.borrow().clone())?.map(|reason| reason.replace(&folder, "…"))
    }

    /// Starts it on what its last life has left.
    pub(crate) fn start(&mut self, world: &mut World) -> anyhow::Result<()> {
        ensure!(!self.has_power(), "{} runs already", self.config.name);
        let plug = Plug::new(StdRng::from_rng(&mut self.chance));
        let (tell, ended) = watch::channel(None);
        let network = world.network.clone();
        let (runtime, halt) = world.power_on(self.host)?;
        let runtime = runtime.handle().clone();
        let tell = Arc::new(move |reason: String| {
            tell.send_if_modified(|known| known.is_none() && known.replace(reason).is_none());
            halt.cancel();
        });
        let seams = self.seams(&network, &plug, tell.clone());
        self.shutdown = CancellationToken::new();
        let (config, shutdown) = (self.config.clone(), self.shutdown.clone());
        drop(runtime.spawn(async move {
            let run = async { Store::build(config, seams).await?.run(shutdown).await };
            let reason = run.await.err().map(|error| format!("{:#}", anyhow::Error::from(error)));
            tell(reason.unwrap_or_else(|| "it has shut down".to_owned()));
        }));
        (self.plug, self.ended, self.may_end) = (Some(plug), ended, false);
        Ok(())
    }

    fn seams(&mut self, network: &Network, plug: &Arc<Plug>, tell: Tell) -> Seams {
        let matter = Matter { disk: self.disk.clone(), engines: self.engines.clone(), plug: Arc::clone(plug) };
        let log = log::Config {
            drive: log::Drive::Task,
            log_cache_bytes_max: LOG_BUFFER_BYTES,
            log_pending_bytes_max: LOG_BUFFER_BYTES,
            ..log::Config::default()
        };
        let addresses = Addresses { network: network.clone(), sender: network.sender(self.host) };
        seams::seams(
            matter,
            StdRng::from_rng(&mut self.chance),
            net::Network::InProcess(Arc::new(addresses)),
            log,
            tell,
        )
    }

    /// Makes later starts join an existing cluster, under the peer URL of `address`.
    pub(crate) fn prepare_join(
        &mut self,
        network: &Network,
        address: Host,
        initial_cluster: &str,
    ) -> anyhow::Result<()> {
        let url = vec![Url::parse(&peer_url(address))?];
        network.name(&peer_url(address), self.host);
        (self.config.listen_peer_urls, self.config.initial_advertise_peer_urls) = (url.clone(), url);
        self.config.initial_cluster = InitialCluster::parse(initial_cluster)?;
        self.config.initial_cluster_state = ClusterState::Existing;
        Ok(())
    }

    /// Its entry in `--initial-cluster`.
    pub(crate) fn as_peer(&self) -> String {
        format!("{}={}", self.config.name, self.config.listen_peer_urls[0])
    }

    /// Makes later starts and restores those of a member of a new cluster.
    pub(crate) fn prepare_new_cluster(&mut self, network: &Network, peers: &str, token: &str) -> anyhow::Result<()> {
        network.name(&self.config.listen_peer_urls[0].to_string(), self.host);
        self.config.initial_cluster = InitialCluster::parse(peers)?;
        self.config.initial_cluster_state = ClusterState::New;
        token.clone_into(&mut self.config.initial_cluster_token);
        Ok(())
    }

    /// Deletes all data of a member without power.
    pub(crate) fn wipe(&mut self) -> anyhow::Result<()> {
        (self.engines, self.disk) = (Engines::default(), MemDisk::new(true));
        if self.config.data_dir.exists() {
            std::fs::remove_dir_all(&self.config.data_dir)?;
        }
        Ok(())
    }

    /// Fills the empty data directory from a backup.
    pub(crate) fn restore(&mut self, backup: &Path, bump: u64) -> anyhow::Result<()> {
        let (engines, plug) = (self.engines.clone(), Plug::new(StdRng::from_rng(&mut self.chance)));
        let mut options = restore::Options::default();
        options.bump_revision = bump;
        restore::restore(backup, &self.config, Arc::new(move |folder| engines.open(folder, &plug)), options)?;
        // A restore writes its empty log into real files. The disk in memory gets one that begins at the same entry.
        let (_, directory) = self.log();
        let written = log::inspect(&RealDisk::buffered(false), &directory)?;
        let start = written.and_then(|log| log.state.purged).context("the restore has written no log")?;
        let config = log::Config { segment_bytes: self.config.log_segment_bytes, ..log::Config::default() };
        let log = Log::open(&directory, Arc::new(self.disk.clone()), config, log::Metrics::default())?;
        tokio::runtime::Builder::new_current_thread().build()?.block_on(async {
            log.reset(start).await?;
            log.close().await;
            Ok(())
        })
    }

    /// Holds the reason once the member has ended by itself.
    pub(crate) fn ending(&self) -> watch::Receiver<Option<String>> {
        self.ended.clone()
    }

    /// Sets the flags of every later start.
    pub(crate) fn set_flags(&mut self, flags: MemberFlags) {
        self.config.heartbeat_interval = Duration::from_millis(flags.heartbeat_ms);
        self.config.election_timeout = Duration::from_millis(flags.election_ms);
        self.config.limits.request_bytes_max = flags.request_bytes;
        self.config.snapshot_count = flags.snapshot_count;
    }

    /// Its election timeout in milliseconds.
    pub(crate) fn election_ms(&self) -> u64 {
        self.config.election_timeout.as_millis() as u64
    }

    /// Its life ends where it is.
    pub(crate) fn end(&mut self, world: &mut World, how: End) {
        let Some(plug) = self.plug.take() else {
            // Killed while its disk failed: that is over for its next life too.
            if how == End::Power {
                self.disk.set_failing_syncs(false);
            }
            return;
        };
        self.disk = match how {
            End::Kill => self.disk.kill(),
            End::Power => self.disk.power_cut(self.chance.random()),
        };
        plug.pull(|| self.engines.crash());
        world.power_off(self.host, how == End::Power);
    }

    /// Starts a graceful shutdown.
    pub(crate) fn terminate(&mut self) {
        self.may_end = true;
        self.shutdown.cancel();
    }

    /// From its disk's `changes`th change from now on, every change fails.
    pub(crate) fn fail_after(&mut self, changes: u64) {
        self.may_end = true;
        self.disk.power_off_at(self.disk.counts().changes + changes);
    }

    /// The syncs of its disk fail from now on, until its power is cut.
    pub(crate) fn fail_syncs(&mut self) {
        self.may_end = true;
        self.disk.set_failing_syncs(true);
    }

    /// Its disk and where its log is on it.
    pub(crate) fn log(&self) -> (&MemDisk, PathBuf) {
        (&self.disk, self.config.data_dir.join("member").join("log"))
    }
}

/// The network as one life of a member sees it.
struct Addresses {
    network: Network,
    sender: Sender,
}

impl Fabric for Addresses {
    fn way(&self, url: &str) -> fairlead_store::base::net::fabric::InProcess {
        BoxCloneSyncService::new(Caller { network: self.network.clone(), from: self.sender, url: url.to_owned() })
    }

    fn serve(&self, url: &str, service: Served, stop: CancellationToken) -> BoxFuture<'static, ()> {
        self.network.serve(url, service);
        let (network, url) = (self.network.clone(), url.to_owned());
        Box::pin(async move {
            stop.cancelled().await;
            network.withdraw(&url);
            // As a listener waits for its connections: a request that has arrived in this step has not been polled yet.
            tokio::time::sleep(STEP).await;
        })
    }
}
