//! Whether a store admits anyone. Whoever can write to a cluster's store can run any container on its nodes.

use std::time::Duration;

use fairlead_client::etcd::pb::kv_client::KvClient;
use fairlead_client::etcd::{Channel, ConnectOptions, kv, pb};
use futures::future::join_all;
use tokio::time::timeout;

use super::Datastore;
use crate::error::{During as _, Result};

const RESPONSE_MAX: Duration = Duration::from_secs(5);

impl Datastore {
    /// A URL of the store at which no certificate is needed, as far as a client can tell.
    ///
    /// # Errors
    /// If the store does not list its members.
    pub async fn open_url(&self) -> Result<Option<String>> {
        let members = self.connect()?.member_list(false).await.during("list the store's members")?.members;
        let mut urls =
            members.into_iter().flat_map(|it| [it.peer_ur_ls, it.client_ur_ls]).flatten().chain(self.endpoints.clone());
        if let Some(plain) = urls.find(|url| url.starts_with("http://")) {
            return Ok(Some(plain));
        }
        let tls = Datastore { identity: None, ..self.clone() }.tls()?;
        let if_open = async |url: &String| {
            let mut client = KvClient::new(Channel::to(url, tls.as_ref(), ConnectOptions::default()).ok()?);
            let read = client.range(pb::RangeRequest { serializable: true, ..kv::key("/registry/health") });
            timeout(RESPONSE_MAX, read).await.ok()?.ok().map(|_| url.clone())
        };
        Ok(join_all(self.endpoints.iter().map(if_open)).await.into_iter().flatten().next())
    }
}
