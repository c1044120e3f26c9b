//! A proxy's listener: accepts, finds out who dials, waits for an open link, connects on and pumps both ways.
//!
//! Before several it is a load balancer: connections go to each in turn, but to one that is cut off or does not listen only
//! when all are.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use fairlead_task::SpawnBoxed as _;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::links::Tap;
use super::pump::{Ended, open, pump};
use super::{Flow, Links, OUTSIDE, Roster};

/// Connections through one proxy at a time; members that dial again and again into a held link stay below it.
const CONNECTIONS_MAX: usize = 1024;

/// A running proxy before one port of a member, or of several. Dropping it closes its listener and all its connections.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddrV4,
    refusing: watch::Sender<bool>,
    shutdown: DropGuard,
    task: Option<JoinHandle<()>>,
}

impl Proxy {
    /// Listens on a free loopback port and forwards to `upstream`, which is a port of `member`.
    ///
    /// # Errors
    /// When no port can be bound.
    pub(crate) async fn start(member: &str, upstream: SocketAddrV4, links: Links, roster: Roster) -> io::Result<Proxy> {
        Proxy::balance(vec![Backend { member: member.to_owned(), upstream }], links, roster).await
    }

    /// As [`start`](Self::start), before several, of which there must be one.
    pub(crate) async fn balance(backends: Vec<Backend>, links: Links, roster: Roster) -> io::Result<Proxy> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = v4(listener.local_addr()?)?;
        let shutdown = CancellationToken::new();
        let route = Arc::new(Route { backends, turn: AtomicUsize::new(0), address, links, roster });
        let (refusing, orders) = watch::channel(false);
        let task = fairlead_task::spawn(accept(listener, route, orders, shutdown.clone()));
        Ok(Proxy { address, refusing, shutdown: shutdown.drop_guard(), task: Some(task) })
    }

    /// Where the proxy listens.
    pub fn address(&self) -> SocketAddrV4 {
        self.address
    }

    /// Makes the kernel refuse new connections, as at the port of a process that is gone, or ends that. Open ones go on.
    pub(crate) fn set_refusing(&self, is_refusing: bool) {
        self.refusing.send_if_modified(|current| std::mem::replace(current, is_refusing) != is_refusing);
    }

    /// Closes the listener and every connection, and waits until they are closed.
    pub(crate) async fn stop(&mut self) {
        self.shutdown.token().cancel();
        if let Some(task) = self.task.take()
            && let Err(error) = task.await
        {
            tracing::error!(address = %self.address, %error, "the fault proxy failed");
        }
    }
}

/// Where connections go.
#[derive(Debug)]
pub(crate) struct Backend {
    /// Its name as an end of links.
    pub(crate) member: String,
    /// One of its ports.
    pub(crate) upstream: SocketAddrV4,
}

struct Route {
    backends: Vec<Backend>,
    turn: AtomicUsize,
    address: SocketAddrV4,
    links: Links,
    roster: Roster,
}

impl Route {
    /// All backends, a different one first each time, those last that `dialler` is cut off from.
    fn in_turn(&self, dialler: &str) -> Vec<&Backend> {
        let first = self.turn.fetch_add(1, Ordering::Relaxed) % self.backends.len();
        let mut backends: Vec<_> = self.backends[first..].iter().chain(&self.backends[..first]).collect();
        let is_open = |from: &str, to: &str| self.links.get(from, to).is_open();
        backends.sort_by_key(|backend| !(is_open(dialler, &backend.member) && is_open(&backend.member, dialler)));
        backends
    }

    fn names(&self) -> String {
        self.backends.iter().map(|backend| backend.member.as_str()).collect::<Vec<_>>().join(",")
    }
}

/// The proxy's port. It stays bound while it refuses, so that no other program is given it.
enum Socket {
    Listening(TcpListener),
    Refusing(TcpSocket),
}

impl Socket {
    fn switch(self, is_refusing: bool, address: SocketAddrV4) -> io::Result<Socket> {
        match (self, is_refusing) {
            (Socket::Listening(listener), true) => {
                // A child process has a copy of it until its exec. If that went on listening, the bind would fail.
                rustix::net::shutdown(&listener, rustix::net::Shutdown::Read)?;
                drop(listener);
                let socket = TcpSocket::new_v4()?;
                socket.set_reuseaddr(true)?;
                socket.bind(address.into())?;
                Ok(Socket::Refusing(socket))
            }
            (Socket::Refusing(socket), false) => socket.listen(CONNECTIONS_MAX as u32).map(Socket::Listening),
            (unchanged, _) => Ok(unchanged),
        }
    }

    async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        match self {
            Socket::Listening(listener) => listener.accept().await,
            Socket::Refusing(_) => std::future::pending().await,
        }
    }
}

async fn accept(
    listener: TcpListener,
    route: Arc<Route>,
    mut refusing: watch::Receiver<bool>,
    shutdown: CancellationToken,
) {
    let mut socket = Socket::Listening(listener);
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            () = shutdown.cancelled() => break,
            Some(_) = connections.join_next() => {}
            Ok(()) = refusing.changed() => match socket.switch(*refusing.borrow_and_update(), route.address) {
                Ok(switched) => socket = switched,
                Err(error) => {
                    tracing::error!(member = route.names(), %error, "the fault proxy lost its port");
                    break;
                }
            },
            accepted = socket.accept() => match (accepted, slots.clone().try_acquire_owned()) {
                (Ok((stream, from)), Ok(slot)) => {
                    let route = route.clone();
                    connections.spawn_boxed(async move {
                        if let Err(error) = carry(stream, from, &route).await {
                            tracing::debug!(member = route.names(), %error, "proxied connection ended");
                        }
                        drop(slot);
                    });
                }
                (Ok(_), Err(_)) => tracing::warn!(member = route.names(), "fault proxy is full, connection dropped"),
                (Err(error), _) => tracing::warn!(member = route.names(), %error, "the fault proxy failed to accept a connection"),
            }
        }
    }
    connections.shutdown().await;
}

async fn carry(mut inward: TcpStream, from: SocketAddr, route: &Arc<Route>) -> Result<(), Ended> {
    let from = v4(from)?;
    let lookup = route.clone();
    let found = fairlead_task::spawn_blocking(move || lookup.roster.owner(from, lookup.address)).await;
    let dialler = found.map_err(io::Error::other)??.unwrap_or_else(|| OUTSIDE.to_owned());
    let (there, back, mut outward) = match reach(route, &dialler).await {
        Ok(reached) => reached,
        Err(ended) => {
            inward.set_zero_linger()?;
            return Err(ended);
        }
    };
    inward.set_nodelay(true)?;
    outward.set_nodelay(true)?;
    let born = Instant::now();
    let carried = {
        let (in_source, in_sink) = inward.split();
        let (out_source, out_sink) = outward.split();
        tokio::try_join!(
            pump(in_source, out_sink, there, Flow::Requests, born),
            pump(out_source, in_sink, back, Flow::Responses, born)
        )
    };
    if carried.is_err() {
        // Dropped with this option, a socket is closed by RST.
        inward.set_zero_linger()?;
        outward.set_zero_linger()?;
    }
    carried.map(|_| ())
}

/// The first backend that takes the connection, and the links to it and back.
async fn reach(route: &Route, dialler: &str) -> Result<(Tap, Tap, TcpStream), Ended> {
    let mut failed = Ended::Reset;
    for Backend { member, upstream } in route.in_turn(dialler) {
        let (mut there, mut back) = (route.links.tap(dialler, member), route.links.tap(member, dialler));
        match connect(&mut there, &mut back, *upstream).await {
            Ok(outward) => return Ok((there, back, outward)),
            Err(ended) => failed = ended,
        }
    }
    Err(failed)
}

/// A TCP handshake needs both directions.
async fn connect(there: &mut Tap, back: &mut Tap, upstream: SocketAddrV4) -> Result<TcpStream, Ended> {
    loop {
        // A connection that is not there yet is younger than any fault.
        open(there, Instant::now()).await?;
        open(back, Instant::now()).await?;
        if there.state.borrow().is_open() && back.state.borrow().is_open() {
            return Ok(TcpStream::connect(upstream).await?);
        }
    }
}

fn v4(address: SocketAddr) -> io::Result<SocketAddrV4> {
    match address {
        SocketAddr::V4(address) => Ok(address),
        SocketAddr::V6(_) => Err(io::Error::other("fault proxies support only IPv4")),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::timeout;

    use super::*;
    use crate::cluster::proxy::LinkState;

    /// How long nothing must come over a held link.
    const HELD_FOR: Duration = Duration::from_millis(100);

    /// An echo server as member `n1` behind a proxy, and a connection to it from outside that has said one byte.
    async fn echoing() -> (Links, Proxy, TcpStream) {
        let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let upstream = v4(server.local_addr().unwrap()).unwrap();
        fairlead_task::spawn(async move {
            while let Ok((mut stream, _)) = server.accept().await {
                fairlead_task::spawn(async move {
                    let (mut source, mut sink) = stream.split();
                    tokio::io::copy(&mut source, &mut sink).await
                });
            }
        });
        let links = Links::default();
        let proxy = Proxy::start("n1", upstream, links.clone(), Roster::default()).await.unwrap();
        let mut stream = TcpStream::connect(proxy.address()).await.unwrap();
        assert_eq!(echo(&mut stream).await.unwrap(), 7);
        (links, proxy, stream)
    }

    async fn echo(stream: &mut TcpStream) -> io::Result<u8> {
        stream.write_u8(7).await?;
        stream.read_u8().await
    }

    #[tokio::test]
    async fn a_held_link_keeps_bytes_until_it_is_healed() {
        for (from, to) in [(OUTSIDE, "n1"), ("n1", OUTSIDE)] {
            let (links, _proxy, mut stream) = echoing().await;
            links.set(from, to, LinkState::Hold);
            stream.write_u8(9).await.unwrap();
            assert!(timeout(HELD_FOR, stream.read_u8()).await.is_err(), "{from} to {to} is not held");
            links.heal();
            assert_eq!(stream.read_u8().await.unwrap(), 9);
        }
    }

    #[tokio::test]
    async fn a_connection_cannot_be_opened_while_one_way_is_held() {
        let (links, proxy, _stream) = echoing().await;
        links.set("n1", OUTSIDE, LinkState::Hold);
        let mut second = TcpStream::connect(proxy.address()).await.unwrap();
        assert!(timeout(HELD_FOR, echo(&mut second)).await.is_err());
        links.heal();
        assert_eq!(second.read_u8().await.unwrap(), 7);
    }

    #[tokio::test]
    async fn a_port_refuses_and_listens_again_while_a_copy_of_its_socket_is_open() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = v4(listener.local_addr().unwrap()).unwrap();
        let _copy = rustix::io::fcntl_dupfd_cloexec(&listener, 0).unwrap();
        let refusing = Socket::Listening(listener).switch(true, address).unwrap();
        assert_eq!(TcpStream::connect(address).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        let listening = refusing.switch(false, address).unwrap();
        tokio::try_join!(TcpStream::connect(address), listening.accept()).unwrap();
    }

    #[tokio::test]
    async fn a_reset_link_closes_connections_and_refuses_new_ones() {
        let (links, proxy, mut stream) = echoing().await;
        links.set(OUTSIDE, "n1", LinkState::Reset);
        assert_eq!(stream.read_u8().await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
        let mut second = TcpStream::connect(proxy.address()).await.unwrap();
        assert!(echo(&mut second).await.is_err());
        links.heal();
        let mut third = TcpStream::connect(proxy.address()).await.unwrap();
        assert_eq!(echo(&mut third).await.unwrap(), 7);
    }

    #[tokio::test]
    async fn a_delayed_link_is_late_and_passes_everything() {
        let (links, _proxy, mut stream) = echoing().await;
        links.set("n1", OUTSIDE, LinkState::Delay(HELD_FOR));
        let sent = Instant::now();
        assert_eq!(echo(&mut stream).await.unwrap(), 7);
        assert!(sent.elapsed() >= HELD_FOR, "{:?}", sent.elapsed());
    }

    #[tokio::test]
    async fn jitter_keeps_the_order_and_is_counted() {
        let (links, _proxy, mut stream) = echoing().await;
        links.impose(1, "n1", OUTSIDE, LinkState::Jitter(Duration::from_millis(5), Duration::from_millis(30)));
        for byte in 0..20 {
            stream.write_u8(byte).await.unwrap();
        }
        for byte in 0..20 {
            assert_eq!(stream.read_u8().await.unwrap(), byte);
        }
        assert!(links.counts(|from, _| from == "n1").late > 0);
    }

    #[tokio::test]
    async fn a_rate_makes_bytes_take_their_time() {
        let (links, _proxy, mut stream) = echoing().await;
        links.impose(1, OUTSIDE, "n1", LinkState::Rate(100_000));
        let sent = Instant::now();
        stream.write_all(&[7; 20_000]).await.unwrap();
        stream.read_exact(&mut [0; 20_000]).await.unwrap();
        assert!(sent.elapsed() >= Duration::from_millis(190), "{:?}", sent.elapsed());
    }

    #[tokio::test]
    async fn bytes_queued_under_a_rate_pass_when_the_rate_is_lifted() {
        let (links, _proxy, mut stream) = echoing().await;
        links.impose(1, OUTSIDE, "n1", LinkState::Rate(1));
        stream.write_all(&[7; 1_000]).await.unwrap();
        assert!(timeout(HELD_FOR, stream.read_u8()).await.is_err());
        links.lift(1);
        timeout(Duration::from_secs(60), stream.read_exact(&mut [0; 1_000])).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn closed_valve_holds_responses_until_they_are_released() {
        let (links, _proxy, mut stream) = echoing().await;
        let valve = links.valve("n1", OUTSIDE);
        valve.close(1);
        for byte in [1, 2] {
            stream.write_u8(byte).await.unwrap();
            while valve.waiting(Flow::Responses) == 0 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            assert!(timeout(HELD_FOR, stream.read_u8()).await.is_err());
            assert!(valve.release(Flow::Responses));
            assert_eq!(stream.read_u8().await.unwrap(), byte);
        }
        links.lift(1);
        assert_eq!(echo(&mut stream).await.unwrap(), 7);
    }

    #[tokio::test]
    async fn of_several_each_has_its_turn_and_who_is_cut_off_or_gone_is_passed_over() {
        let mut backends = Vec::new();
        for number in 1..=3_u8 {
            let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
            backends
                .push(Backend { member: format!("n{number}"), upstream: v4(server.local_addr().unwrap()).unwrap() });
            // The third one does not listen.
            if number < 3 {
                fairlead_task::spawn(async move {
                    while let Ok((mut stream, _)) = server.accept().await {
                        stream.write_u8(number).await.unwrap();
                    }
                });
            }
        }
        let links = Links::default();
        let proxy = Proxy::balance(backends, links.clone(), Roster::default()).await.unwrap();
        let answers = async || {
            let mut answers = Vec::new();
            for _ in 0..6 {
                answers.push(TcpStream::connect(proxy.address()).await.unwrap().read_u8().await.unwrap());
            }
            answers.sort_unstable();
            answers
        };
        assert_eq!(answers().await, [1, 1, 1, 1, 2, 2]);
        links.set("n1", OUTSIDE, LinkState::Hold);
        assert_eq!(answers().await, [2; 6]);
    }

    #[tokio::test]
    async fn a_half_open_connection_is_silent_for_ever_and_a_new_one_passes() {
        let (links, proxy, mut old) = echoing().await;
        for (from, to) in [(OUTSIDE, "n1"), ("n1", OUTSIDE)] {
            links.impose(1, from, to, LinkState::HalfOpen(Instant::now()));
        }
        old.write_u8(9).await.unwrap();
        assert!(timeout(HELD_FOR, old.read_u8()).await.is_err());
        let mut new = TcpStream::connect(proxy.address()).await.unwrap();
        assert_eq!(echo(&mut new).await.unwrap(), 7);
        assert!(links.counts(|_, _| true).held > 0);
    }
}
