//! The HTTP side: negotiating an upgrade as a server, and requesting one as a client.

use std::io;

use http::header::{CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode};
use hyper::body::{Body, Incoming};
use hyper_util::rt::TokioIo;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;

use crate::Io;
use crate::body::BytesBody;

const SPDY: &str = "SPDY/3.1";
const STREAM_PROTOCOL: HeaderName = HeaderName::from_static("x-stream-protocol-version");

/// Why a request cannot be upgraded.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rejection {
    /// The status of the response.
    pub status: StatusCode,
    /// Its body.
    pub message: String,
}

impl Rejection {
    pub(crate) fn bad_request(message: impl Into<String>) -> Rejection {
        Rejection { status: StatusCode::BAD_REQUEST, message: message.into() }
    }
}

fn values(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim).filter(|value| !value.is_empty())
}

/// The protocol that a request wants to switch to, if any.
pub fn requested(headers: &HeaderMap) -> Option<&HeaderValue> {
    headers.get(UPGRADE).filter(|_| values(headers, CONNECTION).any(|value| value.eq_ignore_ascii_case("upgrade")))
}

fn requests(headers: &HeaderMap, protocol: &str) -> bool {
    requested(headers).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(protocol.as_bytes()))
}

pub(crate) fn is_spdy(headers: &HeaderMap) -> bool {
    requests(headers, SPDY)
}

pub(crate) fn is_websocket(headers: &HeaderMap) -> bool {
    requests(headers, "websocket")
}

pub(crate) fn offers_websocket(headers: &HeaderMap, protocol: &str) -> bool {
    is_websocket(headers) && values(headers, SEC_WEBSOCKET_PROTOCOL).any(|offered| offered == protocol)
}

/// The result of a negotiation.
#[derive(Debug)]
pub(crate) struct Handshake {
    pub(crate) is_websocket: bool,
    /// Empty if the client named none.
    pub(crate) protocol: &'static str,
    headers: HeaderMap,
}

impl Handshake {
    /// Selects the client's first protocol that is supported on the transport it requests.
    pub(crate) fn negotiate(
        request: &HeaderMap,
        spdy: &[&'static str],
        websocket: &[&'static str],
    ) -> Result<Handshake, Rejection> {
        let is_websocket = is_websocket(request);
        let mut headers = HeaderMap::new();
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        let (name, supported) = if is_websocket {
            let key = request.get(SEC_WEBSOCKET_KEY).map(|key| derive_accept_key(key.as_bytes()));
            let accept = key.and_then(|key| HeaderValue::from_str(&key).ok());
            headers.insert(
                SEC_WEBSOCKET_ACCEPT,
                accept.ok_or_else(|| Rejection::bad_request("missing Sec-WebSocket-Key"))?,
            );
            headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
            (SEC_WEBSOCKET_PROTOCOL, websocket)
        } else if requests(request, SPDY) {
            headers.insert(UPGRADE, HeaderValue::from_static(SPDY));
            (STREAM_PROTOCOL, spdy)
        } else {
            return Err(Rejection::bad_request("unable to upgrade: missing upgrade headers in request"));
        };
        let offered: Vec<&str> = values(request, name.clone()).collect();
        if offered.is_empty() {
            return Ok(Handshake { is_websocket, protocol: "", headers });
        }
        let Some(&protocol) = offered.iter().find_map(|offer| supported.iter().find(|each| *each == offer)) else {
            let (offered, supported) = (offered.join(" "), supported.join(" "));
            let message = format!(
                "unable to upgrade: unable to negotiate protocol: client supports [{offered}], server supports [{supported}]"
            );
            return Err(Rejection { status: StatusCode::FORBIDDEN, message });
        };
        headers.insert(name, HeaderValue::from_static(protocol));
        Ok(Handshake { is_websocket, protocol, headers })
    }

    pub(crate) fn response<B: Default>(&self) -> Response<B> {
        let mut response = Response::new(B::default());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        *response.headers_mut() = self.headers.clone();
        response
    }
}

pub(crate) fn spdy_headers(protocol: &'static str) -> HeaderMap {
    let headers = [(CONNECTION, "Upgrade"), (UPGRADE, SPDY), (STREAM_PROTOCOL, protocol)];
    headers.into_iter().map(|(name, value)| (name, HeaderValue::from_static(value))).collect()
}

/// Sends one HTTP/1.1 request on a connection of its own, which lives as long as the response's body or its upgrade.
///
/// # Errors
/// If the connection fails before the response's head has arrived.
pub async fn send<B>(io: impl Io + 'static, request: Request<B>) -> io::Result<Response<Incoming>>
where
    B: Body<Data: Send, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
{
    let with_cause = |error: hyper::Error| match std::error::Error::source(&error) {
        Some(cause) => io::Error::other(format!("{error}: {cause}")),
        None => io::Error::other(error),
    };
    let (mut sender, connection) = fairlead_http::client::http1(Box::new(io)).await.map_err(with_cause)?;
    fairlead_task::spawn(connection);
    let request = request.map(|body| fairlead_http::Body::new(BytesBody(Box::pin(body))));
    sender.send_request(request).await.map_err(with_cause)
}

/// The connection behind a response with the status 101, or behind the request that it responds to.
///
/// # Errors
/// If the protocol was not switched.
pub async fn upgraded(pending: hyper::upgrade::OnUpgrade) -> io::Result<Box<dyn Io>> {
    Ok(Box::new(TokioIo::new(pending.await.map_err(io::Error::other)?)))
}
