//! Serves one call of `v1beta1.Registration/Register`.
//!
//! Plugins commonly send the socket's path as `:authority`, which the h2 crate rejects. The service has one method, so this
//! reads HTTP/2's frames itself and skips the headers. Sources: RFC 9113, RFC 7541, and gRPC's mapping to HTTP/2.

use std::io;

use fairlead_cri::Connection;
use prost::Message as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::messages::RegisterRequest;

const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// For a frame, and for the request.
const SIZE_MAX: usize = 1 << 14;
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const PADDED: u8 = 8;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Literal fields. Names and values must be shorter than 127 bytes.
fn fields(pairs: [(&str, &str); 2]) -> Vec<u8> {
    pairs
        .map(|(name, value)| [&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat())
        .concat()
}

/// Returns the request with its stream.
pub(super) async fn receive(connection: &mut dyn Connection) -> io::Result<(RegisterRequest, u32)> {
    let (mut preface, mut body) = ([0; 24], Vec::new());
    connection.write_all(&frame(SETTINGS, 0, 0, &[])).await?;
    connection.read_exact(&mut preface).await?;
    if preface != *PREFACE {
        return Err(io::Error::other("the client does not speak HTTP/2"));
    }
    loop {
        let (head, flags, stream) =
            (connection.read_u32().await?, connection.read_u8().await?, connection.read_u32().await?);
        let (length, kind) = ((head >> 8) as usize, head as u8);
        if body.len() + length > SIZE_MAX {
            return Err(io::Error::other(format!("the request is larger than {SIZE_MAX} bytes")));
        }
        let mut payload = vec![0; length];
        connection.read_exact(&mut payload).await?;
        match (kind, &payload[..]) {
            (SETTINGS, _) if flags & ACK == 0 => connection.write_all(&frame(SETTINGS, ACK, 0, &[])).await?,
            (PING, _) if flags & ACK == 0 => connection.write_all(&frame(PING, ACK, 0, &payload)).await?,
            (DATA, [padding, rest @ ..]) if flags & PADDED != 0 => {
                body.extend_from_slice(&rest[..rest.len().saturating_sub((*padding).into())])
            }
            (DATA, data) => body.extend_from_slice(data),
            _ => {}
        }
        if kind == DATA && flags & END_STREAM != 0 {
            // A flag and a length precede the message.
            return Ok((RegisterRequest::decode(body.get(5..).unwrap_or_default())?, stream));
        }
    }
}

/// Also tells the client to use a new connection for another call.
pub(super) async fn respond(
    connection: &mut dyn Connection,
    stream: u32,
    error: Option<&'static str>,
) -> io::Result<()> {
    let status =
        fields([("grpc-status", if error.is_some() { "3" } else { "0" }), ("grpc-message", error.unwrap_or_default())]);
    let frames = [
        frame(GOAWAY, 0, 0, &[stream.to_be_bytes(), [0; 4]].concat()),
        frame(HEADERS, END_HEADERS, stream, &fields([(":status", "200"), ("content-type", "application/grpc")])),
        frame(DATA, 0, stream, &[0; 5]),
        frame(HEADERS, END_HEADERS | END_STREAM, stream, &status),
    ];
    connection.write_all(&frames.concat()).await
}

/// Reads any bytes as the frames of a client.
#[cfg(any(fuzzing, test))]
pub(crate) fn parse_registration(bytes: &[u8]) {
    let mut connection = tokio::io::join(PREFACE.chain(bytes), tokio::io::sink());
    drop(futures::FutureExt::now_or_never(receive(&mut connection)));
}
