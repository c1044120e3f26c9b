//! HTTP/1.1 and HTTP/2 by hand, over blocking sockets on loopback.

use std::io::{Read, Write};
use std::net::TcpStream;

use fairlead_test_support::wait::PATIENCE;

pub(crate) const SETTINGS: u8 = 4;
pub(crate) const PING: u8 = 6;
pub(crate) const GOAWAY: u8 = 7;

pub(crate) fn connect(port: u16) -> TcpStream {
    let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream
}

/// The status of a GET over HTTP/1.1, or `None` if there is no response.
pub(crate) fn get_over(stream: &mut (impl Read + Write), host: &str, path: &str) -> Option<u16> {
    stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n").as_bytes()).ok()?;
    let mut response = Vec::new();
    // An error after the response, such as a missing TLS close_notify, does not matter.
    drop(stream.read_to_end(&mut response));
    String::from_utf8_lossy(response.strip_prefix(b"HTTP/1.1 ")?.get(..3)?).parse().ok()
}

pub(crate) fn get(port: u16, host: &str, path: &str) -> Option<u16> {
    get_over(&mut connect(port), host, path)
}

/// An HTTP/2 connection.
pub(crate) struct Http2 {
    stream: TcpStream,
    /// The server's SETTINGS_MAX_CONCURRENT_STREAMS.
    pub(crate) streams_max: Option<u32>,
}

impl Http2 {
    pub(crate) fn open(port: u16) -> Http2 {
        let mut connection = Http2 { stream: connect(port), streams_max: None };
        connection.stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap();
        connection.send(SETTINGS, &[]);
        let settings = connection.receive(SETTINGS).unwrap();
        let setting = settings.chunks(6).find_map(|setting| setting.strip_prefix(&[0, 3]));
        connection.streams_max = setting.map(|value| u32::from_be_bytes(value.try_into().unwrap()));
        connection
    }

    pub(crate) fn send(&mut self, kind: u8, payload: &[u8]) {
        let header = [0, 0, u8::try_from(payload.len()).unwrap(), kind, 0, 0, 0, 0, 0];
        self.stream.write_all(&[&header, payload].concat()).unwrap();
    }

    /// Sends a request that has only the header block `block`.
    pub(crate) fn request(&mut self, stream: u8, block: &[u8]) {
        let [high, low] = u16::try_from(block.len()).unwrap().to_be_bytes();
        self.stream.write_all(&[&[0, high, low, 1, 5, 0, 0, 0, stream], block].concat()).unwrap();
    }

    /// The payload of the next frame of `kind`, or `None` if the connection ends or stays silent.
    pub(crate) fn receive(&mut self, kind: u8) -> Option<Vec<u8>> {
        loop {
            let mut header = [0; 9];
            self.stream.read_exact(&mut header).ok()?;
            let mut payload = vec![0; u32::from_be_bytes([0, header[0], header[1], header[2]]) as usize];
            self.stream.read_exact(&mut payload).ok()?;
            if header[3] == kind {
                return Some(payload);
            }
        }
    }
}
