//! Calls between members that are plain HTTP on the peer port.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use tonic::body::Body;
use tower::ServiceExt;

use super::Peers;
use super::hello;
use super::way::Way;
use crate::base::net::fabric::Failure;
use crate::state::member::{Listed, version};

/// The path of the member list, which a member without ids yet may read.
pub(crate) const MEMBERS_PATH: &str = "/members";
/// The header with the cluster id, in hexadecimal.
pub(crate) const CLUSTER_ID_HEADER: &str = "x-etcd-cluster-id";

const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// A peer's response to `GET /members`.
pub(crate) enum Fetched {
    Members {
        cluster: u64,
        members: Vec<Listed>,
    },
    /// The peer's binary has no such path.
    Unsupported,
}

pub(crate) async fn fetch_members(way: Way) -> Result<Fetched, String> {
    let request = Request::get(MEMBERS_PATH).body(Body::empty()).expect("the path is valid");
    let response = read(way.oneshot(request).await).await?;
    if is_unsupported(&response) {
        return Ok(Fetched::Unsupported);
    }
    if response.status() != StatusCode::OK || hello::version(response.headers()) < version::OPERATIONS {
        return Err(format!("the response ({}) is not that of a running Fairlead member", response.status()));
    }
    let cluster =
        response.headers().get(CLUSTER_ID_HEADER).and_then(|id| u64::from_str_radix(id.to_str().ok()?, 16).ok());
    let cluster = cluster.ok_or("the response has no cluster id")?;
    let members = serde_json::from_slice(response.body()).map_err(|error| format!("malformed member list: {error}"))?;
    Ok(Fetched::Members { cluster, members })
}

/// The peer port responds to an unknown path as to an unknown gRPC method.
fn is_unsupported(response: &Response<Bytes>) -> bool {
    response.headers().get("grpc-status").is_some_and(|code| code == "12")
}

async fn read<B>(response: Result<Response<B>, Failure>) -> Result<Response<Bytes>, String>
where
    B: http_body::Body<Error: Into<Failure>>,
{
    let (parts, body) = response.map_err(|error| fairlead_errors::root_cause(&*error))?.into_parts();
    let body =
        Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map_err(|error| fairlead_errors::root_cause(&*error))?;
    Ok(Response::from_parts(parts, body.to_bytes()))
}

impl Peers {
    /// Posts `body` to a member that responds within `probe`, and returns the body of a successful response, or else the text of the error.
    pub(crate) async fn post(
        &self,
        peer: u64,
        path: &str,
        body: Vec<u8>,
        (probe, deadline): (Duration, Duration),
    ) -> Result<Bytes, String> {
        // The deadline is for the work: a member that is down must not use it up.
        let alive = self.probe(peer, probe).await;
        let way = alive.and_then(|_| self.http(peer)).ok_or("the member does not respond")?;
        let request = Request::post(path).body(Body::new(Full::new(Bytes::from(body))));
        let request = request.map_err(|error| error.to_string())?;
        let call = async { read(way.oneshot(request).await).await };
        let response = tokio::time::timeout(deadline, call).await.map_err(|_| "no response in time")??;
        if is_unsupported(&response) {
            return Err("the member runs an older binary".to_owned());
        }
        match response.status().is_success() {
            true => Ok(response.into_body()),
            false => Err(String::from_utf8_lossy(response.body()).trim_end().to_owned()),
        }
    }
}
