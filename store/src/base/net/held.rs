//! Keeps a gRPC client's connection from becoming ready while the member has not joined a quorum.
//!
//! gRPC's libraries use a connection only once the server's SETTINGS frame has come, and meanwhile send their calls to other
//! endpoints, or wait. So nothing is written to an HTTP/2 connection until the member has joined. A client that sends a request
//! anyway gains nothing from silence, and is served: HTTP/1, curl, and Fairlead's own tools.

use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio_util::sync::CancellationToken;

use super::frame::{HEADER_BYTES, HEADERS, Header, PREFACE};

/// A held connection is closed after this time, since its client may be gone. gRPC dials again after 144 s at the latest.
const HOLD_MAX: Duration = Duration::from_secs(180);

/// A connection that sends this much without a request is passed on to the HTTP library.
const INPUT_BYTES_MAX: usize = 4096;

/// Reads until `released` or the first request, and returns what was read. `None`: the connection is to be closed.
pub(super) async fn hold(
    stream: &mut (dyn AsyncRead + Send + Unpin),
    released: &CancellationToken,
) -> Option<BytesMut> {
    let mut input = BytesMut::new();
    let requested = async {
        while input.len() < INPUT_BYTES_MAX && !has_request(&input) {
            stream.read_buf(&mut input).await.ok().filter(|read| *read > 0)?;
        }
        Some(())
    };
    tokio::select! {
        biased;
        () = released.cancelled() => {}
        requested = tokio::time::timeout(HOLD_MAX, requested) => {
            let warn = |_: &_| tracing::warn!(reason = "the member has not joined a quorum", "closing connection");
            requested.inspect_err(warn).ok()??;
        }
    }
    Some(input)
}

/// Whether the first bytes of a connection are not HTTP/2, or have the start of a request.
pub(super) fn has_request(input: &[u8]) -> bool {
    let Some(mut frames) = input.strip_prefix(PREFACE) else { return !PREFACE.starts_with(input) };
    while let Some(header) = Header::parse(frames) {
        if header.kind == HEADERS {
            return true;
        }
        frames = frames.get(HEADER_BYTES + header.length..).unwrap_or_default();
    }
    false
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;
    use crate::base::net::frame::{PING, encode};

    #[tokio::test(start_paused = true)]
    async fn a_connection_is_held_until_a_request_the_release_or_a_limit() {
        let opening = [PREFACE, &encode(4, 0, 0, &[HEADERS; 12])].concat();
        let rows = [
            (b"GET /health".to_vec(), 10, Some(0)),
            ([opening.clone(), encode(HEADERS, 4, 1, b"x")].concat(), 10, Some(0)),
            ([opening.clone(), encode(PING, 0, 0, &[0; 8]).repeat(500)].concat(), 10, Some(0)),
            (PREFACE[..5].to_vec(), 10, Some(10)),
            (opening.clone(), 10, Some(10)),
            (opening, 1000, None),
        ];
        for (sent, release_seconds, passed_after) in rows {
            let (mut client, mut server) = tokio::io::duplex(1 << 16);
            client.write_all(&sent).await.unwrap();
            let (released, begun) = (CancellationToken::new(), tokio::time::Instant::now());
            let release = async {
                tokio::time::sleep(Duration::from_secs(release_seconds)).await;
                released.cancel();
                drop(client);
            };
            let held = async { hold(&mut server, &released).await.map(|input| (input, begun.elapsed().as_secs())) };
            let (held, ()) = tokio::join!(held, release);
            assert_eq!(held.as_ref().map(|(_, seconds)| *seconds), passed_after);
            if let Some((input, _)) = held {
                let mut all = input.to_vec();
                server.read_to_end(&mut all).await.unwrap();
                assert_eq!(all, sent);
            }
        }
    }
}
