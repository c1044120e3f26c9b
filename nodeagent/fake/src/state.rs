//! The sandboxes, containers and images of a fake runtime.

use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher as _, DefaultHasher, Hash as _, Hasher as _, RandomState};

use fairlead_cri::{Error, Event, v1};
use ipnet::IpNet;
use tokio::sync::broadcast;
use tokio::time::Instant;

use crate::journal::{self, Journal};
use crate::records::{Container, Sandbox};

/// Pod addresses on a node that has no pod CIDR.
const DEFAULT_CIDR: &str = "10.88.0.0/16";

#[derive(Debug)]
pub(crate) struct State {
    origin: (i64, Instant),
    ids: (RandomState, u64),
    pub(crate) events: broadcast::Sender<Event>,
    pub(crate) cidrs: Vec<IpNet>,
    pub(crate) sandboxes: BTreeMap<String, Box<Sandbox>>,
    pub(crate) containers: BTreeMap<String, Box<Container>>,
    pub(crate) images: Vec<v1::Image>,
    pub(crate) journal: Option<Journal>,
    pub(crate) calls: u64,
    pub(crate) is_available: bool,
    pub(crate) sends_events: bool,
    pub(crate) pull_failures: BTreeMap<String, Option<String>>,
    pub(crate) start_failures: BTreeMap<String, Option<String>>,
    pub(crate) exec_failures: BTreeMap<String, Option<String>>,
    pub(crate) exec_results: BTreeMap<String, v1::ExecSyncResponse>,
    pub(crate) usage: BTreeMap<String, (u64, u64)>,
}

impl State {
    pub(crate) fn new(unix_nanos: i64) -> State {
        State {
            origin: (unix_nanos, Instant::now()),
            ids: (RandomState::new(), 0),
            events: broadcast::Sender::new(64),
            cidrs: DEFAULT_CIDR.parse().into_iter().collect(),
            sandboxes: BTreeMap::new(),
            containers: BTreeMap::new(),
            images: Vec::new(),
            journal: None,
            calls: 0,
            is_available: true,
            sends_events: true,
            pull_failures: BTreeMap::new(),
            start_failures: BTreeMap::new(),
            exec_failures: BTreeMap::new(),
            exec_results: BTreeMap::new(),
            usage: BTreeMap::new(),
        }
    }

    pub(crate) fn now(&self) -> i64 {
        self.origin.0.saturating_add(i64::try_from(self.origin.1.elapsed().as_nanos()).unwrap_or(i64::MAX))
    }

    pub(crate) fn new_id(&mut self) -> String {
        self.ids.1 += 1;
        format!("{:016x}{:016x}", self.ids.0.hash_one(self.ids.1), self.ids.1)
    }

    pub(crate) fn container(&mut self, id: &str) -> Result<&mut Container, Error> {
        self.containers
            .get_mut(id)
            .map(Box::as_mut)
            .ok_or_else(|| Error::NotFound(format!("container {id:?} not found")))
    }

    pub(crate) fn running(&mut self, id: &str) -> Result<&mut Container, Error> {
        let container = self.container(id)?;
        if container.is_running() {
            Ok(container)
        } else {
            Err(Error::Failed(format!("container {id:?} is not running")))
        }
    }

    pub(crate) fn sandbox(&self, id: &str) -> Result<&Sandbox, Error> {
        self.sandboxes.get(id).map(Box::as_ref).ok_or_else(|| Error::NotFound(format!("sandbox {id:?} not found")))
    }

    pub(crate) fn announce(&self, sandbox_id: &str) {
        let metadata = self.sandboxes.get(sandbox_id).and_then(|sandbox| sandbox.status.metadata.as_ref());
        if let Some(metadata) = metadata.filter(|_| self.sends_events) {
            // It is no error that there is no subscriber.
            let _ = self.events.send(Event { pod_uid: metadata.uid.clone() });
        }
    }

    pub(crate) fn exit(&mut self, id: &str, code: i32, reason: &str) {
        let now = self.now();
        let Ok(container) = self.running(id) else { return };
        container.alive = None;
        container.status.set_state(v1::ContainerState::ContainerExited);
        container.status.finished_at = now;
        container.status.exit_code = code;
        container.status.reason = match (reason, code) {
            ("", 0) => "Completed".into(),
            ("", _) => "Error".into(),
            _ => reason.into(),
        };
        let sandbox_id = container.sandbox_id.clone();
        self.note(journal::Event::ContainerExited, id);
        self.announce(&sandbox_id);
    }

    /// Kills the containers of a sandbox.
    pub(crate) fn kill_all(&mut self, sandbox_id: &str) {
        let inside = self.containers.iter().filter(|(_, container)| container.sandbox_id == sandbox_id);
        for container in inside.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.exit(&container, 137, "");
        }
    }

    /// One free address of each pod CIDR. The first host address is the gateway's.
    pub(crate) fn allocate(&self) -> Result<v1::PodSandboxNetworkStatus, Error> {
        let networks = self.sandboxes.values().filter_map(|sandbox| sandbox.status.network.as_ref());
        let used: HashSet<&String> =
            networks.flat_map(|each| each.additional_ips.iter().map(|more| &more.ip).chain([&each.ip])).collect();
        let mut network = v1::PodSandboxNetworkStatus::default();
        for cidr in &self.cidrs {
            let hosts = cidr.hosts().filter(|host| *host != cidr.network()).skip(1);
            let free = hosts.map(|host| host.to_string()).find(|host| !used.contains(host));
            let ip = free.ok_or_else(|| Error::Failed(format!("no IP addresses available in range {cidr}")))?;
            if network.ip.is_empty() {
                network.ip = ip;
            } else {
                network.additional_ips.push(v1::PodIp { ip });
            }
        }
        Ok(network)
    }

    pub(crate) fn image(&self, name: &str) -> Option<&v1::Image> {
        let tagged = with_tag(name);
        self.images.iter().find(|image| {
            image.id == name || image.repo_tags.iter().chain(&image.repo_digests).any(|each| *each == tagged)
        })
    }

    pub(crate) fn pull(&mut self, name: &str) -> String {
        if let Some(image) = self.image(name) {
            return image.id.clone();
        }
        let mut hasher = DefaultHasher::new();
        with_tag(name).hash(&mut hasher);
        let id = format!("sha256:{}", format!("{:016x}", hasher.finish()).repeat(4));
        let image = v1::Image { id: id.clone(), repo_tags: vec![with_tag(name)], size: 1 << 20, ..Default::default() };
        self.images.push(image);
        id
    }
}

fn with_tag(name: &str) -> String {
    if name.rsplit('/').next().is_some_and(|last| last.contains(':')) { name.into() } else { format!("{name}:latest") }
}
