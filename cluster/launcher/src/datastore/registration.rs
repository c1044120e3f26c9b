//! The list of a cluster's servers in an external store. With the embedded store, its members are that list.

use std::net::IpAddr;

use fairlead_etcd_client::{Client, kv, mvccpb};
use serde::{Deserialize, Serialize};

use super::claim::if_unchanged;
use crate::error::{During as _, Error, Result};
use crate::join;

/// Followed by a server's name; holds its [`Registration`].
const NAMES: &str = "/fairlead/names/";
/// Followed by the ID of a removed server. A server that is only missing, as from an older backup, registers again.
const REMOVED: &str = "/fairlead/removed/";
const NODES: &str = "/registry/minions/";

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Registration {
    pub(super) id: u64,
    pub(super) address: IpAddr,
}

fn decode(entry: &mvccpb::KeyValue) -> Result<Registration> {
    serde_json::from_slice(&entry.value).during(format_args!("read {} in the store", entry.key.escape_ascii()))
}

async fn get(client: &Client, key: String) -> Result<Option<mvccpb::KeyValue>> {
    Ok(client.range(kv::key(key)).await.during("read the list of servers")?.kvs.pop())
}

/// The IDs, names and addresses of the servers among the entries below `/fairlead/`.
pub(crate) fn list(entries: &[mvccpb::KeyValue]) -> Result<Vec<(u64, String, IpAddr)>> {
    let named = entries.iter().filter_map(|entry| Some((entry, entry.key.strip_prefix(NAMES.as_bytes())?)));
    named
        .map(|(entry, name)| decode(entry).map(|it| (it.id, String::from_utf8_lossy(name).into_owned(), it.address)))
        .collect()
}

/// The addresses of the listed servers.
pub(crate) async fn addresses(client: &Client) -> Result<Vec<IpAddr>> {
    let entries = client.range(kv::prefix(NAMES)).await.during("read the list of servers")?.kvs;
    entries.iter().map(|entry| Ok(decode(entry)?.address)).collect()
}

/// The address of a listed server.
pub(crate) async fn address_of(client: &Client, name: &str) -> Result<Option<IpAddr>> {
    get(client, format!("{NAMES}{name}")).await?.map(|entry| Ok(decode(&entry)?.address)).transpose()
}

fn name_taken(name: &str, other: Registration) -> Error {
    Error::permanent(format_args!(
        "the cluster already has a server named {name}, at {}; set --node-name, or if this machine replaces that one, \
         run `fairlead remove-server {name}` on another server",
        other.address
    ))
}

/// Fails unless a new server may take this name. One with another's name and address replaces it.
pub(super) async fn check_name(client: &Client, name: &str, address: IpAddr) -> Result<()> {
    match get(client, format!("{NAMES}{name}")).await?.as_ref().map(decode).transpose()? {
        Some(other) if other.address != address => Err(name_taken(name, other)),
        None if get(client, format!("{NODES}{name}")).await?.is_some() => Err(join::name_taken(name)),
        _ => Ok(()),
    }
}

/// Lists this server, unless it is listed already.
pub(super) async fn ensure(client: &Client, name: &str, own: Registration) -> Result<()> {
    let key = format!("{NAMES}{name}");
    // The entry is read first, so that a removal either shows below or fails the transaction.
    let entry = get(client, key.clone()).await?;
    match entry.as_ref().map(decode).transpose()? {
        Some(listed) if listed == own => return Ok(()),
        Some(other) if other.id != own.id && other.address != own.address => return Err(name_taken(name, other)),
        _ => {}
    }
    if get(client, format!("{REMOVED}{:x}", own.id)).await?.is_some() {
        return Err(Error::permanent(
            "this server was removed from the cluster; to join again, move its data directory away",
        ));
    }
    let put = kv::put(key.clone(), serde_json::to_vec(&own).during("encode this server's registration")?);
    let request = if_unchanged(&key, entry.map_or(0, |entry| entry.mod_revision)).then(put).build();
    commit(client, request).await
}

/// Removes a server from the list, which makes it exit.
pub(crate) async fn remove(client: &Client, name: &str) -> Result<()> {
    let key = format!("{NAMES}{name}");
    let Some(entry) = get(client, key.clone()).await? else { return Ok(()) };
    let mark = kv::put(format!("{REMOVED}{:x}", decode(&entry)?.id), name.to_owned());
    commit(client, if_unchanged(&key, entry.mod_revision).then(kv::delete(key)).then(mark).build()).await
}

async fn commit(client: &Client, request: fairlead_etcd_client::pb::TxnRequest) -> Result<()> {
    let response = client.txn(request).await.during("change the list of servers")?;
    if response.succeeded { Ok(()) } else { Err(Error::transient("the list of servers has just changed")) }
}
