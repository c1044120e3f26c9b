//! Cached reads at an apiserver that loses its store, for the guarantee `stale-cache-gives-way`.
//!
//! Fairlead's client would leave such an apiserver, so these are plain HTTP requests. The proxy records their responses.

use std::net::SocketAddr;
use std::time::Duration;

use fairlead_plane_history::WATCH_PROBE;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_rustls::client::TlsStream;

use crate::error::During as _;
use crate::{Cluster, Error};

/// It selects nothing, so the responses need not be read.
const LIST: &str = "/api/v1/namespaces/default/configmaps?fieldSelector=metadata.name%3Dnone&resourceVersion=0";
const WATCH: &str = "&watch=1&allowWatchBookmarks=true";
/// A watch gets a bookmark shortly before its timeout. That is when the cache is stale, and has not ended its watches yet.
const SOON: &str = "&timeoutSeconds=14";
/// When the apiserver must have stopped serving from its cache.
const LATE: Duration = Duration::from_secs(26);
const RESPONSE_WITHIN: Duration = Duration::from_secs(5);

/// Two open watches of one apiserver.
pub(super) struct CacheProbe<'a> {
    cluster: &'a Cluster,
    listener: SocketAddr,
    _watches: Vec<TlsStream<TcpStream>>,
}

impl<'a> CacheProbe<'a> {
    pub(super) async fn open(cluster: &'a Cluster, apiserver: &str) -> Result<CacheProbe<'a>, Error> {
        let (listener, mut watches) = (cluster.listener(WATCH_PROBE).await?, Vec::new());
        cluster.proxy().move_client(WATCH_PROBE, &[apiserver]);
        for path in [format!("{LIST}{WATCH}"), format!("{LIST}{WATCH}{SOON}")] {
            let opened = timeout(RESPONSE_WITHIN, cluster.raw().get(listener, &path)).await;
            let action = format!("watch at {apiserver}");
            watches.push(opened.during(&action)?.during(&action)?);
        }
        Ok(CacheProbe { cluster, listener, _watches: watches })
    }

    /// Lists and watches again when the cache has long been stale.
    pub(super) async fn read_late(&self) {
        sleep(LATE).await;
        let get =
            async |path: String| drop(timeout(RESPONSE_WITHIN, self.cluster.raw().get(self.listener, &path)).await);
        tokio::join!(get(LIST.to_owned()), get(format!("{LIST}{WATCH}")));
    }
}
