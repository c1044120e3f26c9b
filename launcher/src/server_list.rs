//! The list of apiservers beside the node's kubeconfig, from which the node agent and the data plane each choose one.
//!
//! The kubeconfig itself names this machine's apiserver, or an agent's balancer, as releases without the list expect.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use fairlead_balancer::{Balancer, list_file, list_servers, list_text, parse_list};
use fairlead_client::rest::Client;
use fairlead_pki::files::{self, PUBLIC};

use crate::certificates::NODE_KUBECONFIG;
use crate::error::{During as _, Result, repeat};
use crate::host::{APISERVER_PORT, LOOPBACK};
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

/// A server's list: its own apiserver first, and then all that the cluster has had.
pub(crate) struct ServerList<'a> {
    data: &'a DataDir,
    known: Balancer,
}

impl<'a> ServerList<'a> {
    /// Writes the file if it is missing or damaged.
    pub(crate) fn load(data: &'a DataDir) -> Result<ServerList<'a>> {
        let known = Balancer::new(vec![own_apiserver()]);
        known.learn(files::read(&data.file(FILE))?.and_then(|text| parse_list(&text).ok()).unwrap_or_default());
        write(data, &known.servers()).map(|()| ServerList { data, known })
    }

    pub(crate) async fn follow(&self, admin: &Client) -> Infallible {
        repeat("keep the list of servers current", INTERVAL, async || {
            let listed = list_servers(admin).await.during("list the servers")?;
            self.known.learn(listed.iter().map(ToString::to_string).collect());
            write(self.data, &self.known.servers())
        })
        .await
    }
}
