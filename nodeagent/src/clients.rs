//! The agent's clients of the apiserver.

use std::sync::Arc;

use fairlead_client::rest::{self, Client, Options};
use fairlead_errors::chain;

use crate::Config;
use crate::certificate::client::Identity;
use crate::config::Rate;

/// Separate rate limits and connections, so that neither pods nor events delay a heartbeat.
pub(crate) struct Clients {
    pub(crate) general: Client,
    pub(crate) heartbeat: Client,
    pub(crate) events: Client,
    /// Creates the Node, only through the kubeconfig's own server.
    pub(crate) registration: Client,
}

impl Clients {
    pub(crate) fn connect(
        identity: &Identity,
        config: &Config,
        connect: &dyn Fn(rest::Config, Rate) -> Result<Client, String>,
    ) -> Result<Clients, String> {
        let nodes = u32::try_from(config.node_names.len()).unwrap_or(u32::MAX);
        let client = |Rate(rate, burst)| {
            connect(identity.config(), Rate(rate.saturating_mul(nodes), burst.saturating_mul(nodes)))
        };
        let (general, heartbeat, events) =
            (client(config.api_rate)?, client(Rate::default())?, client(config.event_rate)?);
        let registration = match identity.unbalanced_config() {
            Some(config) => connect(config, Rate::default())?,
            None => heartbeat.clone(),
        };
        Ok(Clients { general, heartbeat, events, registration })
    }

    /// Clients whose every request fails, for an agent that runs only static pods.
    pub(crate) fn standalone() -> Result<Clients, String> {
        let pipe = Arc::new(|| Err(std::io::Error::other("the node agent has no --kubeconfig")));
        let client = Client::piped(pipe, Options::default()).map_err(|error| chain(&error))?;
        Ok(Clients { general: client.clone(), heartbeat: client.clone(), events: client.clone(), registration: client })
    }

    pub(crate) fn all(&self) -> [Client; 4] {
        [&self.general, &self.heartbeat, &self.events, &self.registration].map(Client::clone)
    }
}
