//! One exchange with an upstream resolver: by UDP, by TCP, or by TLS (RFC 7858).
//!
//! Each has a random id, and over UDP a new socket with a random port. Nothing falls back from TLS to clear text.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use fairlead_http::Stream;
use fairlead_sync::Mutex;
use fairlead_tls::client::{Trust, client_config};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

use crate::wire::{self, Question};

/// Connections that wait for another query. Beyond it, the oldest is closed.
const IDLE_MAX: usize = 16;
/// An older idle connection is not used, because a firewall may have forgotten it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// With TCP for a truncated response.
    Udp,
    Tcp,
    /// The resolver's certificate needs this name.
    Tls(ServerName<'static>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Upstream {
    pub(crate) address: SocketAddr,
    pub(crate) protocol: Protocol,
}

/// The connections of all forwarders.
#[derive(Debug, Default)]
pub(crate) struct Connections {
    /// At its first use it gets the machine's CA certificates.
    pub(crate) tls: OnceLock<Result<Arc<ClientConfig>, String>>,
    idle: Mutex<Vec<(Upstream, Instant, Stream)>>,
}

fn trust_machine() -> Result<Arc<ClientConfig>, String> {
    let config = client_config(Trust::Certificates(rustls_native_certs::load_native_certs().certs), None, &[]);
    config.map(Arc::new).map_err(|error| format!("the node's CA certificates cannot be used: {error}"))
}

impl Connections {
    pub(crate) async fn exchange(&self, upstream: &Upstream, question: &Question) -> io::Result<Vec<u8>> {
        let send = async |edns| {
            if upstream.protocol == Protocol::Udp {
                let message = over_udp(upstream.address, question, edns).await?;
                if !wire::is_truncated(&message) {
                    return Ok(message);
                }
            }
            self.over_stream(upstream, question, edns).await
        };
        let message = send(true).await?;
        if wire::is_format_error(&message) { send(false).await } else { Ok(message) }
    }

    async fn connect(&self, upstream: &Upstream) -> io::Result<Stream> {
        let socket = TcpStream::connect(upstream.address).await?;
        socket.set_nodelay(true)?;
        let Protocol::Tls(name) = &upstream.protocol else { return Ok(Box::new(socket)) };
        let config = self.tls.get_or_init(trust_machine).clone().map_err(io::Error::other)?;
        Ok(fairlead_http::tls::connect(config, name.clone(), Box::new(socket)).await?.0)
    }

    fn take_idle(&self, upstream: &Upstream) -> Option<Stream> {
        let mut idle = self.idle.lock();
        idle.retain(|(_, since, _)| since.elapsed() < IDLE_TIMEOUT);
        let newest = idle.iter().rposition(|(each, ..)| each == upstream)?;
        Some(idle.remove(newest).2)
    }

    async fn over_stream(&self, upstream: &Upstream, question: &Question, edns: bool) -> io::Result<Vec<u8>> {
        // The resolver may have closed an idle connection.
        if let Some(stream) = self.take_idle(upstream)
            && let Ok(message) = self.ask(stream, upstream, question, edns).await
        {
            return Ok(message);
        }
        self.ask(self.connect(upstream).await?, upstream, question, edns).await
    }

    async fn ask(
        &self,
        mut stream: Stream,
        upstream: &Upstream,
        question: &Question,
        edns: bool,
    ) -> io::Result<Vec<u8>> {
        let id = rand::random();
        write_message(&mut stream, &question.to_query(id, edns)).await?;
        let message = read_message(&mut stream).await?;
        if !question.is_answered_by(id, &message) {
            return Err(io::Error::other("its response does not match the query"));
        }
        // Truncated responses are too rare to keep a connection for.
        if upstream.protocol != Protocol::Udp {
            let mut idle = self.idle.lock();
            if idle.len() == IDLE_MAX {
                idle.remove(0);
            }
            idle.push((upstream.clone(), Instant::now(), stream));
        }
        Ok(message)
    }
}

async fn over_udp(upstream: SocketAddr, question: &Question, edns: bool) -> io::Result<Vec<u8>> {
    let any = if upstream.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let (id, socket) = (rand::random(), UdpSocket::bind(SocketAddr::new(any, 0)).await?);
    socket.connect(upstream).await?;
    socket.send(&question.to_query(id, edns)).await?;
    let mut buffer = vec![0; 4096];
    loop {
        let length = socket.recv(&mut buffer).await?;
        if question.is_answered_by(id, &buffer[..length]) {
            return Ok(buffer[..length].to_vec());
        }
    }
}

/// Reads a message with its length prefix.
pub(crate) async fn read_message(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut message = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

/// Writes a message with its length prefix.
pub(crate) async fn write_message(stream: &mut (impl AsyncWrite + Unpin), message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), message].concat()).await?;
    stream.flush().await
}
