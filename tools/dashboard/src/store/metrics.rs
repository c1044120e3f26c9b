//! The few figures that the store page takes from a member's `/metrics`, under etcd's names.

use std::sync::Arc;

use fairlead_http::{Body, BoxError, Stream};
use http::{Request, Uri};
use http_body_util::{BodyExt as _, Limited};
use rustls::ClientConfig;

use super::{Role, State};
use crate::problem::{Cause, Result};

const RESPONSE_BYTES_MAX: usize = 8 << 20;

#[derive(Clone, Copy)]
pub(crate) struct Metrics {
    pub(crate) quota: f64,
    pub(crate) keys: f64,
    pub(crate) watchers: f64,
    pub(crate) slow_watchers: f64,
    pub(crate) leader_changes: f64,
    pub(super) state: Option<State>,
    syncs: f64,
    sync_seconds: f64,
}

impl Metrics {
    /// The mean time of the log's syncs since `earlier`, or since the member's start.
    pub(crate) fn sync_latency(&self, earlier: Option<&Metrics>) -> Option<f64> {
        let (syncs, seconds) = earlier.map_or((0.0, 0.0), |earlier| (earlier.syncs, earlier.sync_seconds));
        (self.syncs > syncs && self.sync_seconds >= seconds)
            .then(|| (self.sync_seconds - seconds) / (self.syncs - syncs))
    }
}

pub(super) async fn scrape(url: &str, https: Option<Arc<ClientConfig>>) -> Result<Metrics> {
    let text = fetch(url, https)
        .await
        .map_err(|error| Cause::Unavailable.with(format!("cannot read {url}/metrics: {error}")))?;
    parse(url, &text)
}

fn value(text: &str, name: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

fn state(text: &str) -> Option<State> {
    let (id, _) = text.lines().find_map(|line| line.strip_prefix("etcd_server_id{server_id=\"")?.split_once('"'))?;
    let is_set = |name| value(text, name).map(|value| value > 0.0);
    Some(State {
        id: u64::from_str_radix(id, 16).ok()?,
        role: Role::of(
            is_set("etcd_server_has_leader")?,
            is_set("etcd_server_is_leader")?,
            is_set("etcd_server_is_learner")?,
        ),
        committed: value(text, "etcd_server_proposals_committed_total")? as u64,
        applied: value(text, "etcd_server_proposals_applied_total")? as u64,
        revision: value(text, "etcd_debugging_mvcc_current_revision")? as i64,
        size: value(text, "etcd_mvcc_db_total_size_in_bytes")?,
    })
}

pub(crate) fn parse(url: &str, text: &str) -> Result<Metrics> {
    let value =
        |name: &str| value(text, name).ok_or_else(|| Cause::NotFound.with(format!("{url}/metrics has no {name}")));
    Ok(Metrics {
        quota: value("etcd_server_quota_backend_bytes")?,
        keys: value("etcd_debugging_mvcc_keys_total")?,
        watchers: value("etcd_debugging_mvcc_watcher_total")?,
        slow_watchers: value("etcd_debugging_mvcc_slow_watcher_total")?,
        leader_changes: value("etcd_server_leader_changes_seen_total")?,
        state: state(text),
        syncs: value("etcd_disk_wal_fsync_duration_seconds_count")?,
        sync_seconds: value("etcd_disk_wal_fsync_duration_seconds_sum")?,
    })
}

async fn fetch(url: &str, https: Option<Arc<ClientConfig>>) -> Result<String, BoxError> {
    let uri: Uri = url.parse()?;
    let authority = uri.authority().ok_or("the URL has no host")?;
    let (host, port) = (authority.host().trim_matches(['[', ']']), authority.port_u16().ok_or("the URL has no port")?);
    let mut stream: Stream = Box::new(fairlead_http::resolve::connect(host, port).await?);
    if uri.scheme_str() == Some("https") {
        let name = host.to_owned().try_into()?;
        let config = https.ok_or("no endpoint has TLS settings")?;
        stream = fairlead_http::tls::connect(config, name, stream).await?.0;
    }
    let request = Request::get("/metrics").header("host", authority.as_str()).body(Body::empty())?;
    let response = fairlead_streams::upgrade::send(stream, request).await?;
    if !response.status().is_success() {
        return Err(response.status().to_string().into());
    }
    let body = Body::new(Limited::new(response.into_body(), RESPONSE_BYTES_MAX));
    Ok(String::from_utf8_lossy(&body.collect().await?.to_bytes()).into_owned())
}
