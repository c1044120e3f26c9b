//! The list of apiservers beside the node's kubeconfig, from which the node agent and the data plane each choose one.
//!
//! The kubeconfig itself names this machine's apiserver, or an agent's balancer, as releases without the list expect.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use fairlead_balancer::{list_file, list_servers, list_text, parse_list};
use fairlead_etcd_client::pb;
use fairlead_pki::files::{self, PUBLIC};
use tokio::time::timeout;

use crate::certificates::NODE_KUBECONFIG;
use crate::datastore::registration;
use crate::error::{During as _, Result, repeat};
use crate::host::{APISERVER_PORT, LOOPBACK};
use crate::membership;
use crate::rotation::{Keyring, Record};
use crate::state::DataDir;

pub(crate) const FILE: &str = "pki/node.kubeconfig.servers";
const INTERVAL: Duration = Duration::from_secs(3);

pub(crate) fn write(data: &DataDir, servers: &[String]) -> Result<()> {
    Ok(files::replace(&list_file(&data.file(NODE_KUBECONFIG)), &list_text(servers), PUBLIC)?)
}

fn own_apiserver() -> String {
    SocketAddr::new(LOOPBACK, APISERVER_PORT).to_string()
}

/// Leaves only this server in the list. After a restore, the former servers are another cluster with the same CA.
pub(crate) fn reset(data: &DataDir) -> Result<()> {
    write(data, &[own_apiserver()])
}

/// The apiservers beside the members of the embedded store.
fn of_members(members: &[pb::Member]) -> Vec<String> {
    let host = |url: &String| Some(url.strip_prefix("https://")?.rsplit_once(':')?.0.to_owned());
    let hosts = members.iter().filter_map(|member| member.peer_ur_ls.iter().find_map(host));
    hosts.map(|host| format!("{host}:{APISERVER_PORT}")).filter(|server| parse_list(server).is_ok()).collect()
}

/// A server's list: its own apiserver first, and then the others that use the same store, whether they run or not.
///
/// The Endpoints `kubernetes` do not prove that, because a restored store has those of the original cluster.
pub(crate) struct ServerList<'a> {
    data: &'a DataDir,
    /// Each with whether this process has seen that it uses the same store.
    others: BTreeMap<String, bool>,
}

impl<'a> ServerList<'a> {
    /// Writes the file if it is missing or damaged.
    pub(crate) fn load(data: &'a DataDir) -> Result<ServerList<'a>> {
        let saved = files::read(&data.file(FILE))?.and_then(|text| parse_list(&text).ok()).unwrap_or_default();
        let others = saved.into_iter().filter(|server| *server != own_apiserver()).map(|server| (server, false));
        let list = ServerList { data, others: others.collect() };
        list.save().map(|()| list)
    }

    fn save(&self) -> Result<()> {
        write(self.data, &Vec::from_iter([own_apiserver()].into_iter().chain(self.others.keys().cloned())))
    }

    /// Replaces the other servers by those `candidates` that use this store. `shares_store` returns `None` if it cannot find out,
    /// and then a server stays as it is, in the list or out of it.
    async fn replace(
        &mut self,
        candidates: Vec<String>,
        shares_store: impl AsyncFn(&str) -> Option<bool>,
    ) -> Result<()> {
        let mut others = BTreeMap::new();
        for server in candidates {
            let known = self.others.get(&server).copied();
            let shares = if known == Some(true) { known } else { shares_store(&server).await };
            if shares.unwrap_or(known.is_some()) {
                others.insert(server, shares.is_some());
            }
        }
        self.others = others;
        self.save()
    }

    pub(crate) async fn follow(mut self, keyring: &Keyring<'_>) -> Infallible {
        let (Keyring { state, admin, .. }, mut connection) = (keyring, None);
        let apiserver = |address| SocketAddr::new(address, APISERVER_PORT).to_string();
        let own = apiserver(state.address);
        repeat("keep the list of servers current", INTERVAL, async || {
            let secrets = keyring.secrets.borrow().clone();
            let store = connection.take().map_or_else(|| Record::connect(state, &secrets), Ok)?;
            let mut candidates = match state.external() {
                None => of_members(&membership::list(&store).await?),
                // A restored store also has the original's registrations, so each server is checked before it is added.
                Some(_) => {
                    let listed = list_servers(admin).await.during("list the servers")?;
                    let registered = registration::addresses(&store).await?.into_iter().map(apiserver);
                    let known = registered.filter(|server| self.others.contains_key(server));
                    known.chain(listed.iter().map(ToString::to_string)).collect()
                }
            };
            connection = Some(store);
            candidates.retain(|server| *server != own);
            candidates.sort();
            candidates.dedup();
            let shares_store = async |server: &str| match state.external() {
                None => Some(true),
                Some(external) => timeout(INTERVAL, external.datastore.is_used_by(server, &secrets)).await.ok()?.ok(),
            };
            self.replace(candidates, shares_store).await
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::token::Role;

    #[test]
    fn each_member_of_the_store_has_an_apiserver() {
        let members = ["https://10.0.0.1:2380", "https://[fd00::1]:2380", "https://a b:2380", "unix:a"]
            .map(|url| pb::Member { peer_ur_ls: vec![url.to_owned()], ..pb::Member::default() });
        assert_eq!(of_members(&members), ["10.0.0.1:6443", "[fd00::1]:6443"]);
    }

    #[tokio::test]
    async fn the_list_has_only_servers_of_the_same_store_and_keeps_those_that_are_down() {
        let directory = tempfile::tempdir().unwrap();
        let data = DataDir::open(directory.path(), Role::Server).unwrap();
        write(&data, &["down:1", "foreign:1", "removed:1"].map(str::to_owned)).unwrap();
        let candidates = ["down:1", "down:2", "foreign:1", "foreign:2", "same:2"].map(str::to_owned);
        let shares_store = async |server: &str| (!server.starts_with("down")).then_some(server.starts_with("same"));
        ServerList::load(&data).unwrap().replace(candidates.into(), shares_store).await.unwrap();
        assert_eq!(std::fs::read_to_string(data.file(FILE)).unwrap(), "127.0.0.1:6443\ndown:1\nsame:2\n");
    }
}
