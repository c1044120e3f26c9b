//! The gateway over WebSocket: the client's messages are the request body, and each response line is a text message.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use fairlead_task::SpawnBoxed as _;
use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt as _, StreamExt as _};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{self, Message};

use crate::error::{Code, Error};
use crate::split::Objects;
use crate::{Gateway, call};

/// Time after shutdown in which a client can still read why its stream has ended.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(250);

/// Time for a client to confirm the end of the connection. Closing before that could reset it and lose the last message.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(5);

/// The library's default of 128 KiB would be allocated for every idle watch.
const READ_BUFFER_BYTES: usize = 4096;

type Socket = WebSocketStream<TokioIo<Upgraded>>;

pub(crate) fn is_requested(headers: &HeaderMap) -> bool {
    let has = |name: HeaderName, token: &str| {
        let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
        values.flat_map(|value| value.split(',')).any(|found| found.trim().eq_ignore_ascii_case(token))
    };
    has(header::CONNECTION, "upgrade") && has(header::UPGRADE, "websocket")
}

/// Responds to the opening handshake, and serves the connection in a task.
pub(crate) fn accept(gateway: Arc<Gateway>, request: Request) -> Result<Response, Error> {
    let (mut head, _) = request.into_parts();
    let is_supported = head.method == Method::GET
        && head.headers.get(header::SEC_WEBSOCKET_VERSION).is_some_and(|version| version == "13");
    let key = head.headers.get(header::SEC_WEBSOCKET_KEY).map(|key| derive_accept_key(key.as_bytes()));
    let (true, Some(key), Some(upgrade)) = (is_supported, key, head.extensions.remove::<OnUpgrade>()) else {
        return Err(Error::invalid(
            "a WebSocket needs GET over HTTP/1.1, Sec-WebSocket-Key and Sec-WebSocket-Version: 13",
        ));
    };
    let full = |_| Error::new(Code::RESOURCE_EXHAUSTED, "too many WebSocket connections");
    let slot = Arc::clone(&gateway.websockets).try_acquire_owned().map_err(full)?;

    let switching =
        [(header::CONNECTION, "Upgrade"), (header::UPGRADE, "websocket"), (header::SEC_WEBSOCKET_ACCEPT, &key)];
    let mut response = (StatusCode::SWITCHING_PROTOCOLS, switching).into_response();
    if let Some(token) = subprotocol_token(&head.headers) {
        head.headers.insert(header::AUTHORIZATION, token);
        response.headers_mut().insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static("Bearer"));
    }
    gateway.tasks.clone().spawn_boxed(async move {
        let _slot = slot;
        let cut = async {
            gateway.shutdown.cancelled().await;
            tokio::time::sleep(SHUTDOWN_GRACE).await;
        };
        tokio::select! {
            () = serve(&gateway, head, upgrade) => {}
            () = cut => {}
        }
    });
    Ok(response)
}

/// Browsers cannot set headers on a WebSocket, so they offer the subprotocols `Bearer, TOKEN`.
fn subprotocol_token(headers: &HeaderMap) -> Option<HeaderValue> {
    let offered = headers.get(header::SEC_WEBSOCKET_PROTOCOL)?.to_str().ok()?;
    offered.strip_prefix("Bearer,")?.trim().parse().ok()
}

async fn serve(gateway: &Gateway, head: Parts, upgrade: OnUpgrade) {
    let Ok(connection) = upgrade.await else { return };
    let bytes_max = Some(gateway.json_bytes_max);
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_BUFFER_BYTES)
        .max_message_size(bytes_max)
        .max_frame_size(bytes_max);
    let (mut sink, stream) =
        Socket::from_raw_socket(TokioIo::new(connection), Role::Server, Some(config)).await.split();
    let (sender, mut receiver) = mpsc::channel(1);
    let chunks = futures::stream::poll_fn(move |cx| receiver.poll_recv(cx)).map(Ok).boxed();
    let requests = Objects::of_websocket(chunks, gateway.json_bytes_max);

    let mut receiving = std::pin::pin!(receive(stream, sender));
    let (code, awaits_client) = tokio::select! {
        biased;
        code = &mut receiving => (code, false),
        _ = send(&mut sink, call::call(gateway, head, requests)) => (CloseCode::Normal, true),
    };
    let closing = async {
        // Each step fails only if the connection is closed already.
        sink.send(Message::Close(Some(CloseFrame { code, reason: "".into() }))).await.ok();
        sink.flush().await.ok();
        if awaits_client {
            receiving.await;
        }
    };
    tokio::time::timeout(CLOSE_TIME_MAX, closing).await.ok();
}

/// Passes messages on until the client closes the connection or breaks the protocol. Reading also answers pings.
async fn receive(mut stream: SplitStream<Socket>, requests: mpsc::Sender<Bytes>) -> CloseCode {
    loop {
        match stream.next().await {
            // Fails once a call has the only request that it takes; the connection must still be read.
            Some(Ok(message @ (Message::Text(_) | Message::Binary(_)))) => {
                drop(requests.send(message.into_data()).await)
            }
            Some(Ok(Message::Close(_))) | None => return CloseCode::Normal,
            Some(Ok(_)) => {}
            Some(Err(tungstenite::Error::Capacity(_))) => return CloseCode::Size,
            Some(Err(_)) => return CloseCode::Protocol,
        }
    }
}

async fn send(
    sink: &mut SplitSink<Socket, Message>,
    reply: impl Future<Output = call::Reply>,
) -> tungstenite::Result<()> {
    let reply = reply.await;
    let first = Some(reply.first).filter(|first| !first.is_empty());
    let mut lines = futures::stream::iter(first).chain(futures::stream::iter(reply.rest).flatten());
    while let Some(line) = lines.next().await {
        sink.send(Message::Text(line.slice_ref(line.trim_ascii_end()).try_into()?)).await?;
    }
    Ok(())
}
