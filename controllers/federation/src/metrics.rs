//! The metrics of a hub's controllers and of an agent, and the port that serves them.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use fairlead_client::rest::{self, Client, Config, Options};
use fairlead_component::{ListenerLimits, Server, Serving};
use prometheus::{IntCounterVec, IntGaugeVec};

use crate::Error;

/// Where `/healthz` and `/metrics` are served over HTTPS. The cluster authorizes the readers of the latter.
#[derive(Clone, Debug)]
pub struct Endpoint {
    address: SocketAddr,
    client_ca: Option<PathBuf>,
}

impl Endpoint {
    /// Port 0 serves nothing. Without `client_ca`, only tokens authenticate.
    pub fn new(address: SocketAddr, client_ca: Option<PathBuf>) -> Endpoint {
        Endpoint { address, client_ca }
    }
}

fairlead_metrics::families! {
    /// Only a leader has values for the gauges.
    Families {
        members: IntGaugeVec = "fairlead_federation_members", "Members of the federation", labels ["state"];
        objects: IntGaugeVec = "fairlead_federation_objects", "Placed objects, by readiness or first problem", labels ["state"];
        connected: IntGaugeVec = "fairlead_federation_agent_connected", "1 while the agent takes orders", labels ["member"];
        failures: IntCounterVec = "fairlead_federation_agent_failures_total", "Attempts at a Work that failed", labels ["reason"];
    }
}

#[derive(Clone)]
pub(crate) struct Metrics {
    /// Of queues, requests and the election.
    pub(crate) common: Arc<fairlead_component::Metrics>,
    pub(crate) families: Families,
}

impl Metrics {
    pub(crate) fn new() -> Metrics {
        let common = Arc::new(fairlead_component::Metrics::new().expect("the families have distinct names"));
        Metrics { families: Families::register(common.registry()).expect("the families have distinct names"), common }
    }

    pub(crate) fn reset_gauges(&self) {
        [&self.families.members, &self.families.objects, &self.families.connected].iter().for_each(|it| it.reset());
    }

    /// A client whose requests are counted.
    pub(crate) fn connect(&self, config: Config) -> Result<Client, rest::Error> {
        let observer = Arc::clone(&self.common);
        Client::new(config, Options { observer: Some(observer), ..crate::client_options() })
    }

    pub(crate) fn bind(&self, endpoint: &Endpoint, cluster: &Config) -> Result<Option<Server>, Error> {
        let serving = Serving { address: endpoint.address.ip(), ..Serving::on(endpoint.address.port()) };
        let limits = ListenerLimits::default().with_client_ca(endpoint.client_ca.clone());
        let client = crate::connect(cluster.clone())?;
        Ok(Server::bind(&serving, limits, Arc::clone(&self.common))?.map(|server| server.delegating_to(&client)))
    }
}
