//! The fuzz entry of the HTTP/2 stream wrappers.

use futures::FutureExt as _;
use tokio::io::{AsyncRead, AsyncReadExt as _};

use super::Remote;
use super::frame::{DATA, HEADER_BYTES, Header, PREFACE};
use super::held::has_request;
use super::ping_limit::PingLimit;
use super::repaired::Repaired;
use super::resets::Resets;

/// Reads `frames`, after the preface, through the wrappers. Each stream's data and the other bytes must survive.
pub(crate) fn http2(frames: &[u8]) {
    let sent = [PREFACE, frames].concat();
    let repaired = read_all(Repaired::new(&sent[..], Remote::Unix)).expect("a slice does not fail");
    assert_eq!(data(&repaired[PREFACE.len()..]), data(frames));
    assert!(has_request(&sent) || !has_request(&sent[..sent.len() / 2]), "more input took a request back");
    Resets::new(Remote::Unix).sent(&[std::io::IoSlice::new(frames)], frames.len());

    let socket = tokio::io::join(&sent[..], tokio::io::sink());
    if let Ok(limited) = read_all(PingLimit::new(socket, Remote::Unix, std::time::Duration::MAX)) {
        assert_eq!(limited, sent);
    }
}

fn read_all(mut reader: impl AsyncRead + Unpin) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    reader.read_to_end(&mut bytes).now_or_never().expect("a slice is always ready")?;
    Ok(bytes)
}

/// Each payload byte of the complete DATA frames, with its stream.
fn data(mut frames: &[u8]) -> Vec<(u32, u8)> {
    let mut data = Vec::new();
    while let Some(header) = Header::parse(frames)
        && let Some((payload, rest)) = frames[HEADER_BYTES..].split_at_checked(header.length)
    {
        data.extend(payload.iter().filter(|_| header.kind == DATA).map(|byte| (header.stream, *byte)));
        frames = rest;
    }
    data
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use crate::base::net::frame::{DATA, HEADERS, PING, encode};

    #[test]
    fn data_survives_any_sequence_of_frames() {
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..100 {
            let mut frames = Vec::new();
            for _ in 0..rng.random_range(0..60) {
                let payload: Vec<u8> = (0..rng.random_range(0..300)).map(|_| rng.random()).collect();
                let (kind, flags) = [(DATA, 0), (DATA, 0), (DATA, 1), (HEADERS, 4), (PING, 0)][rng.random_range(0..5)];
                frames.extend(encode(kind, flags, rng.random_range(1..3), &payload));
            }
            frames.truncate(rng.random_range(0..=frames.len()));
            super::http2(&frames);
        }
    }
}
