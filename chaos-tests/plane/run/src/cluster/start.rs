//! Starts a cluster, and waits until it works.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fairlead_chaos_tests::cluster::process::{self, Member, Port, State};
use fairlead_plane_history::{Election, Facts, Header, Key, Phase, ProcessInfo, Recorder, Role, resource_name};
use fairlead_plane_proxy::Proxy;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::{
    ANY_LINE, Cluster, Component, Journals, Layout, Observer, Options, Parts, Pki, RawClient, admin_config, flags,
    listen, monitor, process_name, store, unlimited, until,
};
use crate::error::During as _;
use crate::fault::clock;
use crate::target::Kind;
use crate::{Error, Target};

pub(super) const READY_WITHIN: Duration = Duration::from_secs(120);
const READYZ_WITHIN: Duration = Duration::from_secs(10);
const READYZ_EVERY: Duration = Duration::from_millis(100);

/// What is needed to describe the components.
struct Builder<'a> {
    layout: &'a Layout,
    target: &'a Target,
    options: &'a Options,
    store: &'a process::Cluster,
    pki: &'a Pki,
    proxy: &'a Proxy,
    recorder: &'a Arc<Recorder>,
    /// `None` if the node agent is too old to keep a journal.
    journals: Option<&'a Path>,
    listeners: BTreeMap<String, SocketAddr>,
}

impl Builder<'_> {
    fn election(&self, kind: Kind, index: usize) -> Election {
        let timing = &self.layout.timing;
        let extra = timing.lease_step_ms * index as u64;
        let leases = resource_name("coordination.k8s.io", "leases");
        Election {
            lease: Key::new(leases, "kube-system", kind.upstream().unwrap_or_default()),
            lease_duration_ms: timing.lease_duration_ms + extra,
            renew_deadline_ms: timing.renew_deadline_ms + extra,
            retry_period_ms: timing.retry_period_ms,
        }
    }

    async fn kubeconfig(&mut self, name: &str, user: &str, group: Option<&str>) -> Result<std::path::PathBuf, Error> {
        let identity = self.pki.client(user, group)?;
        let address = listen(self.proxy, self.pki, self.layout, name, &identity).await?;
        self.listeners.insert(name.to_owned(), address);
        self.pki.kubeconfig(name, &identity, address)
    }

    async fn component(&mut self, kind: Kind, index: usize) -> Result<Component, Error> {
        let (name, election, mut port) = (process_name(kind, index), self.election(kind, index), None);
        let (role, flags) = match kind {
            Kind::Apiserver => {
                let address = port.insert(Port::reserve().during("reserve a port")?).address().into();
                self.proxy.set_backend(&name, address);
                let members: Vec<String> = self.store.members().iter().map(Member::client_proxy_url).collect();
                (Role::Apiserver, flags::apiserver(self.layout, self.pki, &name, address, &members))
            }
            Kind::Controllers => {
                let kubeconfig = self.kubeconfig(&name, &name, Some("system:masters")).await?;
                (Role::Controller, flags::controllers(self.layout, self.pki, &kubeconfig, &election))
            }
            Kind::Scheduler => {
                let kubeconfig = self.kubeconfig(&name, "system:kube-scheduler", None).await?;
                (Role::Scheduler, flags::scheduler(&kubeconfig, &election))
            }
            Kind::Node => {
                let kubeconfig = self.kubeconfig(&name, &format!("system:node:{name}"), Some("system:nodes")).await?;
                let directory = self.store.dir().join(&name);
                (Role::Node, flags::node(self.layout, self.pki, &name, &kubeconfig, &directory, self.journals)?)
            }
        };
        let program = self.target.program(kind);
        let is_elected = matches!(kind, Kind::Controllers | Kind::Scheduler)
            && !flags.iter().any(|flag| flag == "--leader-elect=false");
        let mut env = self.options.env.clone();
        if kind == Kind::Scheduler && self.layout.scheduler_clocks {
            env.extend(clock::environment(self.store.dir(), &name)?);
        }
        Ok(Component {
            process: self.store.beside(&name, ANY_LINE, READY_WITHIN),
            info: ProcessInfo { role, foreign: !program.is_ours(), election: is_elected.then_some(election) },
            env,
            recorder: Arc::clone(self.recorder),
            life: Mutex::default(),
            program,
            flags,
            port,
            kind,
        })
    }
}

impl Cluster {
    /// Starts a cluster and its history. On return the apiservers are ready, the leaders are elected, and the nodes take pods.
    ///
    /// # Errors
    /// If a program is missing or does not start. The message has the end of its log.
    pub async fn start(layout: &Layout, target: &Target, options: &Options, header: Header) -> Result<Cluster, Error> {
        layout.validate()?;
        if let Some(used) = options.keep.as_ref().filter(|keep| keep.join("pki").exists()) {
            return Err(Error::Precondition(format!("{} holds the data of an earlier run", used.display())));
        }
        let targets = target.versions(layout.kinds().map(|(kind, _)| kind))?;
        let has_journals = layout.nodes > 0 && target.program(Kind::Node).output("--help")?.contains("fake-state-dir");
        let header = Header { targets, argv: options.argv.clone(), ..header };

        let host = store::start(layout, target, options, &header).await?;
        let (store, clock) = (host.cluster(), Arc::clone(host.recorder()));
        let recorder = Recorder::create(&options.history, &header, move || clock.now());
        let recorder = Arc::new(recorder.during(format_args!("create {}", options.history.display()))?);
        recorder.record(Phase::Setup);
        let observer = Observer::start(store.client_urls(), Arc::clone(&recorder)).await?;
        let (pki, proxy) = (Pki::generate(&store.dir().join("pki"))?, Proxy::new(Arc::clone(&recorder)));
        let directory = store.dir().join("runtimes");
        fs::create_dir_all(&directory).during(format_args!("create {}", directory.display()))?;

        let mut builder = Builder {
            layout,
            target,
            options,
            store,
            pki: &pki,
            proxy: &proxy,
            recorder: &recorder,
            journals: has_journals.then_some(directory.as_path()),
            listeners: BTreeMap::new(),
        };
        let mut components = Vec::new();
        for (kind, count) in layout.kinds() {
            for index in 0..count {
                components.push(builder.component(kind, index).await?);
            }
        }
        let listeners = tokio::sync::Mutex::new(builder.listeners);
        let first = components.iter().find_map(Component::address).expect("the layout has an apiserver");
        let journals = Journals::new(directory, (0..layout.nodes).map(|index| process_name(Kind::Node, index)));
        let mut cluster = Cluster {
            monitor: JoinSet::new(),
            parts: Arc::new(Parts { components, journals: Mutex::new(journals), recorder, host }),
            layout: layout.clone(),
            store_history: store::store_history(&options.history),
            raw: RawClient::new(&pki)?,
            admin: unlimited(admin_config(&pki, first))?,
            observer,
            proxy,
            pki,
            listeners,
        };
        cluster.start_components().await?;
        cluster.monitor.spawn(monitor::monitor(Arc::clone(&cluster.parts)));
        Ok(cluster)
    }

    async fn start_components(&self) -> Result<(), Error> {
        let (apiservers, clients) = self.components().split_at(self.layout.apiservers);
        apiservers.iter().try_for_each(|apiserver| apiserver.spawn(self.store()))?;
        for apiserver in apiservers {
            self.wait_until_serving(apiserver).await?;
        }
        // The first candidate of each kind leads at the start, so plans can count on it.
        let (firsts, others): (Vec<_>, Vec<_>) =
            clients.iter().partition(|it| it.info.election.is_none() || it.name() == process_name(it.kind, 0));
        firsts.iter().try_for_each(|component| component.spawn(self.store()))?;
        for component in firsts {
            until(READY_WITHIN, || self.works(component) || component.process.state() == State::Stopped).await;
            if !self.works(component) {
                return Err(not_ready(component));
            }
        }
        others.iter().try_for_each(|component| component.spawn(self.store()))
    }

    /// Whether a candidate's Lease is held, or a node takes pods.
    fn works(&self, component: &Component) -> bool {
        let key = match (&component.info.election, component.kind) {
            (Some(election), _) => election.lease.clone(),
            (None, Kind::Node) => Key::new("nodes", "", component.name()),
            (None, _) => return true,
        };
        match self.observer.state().objects.get(&key).map(|object| &object.facts) {
            Some(Facts::Lease(lease)) => !lease.holder.is_empty(),
            // Only the controller manager removes the taint of a new node.
            Some(Facts::Node(node)) => {
                node.ready == Some(true) && (node.taints.is_empty() || self.layout.controllers == 0)
            }
            _ => false,
        }
    }

    /// Waits for an apiserver's `/readyz`; other components return at once.
    pub(super) async fn wait_until_serving(&self, component: &Component) -> Result<(), Error> {
        let Some(address) = component.address() else { return Ok(()) };
        let deadline = Instant::now() + READY_WITHIN;
        while !matches!(timeout(READYZ_WITHIN, self.raw.get(address, "/readyz")).await, Ok(Ok(_))) {
            if Instant::now() > deadline || component.process.state() == State::Stopped {
                return Err(not_ready(component));
            }
            sleep(READYZ_EVERY).await;
        }
        Ok(())
    }
}

fn not_ready(component: &Component) -> Error {
    let what = match component.process.exit_status() {
        Some(status) => format!("has exited ({status})"),
        None => format!("is not ready after {} s", READY_WITHIN.as_secs()),
    };
    Error::Harness(format!("{} {what}; its log ends with:{}", component.name(), component.log_tail()))
}
