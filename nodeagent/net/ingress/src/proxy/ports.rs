//! The worker threads, and the listening sockets that follow the plan.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use fairlead_sync::RwLock;
use rustls::pki_types::ServerName;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::net::{TcpListener, TcpSocket};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use super::connection;
use super::pool::Pool;
use super::share::Shares;
use crate::certificate;
use crate::config::{Config, Error};
use crate::table::Table;

const BACKLOG: u32 = 4096;
/// How long requests in flight get at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The current table of a port.
#[derive(Debug)]
pub(super) struct Routing {
    table: RwLock<Arc<Table>>,
    fallback: Arc<CertifiedKey>,
}

impl Routing {
    pub(super) fn table(&self) -> Arc<Table> {
        self.table.read().clone()
    }

    fn set(&self, table: Table) {
        let old = std::mem::replace(&mut *self.table.write(), Arc::new(table));
        // Freeing a large table takes long, so the lock is released first.
        drop(old);
    }
}

impl ResolvesServerCert for Routing {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let (table, name) = (self.table(), hello.server_name().unwrap_or("").to_ascii_lowercase());
        let schemes = hello.signature_schemes();
        let usable = || table.certificates(&name).filter(|it| it.certified.key.choose_scheme(schemes).is_some());
        let named =
            ServerName::try_from(name.as_str()).ok().and_then(|host| usable().find(|it| it.leaf.is_valid_for(&host)));
        Some(named.or_else(|| usable().next()).map_or(&self.fallback, |it| &it.certified).clone())
    }
}

/// What all connections share.
pub(super) struct Shared {
    pub(super) config: Config,
    /// Cancelled when connections are to finish their requests and close.
    pub(super) draining: CancellationToken,
    pub(super) shares: Shares,
    workers: Vec<(Handle, Arc<Pool>)>,
    permits: Arc<Semaphore>,
    connections: TaskTracker,
}

/// What the connections of one port share.
pub(super) struct Port {
    pub(super) number: u16,
    pub(super) routing: Arc<Routing>,
    pub(super) tls: Arc<rustls::ServerConfig>,
    pub(super) shared: Arc<Shared>,
}

pub(crate) struct Ports {
    shared: Arc<Shared>,
    fallback: Arc<CertifiedKey>,
    /// Every port that was ever open: its connections outlive the socket, and get its routes again when it reopens.
    routings: BTreeMap<u16, Arc<Routing>>,
    open: BTreeMap<u16, AbortOnDropHandle<()>>,
    /// Dropping it ends the workers with all their tasks.
    workers: DropGuard,
    threads: TaskTracker,
}

async fn start_worker(stop: CancellationToken, threads: &TaskTracker, pool: Pool) -> io::Result<(Handle, Arc<Pool>)> {
    let ((started, handle), running, pool) = (oneshot::channel(), threads.token(), Arc::new(pool));
    let swept = pool.clone();
    std::thread::Builder::new().name("ingress".into()).spawn(move || {
        match tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build() {
            Ok(runtime) => {
                drop(started.send(Ok(runtime.handle().clone())));
                runtime.block_on(stop.run_until_cancelled(swept.keep_sweeping()));
            }
            Err(error) => drop(started.send(Err(error))),
        }
        drop(running);
    })?;
    Ok((handle.await.map_err(io::Error::other)??, pool))
}

impl Ports {
    /// Starts the workers. No port is open yet.
    pub(crate) async fn start(config: &Config) -> Result<Ports, Error> {
        let (stop, threads, mut workers) = (CancellationToken::new(), TaskTracker::new(), Vec::new());
        let guard = stop.clone().drop_guard();
        let most = config.connections_max.clamp(1, Semaphore::MAX_PERMITS / 2);
        let (permits, backend_permits) = (Arc::new(Semaphore::new(most)), Arc::new(Semaphore::new(most * 2)));
        for _ in 0..config.workers.max(1) {
            workers.push(
                start_worker(stop.clone(), &threads, Pool::new(backend_permits.clone()))
                    .await
                    .map_err(Error::Worker)?,
            );
        }
        let (draining, connections) = (CancellationToken::new(), TaskTracker::new());
        Ok(Ports {
            shared: Arc::new(Shared {
                config: config.clone(),
                draining,
                shares: Shares::default(),
                workers,
                permits,
                connections,
            }),
            fallback: certificate::fallback().map_err(Error::Tls)?,
            routings: BTreeMap::new(),
            open: BTreeMap::new(),
            workers: guard,
            threads,
        })
    }

    pub(crate) fn open(&self) -> BTreeSet<u16> {
        self.open.keys().copied().collect()
    }

    /// Serves these tables, and closes all other ports. Returns the ports that cannot be opened.
    pub(crate) async fn apply(&mut self, tables: BTreeMap<u16, Table>) -> BTreeMap<u16, io::Error> {
        for (number, routing) in self.routings.iter().filter(|(number, _)| !tables.contains_key(number)) {
            if let Some(task) = self.open.remove(number) {
                task.abort();
                drop(task.await);
            }
            routing.set(Table::default());
        }
        let mut failures = BTreeMap::new();
        for (number, table) in tables {
            let new = || Arc::new(Routing { table: RwLock::default(), fallback: self.fallback.clone() });
            let routing = self.routings.entry(number).or_insert_with(new).clone();
            routing.set(table);
            if !self.open.contains_key(&number) {
                match self.listen(number, routing) {
                    Ok(task) => drop(self.open.insert(number, task)),
                    Err(error) => drop(failures.insert(number, error)),
                }
            }
        }
        failures
    }

    fn listen(&self, number: u16, routing: Arc<Routing>) -> io::Result<AbortOnDropHandle<()>> {
        let address = SocketAddr::new(self.shared.config.address, number);
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        super::identity::mark(&socket)?;
        socket.bind(address)?;
        let listener = socket.listen(BACKLOG)?;
        let builder = rustls::ServerConfig::builder_with_provider(Arc::new(fairlead_tls::provider()));
        let builder = builder.with_safe_default_protocol_versions().map_err(io::Error::other)?;
        let mut tls = builder.with_no_client_auth().with_cert_resolver(routing.clone());
        tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec(), b"http/1.0".to_vec()];
        let port = Port { number, routing, tls: Arc::new(tls), shared: self.shared.clone() };
        tracing::info!(%address, "ingress is listening");
        Ok(AbortOnDropHandle::new(fairlead_task::spawn(accept(listener, Arc::new(port)))))
    }

    /// Closes the ports, lets requests in flight finish, and ends the workers.
    pub(crate) async fn stop(self) {
        for task in self.open.into_values() {
            task.abort();
            drop(task.await);
        }
        self.shared.draining.cancel();
        self.shared.connections.close();
        drop(tokio::time::timeout(DRAIN_TIMEOUT, self.shared.connections.wait()).await);
        drop(self.workers);
        self.threads.close();
        self.threads.wait().await;
    }
}

async fn accept(listener: TcpListener, port: Arc<Port>) {
    let shared = &port.shared;
    for (worker, pool) in shared.workers.iter().cycle() {
        match listener.accept().await.and_then(|(stream, peer)| Ok((stream.into_std()?, peer))) {
            Ok((stream, peer)) => {
                let Ok(permit) = shared.permits.clone().acquire_owned().await else { return };
                shared
                    .connections
                    .spawn_on(connection::serve(stream, peer, port.clone(), pool.clone(), permit), worker);
            }
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                tracing::warn!(port = port.number, %error, "failed to accept an ingress connection");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
    }
}
