//! Connections to a target: plain tonic channels, the same for all targets.

use std::time::Duration;

use fairlead_proto::etcd::etcdserverpb::kv_client::KvClient;
use tonic::transport::{Channel, Endpoint};

use crate::Error;

/// Connections that clients share; more would measure the kernel.
pub(crate) const CONNECTIONS_MAX: usize = 16;
/// No answer within this is an error.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
/// The same limit for a request that reads or rewrites a whole store.
const LONG_ANSWER_WITHIN: Duration = Duration::from_secs(900);
const CONNECT_WITHIN: Duration = Duration::from_secs(5);
/// A reply of 10,000 pods has about 60 MB.
const REPLY_BYTES_MAX: usize = 256 << 20;
const BURST_WINDOW_BYTES: u32 = 64 << 20;

/// So many channels, spread over the endpoints in turn; never more than [`CONNECTIONS_MAX`].
pub(crate) async fn channels(endpoints: &[String], clients: usize) -> Result<Vec<Channel>, Error> {
    let mut channels = Vec::new();
    for url in endpoints.iter().cycle().take(clients.clamp(1, CONNECTIONS_MAX)) {
        channels.push(channel(url).await?);
    }
    Ok(channels)
}

/// One channel.
pub(crate) async fn channel(url: &str) -> Result<Channel, Error> {
    connect(url, ANSWER_WITHIN).await
}

/// One channel for requests that can take minutes.
pub(crate) async fn patient_channel(url: &str) -> Result<Channel, Error> {
    connect(url, LONG_ANSWER_WITHIN).await
}

/// One channel for bursts of thousands of small responses. h2 closes a connection whose unread frames are too many for its window.
pub(crate) async fn burst_channel(url: &str) -> Result<Channel, Error> {
    connect_with(url, ANSWER_WITHIN, |endpoint| endpoint.initial_connection_window_size(BURST_WINDOW_BYTES)).await
}

async fn connect(url: &str, answer_within: Duration) -> Result<Channel, Error> {
    // As Go's client does, which has no fixed windows either.
    connect_with(url, answer_within, |endpoint| endpoint.http2_adaptive_window(true)).await
}

async fn connect_with(url: &str, answer_within: Duration, windows: fn(Endpoint) -> Endpoint) -> Result<Channel, Error> {
    let failed = |source| Error::Connect { url: url.to_owned(), source };
    let endpoint = windows(Endpoint::from_shared(url.to_owned()).map_err(failed)?).tcp_nodelay(true);
    fairlead_http::grpc::connect(&endpoint.connect_timeout(CONNECT_WITHIN).timeout(answer_within)).await.map_err(failed)
}

/// A client for keys.
pub(crate) fn kv(channel: Channel) -> KvClient<Channel> {
    KvClient::new(channel).max_decoding_message_size(REPLY_BYTES_MAX)
}

/// A client for keys for each of `clients`, spread over shared channels.
pub(crate) async fn kvs(endpoints: &[String], clients: usize) -> Result<Vec<KvClient<Channel>>, Error> {
    let channels = channels(endpoints, clients).await?;
    Ok(channels.into_iter().cycle().take(clients).map(kv).collect())
}
