//! The client side of exec and attach, with `v4.channel.k8s.io` over SPDY, which all kubelets and runtimes serve.

use std::io;

use futures::StreamExt as _;
use http::HeaderMap;
use tokio::io::{AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::timeout;

use super::messages::{decode_outcome, encode_size};
use super::{Outcome, STREAM_CREATION_TIMEOUT, Streams, V4};
use crate::Io;
use crate::link::{Duplex, alongside};
use crate::spdy::{Role, Session};
use crate::upgrade::spdy_headers;

const STATUS_MAX: u64 = 64 * 1024;

/// The headers of a request whose upgraded connection [`run`] takes.
pub fn request_headers() -> HeaderMap {
    spdy_headers(V4)
}

/// Connects `streams`, which must be those that the request asked for. Returns when all output is written.
///
/// # Errors
/// The server's message if the command did not run, or why the connection or the output failed.
pub async fn run(io: impl Io, streams: Streams) -> Outcome {
    let (session, connection) = Session::new(io, Role::Client, None);
    alongside(exchange(session, streams), connection).await.map_err(|error| error.to_string())?
}

async fn open(session: &mut Session, stream_type: &str, is_wanted: bool) -> io::Result<Option<Duplex>> {
    if !is_wanted {
        return Ok(None);
    }
    timeout(STREAM_CREATION_TIMEOUT, session.open(&[("streamtype", stream_type)])).await?.map(Some)
}

async fn exchange(mut session: Session, streams: Streams) -> io::Result<Outcome> {
    // All streams are kept until the end. Dropping one sends frames, which the server may answer by discarding its last output.
    let mut error = open(&mut session, "error", true).await?;
    let mut stdin = open(&mut session, "stdin", streams.stdin.is_some()).await?;
    let mut stdout = open(&mut session, "stdout", streams.stdout.is_some()).await?;
    let mut stderr = open(&mut session, "stderr", streams.stderr.is_some() && streams.resize.is_none()).await?;
    let mut resize = open(&mut session, "resize", streams.resize.is_some()).await?;

    let input = async {
        if let (Some(mut from), Some(to)) = (streams.stdin, &mut stdin) {
            // A process may exit without reading its input.
            drop(tokio::io::copy(&mut from, &mut to.writer).await);
            drop(to.writer.shutdown().await);
        }
    };
    let sizes = async {
        if let (Some(mut from), Some(to)) = (streams.resize, &mut resize) {
            while let Some(size) = from.next().await {
                drop(to.writer.write_all(encode_size(size).as_bytes()).await);
            }
        }
    };
    let status = async {
        let mut message = Vec::new();
        if let Some(error) = &mut error {
            tokio::io::AsyncReadExt::take(&mut error.reader, STATUS_MAX).read_to_end(&mut message).await?;
        }
        Ok(decode_outcome(&message))
    };
    let (stdout, stderr) = (copy(stdout.as_mut(), streams.stdout), copy(stderr.as_mut(), streams.stderr));
    let output = async { tokio::try_join!(status, stdout, stderr) };
    let (outcome, (), ()) = alongside(output, futures::future::join(input, sizes)).await?;
    Ok(outcome)
}

async fn copy(from: Option<&mut Duplex>, to: Option<Box<dyn AsyncWrite + Send + Unpin>>) -> io::Result<()> {
    if let (Some(from), Some(mut to)) = (from, to) {
        while let Some(piece) = from.reader.next().await {
            to.write_all(&piece).await?;
            to.flush().await?;
        }
    }
    Ok(())
}
