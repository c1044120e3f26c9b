//! A cluster of processes on loopback: store members, apiservers, controller managers, schedulers and node agents.
//!
//! Every client reaches the apiservers through its own listener of the decoding proxy. A client whose name ends in a number
//! prefers the apiserver of that number, counted round, unless the scenario has a load balancer. Dropping the cluster kills every
//! process, and a guard process does so if this one dies.

mod balancer;
mod change_journal;
mod component;
pub mod flags;
mod journal;
mod layout;
mod machine;
mod monitor;
mod observer;
mod pki;
mod raw;
mod ready;
mod spec;
mod start;
mod store;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use fairlead_chaos_tests::cluster::process;
use fairlead_chaos_tests::run::Host;
use fairlead_client::rest::{self, Source};
use fairlead_plane_history::{Event, Header, Key, Object, Phase, Process, ProcessInfo, ProcessStep, Role};
use fairlead_plane_proxy::{Listener, Proxy};
use fairlead_tls::client::Identity;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

pub(crate) use balancer::{BALANCER, Balancer, Balancing};
pub use component::Component;
pub(crate) use component::find_panic;
pub(crate) use flags::MANIFESTS;
pub use journal::Journals;
pub(crate) use journal::STATIC_POD;
pub use layout::{Layout, Timing};
pub(crate) use machine::Machine;
pub(crate) use observer::UNDECODABLE_KEY;
pub use observer::{Observer, State};
pub use pki::Pki;
pub use raw::RawClient;
pub use ready::{READY_WITHIN, is_standby, is_working, until_serving};
pub use spec::{ProcessSpec, prepare_processes};
pub(crate) use store::store_history;

use crate::Error;
use crate::error::During as _;
use crate::target::Kind;

type Recorder = Arc<fairlead_plane_history::Recorder>;

/// [`Supervised`] waits for a line of the log that has this. Readiness is checked through the API instead.
const ANY_LINE: &str = "\n";
const POLL_EVERY: Duration = Duration::from_millis(25);
const READYZ_EVERY: Duration = Duration::from_millis(100);

/// Where a run keeps its files, and what its processes inherit.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The control plane's history, `NAME.plane.jsonl`. The store's is `NAME.jsonl` beside it.
    pub history: PathBuf,
    /// The directory of the undo ledgers.
    pub ledgers: PathBuf,
    /// A directory in which the processes' data and logs are kept. It must not hold those of another run.
    pub keep: Option<PathBuf>,
    /// Further environment variables for the components above the store.
    pub env: Vec<(String, String)>,
    /// The command line, for the histories.
    pub argv: Vec<String>,
}

/// A running cluster.
pub struct Cluster {
    monitor: JoinSet<()>,
    balancer: Option<Balancer>,
    parts: Arc<Parts>,
    pub(crate) observer: Observer,
    pub(crate) layout: Layout,
    store_history: PathBuf,
    proxy: Proxy,
    pki: Pki,
    raw: RawClient,
    admin: rest::Client,
    listeners: tokio::sync::Mutex<BTreeMap<String, SocketAddr>>,
}

/// What the monitor shares. The components are dropped before the store, which removes their directory.
struct Parts {
    components: Vec<Component>,
    machines: Vec<Machine>,
    journals: Mutex<Journals>,
    recorder: Recorder,
    host: Host,
}

/// Polls until `condition` holds, and returns whether it did in time.
pub async fn until(within: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + within;
    while !condition() {
        if Instant::now() >= deadline {
            return false;
        }
        sleep(POLL_EVERY).await;
    }
    true
}

/// Whether a name is the pattern, or starts with what precedes the pattern's final `*`.
pub fn matches(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix))
}

fn process_name(kind: Kind, index: usize) -> String {
    format!("{}-{}", kind.prefix(), index + 1)
}

/// The apiservers in a client's order of preference.
pub fn backends(layout: &Layout, client: &str) -> Vec<String> {
    let number = client.rsplit('-').next().and_then(|number| number.parse::<u16>().ok());
    let first = usize::from(number.unwrap_or(1).saturating_sub(1));
    (0..layout.apiservers).map(|step| process_name(Kind::Apiserver, (first + step) % layout.apiservers)).collect()
}

/// Opens a client's listener of the proxy.
pub async fn listen(
    proxy: &Proxy,
    pki: &Pki,
    layout: &Layout,
    client: &str,
    identity: &Identity,
) -> Result<SocketAddr, Error> {
    let listener = Listener {
        client: client.to_owned(),
        serving: pki.serving.clone(),
        ca: pki.ca.clone(),
        identity: Some(identity.clone()),
        backends: backends(layout, client),
    };
    proxy.listen(listener).await.during(format_args!("listen for {client}"))
}

/// The administrator's configuration for a server.
pub fn admin_config(pki: &Pki, server: SocketAddr) -> rest::Config {
    rest::Config {
        ca: Some(Source::Inline(pki.ca.clone())),
        identity: Some((Source::Inline(pki.admin.certificate.clone()), Source::Inline(pki.admin.key.clone()))),
        ..rest::Config::of_server(format!("https://{server}"))
    }
}

pub(crate) fn unlimited(config: rest::Config) -> Result<rest::Client, Error> {
    rest::Client::new(config, rest::Options { rate: 0.0, ..rest::Options::default() }).during("set up a client")
}

impl Cluster {
    /// The proxy in front of the apiservers.
    pub fn proxy(&self) -> &Proxy {
        &self.proxy
    }

    /// The cluster's CA and certificates.
    pub fn pki(&self) -> &Pki {
        &self.pki
    }

    /// The recorder of the control plane's history.
    pub fn recorder(&self) -> &Arc<fairlead_plane_history::Recorder> {
        &self.parts.recorder
    }

    /// The directory of the processes' data and logs.
    pub fn dir(&self) -> &Path {
        self.store().dir()
    }

    /// An administrator's client of the first apiserver. It bypasses the proxy, so its requests are not recorded.
    pub fn admin(&self) -> &rest::Client {
        &self.admin
    }

    /// The same for another apiserver.
    pub(crate) fn direct(&self, apiserver: &str) -> Result<rest::Config, Error> {
        let address = self.component(apiserver)?.address();
        Ok(admin_config(&self.pki, address.ok_or_else(|| Error::Harness(format!("{apiserver} is no apiserver")))?))
    }

    pub(crate) fn balancer(&self) -> Result<&Balancer, Error> {
        self.balancer.as_ref().ok_or_else(|| Error::Harness("the scenario has no load balancer".to_owned()))
    }

    pub(crate) fn apiservers(&self) -> &[Component] {
        &self.components()[..self.layout.apiservers]
    }

    pub(crate) fn raw(&self) -> &RawClient {
        &self.raw
    }

    /// The address of an administrator's listener of the proxy, which is opened at the first call.
    pub(crate) async fn listener(&self, client: &str) -> Result<SocketAddr, Error> {
        let mut listeners = self.listeners.lock().await;
        if let Some(address) = listeners.get(client) {
            return Ok(*address);
        }
        let address = listen(&self.proxy, &self.pki, &self.layout, client, &self.pki.admin).await?;
        if self.balancer.is_some() {
            self.proxy.move_client(client, &[BALANCER]);
        }
        listeners.insert(client.to_owned(), address);
        Ok(address)
    }

    /// The configuration of an administrator that has a listener of the proxy under this name.
    ///
    /// # Errors
    /// If the proxy cannot listen.
    pub async fn client(&self, name: &str) -> Result<rest::Config, Error> {
        Ok(admin_config(&self.pki, self.listener(name).await?))
    }

    /// The same as a kubeconfig file.
    ///
    /// # Errors
    /// If the proxy cannot listen, or the file cannot be written.
    pub async fn kubeconfig(&self, name: &str) -> Result<PathBuf, Error> {
        self.pki.kubeconfig(name, &self.pki.admin, self.listener(name).await?)
    }

    /// The client by which faults change objects.
    pub(crate) async fn operator(&self) -> Result<rest::Client, Error> {
        unlimited(self.client("operator").await?)
    }

    /// The names of the proxy's clients.
    pub(crate) async fn clients(&self) -> Vec<String> {
        self.listeners.lock().await.keys().cloned().collect()
    }

    /// The processes above the store.
    pub fn components(&self) -> &[Component] {
        &self.parts.components
    }

    /// One of them.
    ///
    /// # Errors
    /// If there is none of that name.
    pub fn component(&self, name: &str) -> Result<&Component, Error> {
        let found = self.components().iter().find(|component| component.name() == name);
        found.ok_or_else(|| Error::Harness(format!("the cluster has no process {name}")))
    }

    /// The nodes with real containers, which are not among the components.
    pub(crate) fn machines(&self) -> &[Machine] {
        &self.parts.machines
    }

    pub(crate) fn machine(&self, name: &str) -> Option<&Machine> {
        self.machines().iter().find(|machine| machine.name == name)
    }

    /// Kills a component, which stays down until it is started again.
    ///
    /// # Errors
    /// If it is unknown, or cannot be signalled.
    pub async fn kill(&self, name: &str) -> Result<(), Error> {
        self.component(name)?.kill().await
    }

    /// Starts a component unless it runs. An apiserver is ready on return.
    ///
    /// # Errors
    /// If it is unknown, or does not start.
    pub async fn start_component(&self, name: &str) -> Result<(), Error> {
        let component = self.component(name)?;
        component.spawn(self.store())?;
        self.wait_until_serving(component).await
    }

    /// Waits until all earlier writes are recorded, and returns the store's revision, which this raises by one.
    ///
    /// # Errors
    /// If the store does not respond.
    pub async fn revision(&self) -> Result<u64, Error> {
        self.observer.sync().await
    }

    /// A client of the store's members, which bypasses the links that faults cut.
    pub fn store_client(&self) -> &fairlead_etcd_client::Client {
        &self.observer.client
    }

    /// The store's objects, as last recorded.
    pub fn objects(&self) -> BTreeMap<Key, Object> {
        self.observer.state().objects.clone()
    }

    pub(crate) fn host(&self) -> &Host {
        &self.parts.host
    }

    pub(crate) fn store(&self) -> &process::Cluster {
        self.parts.host.cluster()
    }

    pub(crate) fn journals(&self) -> MutexGuard<'_, Journals> {
        self.parts.journals.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins a new history with the running processes and the store's objects. No fault may be active, and no container run.
    pub(crate) async fn begin_history(&self, path: &Path, header: &Header) -> Result<(), Error> {
        let begin = || {
            self.recorder().begin(path, header).during(format_args!("create {}", path.display()))?;
            self.recorder().record(Phase::Setup);
            self.components().iter().for_each(|it| it.record(ProcessStep::Start(Box::new(it.info.clone()))));
            Ok(())
        };
        self.observer.record_again(&begin).await
    }

    async fn end_history(&self) -> Result<(), Error> {
        // Clients first, so that none fails for want of an apiserver.
        for machine in self.machines() {
            machine.kill_agent()?;
            until(READY_WITHIN, || !machine.has_agent()).await;
        }
        for component in self.components().iter().rev() {
            component.kill().await?;
        }
        self.proxy.shutdown();
        if let Some(balancer) = &self.balancer {
            balancer.process.kill().await.during("kill haproxy")?;
        }
        self.parts.record_containers();
        // The store's own history may have ended earlier, or not be kept.
        for member in self.store().members() {
            if let Some(panic) = find_panic(member.log_path(), 0) {
                let start = ProcessStep::Start(Box::new(ProcessInfo { role: Role::Store, ..ProcessInfo::default() }));
                for step in [start, ProcessStep::Exit { code: None, panic: Some(panic) }] {
                    self.recorder().record(Process { name: member.name().to_owned(), step });
                }
            }
        }
        self.observer.sync().await?;
        self.recorder().record(Phase::End);
        Ok(())
    }

    /// Stops every process, and completes both histories.
    ///
    /// # Errors
    /// If a history cannot be written, or something is left behind.
    pub async fn stop(mut self) -> Result<(), Error> {
        self.monitor.shutdown().await;
        let ended = self.end_history().await;
        if let Err(error) = &ended {
            self.recorder().record(Event::Doubt(error.to_string()));
        }
        self.observer.suspend().await;
        self.recorder().finish().during("write the history").and(ended)?;
        let parts = Arc::into_inner(self.parts).ok_or_else(|| Error::Harness("the monitor still runs".to_owned()))?;
        drop((self.balancer, parts.components, parts.machines));
        parts.host.stop().await?;
        if self.layout.store_clients {
            return Ok(());
        }
        // Without clients there is nothing to check in it.
        std::fs::remove_file(&self.store_history).during(format_args!("remove {}", self.store_history.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_spread_over_the_apiservers_by_their_number() {
        let order = |client| backends(&Layout { apiservers: 3, ..Layout::default() }, client).join(" ");
        assert_eq!(order("node-2"), "apiserver-2 apiserver-3 apiserver-1");
        assert_eq!(order("writer-4"), "apiserver-1 apiserver-2 apiserver-3");
        assert_eq!(order("operator"), order("writer-4"));
    }
}
