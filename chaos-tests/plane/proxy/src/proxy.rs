//! The proxy's public handle: listeners, backends and rules.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use fairlead_plane_history::{Content, Event, Recorder, lock};
use fairlead_tls::client::Identity;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::connection::{self, Tls};
use crate::injected::{Injected, Rules};
use crate::rule::Rule;

const CONNECTIONS_MAX: usize = 1_024;
const REQUESTS_MAX: usize = 8_192;

/// The settings of one client's listener.
#[derive(Clone, Debug)]
pub struct Listener {
    /// The client's name in records and rules.
    pub client: String,
    /// The listener's serving certificate.
    pub serving: Identity,
    /// The PEM certificates that sign the apiservers' serving certificates, which must be valid for their IP addresses.
    pub ca: Vec<u8>,
    /// The client's certificate. A connection that presents it is forwarded with it; any other is forwarded without one.
    pub identity: Option<Identity>,
    /// The apiservers to use, in order of preference.
    pub backends: Vec<String>,
}

/// What all listeners share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) recorder: Arc<Recorder>,
    tap: OnceLock<Tap>,
    pub(crate) rules: Rules,
    /// Bytes a second in each direction of a client connection, or 0 for no limit.
    pub(crate) bandwidth: AtomicU32,
    pub(crate) requests: Arc<Semaphore>,
    /// By the name of a Lease: the revision of its last write, and the client that holds it since.
    pub(crate) holders: Mutex<BTreeMap<String, (u64, Option<String>)>>,
    backends: Mutex<BTreeMap<String, SocketAddr>>,
    /// The backend that is a load balancer.
    pub(crate) balancer: OnceLock<String>,
    stop: CancellationToken,
}

struct Tap(Box<dyn Fn(&Event) + Send + Sync>);

impl std::fmt::Debug for Tap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Tap")
    }
}

impl Shared {
    pub(crate) fn record(&self, event: impl Into<Event>, content: &Content) {
        let event = event.into();
        if let Some(tap) = self.tap.get() {
            tap.0(&event);
        }
        self.recorder.record_with(&event, content);
    }

    /// Runs a task until it finishes or the proxy shuts down.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        fairlead_task::spawn(self.stop.clone().run_until_cancelled_owned(task));
    }
}

/// One client, and where its connections go.
#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) shared: Arc<Shared>,
    pub(crate) client: String,
    pub(crate) connections: Arc<Semaphore>,
    /// The backends, and the token that closes the connections opened to them.
    current: Mutex<(Vec<String>, CancellationToken)>,
}

impl Route {
    pub(crate) fn new(shared: &Arc<Shared>, client: &str, backends: Vec<String>) -> Arc<Route> {
        Arc::new(Route {
            shared: shared.clone(),
            client: client.to_owned(),
            connections: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            current: Mutex::new((backends, shared.stop.child_token())),
        })
    }

    pub(crate) fn backends(&self) -> Vec<(String, SocketAddr)> {
        let (names, known) = (lock(&self.current).0.clone(), lock(&self.shared.backends));
        names.into_iter().filter_map(|name| known.get(&name).map(|address| (name, *address))).collect()
    }

    /// A token for a new connection, cancelled when the client is moved.
    pub(crate) fn connection_token(&self) -> CancellationToken {
        lock(&self.current).1.child_token()
    }
}

/// A decoding proxy. It shuts down when its last clone is dropped.
#[derive(Clone, Debug)]
pub struct Proxy {
    pub(crate) shared: Arc<Shared>,
    routes: Arc<Mutex<BTreeMap<String, Arc<Route>>>>,
    _stop: Arc<DropGuard>,
}

impl Proxy {
    /// A proxy without listeners or backends.
    pub fn new(recorder: Arc<Recorder>) -> Proxy {
        let stop = CancellationToken::new();
        let shared = Shared {
            recorder,
            tap: OnceLock::new(),
            rules: Rules::default(),
            bandwidth: AtomicU32::new(0),
            requests: Arc::new(Semaphore::new(REQUESTS_MAX)),
            holders: Mutex::default(),
            backends: Mutex::default(),
            balancer: OnceLock::new(),
            stop: stop.clone(),
        };
        Proxy { shared: Arc::new(shared), routes: Arc::default(), _stop: Arc::new(stop.drop_guard()) }
    }

    /// Adds an apiserver, or changes its address for new connections.
    pub fn set_backend(&self, name: &str, address: SocketAddr) {
        lock(&self.shared.backends).insert(name.to_owned(), address);
    }

    /// Adds the one backend that is a TCP load balancer. Records and rules name a connection through it by the common name in its
    /// apiserver's certificate. The proxy leaves it to the client to give up on such a connection, or to replace it.
    pub fn set_balancer(&self, name: &str, address: SocketAddr) {
        self.set_backend(self.shared.balancer.get_or_init(|| name.to_owned()), address);
    }

    /// Opens a client's listener on a free loopback port.
    ///
    /// # Errors
    /// If a certificate or key is unusable, the client has a listener already, or no port is free.
    #[fairlead_task::compiled_once]
    pub async fn listen(&self, listener: Listener) -> io::Result<SocketAddr> {
        let tls = Tls::new(&listener)?;
        let socket = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = socket.local_addr()?;
        let mut routes = lock(&self.routes);
        if routes.contains_key(&listener.client) {
            let message = format!("client {} has a listener already", listener.client);
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, message));
        }
        let route = Route::new(&self.shared, &listener.client, listener.backends);
        routes.insert(listener.client, route.clone());
        self.shared.spawn(connection::accept(socket, route, Arc::new(tls)));
        Ok(address)
    }

    /// Sends a client to other apiservers and closes its connections. Returns how many were open.
    pub fn move_client(&self, client: &str, backends: &[impl AsRef<str>]) -> usize {
        let Some(route) = lock(&self.routes).get(client).cloned() else { return 0 };
        let backends = backends.iter().map(|name| name.as_ref().to_owned()).collect();
        let open = CONNECTIONS_MAX - route.connections.available_permits();
        std::mem::replace(&mut *lock(&route.current), (backends, self.shared.stop.child_token())).1.cancel();
        open
    }

    /// Puts a rule in force. Where several rules select a request or an event, the oldest applies.
    pub fn inject(&self, rule: Rule) -> Injected {
        self.shared.rules.add(rule)
    }

    /// Limits each direction of every client connection to so many bytes a second.
    pub fn limit_bandwidth(&self, bytes_per_second: u32) {
        self.shared.bandwidth.store(bytes_per_second, Ordering::Relaxed);
    }

    /// Passes each record of the proxy to `tap` too. There is one tap; returns false if it is taken.
    pub fn tap(&self, tap: impl Fn(&Event) + Send + Sync + 'static) -> bool {
        self.shared.tap.set(Tap(Box::new(tap))).is_ok()
    }

    /// The client that last wrote a Lease of this name with a holder; `None` after a release.
    pub fn lease_holder(&self, lease: &str) -> Option<String> {
        lock(&self.shared.holders).get(lease)?.1.clone()
    }

    /// Closes all listeners and connections.
    pub fn shutdown(&self) {
        self.shared.stop.cancel();
    }
}
