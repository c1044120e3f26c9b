//! etcd's peer protocol over HTTP/1.1.
//!
//! ```text
//! member ◀── GET /raft/stream/message ── client ──▶ inbox      its messages, in the response
//! member ─── GET /raft/stream/message ─▶ server ◀── follower   our responses, in the response
//! member ─── POST /raft, /raft/snapshot ▶ server ──▶ inbox
//! ```
//! The trial never opens etcd's `msgapp` stream, so appends come on the plain one. TLS, and the check of a peer's certificate
//! and address, are the store's. Source: etcd `server/etcdserver/api/rafthttp`.

pub(crate) mod client;
pub(crate) mod server;
mod transfer;

const CLUSTER_ID: &str = "x-etcd-cluster-id";
const SERVER_VERSION: &str = "x-server-version";
const RAFT_TO: &str = "x-raft-to";

/// Whether a request or a response is from the cluster `id`.
fn is_of_cluster(headers: &http::HeaderMap, id: u64) -> bool {
    headers.get(CLUSTER_ID).is_some_and(|value| *value == format!("{id:x}"))
}
