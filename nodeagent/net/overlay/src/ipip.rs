//! The IPIP interface: the kernel's, or else a TUN device whose packets a [`Relay`] carries over a raw socket.
//!
//! Both put the same packets on the wire (RFC 2003), so they can be mixed. The relay takes its routes from the kernel, so it
//! can run in another process than the one that sets them.

use std::io::{self, Read as _};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use fairlead_cni::netlink::{Netlink, is_errno, remove_link};
use fairlead_cni::{During as _, Error, Result};
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _};
use ipnet::Ipv4Net;
use nix::errno::Errno;
use rtnetlink::packet_route::link::{LinkAttribute, LinkFlags, LinkMessage};
use rtnetlink::{LinkIpIp, MulticastGroup};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::watch;
use tokio::task::coop::consume_budget;
use tokio_util::task::AbortOnDropHandle;

use crate::{Routes, installed};

pub(crate) const NAME: &str = "fairlead-ipip";
const PROTOCOL: i32 = 4;
const HEADER_BYTES_MIN: usize = 20;
const PACKET_BYTES_MAX: usize = 65_535;
/// The routes are listed once for all changes within this time.
const SETTLE_TIME: Duration = Duration::from_millis(20);
const CLOSE_TIME_MAX: Duration = Duration::from_secs(30);

/// A kernel tunnel's link-layer address is its local address. A TUN device has none.
fn local_address(link: &LinkMessage) -> Option<&[u8]> {
    link.attributes.iter().find_map(|each| if let LinkAttribute::Address(local) = each { Some(&**local) } else { None })
}

pub(crate) fn open_device() -> io::Result<tun::Device> {
    Ok(tun::create(tun::Configuration::default().tun_name(NAME))?)
}

/// Returns the interface's index, and whether it is a TUN device.
pub(crate) async fn ensure(netlink: &Netlink, address: Ipv4Addr) -> Result<(u32, bool)> {
    if let Some(link) = netlink.link(NAME).await? {
        match local_address(&link) {
            Some(local) if local != address.octets() => remove_link(NAME).await?,
            local => return Ok((link.header.index, local.is_none())),
        }
    }
    let is_tun = match netlink.0.link().add(LinkIpIp::new(NAME).local(address).build()).execute().await {
        Err(error) if is_errno(&error, Errno::EOPNOTSUPP) => {
            let created = open_device().and_then(|mut device| Ok(device.persist()?));
            created.during("set up IPIP, which the kernel lacks, on a TUN device")?;
            let closed = tokio::time::timeout(CLOSE_TIME_MAX, until_closed(netlink)).await;
            closed.during(format_args!("close {NAME}"))??;
            true
        }
        created => created.map(|()| false).during(format_args!("create {NAME}"))?,
    };
    Ok((netlink.index_of(NAME).await?, is_tun))
}

/// Waits until the TUN device has no carrier, which it has while any process holds it open. Closing our descriptor is not enough:
/// a child that another thread is starting has a copy until its `exec`, and a [`Relay`] would find the device busy.
pub(crate) async fn until_closed(netlink: &Netlink) -> Result<()> {
    while netlink.link(NAME).await?.is_some_and(|link| link.attributes.contains(&LinkAttribute::Carrier(true))) {
        tokio::time::sleep(SETTLE_TIME).await;
    }
    Ok(())
}

/// The index of the TUN device, once it is up. By then its creator has closed it.
async fn ready_device(netlink: &Netlink) -> Result<Option<u32>> {
    let link = netlink.link(NAME).await?;
    let link = link.filter(|link| local_address(link).is_none() && link.header.flags.contains(LinkFlags::Up));
    Ok(link.map(|link| link.header.index))
}

/// Notifications of changed IPv4 routes, which include those of an interface that gets an address.
struct Changes {
    messages: BoxStream<'static, ()>,
    _connection: AbortOnDropHandle<()>,
}

impl Changes {
    fn subscribe() -> Result<Changes> {
        let (connection, _, messages) =
            rtnetlink::new_multicast_connection(&[MulticastGroup::Ipv4Route]).during("watch the routes")?;
        let _connection = AbortOnDropHandle::new(fairlead_task::spawn(connection.map(drop)));
        Ok(Changes { messages: messages.map(drop).boxed(), _connection })
    }

    async fn next(&mut self) -> Result<()> {
        self.messages.next().await.ok_or("the netlink socket has closed").during("watch the routes")?;
        tokio::time::sleep(SETTLE_TIME).await;
        while self.messages.next().now_or_never().flatten().is_some() {}
        Ok(())
    }
}

/// Carries the packets of the TUN device that an [`Overlay`](crate::Overlay) has created. The device and its routes outlive it.
pub struct Relay {
    netlink: Netlink,
    changes: Changes,
    index: u32,
    device: AsyncFd<tun::Device>,
    socket: AsyncFd<Socket>,
}

impl Relay {
    /// Waits for the device and opens it. Where the kernel has IPIP it never returns. `address` is the node's.
    pub async fn attach(address: Ipv4Addr) -> Result<Relay> {
        let (netlink, mut changes) = (Netlink::connect()?, Changes::subscribe()?);
        let index = loop {
            match ready_device(&netlink).await? {
                Some(index) => break index,
                None => changes.next().await?,
            }
        };
        let open = || {
            let device = open_device()?;
            device.set_nonblock()?;
            let socket = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::from(PROTOCOL)))?;
            socket.set_nonblocking(true)?;
            socket.bind(&SocketAddrV4::new(address, 0).into())?;
            #[expect(
                deprecated,
                reason = "the replacement is unsafe; the hazard is a descriptor that closes early, and these own theirs"
            )]
            io::Result::Ok((AsyncFd::new(device)?, AsyncFd::new(socket)?))
        };
        let (device, socket) = open().during(format_args!("open {NAME} and a raw socket for its packets"))?;
        Ok(Relay { netlink, changes, index, device, socket })
    }

    /// Carries packets until the device is gone or something fails, and returns the reason.
    pub async fn run(self) -> Error {
        let Relay { netlink, mut changes, index, device, socket } = self;
        let (routes, current) = watch::channel(Routes::new());
        let follow = async {
            while ready_device(&netlink).await? == Some(index) {
                let own = installed(&netlink).await?.into_iter().filter(|route| route.interface == index);
                routes.send_replace(own.map(|route| (route.destination, route.gateway)).collect());
                changes.next().await?;
            }
            Ok(())
        };
        let ended = tokio::select! {
            ended = follow => ended,
            ended = send(&device, &socket, &current) => ended.during(format_args!("read from {NAME}")),
            ended = receive(&device, &socket, &current) => ended.during("receive an IPIP packet"),
        };
        ended.err().unwrap_or_else(|| Error(format!("{NAME} is down or has been removed")))
    }
}

/// A packet that cannot be sent at once is dropped, as by any full queue.
async fn send(
    device: &AsyncFd<tun::Device>,
    socket: &AsyncFd<Socket>,
    routes: &watch::Receiver<Routes>,
) -> io::Result<()> {
    let mut buffer = vec![0; PACKET_BYTES_MAX];
    loop {
        let length = device.async_io(Interest::READABLE, |device| device.recv(&mut buffer)).await?;
        let packet = &buffer[..length];
        if let Some(node) = header(packet).and_then(|header| node_of(&routes.borrow(), header.destination)) {
            drop(socket.get_ref().send_to(packet, &SocketAddrV4::new(node, 0).into()));
        }
        consume_budget().await;
    }
}

async fn receive(
    device: &AsyncFd<tun::Device>,
    socket: &AsyncFd<Socket>,
    routes: &watch::Receiver<Routes>,
) -> io::Result<()> {
    let mut buffer = vec![0; PACKET_BYTES_MAX];
    loop {
        let length = socket.async_io(Interest::READABLE, |mut socket| socket.read(&mut buffer)).await?;
        if let Some(inner) = decapsulate(&buffer[..length], &routes.borrow()) {
            drop(device.get_ref().send(inner));
        }
        consume_budget().await;
    }
}

struct Header {
    length: usize,
    source: Ipv4Addr,
    destination: Ipv4Addr,
}

fn header(packet: &[u8]) -> Option<Header> {
    let fixed = packet.first_chunk::<HEADER_BYTES_MIN>()?;
    let address = |at: usize| Ipv4Addr::new(fixed[at], fixed[at + 1], fixed[at + 2], fixed[at + 3]);
    let length = usize::from(fixed[0] & 0x0f) * 4;
    (fixed[0] >> 4 == 4 && length >= HEADER_BYTES_MIN).then(|| Header {
        length,
        source: address(12),
        destination: address(16),
    })
}

/// Pod CIDRs do not overlap, so only the nearest one below the address can contain it.
fn node_of(routes: &Routes, address: Ipv4Addr) -> Option<Ipv4Addr> {
    let (range, node) = routes.range(..=Ipv4Net::from(address)).next_back()?;
    range.contains(&address).then_some(*node)
}

/// The inner packet, if the outer one comes from a node of the cluster.
#[cfg_attr(not(any(fuzzing, test)), allow(unreachable_pub, reason = "it is exported for fuzzing"))]
pub fn decapsulate<'a>(packet: &'a [u8], routes: &Routes) -> Option<&'a [u8]> {
    let outer = header(packet)?;
    let inner = packet.get(outer.length..)?;
    // The source of a reply through a Service need not be a pod of the sending node.
    let is_known = node_of(routes, header(inner)?.source) == Some(outer.source)
        || routes.values().any(|node| *node == outer.source);
    is_known.then_some(inner)
}
