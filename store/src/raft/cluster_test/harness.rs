//! Whole members in one test, on memory, joined by links that delay, hold or filter their calls.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use fairlead_proto::etcd::etcdserverpb as pb;
use futures::future::BoxFuture;
use http::{Request, Response};
use http_body_util::{BodyExt, StreamBody};
use pb::cluster_client::ClusterClient;
use pb::kv_client::KvClient;
use pb::maintenance_client::MaintenanceClient;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tempfile::TempDir;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tower::ServiceExt;

use crate::base::config::{ClusterState, Config, InitialCluster, Url};
use crate::base::net::fabric::{Failure, InProcess};
use crate::base::net::{Fabric, Network, Served};
use crate::base::simulated;
use crate::storage::engine::Engine;
use crate::storage::engine::mem::MemEngine;
use crate::storage::log;
use crate::{Seams, Store};

/// The host of clients. Its links are never delayed or held.
const CLIENT: usize = usize::MAX;
const POLL: Duration = Duration::from_millis(5);
const PATIENCE: Duration = Duration::from_secs(60);

/// The state of the network. Member `n` has the peer URL `http://peer:100n` and the client URL `http://client:100n`.
#[derive(Default)]
pub(super) struct Links {
    served: BTreeMap<String, (usize, Served)>,
    /// One way, between any two members.
    pub(super) delay: Duration,
    /// The further delay of everything on its way to a member.
    pub(super) delay_to: BTreeMap<usize, Duration>,
    /// (from, to) of the links on which everything waits.
    pub(super) held: BTreeSet<(usize, usize)>,
    /// Calls between members whose path starts with this wait.
    pub(super) held_path: Option<&'static str>,
    /// Calls to these members wait in both directions. Their own calls pass.
    pub(super) closed_ports: BTreeSet<usize>,
    /// Entries for these members wait. Heartbeats pass.
    pub(super) held_appends: BTreeSet<usize>,
    /// How many calls of each path have found their member listening.
    pub(super) calls: BTreeMap<String, usize>,
    /// Members that appear to be of version 1: they report no version and do not serve the read stream.
    pub(super) first_version: BTreeSet<usize>,
}

/// The network as one host sees it.
#[derive(Clone)]
struct Host(usize, Arc<Mutex<Links>>);

impl Host {
    /// Waits until something that was sent at `sent` has arrived.
    async fn carry(&self, link: (usize, usize), path: &str, sent: Instant) {
        if link.0 == CLIENT || link.1 == CLIENT {
            return;
        }
        let delay = {
            let links = self.1.lock().unwrap();
            links.delay + links.delay_to.get(&link.1).copied().unwrap_or_default()
        };
        sleep_until(sent + delay).await;
        let callee = if link.0 == self.0 { link.1 } else { link.0 };
        let held = |links: &Links| {
            links.closed_ports.contains(&callee)
                || links.held.contains(&link)
                || (links.held_appends.contains(&callee) && path.ends_with("/StreamAppend"))
                || links.held_path.is_some_and(|it| path.starts_with(it))
        };
        while held(&self.1.lock().unwrap()) {
            sleep(POLL).await;
        }
    }

    fn carry_body(&self, link: (usize, usize), path: &str, mut body: Body) -> Body {
        let (sender, frames) = mpsc::unbounded_channel();
        fairlead_task::spawn(async move {
            while let Some(frame) =
                tokio::select! { biased; () = sender.closed() => None, frame = body.frame() => frame }
            {
                sender.send((Instant::now(), frame)).ok();
            }
        });
        let state = (frames, self.clone(), path.to_owned());
        let arrived = futures::stream::unfold(state, move |(mut frames, host, path)| async move {
            let (sent, frame) = frames.recv().await?;
            host.carry(link, &path, sent).await;
            Some((frame, (frames, host, path)))
        });
        Body::new(StreamBody::new(arrived))
    }

    async fn call(self, url: String, request: Request<Body>) -> Result<Response<Body>, Failure> {
        if url.contains("blackhole") {
            return std::future::pending().await;
        }
        let served = self.1.lock().unwrap().served.get(&url).cloned();
        let (to, service) = served.ok_or_else(|| io::Error::from(io::ErrorKind::ConnectionRefused))?;
        let (up, down, path) = ((self.0, to), (to, self.0), request.uri().path().to_owned());
        *self.1.lock().unwrap().calls.entry(path.clone()).or_default() += 1;
        let is_first = |host| self.1.lock().unwrap().first_version.contains(&host);
        let mut request = request.map(|body| self.carry_body(up, &path, body));
        self.carry(up, &path, Instant::now()).await;
        if is_first(self.0) {
            request.headers_mut().remove("fairlead-version");
        }
        let Ok(mut response) = match is_first(to) && path.starts_with("/fairlead.peer.v1.Reads") {
            true => Ok(Status::unimplemented("").into_http()),
            false => service.oneshot(request).await,
        };
        if is_first(to) {
            response.headers_mut().remove("fairlead-version");
        }
        let response = response.map(|body| self.carry_body(down, &path, body));
        self.carry(down, &path, Instant::now()).await;
        Ok(response)
    }
}

impl Fabric for Host {
    fn way(&self, url: &str) -> InProcess {
        let (host, url) = (self.clone(), url.to_owned());
        InProcess::new(tower::service_fn(move |request| host.clone().call(url.clone(), request)))
    }

    fn serve(&self, url: &str, service: Served, stop: CancellationToken) -> BoxFuture<'static, ()> {
        self.1.lock().unwrap().served.insert(url.to_owned(), (self.0, service));
        let (links, url) = (Arc::clone(&self.1), url.to_owned());
        Box::pin(async move {
            stop.cancelled().await;
            links.lock().unwrap().served.remove(&url);
        })
    }
}

pub(super) struct Member {
    pub(super) config: Config,
    pub(super) engine: Arc<dyn Engine>,
    /// Known in advance only for a founder.
    id: Option<u64>,
    disk: Arc<log::MemDisk>,
    /// By directory. The first is `engine`; each installed snapshot has another.
    generations: Arc<Mutex<BTreeMap<PathBuf, Arc<dyn Engine>>>>,
    stop: CancellationToken,
    task: Option<JoinHandle<Result<(), crate::Error>>>,
}

pub(super) struct Cluster {
    pub(super) members: Vec<Member>,
    links: Arc<Mutex<Links>>,
    directory: TempDir,
}

/// A node that is built and never run, for tests that put a double in place of its consensus. They all share it.
pub(crate) fn idle_node() -> crate::raft::Handle {
    static NODE: std::sync::LazyLock<crate::raft::Handle> = std::sync::LazyLock::new(|| {
        let build = || {
            // Nothing drives this runtime afterwards, so the node's tasks stand still.
            let runtime =
                Box::leak(Box::new(tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()));
            Box::leak(Box::new(runtime.block_on(Cluster::new(1).build(0)).unwrap())).node()
        };
        std::thread::spawn(build).join().unwrap()
    });
    NODE.clone()
}

pub(super) fn peer_url(member: usize) -> String {
    format!("http://peer:100{member}")
}

fn client_url(member: usize) -> String {
    format!("http://client:100{member}")
}

impl Member {
    fn new(n: usize, directory: &Path, initial: &[String]) -> Member {
        let [peer, client] = [peer_url(n), client_url(n)].map(|url| vec![Url::parse(&url).unwrap()]);
        let config = Config {
            name: format!("n{n}"),
            data_dir: directory.join(format!("n{n}")),
            listen_client_urls: client.clone(),
            advertise_client_urls: client,
            listen_peer_urls: peer.clone(),
            initial_advertise_peer_urls: peer,
            initial_cluster: InitialCluster::parse(&initial.join(",")).unwrap(),
            log_segment_bytes: 1 << 20,
            ..Config::default()
        };
        let (id, generations, stop, task) = Default::default();
        let (engine, disk) = (Arc::new(MemEngine::new()), Arc::new(log::MemDisk::new(true)));
        Member { config, engine, id, disk, generations, stop, task }
    }

    pub(super) fn log_files(&self) -> usize {
        log::Disk::list(&*self.disk, &self.config.data_dir.join("member/log")).unwrap().len()
    }

    /// A copy of this stopped member's log.
    pub(super) fn copy_log(&self) -> log::MemDisk {
        use log::Disk as _;
        let (copy, directory) = (log::MemDisk::new(true), self.config.data_dir.join("member/log"));
        for path in self.disk.list(&directory).unwrap().iter().map(|name| directory.join(name)) {
            let (file, mut blocks) = (self.disk.open(&path).unwrap(), log::disk::Buffer::zeroed(0));
            let size = file.size().unwrap();
            blocks.extend(&file.read_at(0, size as usize).unwrap());
            copy.create(&path, size).unwrap().write_at(blocks.as_slice(), 0).unwrap();
        }
        copy
    }

    /// Puts back a log that was never purged, with a state that has applied none of it.
    pub(super) fn roll_back(&mut self, log: log::MemDisk) {
        (self.disk, self.engine, self.generations) = (Arc::new(log), Arc::new(MemEngine::new()), Arc::default());
    }
}

impl Cluster {
    /// Members with default flags that are not started yet, on a simulated thread. The test's clock must be paused.
    pub(super) fn simulated(count: usize) -> Cluster {
        simulated::this_thread(1);
        Cluster::new(count)
    }

    /// Members with default flags that are not started yet.
    pub(super) fn new(count: usize) -> Cluster {
        let directory = tempfile::tempdir().unwrap();
        let initial: Vec<String> = (0..count).map(|n| format!("n{n}={}", peer_url(n))).collect();
        let members = (0..count).map(|n| Member::new(n, directory.path(), &initial)).collect();
        Cluster { members, links: Arc::default(), directory }
    }

    /// Adds the next member through `via`, and prepares its flags as `etcdctl member add` prints them.
    pub(super) async fn add(&mut self, via: usize, is_learner: bool) -> Result<usize, Status> {
        let n = self.members.len();
        let request = pb::MemberAddRequest { peer_ur_ls: vec![peer_url(n)], is_learner };
        let added = self.admin(via).member_add(request).await?.into_inner();
        let id = added.member.unwrap().id;
        let name = |member: &pb::Member| if member.id == id { format!("n{n}") } else { format!("{:x}", member.id) };
        let initial: Vec<_> = added.members.iter().map(|it| format!("{}={}", name(it), it.peer_ur_ls[0])).collect();
        let mut member = Member::new(n, self.directory.path(), &initial);
        member.config.initial_cluster_state = ClusterState::Existing;
        member.id = Some(id);
        self.members.push(member);
        Ok(n)
    }

    pub(super) fn admin(&self, member: usize) -> ClusterClient<InProcess> {
        ClusterClient::new(self.client(member))
    }

    /// Holds everything between the members of `side` and the others.
    pub(super) fn cut_off(&self, side: &[usize]) {
        let others = || (0..self.members.len() + 3).filter(|other| !side.contains(other));
        self.links().held.extend(side.iter().flat_map(|n| others().flat_map(|other| [(*n, other), (other, *n)])));
    }

    pub(super) fn links(&self) -> MutexGuard<'_, Links> {
        self.links.lock().unwrap()
    }

    /// Starts a member, or starts it again, without waiting for it to serve.
    pub(super) async fn launch(&mut self, n: usize) -> Result<(), crate::Error> {
        let store = self.build(n).await?;
        let member = &mut self.members[n];
        member.stop = CancellationToken::new();
        member.task = Some(fairlead_task::spawn(store.run(member.stop.clone())));
        Ok(())
    }

    async fn build(&mut self, n: usize) -> Result<Store, crate::Error> {
        let member = &mut self.members[n];
        let (first, generations) = (Arc::clone(&member.engine), Arc::clone(&member.generations));
        let engine = move |directory: &Path| {
            let mut all = generations.lock().unwrap();
            let new = if all.is_empty() { Arc::clone(&first) } else { Arc::new(MemEngine::new()) };
            Ok(Arc::clone(all.entry(directory.to_owned()).or_insert(new)))
        };
        let disk = Arc::clone(&member.disk);
        // The default aborts the process, and so all other tests, when this one fails.
        let fatal = Arc::new(|error: &log::Error| eprintln!("the log failed: {error}"));
        let seams = Seams {
            disk: Some(Arc::new(move |directory, _| {
                // The data directory's check for a lost log looks at real files.
                std::fs::write(directory.join("in-memory"), "")?;
                Ok(Arc::clone(&disk) as Arc<dyn log::Disk>)
            })),
            engine: Some(Arc::new(engine)),
            rng: StdRng::seed_from_u64(simulated::number() ^ n as u64),
            network: Network::InProcess(Arc::new(Host(n, Arc::clone(&self.links)))),
            log: log::Config { drive: log::Drive::Task, fatal, ..log::Config::default() },
            end: Arc::new(|reason| panic!("a member ended: {reason}")),
        };
        Store::build(member.config.clone(), seams).await
    }

    /// Waits until a member ends by itself.
    pub(super) async fn exit(&mut self, member: usize) -> Result<(), crate::Error> {
        timeout(PATIENCE, self.members[member].task.take().unwrap()).await.expect("the member ends").unwrap()
    }

    /// Starts these members, and returns their leader when all of them serve writes.
    pub(super) async fn start(&mut self, members: std::ops::Range<usize>) -> usize {
        for n in members.clone() {
            self.launch(n).await.unwrap();
        }
        for n in members.clone() {
            self.until("a write", async || self.put(n, "started", "").await.ok()).await;
        }
        self.leader(0..self.members.len()).await.0
    }

    /// Stops a member as SIGTERM does.
    pub(super) async fn stop(&mut self, member: usize) {
        self.members[member].stop.cancel();
        self.members[member].task.take().unwrap().await.unwrap().unwrap();
    }

    pub(super) async fn until<T>(&self, what: &str, found: impl AsyncFn() -> Option<T>) -> T {
        let waited = async {
            loop {
                match found().await {
                    Some(found) => return found,
                    None => sleep(POLL).await,
                }
            }
        };
        timeout(PATIENCE, waited).await.unwrap_or_else(|_| panic!("timed out waiting for {what}"))
    }

    /// Waits until one of these members leads. Returns it and its term.
    pub(super) async fn leader(&self, among: impl IntoIterator<Item = usize> + Clone) -> (usize, u64) {
        let leader = async || {
            for n in among.clone() {
                match self.status(n).await {
                    Ok(status) if status.leader == self.id(n) => return Some((n, status.raft_term)),
                    _ => {}
                }
            }
            None
        };
        self.until("a leader", leader).await
    }

    pub(super) fn id(&self, member: usize) -> u64 {
        if let Some(id) = self.members[member].id {
            return id;
        }
        let ids = crate::state::data_dir::initial_ids(&self.members[member].config);
        ids.into_iter().find(|(name, ..)| *name == format!("n{member}")).unwrap().1
    }

    pub(super) fn way(&self, url: &str) -> InProcess {
        Host(CLIENT, Arc::clone(&self.links)).way(url)
    }

    pub(super) fn client(&self, member: usize) -> InProcess {
        self.way(&client_url(member))
    }

    pub(super) async fn status(&self, member: usize) -> Result<pb::StatusResponse, Status> {
        Ok(MaintenanceClient::new(self.client(member)).status(pb::StatusRequest {}).await?.into_inner())
    }

    pub(super) async fn move_leader(&self, from: usize, to: usize) -> Result<(), Status> {
        let request = pb::MoveLeaderRequest { target_id: self.id(to) };
        MaintenanceClient::new(self.client(from)).move_leader(request).await.map(drop)
    }

    /// Returns the revision.
    pub(super) async fn put(&self, member: usize, key: &str, value: &str) -> Result<i64, Status> {
        let put = pb::PutRequest { key: key.to_owned().into(), value: value.to_owned().into(), ..Default::default() };
        Ok(KvClient::new(self.client(member)).put(put).await?.into_inner().header.unwrap().revision)
    }

    /// A linearizable read of a key that exists.
    pub(super) async fn get(&self, member: usize, key: &str) -> Result<String, Status> {
        let range = pb::RangeRequest { key: key.to_owned().into(), ..Default::default() };
        let response = KvClient::new(self.client(member)).range(range).await?.into_inner();
        Ok(String::from_utf8(response.kvs[0].value.to_vec()).unwrap())
    }
}
