//! Keeps another cluster's apiservers out of the Service `kubernetes` of an external store.
//!
//! A restored copy names the original's servers, which accept the same certificates and tokens, and nothing records that it was
//! restored. So a server that is new to a store looks for another one that uses it, before it starts its apiserver. If there is
//! none, it empties the Service. An apiserver that was only slow to respond finds its lease revoked, and lists itself again.

use std::net::SocketAddr;
use std::time::Duration;

use fairlead_etcd_client::{self as etcd, Client, kv};
use fairlead_pki::files;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::timeout;

use super::{Datastore, registration};
use crate::error::{During as _, Result, retry};
use crate::host::APISERVER_PORT;
use crate::restore::former_servers::deletions;
use crate::secrets::Secrets;
use crate::state::{DataDir, ServerState};

/// The cluster ID and the endpoints of the store on which this server last started.
const LAST_STORE: &str = "last-store";
const RESPOND_WITHIN: Duration = Duration::from_secs(5);

pub(crate) async fn remove(
    data: &DataDir,
    datastore: &Datastore,
    state: &ServerState,
    secrets: &Secrets,
) -> Result<()> {
    retry("the store", Duration::MAX, async || {
        let client = datastore.connect()?;
        let header = client.range(kv::key("/fairlead/")).await.during("read the store's cluster ID")?.header;
        let store = format!("{:x} {datastore}\n", header.unwrap_or_default().cluster_id);
        if files::read(&data.file(LAST_STORE))?.is_some_and(|last| last == store) {
            return Ok(());
        }
        let others = registration::addresses(&client).await?.into_iter().filter(|address| *address != state.address);
        let uses_store = async |address| {
            let server = SocketAddr::new(address, APISERVER_PORT).to_string();
            matches!(timeout(RESPOND_WITHIN, datastore.is_used_by(&server, secrets)).await, Ok(Ok(true)))
        };
        let checks = others.map(&uses_store).collect::<FuturesUnordered<_>>();
        if !checks.is_empty() && !checks.any(std::future::ready).await {
            empty_service(&client).await.during("remove the former servers from the Service kubernetes")?;
        }
        data.write(LAST_STORE, &store)
    })
    .await
}

async fn empty_service(client: &Client) -> std::result::Result<(), etcd::Error> {
    let [entries, endpoints, slice] = deletions("/registry");
    for entry in client.range(kv::prefix(entries.key)).await?.kvs {
        match client.lease_revoke(entry.lease).await {
            Err(error) if !error.message().ends_with("lease not found") => return Err(error),
            _ => {}
        }
    }
    client.delete_range(endpoints).await?;
    client.delete_range(slice).await.map(drop)
}
