//! Which address serves what: the listeners of one member, bound before anything is answered.
//!
//! In a simulation an address is a name in a [`Fabric`], which carries requests to what serves there.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use fairlead_task::SpawnBoxed as _;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::fence::prepare::Preparer;
use crate::archive::Health;
use crate::base::config::{Config, Url};
use crate::base::net::tls::{ExpiryMonitor, Server, Side};
use crate::base::net::{self, Fabric, Listener, Network, Options, Shortcut};
use crate::rpc;
use crate::server::http;

/// Silence on a peer's connection before it is pinged, and the time that it has to respond.
const PEER_KEEPALIVE: Duration = Duration::from_secs(15);

/// An address that something may be served at.
enum Bound {
    Nothing,
    Socket(Box<(Listener, Options)>),
    Name(Arc<dyn Fabric>, String),
}

/// All listeners of a member.
pub(crate) struct Listeners {
    peers: Bound,
    clients: Bound,
    http: Bound,
    metrics: Bound,
    expiry: Option<ExpiryMonitor>,
}

/// What the listeners serve.
pub(crate) struct Routes {
    /// To members.
    pub(crate) peers: Router,
    /// The KV service of `grpc` and `both`, without the cost of routing.
    pub(crate) kv: Shortcut,
    /// gRPC to clients.
    pub(crate) grpc: Router,
    /// gRPC and plain HTTP to clients, on one port.
    pub(crate) both: Router,
    /// Plain HTTP to clients.
    pub(crate) http: Router,
    /// Metrics and health.
    pub(crate) metrics: Router,
    /// Cancelled when the member accepts gRPC clients.
    released: CancellationToken,
}

impl Routes {
    /// The routes of a member; `raft` is what only other members call.
    pub(crate) fn new(
        context: &rpc::Context,
        preparer: &Arc<Preparer>,
        raft: Router,
        archive: Arc<Health>,
    ) -> Result<Routes, String> {
        let traces = http::Traces::start(context)?;
        let grpc = traces.router(rpc::services(context));
        // On the gRPC port even if HTTP has its own, because that is the one which `--endpoints` names.
        let fence = super::fence::routes(context, preparer);
        let clients = http::ClientRouters::new(
            context,
            &grpc,
            traces.router(http::client::routes(context)).merge(fence.clone()),
            archive,
        );
        Ok(Routes {
            peers: raft.merge(http::router(context)),
            kv: traces.shortcut(rpc::kv_shortcut(context)),
            grpc: fence.merge(grpc),
            both: clients.both,
            http: clients.http,
            metrics: http::metrics_router(context),
            released: context.hold().released(),
        })
    }
}

impl Listeners {
    /// Binds every address that `config` names.
    ///
    /// # Errors
    /// The first address that cannot be bound, or the first certificate that cannot be used.
    pub(crate) fn bind(config: &Config, network: &Network, metrics: &net::Metrics) -> Result<Listeners, net::Error> {
        let tls = |side| match network {
            Network::Sockets => Server::of(config, side),
            Network::InProcess(_) => Ok(None),
        };
        let bind = |flag, urls: &[Url], options| -> Result<Bound, net::Error> {
            let Some(first) = urls.first() else { return Ok(Bound::Nothing) };
            if let Network::InProcess(fabric) = network {
                return Ok(Bound::Name(Arc::clone(fabric), first.to_string()));
            }
            let listener = Listener::bind(flag, urls, config.socket_reuse_port)?;
            Ok(Bound::Socket(Box::new((listener, options))))
        };
        warn_of_plaintext(config);
        let options = |name, tls| Options::new(name, config, tls, metrics.clone());
        let (peer, client, scraped) = (tls(Side::Peer)?, tls(Side::Client)?, tls(Side::Metrics)?);
        let servers = [&peer, &client, &scraped].into_iter().flatten().cloned().collect();
        let peer = for_peers(options("peer", peer));
        // The member ends these listeners itself, once the calls that are left have had their errors.
        let for_clients = |name, tls| Options {
            drain: 2 * rpc::Context::DRAIN_MAX,
            host_whitelist: config.host_whitelist.clone(),
            keepalive_min_time: config.grpc_keepalive_min_time,
            ..options(name, tls)
        };
        Ok(Listeners {
            peers: bind("--listen-peer-urls", &config.listen_peer_urls, peer)?,
            clients: bind("--listen-client-urls", &config.listen_client_urls, for_clients("client", client.clone()))?,
            http: bind("--listen-client-http-urls", &config.listen_client_http_urls, for_clients("http", client))?,
            metrics: bind("--listen-metrics-urls", &config.listen_metrics_urls, options("metrics", scraped))?,
            expiry: ExpiryMonitor::new(servers, config, metrics),
        })
    }

    /// Serves members, and starts to watch the certificates; clients follow when raft runs.
    pub(crate) fn serve_peers<E: Send + 'static>(
        &mut self,
        routes: &Routes,
        tasks: &mut JoinSet<Result<(), E>>,
        stop: &CancellationToken,
    ) {
        serve(std::mem::replace(&mut self.peers, Bound::Nothing), &routes.peers, tasks, stop);
        if let Some(expiry) = self.expiry.take() {
            let stop = stop.clone();
            tasks.spawn_boxed(async move {
                stop.run_until_cancelled(expiry.run()).await;
                Ok(())
            });
        }
    }

    /// Serves metrics and health checks, which go on while clients are drained.
    pub(crate) fn serve_metrics<E: Send + 'static>(
        &mut self,
        routes: &Routes,
        tasks: &mut JoinSet<Result<(), E>>,
        stop: &CancellationToken,
    ) {
        serve(std::mem::replace(&mut self.metrics, Bound::Nothing), &routes.metrics, tasks, stop);
    }

    /// Serves clients.
    pub(crate) fn serve_clients<E: Send + 'static>(
        mut self,
        routes: &Routes,
        tasks: &mut JoinSet<Result<(), E>>,
        stop: &CancellationToken,
    ) {
        let clients = if matches!(self.http, Bound::Nothing) { &routes.both } else { &routes.grpc };
        if let Bound::Socket(socket) = &mut self.clients {
            let (_, options) = &mut **socket;
            options.shortcut = Some(routes.kv.clone());
            options.released = Some(routes.released.clone());
        }
        serve(self.clients, clients, tasks, stop);
        serve(self.http, &routes.http, tasks, stop);
    }
}

fn serve<E: Send + 'static>(
    bound: Bound,
    router: &Router,
    tasks: &mut JoinSet<Result<(), E>>,
    stop: &CancellationToken,
) {
    let (router, stop) = (router.clone(), stop.clone());
    match bound {
        Bound::Nothing => {}
        Bound::Socket(bound) => {
            let (listener, options) = *bound;
            tasks.spawn_boxed(async move {
                net::serve(listener, router, options, stop).await;
                Ok(())
            });
        }
        Bound::Name(fabric, url) => {
            let serving = fabric.serve(&url, net::served(router), stop);
            tasks.spawn_boxed(async move {
                serving.await;
                Ok(())
            });
        }
    }
}

/// `--max-concurrent-streams` and `--grpc-keepalive-*` are for clients: they must not throttle or cut replication.
fn for_peers(mut options: Options) -> Options {
    options.limits.concurrent_streams_max = u32::MAX;
    Options { keepalive_interval: Some(PEER_KEEPALIVE), keepalive_timeout: PEER_KEEPALIVE, ..options }
}

/// Warns of each URL without TLS that leaves client certificate authentication or peer TLS without effect.
fn warn_of_plaintext(config: &Config) {
    let is_plain = |url: &&Url| !url.is_tls();
    if config.client_tls.demands_client_certificate() {
        for url in config.listen_client_urls.iter().chain(&config.listen_client_http_urls).filter(is_plain) {
            tracing::warn!(
                "client-url" = %url,
                "scheme is http or unix while --client-cert-auth is enabled; ignoring client cert auth for this URL"
            );
        }
    }
    if config.peer_tls.demands_client_certificate() {
        for url in config.listen_peer_urls.iter().filter(is_plain) {
            tracing::warn!(
                "peer-url" = %url,
                "scheme is HTTP while --peer-client-cert-auth is enabled; ignoring client cert auth for this URL"
            );
        }
    }
    if config.peer_tls.has_certificate() || config.peer_tls.demands_client_certificate() {
        for (member, urls) in config.initial_cluster.members().filter(|(name, _)| *name != config.name) {
            for url in urls.iter().filter(is_plain) {
                tracing::warn!(member, "peer-url" = %url, "peer TLS is configured, but this peer is dialled without TLS");
            }
        }
    }
}
