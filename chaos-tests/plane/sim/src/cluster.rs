//! The simulated cluster. As in the chaos suite, every client reaches the apiservers through its own listener of the proxy.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use fairlead_client::rest;
use fairlead_plane_history::{Phase, ProcessInfo, Recorder, Role};
use fairlead_plane_os::System;
use fairlead_plane_proxy::Proxy;
use fairlead_plane_run::parts::{
    Injection, Journals, Observer, Pki, ProcessSpec, READY_WITHIN, RawClient, Testbed, admin_config, is_standby,
    is_working, listen, prepare_processes, until, until_serving,
};
use fairlead_plane_run::{Error, Layout};
use futures::future::LocalBoxFuture;
use tokio::time::sleep;

use crate::component::{Component, Program};
use crate::fault::Active;
use crate::member::{self, Member};

const READYZ_EVERY: Duration = Duration::from_millis(250);
const POLL_EVERY: Duration = Duration::from_millis(100);

pub(crate) struct Cluster {
    pub(crate) system: System,
    pub(crate) layout: Layout,
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) proxy: Proxy,
    pub(crate) observer: Observer,
    journals: Mutex<Journals>,
    /// In the order in which they start.
    pub(crate) components: Vec<Component>,
    /// The names of the proxy's clients.
    pub(crate) clients: RefCell<Vec<String>>,
    apiservers: BTreeMap<String, SocketAddr>,
    raw: RawClient,
    pki: Pki,
}

impl Cluster {
    /// Prepares the processes, and starts none.
    pub(crate) async fn new(
        layout: &Layout,
        system: System,
        directory: &Path,
        recorder: Arc<Recorder>,
    ) -> anyhow::Result<Cluster> {
        let (pki, proxy) = (Pki::generate(&directory.join("pki"))?, Proxy::new(Arc::clone(&recorder)));
        let (mut components, mut clients, mut apiservers) = (Vec::new(), Vec::new(), BTreeMap::new());
        let mut add = |name, info, program| components.push(Component::new(name, info, program, &system, &recorder));
        for index in 0..layout.members {
            let member = Member::new(index, layout.members, directory)?;
            let info = ProcessInfo { role: Role::Store, ..ProcessInfo::default() };
            add(member::name(index), info, Program::Store(Box::new(member)));
        }

        let members: Vec<String> = (0..layout.members).map(member::client_url).collect();
        let addresses: Vec<_> =
            (6443..).take(layout.apiservers).map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port))).collect();
        let runtimes = directory.join("runtimes");
        std::fs::create_dir_all(&runtimes).with_context(|| format!("cannot create {}", runtimes.display()))?;
        let specs = prepare_processes(layout, &pki, &proxy, &members, &addresses, directory, Some(&runtimes)).await?;
        for ProcessSpec { name, info, flags, address, .. } in specs {
            if info.role == Role::Apiserver {
                apiservers.insert(name.clone(), address);
            } else {
                clients.push(name.clone());
            }
            add(name, info, Program::Flags(flags));
        }
        Ok(Cluster {
            observer: Observer::start(members, Arc::clone(&recorder)).await?,
            journals: Mutex::new(Journals::new(runtimes, layout.node_names())),
            clients: RefCell::new(clients),
            layout: layout.clone(),
            system,
            recorder,
            proxy,
            components,
            apiservers,
            raw: RawClient::new(&pki)?,
            pki,
        })
    }

    pub(crate) fn with_role(&self, role: Role) -> impl Iterator<Item = &Component> {
        self.components.iter().filter(move |component| component.info.role == role)
    }

    /// On return the apiservers are ready, the first candidate of each kind leads, and the nodes take pods.
    pub(crate) async fn start(&self) -> anyhow::Result<()> {
        self.with_role(Role::Store).try_for_each(Component::start)?;
        self.observer.sync().await?;
        for apiserver in self.with_role(Role::Apiserver) {
            self.start_component(apiserver).await?;
        }
        let clients = self.components.iter().filter(|it| !it.is_alive());
        let (others, firsts): (Vec<_>, Vec<_>) = clients.partition(|it| is_standby(&it.name, &it.info));
        firsts.iter().try_for_each(|component| component.start())?;
        for component in firsts {
            let works = || is_working(&self.observer, &self.layout, &component.name, &component.info);
            ensure!(until(READY_WITHIN, works).await, "{} is not ready", component.name);
        }
        others.into_iter().try_for_each(Component::start)
    }

    /// Starts a component. An apiserver is ready on return.
    pub(crate) async fn start_component(&self, component: &Component) -> anyhow::Result<()> {
        component.start()?;
        let Some(address) = self.apiservers.get(&component.name) else { return Ok(()) };
        let is_ready = until_serving(&self.raw, *address, READYZ_EVERY, || component.is_alive()).await;
        ensure!(is_ready, "{} is not ready", component.name);
        Ok(())
    }

    fn record_changes(&self) {
        self.components.iter().for_each(Component::record_exit);
        self.journals().record(&self.recorder);
    }

    /// Records the exits of processes, and the starts and stops of containers.
    pub(crate) async fn monitor(self: Rc<Cluster>) {
        loop {
            sleep(POLL_EVERY).await;
            self.record_changes();
        }
    }

    /// Kills everything above the store, and ends the history.
    pub(crate) async fn stop(&self) -> anyhow::Result<()> {
        for component in self.components.iter().rev().filter(|it| it.info.role != Role::Store) {
            component.kill(true);
        }
        self.proxy.shutdown();
        self.record_changes();
        self.observer.sync().await?;
        self.recorder.record(Phase::End);
        Ok(())
    }
}

impl Testbed for Cluster {
    fn layout(&self) -> &Layout {
        &self.layout
    }

    fn recorder(&self) -> &Arc<Recorder> {
        &self.recorder
    }

    fn proxy(&self) -> &Proxy {
        &self.proxy
    }

    fn observer(&self) -> &Observer {
        &self.observer
    }

    fn journals(&self) -> MutexGuard<'_, Journals> {
        self.journals.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn client<'a>(&'a self, name: &'a str) -> LocalBoxFuture<'a, Result<rest::Config, Error>> {
        Box::pin(async move {
            let address = listen(&self.proxy, &self.pki, &self.layout, name, &self.pki.admin).await?;
            self.clients.borrow_mut().push(name.to_owned());
            Ok(admin_config(&self.pki, address))
        })
    }

    fn inject<'a>(&'a self, injection: &'a Injection<'a>) -> LocalBoxFuture<'a, Result<String, Error>> {
        Box::pin(async move {
            Active { cluster: self, injection }.inject().await.map_err(|error| Error::Harness(format!("{error:#}")))
        })
    }
}
