//! The record of the servers that `remove-server` has removed, from which agents learn to forget them.
//!
//! No other object proves a removal. The Service `kubernetes` lacks the servers that are down, and a server need not have a Node.

use std::net::{IpAddr, SocketAddr};

use fairlead_balancer::{list_text, parse_list};
use fairlead_client::rest::Client;
use fairlead_client::typed::Api;
use fairlead_typed::core_v1::ConfigMap;

use crate::error::{During as _, Result};
use crate::host::APISERVER_PORT;
use crate::objects::{self, SYSTEM};

const CONFIG_MAP: &str = "fairlead-removed-servers";
/// Has lines of `HOST:PORT`, the latest first. Only the first 16 count.
const KEY: &str = "servers";

fn listed(map: &ConfigMap) -> Vec<String> {
    map.data().get(KEY).and_then(|text| parse_list(text).ok()).unwrap_or_default()
}

/// Empty while no server has been removed, and so no agent may read the record.
pub(crate) async fn read(client: &Client) -> Result<Vec<String>> {
    match Api::<ConfigMap>::new(client).within(SYSTEM).get(CONFIG_MAP).await {
        Err(error) if error.status().is_some_and(|status| status.code == 403) => Ok(Vec::new()),
        map => Ok(map.during("read the list of removed servers")?.as_ref().map(listed).unwrap_or_default()),
    }
}

/// Records whether the server at `address` has been removed. A running server undoes that for its own address.
pub(crate) async fn set(admin: &Client, address: IpAddr, is_removed: bool) -> Result<()> {
    const OPERATION: &str = "update the list of removed servers";
    let (api, server) =
        (Api::<ConfigMap>::new(admin).within(SYSTEM), SocketAddr::new(address, APISERVER_PORT).to_string());
    let stored = api.get(CONFIG_MAP).await.during(OPERATION)?;
    let mut servers = stored.as_ref().map(listed).unwrap_or_default();
    if servers.contains(&server) == is_removed {
        return Ok(());
    }
    servers.retain(|other| *other != server);
    if is_removed {
        objects::let_nodes_read(admin, CONFIG_MAP).await?;
        servers.insert(0, server);
    }
    let is_new = stored.is_none();
    let mut map = stored.unwrap_or_else(|| ConfigMap::named(SYSTEM, CONFIG_MAP));
    map.data_mut().insert(KEY, list_text(&servers).as_str());
    if is_new { api.create(&map).await } else { api.update(&map).await }.map(drop).during(OPERATION)
}
