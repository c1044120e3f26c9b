//! Starts the components as tasks, each once the ones that it needs are ready, and stops them in the reverse order.

use std::ffi::OsString;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fairlead_apiserver::config::{Config, Request};
use fairlead_apiserver::process::Process;
use fairlead_apiserver_admission::check_types;
use fairlead_assembly::{ApiserverFlags, ManagerFlags, NodeFlags};
use fairlead_client::rest::{self, Client, Options};
use fairlead_controllers::Manager;
use fairlead_nodeagent::Agent;
use fairlead_pki::{Authority, Subject};
use fairlead_scheduler::Scheduler;
use fairlead_store::Store;
use fairlead_store::base::config::{self as store_config, InitialCluster, Url};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::pki::{LIFETIME, MASTERS, local_server, write_pair, write_private};
use crate::{Builder, During as _, Error, NodeWaiter, Pki, node_name};

/// Above this, one agent with one identity is all the nodes.
pub(crate) const SEPARATE_AGENTS_MAX: usize = 10;
/// For a cluster of more nodes than that, in place of the default of 2 GiB. `bench envelope` sets the same.
const STORE_QUOTA_BYTES: i64 = 8 << 30;
/// A component is then aborted. The store survives that.
const STOP_WITHIN: Duration = Duration::from_secs(2);
/// The apiserver's drain waits for clients, even for an idle one whose runtime is blocked in dropping the cluster.
const DRAIN_WITHIN: Duration = Duration::from_millis(100);
/// Another process may take a free port before the store has bound it.
const BIND_ATTEMPTS: usize = 3;

/// What the handle of a started cluster needs.
pub(crate) struct Started {
    pub(crate) pki: Arc<Pki>,
    pub(crate) port: u16,
    pub(crate) kubeconfig: PathBuf,
    pub(crate) store: StoreAccess,
}

/// The URL, and the files of the CA, a client certificate and its key.
pub(crate) type StoreAccess = (String, [PathBuf; 3]);

/// Where the components other than the store run. In a large cluster each has a runtime of its own, as it has in a process of
/// its own. In a shared one, every step of a write would queue behind the tasks of thousands of nodes and pods.
pub(crate) struct Runtimes {
    pub(crate) apiserver: Handle,
    pub(crate) controllers: Handle,
    pub(crate) scheduler: Handle,
    pub(crate) nodes: Handle,
}

pub(crate) struct Components {
    runtimes: Runtimes,
    running: Vec<(CancellationToken, AbortOnDropHandle<()>)>,
    failed: watch::Sender<Option<Error>>,
}

pub(crate) fn connect(kubeconfig: &Path) -> Result<Client, Error> {
    let config = rest::Config::of_component(Some(kubeconfig), None).during("read the kubeconfig")?;
    Client::new(config, Options { rate: 0.0, ..Options::default() }).during("create a client")
}

/// For flags that ask for help instead of a component, which ours do not.
fn not_settings(component: &str) -> Error {
    Error(format!("the flags of the {component} do not start it"))
}

/// Without leader election, for which a restart after a kill would wait.
fn single_replica(pki: &Pki) -> ManagerFlags {
    let mut flags = ManagerFlags::default();
    if pki.is_like_server {
        flags.set("leader-elect", "false");
    } else {
        flags.single_unthrottled();
    }
    flags
}

impl Components {
    pub(crate) fn new(runtimes: Runtimes) -> Components {
        Components { runtimes, running: Vec::new(), failed: watch::Sender::new(None) }
    }

    /// Resolves when a component has ended without being told to.
    pub(crate) fn failure(&self) -> impl Future<Output = Error> + use<> {
        let mut failed = self.failed.subscribe();
        async move {
            let error = failed.wait_for(Option::is_some).await.ok().and_then(|error| error.clone());
            error.unwrap_or_else(|| Error("the cluster has stopped".to_owned()))
        }
    }

    fn spawn<F, E>(&mut self, name: &'static str, run: impl FnOnce(CancellationToken) -> F)
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: std::error::Error + Send + 'static,
    {
        let stop = CancellationToken::new();
        let task = AbortOnDropHandle::new(fairlead_task::spawn(run(stop.clone())));
        let (stopped, failed) = (stop.clone(), self.failed.clone());
        let supervisor = fairlead_task::spawn(async move {
            let operation = format!("run the {name}");
            let error = task.await.during(&operation).and_then(|result| result.during(&operation)).err();
            if !stopped.is_cancelled() {
                failed.send_replace(Some(error.unwrap_or_else(|| Error(format!("the {name} has exited")))));
            }
        });
        self.running.push((stop, AbortOnDropHandle::new(supervisor)));
    }

    pub(crate) async fn stop(mut self) {
        while let Some((stop, task)) = self.running.pop() {
            stop.cancel();
            if tokio::time::timeout(STOP_WITHIN, task).await.is_err() {
                tracing::debug!("a component did not stop in time, and is aborted");
            }
        }
    }

    pub(crate) async fn start(
        &mut self,
        builder: &Builder,
        directory: &Path,
        stop: &CancellationToken,
    ) -> Result<Started, Error> {
        // Not interrupted: a store that is dropped half open aborts the process. Its lock guards the whole directory.
        let store = match &builder.datastore {
            Some(datastore) => {
                let mut flags = datastore.apiserver_flags();
                flags.set("etcd-require-majority", "true");
                if !builder.compacts_datastore {
                    flags.set("etcd-compaction-interval", "0");
                }
                (flags, StoreAccess::default())
            }
            None => self.start_store(directory, builder).await?,
        };
        let started = stop.run_until_cancelled(self.start_kubernetes(builder, directory, store)).await;
        started.unwrap_or_else(|| Err(Error("stopped while starting".to_owned())))
    }

    /// Returns the apiserver's flags for reaching the store. It requires client certificates from a CA of its own, because
    /// other users of the machine can connect to its ports.
    async fn start_store(
        &mut self,
        directory: &Path,
        builder: &Builder,
    ) -> Result<(ApiserverFlags, StoreAccess), Error> {
        // A directory for each run, so that a second cluster on the same data disturbs nothing before it meets the lock.
        std::fs::create_dir_all(directory).during(format_args!("create {}", directory.display()))?;
        let keys = tempfile::TempDir::with_prefix_in("store-pki-", directory).during("create a directory")?;
        let authority = Authority::generate("store-ca", LIFETIME).during("generate the store's CA")?;
        let ca = write_private(keys.path(), "ca.crt", authority.certificate())?;
        let server = write_pair(&authority, &local_server("store"), keys.path(), "server")?;
        let client = write_pair(&authority, &Subject::client("apiserver", None), keys.path(), "client")?;
        let tls = store_config::Tls {
            cert_file: Some(server.certificate),
            key_file: Some(server.key),
            trusted_ca_file: Some(ca.clone()),
            client_cert_auth: true,
            ..Default::default()
        };
        let mut attempts = 1;
        let (store, url) = loop {
            let free = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|listener| listener.local_addr());
            let url = format!("https://{}", free.during("find a free port")?);
            let config = store_settings(&url, directory, tls.clone(), builder).during("configure the store")?;
            match Store::build(config, fairlead_store::Seams::real()).await {
                Err(fairlead_store::Error::Net(_)) if attempts < BIND_ATTEMPTS => attempts += 1,
                built => break (built.during("start the store")?, url),
            }
        };
        let ready = store.ready();
        self.spawn("store", |stop| async move {
            let _keys = keys;
            store.run(stop).await
        });
        ready.await;
        let flags = ApiserverFlags::default().store(std::slice::from_ref(&url)).store_tls(&client, &ca).clone();
        Ok((flags, (url, [ca, client.certificate, client.key])))
    }

    async fn start_kubernetes(
        &mut self,
        builder: &Builder,
        directory: &Path,
        (mut store, access): (ApiserverFlags, StoreAccess),
    ) -> Result<Started, Error> {
        // A directory that has been used keeps what it has: its key, or none. The key is not in `pki`, which can be generated again.
        let keys = directory.join("encryption-config.json");
        let is_new = !keys.exists() && !directory.join("pki").exists() && !directory.join("journal").exists();
        if builder.is_like_server && builder.is_durable && is_new {
            fairlead_launcher::write_encryption_config(&keys, builder.is_hub).during("generate the key for Secrets")?;
        }
        if keys.exists() {
            store.file("encryption-provider-config", &keys);
        }
        let mut pki = Pki::open(&directory.join("pki"))?;
        pki.is_like_server = builder.is_like_server && builder.nodes <= SEPARATE_AGENTS_MAX;
        store.journal_dir(&directory.join("journal"));
        let port = self.start_apiserver(builder, &pki, store)?;
        let kubeconfig = |user, group, file| {
            write_private(&directory.join("pki"), file, &pki.kubeconfig(&pki.client(user, group)?, port))
        };
        let admin = kubeconfig("kubernetes-admin", MASTERS, "dev.kubeconfig")?;
        let group = MASTERS.filter(|_| !pki.is_like_server);
        let controllers = kubeconfig("system:kube-controller-manager", group, "controllers.kubeconfig")?;
        pki.wait_for_apiserver(port).await?;
        let client = connect(&admin)?;
        if pki.is_like_server {
            fairlead_launcher::grant_controller_rights(&client).await.during("grant the controllers their rights")?;
        }
        let waiter = NodeWaiter::new(&client).await?;
        self.start_controllers(builder, &pki, &controllers)?;
        if !builder.is_hub {
            self.start_scheduler(&pki, port)?;
        }
        self.start_nodes(&pki, port, builder.nodes, &directory.join("nodes")).await?;
        if builder.waits {
            waiter.wait((0..builder.nodes).map(node_name)).await?;
        }
        Ok(Started { pki: Arc::new(pki), port, kubeconfig: admin, store: access })
    }

    fn start_apiserver(&mut self, builder: &Builder, pki: &Pki, mut flags: ApiserverFlags) -> Result<u16, Error> {
        flags
            .extend(&pki.apiserver_flags())
            .listen((Ipv4Addr::LOCALHOST, builder.port).into())
            .service_cidr(&builder.ranges[1]);
        pki.add_front_proxy(&mut flags)?;
        if builder.is_hub {
            // Only the members have the classes that say whether a claim may grow.
            flags.set("disable-admission-plugins", "PersistentVolumeClaimResize");
        }
        let Request::Serve(config) = Config::parse(flags.args()).during("configure the apiserver")? else {
            return Err(not_settings("apiserver"));
        };
        let runtime = self.runtimes.apiserver.clone();
        let _entered = runtime.enter();
        let process = Process::build(*config).during("start the apiserver")?;
        let port = process.address().port();
        self.spawn("apiserver", |stop| async move {
            let drained = async {
                stop.cancelled().await;
                tokio::time::sleep(DRAIN_WITHIN).await;
            };
            tokio::select! {
                () = process.run(stop.clone()) => {}
                () = drained => {}
            }
            Ok::<_, Error>(())
        });
        Ok(port)
    }

    fn start_controllers(&mut self, builder: &Builder, pki: &Pki, kubeconfig: &Path) -> Result<(), Error> {
        use fairlead_controllers::config::{Request, parse};
        let mut flags = single_replica(pki);
        if pki.is_like_server {
            flags.separate_identities();
        }
        if builder.is_hub {
            flags.federation_hub();
        } else {
            flags.joining_nodes().cluster_cidr(&builder.ranges[0]);
        }
        let flags = flags.extend(&pki.signing_flags().args()).kubeconfig(kubeconfig).without_port().args();
        let Request::Serve(config, _) = parse(flags).during("configure the controllers")? else {
            return Err(not_settings("controller manager"));
        };
        let runtime = self.runtimes.controllers.clone();
        let _entered = runtime.enter();
        let manager = Manager::build(*config).during("start the controllers")?;
        self.spawn("controller manager", |stop| manager.checking_types(check_types).run(stop));
        Ok(())
    }

    fn start_scheduler(&mut self, pki: &Pki, port: u16) -> Result<(), Error> {
        use fairlead_scheduler::config::{Request, parse};
        let flags = single_replica(pki).extend(&pki.scheduler_flags("scheduler", port)?).args();
        let Request::Serve(config, _) = parse(flags).during("configure the scheduler")? else {
            return Err(not_settings("scheduler"));
        };
        let runtime = self.runtimes.scheduler.clone();
        let _entered = runtime.enter();
        let scheduler = Scheduler::build(*config).during("start the scheduler")?;
        self.spawn("scheduler", |stop| scheduler.run(stop));
        Ok(())
    }

    async fn start_nodes(&mut self, pki: &Pki, port: u16, count: usize, directory: &Path) -> Result<(), Error> {
        if count > SEPARATE_AGENTS_MAX {
            // The name of a node, so that the apiserver paces its writes.
            let identity = pki.client("system:node:fake-nodes", MASTERS)?;
            let mut flags = pki.agent_flags("node", &directory.join("fake"), port, &identity)?;
            flags.push(format!("--fake-nodes={count}").into());
            return self.start_agent(flags).await;
        }
        for name in (0..count).map(node_name) {
            self.start_agent(pki.node_flags(&name, &directory.join(&name), port)?).await?;
        }
        Ok(())
    }

    async fn start_agent(&mut self, mut flags: Vec<OsString>) -> Result<(), Error> {
        flags.extend(NodeFlags::default().fake_runtime().args());
        let fairlead_nodeagent::Request::Run(config, _) =
            fairlead_nodeagent::parse(flags).during("configure a node")?
        else {
            return Err(not_settings("node agent"));
        };
        let agent = Agent::build(*config).await.during("start a node")?;
        let runtime = self.runtimes.nodes.clone();
        let _entered = runtime.enter();
        self.spawn("node agent", |stop| agent.run(stop));
        Ok(())
    }
}

fn store_settings(
    url: &str,
    directory: &Path,
    tls: store_config::Tls,
    builder: &Builder,
) -> Result<store_config::Config, store_config::Invalid> {
    // The only member never dials its peer address, which stays the same from run to run.
    let (clients, peers) = (vec![Url::parse(url)?], vec![Url::parse("https://127.0.0.1:0")?]);
    let mut config = store_config::Config {
        name: "dev".to_owned(),
        data_dir: directory.join("store"),
        initial_cluster: InitialCluster::alone("dev", &peers),
        listen_peer_urls: peers.clone(),
        initial_advertise_peer_urls: peers,
        listen_client_urls: clients.clone(),
        advertise_client_urls: clients,
        client_tls: tls.clone(),
        peer_tls: tls,
        unsafe_no_fsync: !builder.is_durable,
        quota_backend_bytes: if builder.nodes > SEPARATE_AGENTS_MAX { STORE_QUOTA_BYTES } else { 0 },
        ..Default::default()
    };
    // Raft's timer is most of what an idle cluster does. A restart waits for that timer, and a first start does not.
    if !config.data_dir.exists() {
        (config.heartbeat_interval, config.election_timeout) = (Duration::from_secs(1), Duration::from_secs(5));
    }
    config.validate()?;
    Ok(config)
}
