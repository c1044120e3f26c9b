//! Starts a cluster, and waits until it works.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::{Arc, Mutex};

use fairlead_chaos_tests::cluster::process::{Member, Port, State};
use fairlead_plane_history::{Header, Phase, ProcessInfo, Recorder};
use fairlead_plane_proxy::Proxy;
use fairlead_task::SpawnBoxed as _;
use tokio::task::JoinSet;

use super::{
    ANY_LINE, BALANCER, Balancer, Cluster, Component, Journals, Layout, Machine, Observer, Options, Parts, Pki,
    ProcessSpec, READY_WITHIN, READYZ_EVERY, RawClient, admin_config, balancer, is_standby, is_working, machine,
    monitor, prepare_processes, store, unlimited, until, until_serving,
};
use crate::error::During as _;
use crate::fault::clock;
use crate::scenario::{ENDURANCE, balancing, endurance, has_containers};
use crate::target::Kind;
use crate::{Error, Target};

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
        let balancing = balancing(&header.scenario);
        if balancing.is_some() {
            balancer::find_haproxy()?;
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

        let ports =
            (0..layout.apiservers).map(|_| Port::reserve()).collect::<Result<Vec<_>, _>>().during("reserve a port")?;
        let apiservers: Vec<SocketAddr> = ports.iter().map(|port| port.address().into()).collect();
        let members: Vec<String> = store.members().iter().map(Member::client_proxy_url).collect();
        let image = has_containers(&header.scenario).then(|| machine::prepare_image(store.dir())).transpose()?;
        let journals = (has_journals && image.is_none()).then_some(directory.as_path());
        let specs = prepare_processes(layout, &pki, &proxy, &members, &apiservers, store.dir(), journals).await?;

        let balancer = match balancing {
            Some(balancing) => Some(Balancer::prepare(balancing, store, &pki, &proxy, &ports).await?),
            None => None,
        };

        let (mut ports, mut components, mut listeners) = (ports.into_iter(), Vec::new(), BTreeMap::new());
        let mut machines = Vec::new();
        for spec in specs {
            if let Some(image) = image.as_ref().filter(|_| spec.kind == Kind::Node) {
                listeners.insert(spec.name.clone(), spec.address);
                let mut command = Command::new(target.program(Kind::Node).path());
                command.envs(options.env.clone());
                let machine = Machine::create(command, spec, machines.len(), image, Arc::clone(&recorder));
                machines.push(machine.during("create a node")?);
                continue;
            }
            let ProcessSpec { name, info, mut flags, address, kind } = spec;
            let (program, mut env) = (target.program(kind), options.env.clone());
            if kind == Kind::Apiserver && program.is_ours() && program.output("--help")?.contains("--journal-dir") {
                flags.push(format!("--journal-dir={}", store.dir().join(format!("{name}.changes")).display()));
            }
            if balancer.is_some() && kind == Kind::Apiserver {
                balancer::confine(&mut flags, &name, &members[components.len() % members.len()], &pki)?;
            } else if balancer.is_some() {
                proxy.move_client(&name, &[BALANCER]);
            }
            if kind == Kind::Apiserver {
                flags.extend_from_slice(&target.apiserver_flags);
            }
            if header.scenario == ENDURANCE {
                flags.extend(endurance::retention_flags(kind, program.is_ours()).into_iter().map(str::to_owned));
            }
            if kind == Kind::Scheduler && layout.scheduler_clocks {
                env.extend(clock::environment(store.dir(), &name)?);
            }
            components.push(Component {
                process: store.beside(&name, ANY_LINE, READY_WITHIN),
                info: ProcessInfo { foreign: !program.is_ours(), ..info },
                env,
                recorder: Arc::clone(&recorder),
                life: Mutex::default(),
                program,
                flags,
                // The apiservers come first.
                port: ports.next(),
                kind,
            });
            if kind != Kind::Apiserver {
                listeners.insert(name, address);
            }
        }
        let journals = Journals::new(directory, layout.node_names());
        let mut cluster = Cluster {
            monitor: JoinSet::new(),
            balancer,
            parts: Arc::new(Parts { components, machines, journals: Mutex::new(journals), recorder, host }),
            layout: layout.clone(),
            store_history: store::store_history(&options.history),
            raw: RawClient::new(&pki)?,
            admin: unlimited(admin_config(&pki, apiservers[0]))?,
            observer,
            proxy,
            pki,
            listeners: tokio::sync::Mutex::new(listeners),
        };
        cluster.start_components().await?;
        cluster.monitor.spawn_boxed(monitor::monitor(Arc::clone(&cluster.parts)));
        Ok(cluster)
    }

    async fn start_components(&self) -> Result<(), Error> {
        let (apiservers, clients) = self.components().split_at(self.layout.apiservers);
        apiservers.iter().try_for_each(|apiserver| apiserver.spawn(self.store()))?;
        for apiserver in apiservers {
            self.wait_until_serving(apiserver).await?;
        }
        if let Some(balancer) = &self.balancer {
            balancer.start(self.store(), &self.raw).await?;
        }
        let (others, firsts): (Vec<_>, Vec<_>) = clients.iter().partition(|it| is_standby(it.name(), &it.info));
        firsts.iter().try_for_each(|component| component.spawn(self.store()))?;
        for component in firsts {
            let works = || is_working(&self.observer, &self.layout, component.name(), &component.info);
            until(READY_WITHIN, || works() || component.process.state() == State::Stopped).await;
            if !works() {
                return Err(not_ready(component));
            }
        }
        self.machines().iter().try_for_each(Machine::start_agent)?;
        for machine in self.machines() {
            let works = || is_working(&self.observer, &self.layout, &machine.name, &machine.info);
            until(READY_WITHIN, || works() || !machine.has_agent()).await;
            if !works() {
                return Err(Error::Harness(format!("{} is not ready: {}", machine.name, machine.last_log_line())));
            }
        }
        others.iter().try_for_each(|component| component.spawn(self.store()))
    }

    /// Waits for an apiserver's `/readyz`; other components return at once.
    pub(crate) async fn wait_until_serving(&self, component: &Component) -> Result<(), Error> {
        let Some(address) = component.address() else { return Ok(()) };
        let is_alive = || component.process.state() != State::Stopped;
        if until_serving(&self.raw, address, READYZ_EVERY, is_alive).await { Ok(()) } else { Err(not_ready(component)) }
    }
}

fn not_ready(component: &Component) -> Error {
    let what = match component.process.exit_status() {
        Some(status) => format!("has exited ({status})"),
        None => format!("is not ready after {} s", READY_WITHIN.as_secs()),
    };
    Error::Harness(format!("{} {what}; its log ends with:{}", component.name(), component.log_tail()))
}
