//! Port forwarding. Each TCP connection is a pair of streams, one for data and one for an error message.
//!
//! Over SPDY, also when tunnelled in WebSocket, the client opens any number of pairs. In the older WebSocket protocols the request names
//! the ports, and each has one pair of channels.

use std::collections::HashMap;
use std::io;
use std::time::Duration;

use futures::future::join_all;
use futures::stream::FuturesUnordered;
use futures::{StreamExt as _, stream};
use http::{HeaderMap, Response};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::io::StreamReader;

use crate::link::{CHUNK, Duplex, Link, Writer};
use crate::spdy::{Incoming, Role, Session};
use crate::upgrade::{Handshake, Rejection, offers_websocket, spdy_headers};
use crate::{Io, websocket};

const PROTOCOL: &str = "portforward.k8s.io";
const TUNNEL: &str = "SPDY/3.1+portforward.k8s.io";
/// Ports in one request with the channel protocols. Their channel numbers must stay ASCII with base64.
const CHANNEL_PORTS_MAX: usize = 32;
/// How long one stream of a pair waits for the other, and a client for the server to accept both.
const PAIR_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a client waits for an error message after the end of the data.
const ERROR_WAIT: Duration = Duration::from_secs(1);

/// An accepted request for port forwarding.
#[derive(Debug)]
pub struct Server {
    handshake: Handshake,
    ports: Vec<u16>,
}

fn parse_port(text: &str) -> Result<u16, String> {
    text.parse().ok().filter(|port| *port > 0).ok_or_else(|| format!("unable to parse {text:?} as a port"))
}

impl Server {
    /// Negotiates the protocol. `ports` are the values of the query's `port` parameters, which only the channel protocols need.
    ///
    /// # Errors
    /// If the request asks for no upgrade or no supported protocol, or its ports are missing or malformed.
    pub fn accept(headers: &HeaderMap, ports: &[&str]) -> Result<Server, Rejection> {
        let over_websocket = [TUNNEL, "v4.channel.k8s.io", "v4.base64.channel.k8s.io"];
        let handshake = Handshake::negotiate(headers, &[PROTOCOL], &over_websocket)?;
        if !handshake.is_websocket || handshake.protocol == TUNNEL {
            return Ok(Server { handshake, ports: Vec::new() });
        }
        let ports: Result<Vec<u16>, _> = ports.iter().flat_map(|list| list.split(',')).map(parse_port).collect();
        match ports.map_err(Rejection::bad_request)? {
            ports if ports.is_empty() => Err(Rejection::bad_request("query parameter \"port\" is required")),
            ports if ports.len() > CHANNEL_PORTS_MAX => Err(Rejection::bad_request(format!(
                "at most {CHANNEL_PORTS_MAX} ports can be forwarded by one request"
            ))),
            ports => Ok(Server { handshake, ports }),
        }
    }

    /// The response that switches protocols.
    pub fn response<B: Default>(&self) -> Response<B> {
        self.handshake.response()
    }

    /// Forwards connections until the client leaves. `target` names the pod in error messages.
    pub async fn serve<F>(self, io: impl Io, idle_timeout: Option<Duration>, target: &str, dial: impl Fn(u16) -> F)
    where
        F: Future<Output = io::Result<Box<dyn Io>>>,
    {
        let forward = |port, data, error| forward(dial(port), port, target, data, error);
        if !self.handshake.is_websocket {
            serve_spdy(io, idle_timeout, forward).await;
        } else if self.handshake.protocol == TUNNEL {
            let (outer, inner) = tokio::io::duplex(CHUNK);
            tokio::join!(websocket::tunnel(io, outer), serve_spdy(inner, idle_timeout, forward));
        } else {
            let count = 2 * self.ports.len() as u32;
            let (link, channels, connection) = websocket::channels(io, self.handshake.protocol, count, idle_timeout);
            let (mut channels, forward) = (channels.into_iter(), &forward);
            let pairs: Vec<_> =
                self.ports.iter().filter_map(|&port| Some((port, channels.next()?, channels.next()?.writer))).collect();
            let all = join_all(pairs.into_iter().map(|(port, mut data, mut error)| async move {
                // Both channels start with the port.
                if data.writer.write_u16_le(port).await.is_ok() && error.write_u16_le(port).await.is_ok() {
                    forward(port, data, error).await;
                }
            }));
            link.serve(connection, async { drop(all.await) }).await;
        }
    }
}

async fn serve_spdy<F>(io: impl Io, idle_timeout: Option<Duration>, forward: impl Fn(u16, Duplex, Writer) -> F)
where
    F: Future<Output = ()>,
{
    let (mut session, connection) = Session::new(io, Role::Server, idle_timeout);
    let link = session.link();
    let work = async {
        let (mut waiting, mut active) = (Unpaired::default(), FuturesUnordered::new());
        loop {
            tokio::select! {
                stream = session.accept() => {
                    let Some(stream) = stream else { break };
                    if let Some((port, data, error)) = waiting.pair(stream) {
                        active.push(forward(port, data, error));
                    }
                }
                Some(()) = active.next() => {}
                () = sleep(PAIR_TIMEOUT), if !waiting.0.is_empty() => {}
            }
            waiting.0.retain(|_, (since, _)| since.elapsed() < PAIR_TIMEOUT);
        }
        while active.next().await.is_some() {}
    };
    link.serve(connection, work).await;
}

/// Streams that wait for the other one of their request.
#[derive(Default)]
struct Unpaired(HashMap<String, (Instant, Incoming)>);

impl Unpaired {
    /// The port and both streams, once they are there. Malformed streams are dropped, which resets them.
    fn pair(&mut self, stream: Incoming) -> Option<(u16, Duplex, Writer)> {
        let port = parse_port(stream.header("port")?).ok()?;
        let kind = stream.header("streamtype").filter(|kind| matches!(*kind, "data" | "error"))?;
        let is_data = kind == "data";
        // Old clients send no request ID, and open the data stream right after the error stream.
        let implied = if is_data { stream.id.wrapping_sub(2) } else { stream.id };
        let request = stream.header("requestid").map_or_else(|| implied.to_string(), str::to_owned);
        let Some((_, other)) = self.0.remove(&request) else {
            self.0.insert(request, (Instant::now(), stream));
            return None;
        };
        if other.header("streamtype") == Some(kind) {
            return None;
        }
        let (data, error) = if is_data { (stream, other) } else { (other, stream) };
        Some((port, data.duplex, error.duplex.writer))
    }
}

async fn forward(
    dialing: impl Future<Output = io::Result<Box<dyn Io>>>,
    port: u16,
    target: &str,
    data: Duplex,
    mut errors: Writer,
) {
    let reset = data.writer.reset.clone();
    let mut client = tokio::io::join(data.reader, data.writer);
    let copying = async {
        let mut pod = dialing.await?;
        match tokio::io::copy_bidirectional_with_sizes(&mut client, &mut pod, CHUNK, CHUNK).await {
            // kubectl stops forwarding altogether on any error, and these concern one connection only.
            Err(error) if !is_disconnect(&error) => Err(error),
            _ => Ok(()),
        }
    };
    let abandoned = async {
        reset.cancelled().await;
        // Data that arrived before the reset is still passed on.
        sleep(ERROR_WAIT).await;
    };
    let result = tokio::select! {
        result = copying => result,
        () = abandoned => Ok(()),
    };
    if let Err(error) = result {
        drop(errors.write_all(format!("error forwarding port {port} to pod {target}: {error}").as_bytes()).await);
    }
}

fn is_disconnect(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset | io::ErrorKind::NotConnected)
}

/// A request for SPDY inside WebSocket, which a proxy unwraps for kubelets that serve only plain SPDY.
#[derive(Debug)]
pub struct Tunnel(Handshake);

impl Tunnel {
    /// `None` if the request is for something else.
    pub fn accept(headers: &HeaderMap) -> Option<Tunnel> {
        offers_websocket(headers, TUNNEL).then(|| Handshake::negotiate(headers, &[], &[TUNNEL]).ok().map(Tunnel))?
    }

    /// The response that switches protocols.
    pub fn response<B: Default>(&self) -> Response<B> {
        self.0.response()
    }

    /// Relays between the client and a connection that was upgraded with [`request_headers`].
    pub async fn serve(self, client: impl Io, spdy: impl Io) {
        websocket::tunnel(client, spdy).await;
    }
}

/// The headers of a request whose upgraded connection [`connect`] takes.
pub fn request_headers() -> HeaderMap {
    spdy_headers(PROTOCOL)
}

struct CloseOnDrop(Link);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Forwards one TCP connection, using a task that ends after the result is dropped. An error of the server fails a read.
///
/// # Errors
/// If the server does not accept the streams.
pub async fn connect(io: impl Io + 'static, port: u16) -> io::Result<Box<dyn Io>> {
    let (mut session, connection) = Session::new(io, Role::Client, None);
    let closer = CloseOnDrop(session.link());
    fairlead_task::spawn(connection);
    let port = port.to_string();
    let headers = |kind| [("streamtype", kind), ("port", port.as_str()), ("requestid", "0")];
    let errors = timeout(PAIR_TIMEOUT, session.open(&headers("error"))).await??.reader;
    let data = timeout(PAIR_TIMEOUT, session.open(&headers("data"))).await??;
    let failure = stream::once(async move {
        let mut message = Vec::new();
        drop(timeout(ERROR_WAIT, tokio::io::AsyncReadExt::take(errors, CHUNK as u64).read_to_end(&mut message)).await);
        (!message.is_empty()).then(|| Err(io::Error::other(String::from_utf8_lossy(&message).into_owned())))
    });
    let pieces = data.reader.map(Ok).chain(failure.filter_map(std::future::ready)).inspect(move |_| {
        let _lives_as_long_as_the_stream = &closer;
    });
    Ok(Box::new(tokio::io::join(StreamReader::new(pieces.boxed()), data.writer)))
}
