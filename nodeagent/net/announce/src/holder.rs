//! Carries out the [`Decisions`] on this node's interfaces and on `lo`.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use fairlead_cni::netlink::Netlink;
use fairlead_cni::{During as _, Result};

use crate::arp::Link;
use crate::decisions::{Decisions, Record, View};
use crate::election::{Aliases, Frame, HardwareAddress, Message};
use crate::kernel::{self, Addresses, RENEW_BELOW_SECONDS};

#[derive(Debug)]
pub(crate) struct Holder {
    pub(crate) decisions: Decisions,
    /// The addresses on `lo`.
    held: BTreeSet<Ipv4Addr>,
    /// By the interface's index. One that is not Ethernet has none, and there the first in rank hears no other holder.
    links: BTreeMap<u32, Link>,
    hardware: BTreeMap<u32, HardwareAddress>,
    /// For each of `links`, the other interfaces on that link: those in its subnet, and those that were heard there.
    neighbours: BTreeMap<u32, BTreeSet<u32>>,
    /// Whether there is nothing to do in a tick.
    pub(crate) is_idle: bool,
}

impl Holder {
    pub(crate) fn new(record: Record) -> Holder {
        let (held, links, hardware, neighbours) = Default::default();
        Holder { decisions: Decisions::new(record), held, links, hardware, neighbours, is_idle: false }
    }

    /// Follows the caches and the kernel, and releases the addresses that this node may no longer serve. Returns the problems.
    pub(crate) async fn update(
        &mut self,
        netlink: &Netlink,
        kernel: &Addresses,
        view: Option<&View>,
    ) -> Result<Vec<String>> {
        // This comes before any election starts, because without a socket each address would seem free.
        let is_ranked = view.is_some_and(|view| view.open.values().any(|open| open.rank.is_some()));
        if !self.is_idle || !kernel.held.is_empty() || is_ranked {
            self.hardware = kernel::hardware_addresses(netlink).await?;
        }
        self.held = kernel.held.keys().copied().collect();
        self.decisions.update(view, &self.held, |address| kernel.subnet_of(address).map(|at| at.index));
        let (used, mut problems) = (self.decisions.interfaces(), Vec::new());
        self.is_idle = used.is_empty();
        self.links.retain(|index, _| used.contains(index));
        self.neighbours.retain(|index, _| used.contains(index));
        for at in kernel.own.iter().filter(|at| used.contains(&at.index) && self.hardware.contains_key(&at.index)) {
            let neighbours = self.neighbours.entry(at.index).or_default();
            neighbours.retain(|index| self.hardware.contains_key(index));
            neighbours
                .extend(kernel.own.iter().filter(|it| it.address.trunc() == at.address.trunc()).map(|it| it.index));
            if let Entry::Vacant(vacant) = self.links.entry(at.index) {
                match Link::open(at.index).during(format_args!("open an ARP socket on {}", at.interface)) {
                    Ok(link) => _ = vacant.insert(link),
                    Err(error) => problems.push(error.0),
                }
            }
        }
        for (address, standing, election) in self.decisions.elections() {
            if election.is_foreign() && standing.rank == 0 {
                problems.push(format!("{address} is not announced, because a node of another cluster holds it"));
            } else if election.is_blocked() {
                problems.push(format!(
                    "{address} is not announced by this node, because another machine answers ARP for it"
                ));
            }
            let at = kernel.subnet_of(address).filter(|_| election.is_holding() || standing.rank == 0);
            let obstacle = at.and_then(|at| at.obstacle());
            problems.extend(obstacle.map(|path| format!("ARP for load balancers needs 0 in {path}")));
        }
        self.follow().await?;
        Ok(problems)
    }

    pub(crate) async fn renew(&self, netlink: &Netlink, kernel: &Addresses) -> Result<()> {
        for (address, seconds) in &kernel.held {
            if *seconds < RENEW_BELOW_SECONDS && self.held.contains(address) {
                kernel::hold(netlink, *address).await?;
            }
        }
        Ok(())
    }

    /// Makes the addresses on `lo` equal to the decisions.
    async fn follow(&mut self) -> Result<()> {
        let wanted = self.decisions.held();
        if wanted == self.held {
            return Ok(());
        }
        let netlink = Netlink::connect()?;
        for address in &self.held - &wanted {
            kernel::release(&netlink, address).await?;
            self.held.remove(&address);
            tracing::info!(%address, "no longer announcing a load balancer's address");
        }
        for address in &wanted - &self.held {
            kernel::hold(&netlink, address).await?;
            self.held.insert(address);
            tracing::info!(%address, "announcing a load balancer's address");
        }
        Ok(())
    }

    fn aliases(&self, index: u32) -> Aliases {
        let others = self.neighbours.get(&index).into_iter().flatten().filter(|other| **other != index);
        let mut others = others.filter_map(|other| self.hardware.get(other).copied());
        std::array::from_fn(|_| others.next().unwrap_or_default())
    }

    fn interface_with(&self, address: HardwareAddress) -> Option<u32> {
        self.hardware.iter().find(|(_, own)| **own == address).map(|(index, _)| *index)
    }

    /// One tick of all elections.
    pub(crate) async fn tick(&mut self) -> Result<()> {
        let received = self.links.iter().flat_map(|(index, link)| link.receive().map(move |frame| (*index, frame)));
        let received = Vec::from_iter(received);
        let is_rival = |frame: &Frame| {
            frame.message == Message::Announcement
                && self.held.contains(&frame.address)
                && self.interface_with(frame.sender).is_none()
        };
        // The kernel answers on a new interface as soon as that is up, and so before the next update.
        if received.iter().any(|(_, frame)| is_rival(frame)) {
            self.hardware = kernel::hardware_addresses(&Netlink::connect()?).await?;
        }
        for (index, frame) in received {
            // Another interface of this node may be on the same link, and answer too.
            match self.interface_with(frame.sender) {
                Some(other) => _ = self.neighbours.entry(index).or_default().insert(other),
                None => self.decisions.hear(index, frame),
            }
        }
        let frames = self.decisions.tick();
        self.follow().await?;
        for (index, mut frame) in frames {
            if matches!(frame.message, Message::Holding(_)) {
                frame.extension.aliases = self.aliases(index);
            }
            if let Some((link, &sender)) = self.links.get(&index).zip(self.hardware.get(&index))
                && link.send(Frame { sender, ..frame }).is_err()
            {
                self.decisions.failed_to_send(index);
            }
        }
        Ok(())
    }
}
