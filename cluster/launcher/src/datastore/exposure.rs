//! Whether a store admits anyone. Whoever can write to a cluster's store can run any container on its nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use fairlead_http::{Body, client, resolve, tls};
use fairlead_tls::client::{Trust, client_config};
use futures::future::{Either, join_all, select};
use http::header::HOST;
use http::{Request, Uri};
use tokio::time::timeout;

use super::Datastore;
use crate::error::{During as _, Result};

const WAIT_MAX: Duration = Duration::from_secs(3);

/// Whether a stranger on this machine gets a response, or might from a member that is slow. `None` if TLS or the network stops them.
async fn admits_strangers(url: &str) -> Option<()> {
    let uri: Uri = url.parse().ok()?;
    if uri.scheme_str()? == "http" {
        return Some(());
    }
    let (host, port) = (uri.host()?.trim_matches(['[', ']']), uri.port_u16()?);
    let stream = timeout(WAIT_MAX, resolve::connect(host, port)).await.ok()?.ok()?;
    let ask = async {
        let config = Arc::new(client_config(Trust::Everybody, None, &[b"http/1.1"]).ok()?);
        let (stream, _) = tls::connect(config, host.to_owned().try_into().ok()?, Box::new(stream)).await.ok()?;
        let (mut sender, connection) = client::http1(stream).await.ok()?;
        let request = Request::get("/version").header(HOST, uri.authority()?.as_str()).body(Body::default()).ok()?;
        match select(Box::pin(sender.send_request(request)), Box::pin(connection)).await {
            Either::Left((response, _)) => response.ok().map(drop),
            Either::Right((_, response)) => response.await.ok().map(drop),
        }
    };
    timeout(WAIT_MAX, ask).await.unwrap_or(Some(()))
}

impl Datastore {
    /// One of the endpoints, or of the URLs that the members advertise, at which no certificate is needed.
    ///
    /// # Errors
    /// If the store does not list its members.
    pub async fn open_url(&self) -> Result<Option<String>> {
        let members = self.connect()?.member_list(false).await.during("list the store's members")?.members;
        let advertised = members.into_iter().flat_map(|it| [it.peer_ur_ls, it.client_ur_ls]).flatten();
        let urls: BTreeSet<String> = advertised.chain(self.endpoints.clone()).collect();
        let open = urls.into_iter().map(async |url| admits_strangers(&url).await.map(|()| url));
        Ok(join_all(open).await.into_iter().flatten().next())
    }
}
