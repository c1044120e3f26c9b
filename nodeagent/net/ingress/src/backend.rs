//! The endpoints behind each Service port that a route names. They change in place, without compiling routes again.

use std::collections::HashMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, PoisonError, RwLock, RwLockReadGuard, Weak};
use std::time::{Duration, Instant};

use fairlead_client::cache::Key;
use fairlead_client::typed::Lister;
use fairlead_services::{Unreachable, slices_of};
use fairlead_sync::Mutex;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Service, ServicePort};
use fairlead_typed::discovery_v1::EndpointSlice;
use sha2::{Digest as _, Sha256};
use tokio::sync::{Notify, watch};

use crate::annotations;

/// Where other controllers read the protocol of a Service.
const SCHEME_ANNOTATIONS: [&str; 2] = ["traefik.ingress.kubernetes.io/service.serversscheme", "konghq.com/protocol"];

/// For how long a connection that has timed out counts as a problem. It bounds the events.
const SILENT_FOR: Duration = Duration::from_secs(10 * 60);

/// How a route names a Service's port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PortName {
    Name(String),
    Number(i64),
}

impl fmt::Display for PortName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PortName::Name(name) => name.fmt(f),
            PortName::Number(number) => number.fmt(f),
        }
    }
}

#[derive(Debug, Default)]
struct Endpoints {
    /// Sorted, unless the backend is fixed.
    addresses: Vec<SocketAddr>,
    is_http2: bool,
    by_token: OnceLock<HashMap<u64, SocketAddr>>,
}

/// What this node cannot reach. It only steers, until the API agrees that an endpoint is gone.
#[derive(Debug, Default, PartialEq)]
struct Suspicion {
    unreachable: Arc<Unreachable>,
    /// The unreachable endpoints that are listed as serving, sorted.
    serving: Vec<SocketAddr>,
    /// Whether another endpoint serves.
    has_other: bool,
}

impl Suspicion {
    fn avoids(&self, address: SocketAddr) -> bool {
        self.has_other && self.unreachable.contains(address.ip())
    }

    fn has_lost(&self, address: SocketAddr) -> bool {
        self.unreachable.contains(address.ip()) && self.serving.binary_search(&address).is_err()
    }
}

/// What stands for an endpoint in a cookie.
pub(crate) fn token(endpoint: SocketAddr) -> u64 {
    Sha256::digest(endpoint.to_string()).iter().fold(0, |token, byte| token << 8 | u64::from(*byte))
}

/// One port of one Service.
#[derive(Debug)]
pub(crate) struct Backend {
    port: PortName,
    endpoints: RwLock<Endpoints>,
    turn: AtomicUsize,
    suspicion: watch::Sender<Suspicion>,
    /// When a connection timed out, and whom to tell of that.
    timed_out: Mutex<Option<Instant>>,
    changed: Arc<Notify>,
}

impl Backend {
    /// A server outside the cluster.
    pub(crate) fn fixed(addresses: Vec<SocketAddr>) -> Backend {
        let endpoints = Endpoints { addresses, ..Endpoints::default() };
        Backend::new(PortName::Number(0), (endpoints, Suspicion::default()), Arc::default())
    }

    fn new(port: PortName, (endpoints, suspicion): (Endpoints, Suspicion), changed: Arc<Notify>) -> Backend {
        let suspicion = watch::Sender::new(suspicion);
        Backend {
            port,
            endpoints: RwLock::new(endpoints),
            turn: AtomicUsize::new(0),
            suspicion,
            timed_out: Mutex::default(),
            changed,
        }
    }

    /// Notes that an endpoint has not responded to a connection.
    pub(crate) fn note_timeout(&self) {
        if self.silence().is_none() {
            *self.timed_out.lock() = Some(Instant::now());
            self.changed.notify_one();
        }
    }

    /// The message for an event, if a connection has timed out lately.
    pub(crate) fn silence(&self) -> Option<String> {
        let timed_out = *self.timed_out.lock();
        timed_out.filter(|at| at.elapsed() < SILENT_FOR).map(|_| {
            format!("an endpoint of port {} ignores connections; a NetworkPolicy may not admit the ingress", self.port)
        })
    }

    fn set_endpoints(&self, (new, suspicion): (Endpoints, Suspicion)) {
        let mut endpoints = self.endpoints.write().unwrap_or_else(PoisonError::into_inner);
        self.suspicion.send_if_modified(|old| std::mem::replace(old, suspicion) != *old);
        *endpoints = new;
    }

    fn until(
        &self,
        address: SocketAddr,
        is_true: fn(&Suspicion, SocketAddr) -> bool,
    ) -> impl Future<Output = ()> + Send + use<> {
        let mut suspicion = self.suspicion.subscribe();
        async move {
            let is_dropped = suspicion.wait_for(|it| is_true(it, address)).await.is_err();
            if is_dropped {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Resolves once the endpoint is unreachable and another one serves.
    pub(crate) fn avoided(&self, address: SocketAddr) -> impl Future<Output = ()> + Send + use<> {
        self.until(address, Suspicion::avoids)
    }

    /// Resolves once the endpoint is unreachable and no longer listed as serving.
    pub(crate) fn lost(&self, address: SocketAddr) -> impl Future<Output = ()> + Send + use<> {
        self.until(address, Suspicion::has_lost)
    }

    pub(crate) fn avoids(&self, address: SocketAddr) -> bool {
        self.suspicion.borrow().avoids(address)
    }

    /// The endpoint itself or, while it is avoided, the same other one for each request.
    pub(crate) fn or_stand_in(&self, address: SocketAddr) -> Option<SocketAddr> {
        let addresses = &self.endpoints().addresses;
        if !self.avoids(address) {
            return Some(address);
        }
        addresses.get((token(address) as usize).checked_rem(addresses.len())?).copied()
    }

    /// Whether new requests go to other endpoints only.
    pub(crate) fn has_replaced(&self, address: SocketAddr) -> bool {
        let addresses = &self.endpoints().addresses;
        !addresses.is_empty() && !addresses.contains(&address)
    }

    fn endpoints(&self) -> RwLockReadGuard<'_, Endpoints> {
        self.endpoints.read().unwrap_or_else(PoisonError::into_inner)
    }

    #[cfg(test)]
    pub(crate) fn is_locked(&self) -> bool {
        self.endpoints.try_write().is_err()
    }

    /// Whether the port has `appProtocol: kubernetes.io/h2c`.
    pub(crate) fn is_http2(&self) -> bool {
        self.endpoints().is_http2
    }

    pub(crate) fn with_token(&self, wanted: u64) -> Option<SocketAddr> {
        let Endpoints { addresses, by_token, .. } = &*self.endpoints();
        let index = || addresses.iter().chain(&self.suspicion.borrow().serving).map(|it| (token(*it), *it)).collect();
        by_token.get_or_init(index).get(&wanted).copied()
    }

    /// The next endpoint in turn that was not `tried`, and if possible one that `is_healthy`.
    pub(crate) fn choose(&self, tried: &[SocketAddr], is_healthy: impl Fn(&SocketAddr) -> bool) -> Option<SocketAddr> {
        let addresses = &self.endpoints().addresses;
        let (before, after) = addresses.split_at(self.turn.fetch_add(1, Relaxed).checked_rem(addresses.len())?);
        let mut candidates = after.iter().chain(before).copied().filter(|address| !tried.contains(address));
        candidates.clone().find(is_healthy).or_else(|| candidates.next())
    }
}

/// The backends that routes use, by Service.
pub(crate) struct Backends {
    pub(crate) services: Lister<Service>,
    slices: Lister<EndpointSlice>,
    used: Mutex<HashMap<Key, Vec<Weak<Backend>>>>,
    unreachable: Mutex<Arc<Unreachable>>,
    changed: Arc<Notify>,
}

fn find_port<'s>(service: &'s Service, wanted: &PortName) -> Option<&'s ServicePort> {
    service.spec().ports().iter().filter(|port| ["", "TCP"].contains(&port.protocol())).find(|port| match wanted {
        PortName::Name(name) => port.name() == name,
        PortName::Number(number) => port.port() == *number,
    })
}

fn expects_tls(service: &Service, port: &ServicePort) -> bool {
    let annotated = SCHEME_ANNOTATIONS.into_iter().filter_map(|key| service.annotation(key));
    let mut protocols = annotated.chain(port.app_protocol());
    protocols.any(|it| ["https", "grpcs", "kubernetes.io/wss"].contains(&it.to_ascii_lowercase().as_str()))
}

impl Backends {
    pub(crate) fn new(services: Lister<Service>, slices: Lister<EndpointSlice>, changed: Arc<Notify>) -> Backends {
        Backends { services, slices, used: Mutex::default(), unreachable: Mutex::default(), changed }
    }

    pub(crate) fn set_unreachable(&self, new: Unreachable) {
        *self.unreachable.lock() = Arc::new(new);
        // All of them, because an endpoint that the slices no longer have may still have connections.
        let keys = Vec::from_iter(self.used.lock().keys().cloned());
        keys.iter().for_each(|key| _ = self.refresh(key));
    }

    /// The backend for a Service port, or why there is none.
    pub(crate) fn get(&self, key: &Key, port: PortName, has_tls: bool) -> Result<Arc<Backend>, String> {
        let mut used = self.used.lock();
        let known = used.entry(key.clone()).or_default();
        let service = self.services.get(key).ok_or_else(|| format!("Service {key} does not exist"))?;
        // It could name any host, also one that only the node can reach.
        if service.spec().type_() == "ExternalName" {
            return Err(format!("Service {key} has the type ExternalName, which cannot be a backend"));
        }
        let found = find_port(&service, &port).ok_or_else(|| format!("Service {key} has no TCP port {port}"))?;
        if !has_tls && expects_tls(&service, found) {
            return Err(format!(
                "port {port} of Service {key} expects TLS, so it needs backend-protocol or a BackendTLSPolicy"
            ));
        }
        annotations::check(&service).map_err(|problem| format!("Service {key}: {problem}"))?;
        Ok(known.iter().filter_map(Weak::upgrade).find(|backend| backend.port == port).unwrap_or_else(|| {
            let endpoints = self.endpoints(key, &port).unwrap_or_default();
            let backend = Arc::new(Backend::new(port, endpoints, Arc::clone(&self.changed)));
            known.push(Arc::downgrade(&backend));
            backend
        }))
    }

    /// The name of a Service's port.
    pub(crate) fn port_name(&self, key: &Key, port: &PortName) -> Option<String> {
        Some(find_port(&*self.services.get(key)?, port)?.name().to_owned())
    }

    /// Reads a Service's endpoints again. Returns whether a route names the Service.
    pub(crate) fn refresh(&self, key: &Key) -> bool {
        let used = self.used.lock();
        for backend in used.get(key).into_iter().flatten().filter_map(Weak::upgrade) {
            backend.set_endpoints(self.endpoints(key, &backend.port).unwrap_or_default());
        }
        used.contains_key(key)
    }

    /// Forgets the Services that no table holds. Call it before compiling, which names the missing ones again.
    pub(crate) fn prune(&self) {
        self.used.lock().retain(|_, backends| {
            backends.retain(|backend| backend.strong_count() > 0);
            !backends.is_empty()
        });
    }

    /// The ready endpoints or, if there are none, those that still serve while they terminate. Unreachable ones come last.
    fn endpoints(&self, key: &Key, port: &PortName) -> Option<(Endpoints, Suspicion)> {
        let service = self.services.get(key)?;
        let (port, family) = (find_port(&service, port)?, service.spec().ip_families().first());
        let (mut ready, mut serving) = (Vec::new(), Vec::new());
        for slice in slices_of(&self.slices, key) {
            let target = slice.ports().iter().find(|each| each.name().unwrap_or("") == port.name());
            let number = target.and_then(|target| u16::try_from(target.port()?).ok());
            let Some(number) = number.filter(|_| family.is_none_or(|family| family == slice.address_type())) else {
                continue;
            };
            for endpoint in slice.endpoints() {
                let address =
                    endpoint.addresses().first().and_then(|ip| Some(SocketAddr::new(ip.parse().ok()?, number)));
                match (endpoint.conditions().ready(), endpoint.conditions().serving()) {
                    (None | Some(true), _) => ready.extend(address),
                    (_, Some(true)) => serving.extend(address),
                    _ => {}
                }
            }
        }
        let unreachable = Arc::clone(&self.unreachable.lock());
        let is_unreachable = |address: &SocketAddr| unreachable.contains(address.ip());
        let mut suspected = Vec::from_iter(ready.iter().chain(&serving).copied().filter(is_unreachable));
        suspected.sort_unstable();
        let has_other = suspected.len() < ready.len() + serving.len();
        for addresses in [&mut ready, &mut serving] {
            addresses.retain(|address| !has_other || !is_unreachable(address));
        }
        let mut addresses = if ready.is_empty() { serving } else { ready };
        addresses.sort_unstable();
        addresses.dedup();
        let is_http2 = port.app_protocol() == Some("kubernetes.io/h2c");
        let endpoints = Endpoints { addresses, is_http2, by_token: OnceLock::new() };
        Some((endpoints, Suspicion { unreachable, serving: suspected, has_other }))
    }
}
