//! The health check of one apiserver. It is a read that goes through the server's store, and that lists the other servers.

use std::net::SocketAddr;

use fairlead_client::rest::{self, Client};
use fairlead_client::typed::Api;
use fairlead_errors::chain;
use fairlead_sync::Mutex;
use fairlead_typed::core_v1::Endpoints;

/// A name that only the certificates of apiservers have. Checking for it lets any address of a server work.
pub const SERVER_NAME: &str = "kubernetes";

/// Creates a client of the apiserver at `HOST:PORT`.
pub type Connect<'a> = &'a (dyn Fn(&str) -> Result<Client, String> + Sync);

/// The addresses of the running apiservers.
///
/// # Errors
/// If the request fails.
pub async fn list_servers(client: &Client) -> Result<Vec<SocketAddr>, rest::Error> {
    let endpoints = Api::<Endpoints>::new(client).within("default").get("kubernetes").await?;
    let mut servers = Vec::new();
    for subset in endpoints.iter().flat_map(|it| it.subsets()) {
        let Some(port) = subset.ports().iter().find_map(|port| u16::try_from(port.port()).ok()) else { continue };
        let addresses = subset.addresses().iter().filter_map(|address| address.ip().parse().ok());
        servers.extend(addresses.map(|address| SocketAddr::new(address, port)));
    }
    Ok(servers)
}

/// Why a check has failed.
#[derive(Clone, Debug)]
pub(crate) enum Fault {
    /// 401 or 403. A server can respond so without its store, and the cause may be the node's expired certificate.
    Rejects(String),
    Down(String),
}

#[derive(Debug, Default)]
pub(crate) struct Prober {
    /// The server and the client of the last check that succeeded. Every other check opens a new connection.
    last: Mutex<Option<(String, Client)>>,
}

impl Prober {
    pub(crate) fn reconnect(&self) {
        self.last.lock().take();
    }

    /// The servers that `server` lists, if it is healthy.
    pub(crate) async fn probe(&self, server: String, connect: Connect<'_>) -> Result<Vec<String>, Fault> {
        let known = self.last.lock().take_if(|(last, _)| *last == server);
        let client = known.map_or_else(|| connect(&server), |(_, client)| Ok(client)).map_err(Fault::Down)?;
        match list_servers(&client).await {
            Ok(servers) => {
                *self.last.lock() = Some((server, client));
                Ok(servers.iter().map(ToString::to_string).collect())
            }
            Err(error) if error.status().is_some_and(|status| [401, 403].contains(&status.code)) => {
                Err(Fault::Rejects(chain(&error)))
            }
            Err(error) => Err(Fault::Down(chain(&error))),
        }
    }
}
