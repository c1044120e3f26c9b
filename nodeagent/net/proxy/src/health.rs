//! The proxy's own health, and the `healthCheckNodePort` of each Service. The responses are kube-proxy's.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use fairlead_api::time::{Instant as Timestamp, Precision};
use fairlead_client::cache::Key;
use fairlead_client::clock;
use fairlead_component::serve_plain;
use fairlead_nft::Family;
use http::{Response, StatusCode};
use ipnet::IpNet;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::server;
use crate::service::Host;

#[derive(Clone, Debug)]
pub(crate) struct Health {
    pub(crate) last_updated: Option<Timestamp>,
    /// When the oldest change that is not in the kernel is overdue.
    pub(crate) deadline: Option<Instant>,
    /// False while the Node is being deleted, so that load balancers drain it.
    pub(crate) is_node_eligible: bool,
}

impl Health {
    pub(crate) fn queue(&mut self, sync_period: Duration) {
        self.deadline.get_or_insert(Instant::now() + 2 * sync_period);
    }

    fn is_live(&self) -> bool {
        self.deadline.is_none_or(|deadline| Instant::now() < deadline)
    }

    /// The response for `/livez`, or for `/healthz`, which also needs a first sync and an eligible node.
    pub(crate) fn respond(&self, is_healthz: bool) -> Response<String> {
        let is_healthy = self.is_live() && (!is_healthz || self.last_updated.is_some());
        let mut body = json!({
            "lastUpdated": self.last_updated.unwrap_or(Timestamp::ZERO).format(Precision::Seconds),
            "currentTime": clock::now().format(Precision::Seconds),
            "healthy": is_healthy,
        });
        if is_healthz {
            body["nodeEligible"] = self.is_node_eligible.into();
        }
        json_response(is_healthy && (!is_healthz || self.is_node_eligible), &body)
    }
}

fn json_response(is_ok: bool, body: &serde_json::Value) -> Response<String> {
    let status = if is_ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    server::response(status, "application/json", body.to_string())
}

#[derive(Debug)]
struct Port {
    ready: watch::Sender<usize>,
    /// `None` while the port is taken.
    task: Option<AbortOnDropHandle<()>>,
}

/// The listeners on `healthCheckNodePort`s. Dropping it closes them.
#[derive(Debug, Default)]
pub(crate) struct HealthChecks {
    ports: BTreeMap<(u16, Key), Port>,
    /// For each family, where they are open. It changes without closing them, which a load balancer would take for a failure.
    networks: watch::Sender<[Option<Vec<IpNet>>; 2]>,
}

impl HealthChecks {
    /// Opens and closes ports, and tries taken ones again. Returns the new failures.
    pub(crate) async fn update(
        &mut self,
        wanted: &BTreeMap<(u16, Key), usize>,
        host: &Host,
        health: &watch::Sender<Health>,
    ) -> Vec<(Key, String)> {
        self.networks.send_replace(Family::ALL.map(|family| host.node_port_networks(family)));
        let closed: Vec<_> = self.ports.extract_if(.., |id, _| !wanted.contains_key(id)).collect();
        for task in closed.into_iter().filter_map(|(_, port)| port.task) {
            task.abort();
            // Another Service may need the port at once.
            let _ = task.await;
        }
        let mut failures = Vec::new();
        for (id @ (number, key), ready) in wanted {
            let is_new = !self.ports.contains_key(id);
            let port =
                self.ports.entry(id.clone()).or_insert_with(|| Port { ready: watch::Sender::new(0), task: None });
            port.ready.send_replace(*ready);
            if port.task.is_some() {
                continue;
            }
            match server::listen(SocketAddr::from(([0; 4], *number))) {
                Ok(listener) => {
                    let networks = self.networks.subscribe();
                    let (key, ready, health) = (key.clone(), port.ready.subscribe(), health.subscribe());
                    let respond = move |_: &str| respond(&key, *ready.borrow(), health.borrow().is_live());
                    let serve = serve_plain(listener, move |local| is_open(&networks.borrow(), local), respond);
                    port.task = Some(AbortOnDropHandle::new(fairlead_task::spawn(serve)));
                }
                Err(error) if is_new => {
                    failures.push((key.clone(), format!("cannot listen on health check port {number}: {error}")));
                }
                Err(_) => {}
            }
        }
        failures
    }
}

fn is_open([v4, v6]: &[Option<Vec<IpNet>>; 2], local: SocketAddr) -> bool {
    let ip = local.ip().to_canonical();
    let networks = if ip.is_ipv4() { v4 } else { v6 };
    networks.as_ref().is_none_or(|networks| networks.iter().any(|network| network.contains(&ip)))
}

fn respond(service: &Key, ready: usize, is_healthy: bool) -> Response<String> {
    let service = json!({"namespace": service.namespace(), "name": service.name()});
    let body = json!({"service": service, "localEndpoints": ready, "serviceProxyHealthy": is_healthy});
    let mut response = json_response(ready > 0 && is_healthy, &body);
    response.headers_mut().insert("x-load-balancing-endpoint-weight", ready.into());
    response
}
