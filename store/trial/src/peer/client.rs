//! Requests to etcd's peer URLs: the streams of messages, the member list and the versions. They need no login and no quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fairlead_http::{Body, BoxError, Stream};
use fairlead_store::base::config::Url;
use fairlead_store::base::net::Connector;
use http::{HeaderMap, Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt as _, Limited};
use serde::Deserialize;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tower::ServiceExt as _;

use super::{CLUSTER_ID, RAFT_TO, SERVER_VERSION, is_of_cluster};
use crate::cluster::{CLIENT_URLS_MAX, MEMBERS_MAX, Version};
use crate::follower::Inbox;
use crate::shared::{Shared, blocking};
use crate::wire::Decoder;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// etcd sends a heartbeat on an idle stream after a third of its read timeout, which is 5 s by default.
const SILENCE_MAX: Duration = Duration::from_secs(10);
const REDIAL_PAUSE: Duration = Duration::from_millis(250);
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// The size of a member list or of a version.
const DOCUMENT_BYTES_MAX: usize = 256 << 10;

/// A response, and the task that reads its connection.
type Exchange = (Response<Body>, AbortOnDropHandle<()>);

async fn get(stream: Stream, request: http::request::Builder) -> Result<Exchange, BoxError> {
    let (mut sender, driver) = fairlead_http::client::http1(stream).await?;
    // The connection's errors reach the response.
    let driver = AbortOnDropHandle::new(fairlead_task::spawn(async { drop(driver.await) }));
    Ok((sender.send_request(request.body(Body::empty())?).await?.map(Body::new), driver))
}

/// Sends a GET over `stream`, and returns the headers and the body of a successful response.
pub(crate) async fn document(
    stream: Stream,
    url: &Url,
    path: &str,
    bytes_max: usize,
) -> Result<(HeaderMap, Bytes), BoxError> {
    let (response, _driver) = get(stream, Request::get(path).header("host", url.address())).await?;
    let (head, body) = response.into_parts();
    if head.status != StatusCode::OK {
        return Err(format!("GET {path} returned {}", head.status).into());
    }
    Ok((head.headers, Limited::new(body, bytes_max).collect().await?.to_bytes()))
}

#[derive(Debug, Deserialize)]
pub(crate) struct Listed {
    pub(crate) id: u64,
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
    #[serde(rename = "clientURLs")]
    client_urls: Option<Vec<String>>,
    #[serde(rename = "isLearner", default)]
    is_learner: bool,
}

#[derive(Deserialize)]
struct Versions {
    etcdserver: String,
    etcdcluster: String,
}

/// Dials with the trial's peer certificate.
#[derive(Clone)]
pub(crate) struct Dialer(pub(crate) Connector);

impl Dialer {
    async fn dial(&self, url: &Url) -> Result<Stream, BoxError> {
        Ok(self.0.dial(url).oneshot(Uri::default()).await?.into_inner())
    }

    pub(crate) async fn get(&self, url: &str, path: &str) -> Result<(HeaderMap, Bytes), BoxError> {
        let url = Url::parse(url)?;
        timeout(REQUEST_TIMEOUT, async { document(self.dial(&url).await?, &url, path, DOCUMENT_BYTES_MAX).await })
            .await?
    }

    /// The members as the one at `url` has applied them.
    pub(crate) async fn members(&self, url: &str, cluster: u64) -> Result<Vec<Listed>, BoxError> {
        let (headers, json) = self.get(url, "/members").await?;
        let members: Vec<Listed> = serde_json::from_slice(&json)?;
        match (is_of_cluster(&headers, cluster), members.len()) {
            (true, 1..=MEMBERS_MAX) => Ok(members),
            (true, count) => Err(format!("it lists {count} members").into()),
            (false, _) => Err("it belongs to another cluster".into()),
        }
    }

    /// The member lists of all peers that respond, each with the URL that it came from.
    pub(crate) async fn survey(&self, shared: &Shared) -> Vec<(String, Vec<Listed>)> {
        let peers = shared.lock().record.peers.clone();
        let ask = async |urls: Vec<String>| {
            for url in urls {
                if let Ok(members) = self.members(&url, shared.cluster).await {
                    return Some((url, members));
                }
            }
            None
        };
        futures::future::join_all(peers.into_values().map(ask)).await.into_iter().flatten().collect()
    }

    /// Keeps a stream open to every member, and follows changes of the members and of their versions. Never returns.
    pub(crate) async fn run(self, shared: Arc<Shared>, inbox: Inbox) {
        let mut readers = BTreeMap::new();
        loop {
            let peers = shared.lock().record.peers.clone();
            readers.retain(|id, _| peers.contains_key(id));
            for id in peers.into_keys() {
                readers.entry(id).or_insert_with(|| {
                    let reading = self.clone().read_from(Arc::clone(&shared), inbox.clone(), id);
                    AbortOnDropHandle::new(fairlead_task::spawn(reading))
                });
            }
            self.poll(&shared).await;
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn poll(&self, shared: &Arc<Shared>) {
        let (before, mut peers) = (shared.lock().record.clone(), BTreeMap::new());
        let (mut version, mut cluster_version, mut client_urls) = (before.version, None, BTreeSet::new());
        for (url, members) in self.survey(shared).await {
            if members.iter().any(|member| member.id == shared.id && !member.is_learner) {
                shared.note_promotion();
            }
            client_urls
                .extend(members.iter().flat_map(|it| it.client_urls.iter().flatten().take(CLIENT_URLS_MAX)).cloned());
            // A member that lags has an old list, so all lists are joined.
            peers.extend(members.into_iter().filter(|it| it.id != shared.id).map(|it| (it.id, it.peer_urls)));
            let versions = self.get(&url, "/version").await.ok();
            if let Some(Versions { etcdserver, etcdcluster }) =
                versions.and_then(|(_, json)| serde_json::from_slice(&json).ok())
            {
                version = version.max(Version::parse(&etcdserver).unwrap_or(version));
                cluster_version = Some(etcdcluster);
            }
        }
        if !version.is_supported() {
            shared.stop(format!("a member now runs etcd {version}, which the trial does not support"));
        }
        if !(1..=MEMBERS_MAX).contains(&peers.len()) {
            return;
        }
        let record = {
            let mut inner = shared.lock();
            inner.streams.retain(|id, _| peers.contains_key(id));
            (inner.record.peers, inner.record.version, inner.cluster_version) = (peers, version, cluster_version);
            inner.record.client_urls = client_urls;
            inner.record.clone()
        };
        let directory = Arc::clone(&shared.directory);
        if record != before
            && let Err(error) = blocking(move || directory.save(&record)).await
        {
            shared.stop(format!("cannot record a change of etcd's members: {error}"));
        }
    }

    async fn read_from(self, shared: Arc<Shared>, inbox: Inbox, peer: u64) {
        let mut last_error = String::new();
        for attempt in 0_usize.. {
            let urls = shared.lock().record.peers.get(&peer).cloned().unwrap_or_default();
            if let Some(url) = urls.get(attempt % urls.len().max(1))
                && let Err(error) = self.read_stream(&shared, &inbox, peer, url).await
            {
                let error = fairlead_errors::chain(&*error);
                if error != last_error && !shared.stopping.is_cancelled() {
                    tracing::warn!(url, error, "no stream from an etcd member");
                }
                last_error = error;
            }
            sleep(REDIAL_PAUSE).await;
        }
    }

    async fn read_stream(&self, shared: &Shared, inbox: &Inbox, peer: u64, url: &str) -> Result<(), BoxError> {
        let (url, id, version) = (Url::parse(url)?, shared.id, shared.lock().record.version);
        let request = Request::get(format!("/raft/stream/message/{id:x}"))
            .header("host", url.address())
            .header("x-server-from", format!("{id:x}"))
            .header(SERVER_VERSION, version.to_string())
            .header("x-min-cluster-version", "3.0.0")
            .header(CLUSTER_ID, format!("{:x}", shared.cluster))
            .header(RAFT_TO, format!("{peer:x}"));
        let (response, _driver) =
            timeout(REQUEST_TIMEOUT, async { get(self.dial(&url).await?, request).await }).await??;
        let (head, mut body) = response.into_parts();
        match head.status {
            _ if !is_of_cluster(&head.headers, shared.cluster) => return Err("it belongs to another cluster".into()),
            StatusCode::OK => {}
            StatusCode::GONE => {
                shared.note_removal();
                return Ok(());
            }
            // The member has not applied the trial's addition yet.
            StatusCode::NOT_FOUND => return Ok(()),
            status => return Err(format!("it responded with {status}").into()),
        }
        let mut decoder = Decoder::default();
        // However the stream ends, the next attempt shows whether the member is down.
        while let Ok(Some(Ok(frame))) = timeout(SILENCE_MAX, body.frame()).await {
            decoder.push(&frame.into_data().unwrap_or_default());
            while let Some(message) = decoder.take().inspect_err(|error| shared.stop(format!("{url}: {error}")))? {
                if message.from == peer {
                    inbox.deliver(message, None).await;
                }
            }
        }
        Ok(())
    }
}
