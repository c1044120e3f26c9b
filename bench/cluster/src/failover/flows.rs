//! The clients of `server-power-loss` that stay with one endpoint: one with a fixed UDP port, and one with a kept-alive connection.
//!
//! Busybox serves neither, so the benchmark itself responds in each pod's network namespace, with the pod's address.
//! A datagram also gets its own number back.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::AsFd as _;
use std::time::Duration;

use fairlead_bench_common::error::{During as _, Error, Result};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::time::{Instant, sleep, timeout};

use super::outage::{INTERVAL, RESPOND_WITHIN, Results, SERVICE, send};

/// As in `application.yaml`.
const ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(SERVICE), 81);
/// For a flow that happens to lead to the first server.
const ATTEMPTS_MAX: usize = 200;

/// A pod's sockets.
pub(super) struct Responder {
    own: u32,
    tcp: TcpListener,
    udp: UdpSocket,
}

impl Responder {
    pub(super) fn open(network: &File) -> Result<Responder> {
        let bind = || {
            move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))?;
            let any = SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), ADDRESS.port());
            let (tcp, udp) = (std::net::TcpListener::bind(any)?, std::net::UdpSocket::bind(any)?);
            tcp.set_nonblocking(true).and_then(|()| udp.set_nonblocking(true))?;
            let route = std::net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
            route.connect(ADDRESS)?;
            let IpAddr::V4(own) = route.local_addr()?.ip() else { return Err(io::ErrorKind::Unsupported.into()) };
            io::Result::Ok((own, tcp, udp))
        };
        let bound = std::thread::scope(|scope| scope.spawn(bind).join());
        let responder = bound.unwrap_or_else(|panic| std::panic::resume_unwind(panic)).and_then(|(own, tcp, udp)| {
            Ok(Responder { own: own.to_bits(), tcp: TcpListener::from_std(tcp)?, udp: UdpSocket::from_std(udp)? })
        });
        responder.during("listen in a web server's pod")
    }

    /// Never returns.
    pub(super) async fn run(&self) {
        let converse = |mut stream: TcpStream| async move {
            while stream.read_u8().await.is_ok() && stream.write_u32(self.own).await.is_ok() {}
        };
        let (mut connections, mut number) = (FuturesUnordered::new(), [0; 4]);
        loop {
            tokio::select! {
                Ok((stream, _)) = self.tcp.accept(), if connections.len() < ATTEMPTS_MAX => connections.push(converse(stream)),
                Ok((_, client)) = self.udp.recv_from(&mut number) => {
                    drop(self.udp.send_to([self.own.to_be_bytes(), number].as_flattened(), client).await);
                }
                Some(()) = connections.next() => {}
                else => sleep(INTERVAL).await,
            }
        }
    }
}

async fn ask_tcp(stream: &mut TcpStream) -> io::Result<Ipv4Addr> {
    stream.write_u8(0).await?;
    stream.read_u32().await.map(Ipv4Addr::from_bits)
}

async fn ask_udp(socket: &UdpSocket) -> io::Result<Ipv4Addr> {
    let mut response = [0; 4];
    socket.send_to(&u32::MAX.to_be_bytes(), ADDRESS).await?;
    timeout(RESPOND_WITHIN, socket.recv(&mut response)).await??;
    Ok(response.into())
}

/// A flow of each kind to the pod at `endpoint`, from the calling thread's network namespace.
pub(super) async fn open(endpoint: Ipv4Addr) -> Result<(UdpSocket, TcpStream)> {
    let (mut udp, mut tcp) = (None, None);
    for _ in 0..ATTEMPTS_MAX {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await.during("open a UDP socket")?;
        udp = udp.or((ask_udp(&socket).await.during("send a datagram")? == endpoint).then_some(socket));
        let mut stream = TcpStream::connect(ADDRESS).await.during("connect to the Service")?;
        tcp = tcp.or((ask_tcp(&mut stream).await.during("use a connection")? == endpoint).then_some(stream));
        if udp.is_some() && tcp.is_some() {
            break;
        }
    }
    udp.zip(tcp).ok_or_else(|| Error::new("no flow leads to the first server's pod".to_owned()))
}

/// An open loop of datagrams from one port.
pub(super) async fn send_datagrams(socket: &UdpSocket, span: (Instant, Duration)) -> Results {
    let answered = RefCell::new(BTreeSet::new());
    let receive = async {
        let mut response = [[0; 4]; 2];
        while socket.recv(response.as_flattened_mut()).await.is_ok() {
            answered.borrow_mut().insert(u32::from_be_bytes(response[1]));
        }
        std::future::pending().await
    };
    let request = async |number: u32| {
        drop(socket.send_to(&number.to_be_bytes(), ADDRESS).await);
        sleep(RESPOND_WITHIN).await;
        answered.borrow().contains(&number)
    };
    tokio::select! {
        results = send(span, request) => results,
        never = receive => never,
    }
}

/// When the connection fails, for a client that has no timeout.
pub(super) async fn keep_alive(mut stream: TcpStream, within: Duration) -> Result<Instant> {
    let requests = async {
        while ask_tcp(&mut stream).await.is_ok() {
            sleep(INTERVAL).await;
        }
    };
    timeout(within, requests).await.during("wait for the end of a connection to the dead server")?;
    Ok(Instant::now())
}
