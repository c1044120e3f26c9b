//! Runs the elections of the addresses that this node holds or watches, on its interfaces and in its kernel.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use fairlead_cni::netlink::Netlink;
use fairlead_cni::{During as _, Result};

use crate::arp::{Frame, HardwareAddress, Link};
use crate::election::{Election, Message, Origin, Standing};
use crate::identity::ClusterId;
use crate::kernel::{self, Addresses, Attachment, RENEW_BELOW_SECONDS};
use crate::withdrawals::Withdrawals;

#[derive(Debug)]
struct Watched {
    interface: u32,
    standing: Standing,
    /// The highest version that the Service has had in a standing. That falls when a slice is deleted.
    version: u64,
    election: Election,
}

#[derive(Debug, Default)]
pub(crate) struct Holder {
    watched: BTreeMap<Ipv4Addr, Watched>,
    withdrawals: Withdrawals,
    pub(crate) cluster: ClusterId,
    /// By the interface's index. One that is not Ethernet has none, and there the first in rank hears no other holder.
    links: BTreeMap<u32, Link>,
    hardware: BTreeMap<u32, HardwareAddress>,
}

impl Holder {
    pub(crate) fn is_idle(&self) -> bool {
        self.watched.is_empty() && self.withdrawals.is_empty()
    }

    /// The addresses that this node would hold or watch, if another had not withdrawn them.
    pub(crate) fn withdrawn(&self) -> impl Iterator<Item = Ipv4Addr> {
        self.watched.iter().filter(|(_, it)| it.election.is_withdrawn(it.standing)).map(|(address, _)| *address)
    }

    /// Ignores the withdrawals of an address so far.
    pub(crate) fn confirm(&mut self, address: Ipv4Addr) {
        self.watched.entry(address).and_modify(|watched| watched.election.confirm());
    }

    /// Ends all elections, and leaves the kernel as it is.
    pub(crate) fn suspend(&mut self) {
        self.watched.clear();
    }

    /// Ends the elections of the addresses that are not wanted, and releases those. It withdraws them unless they are `open`,
    /// which means that another node may hold them. `nodes` is the highest resource version of the Nodes.
    pub(crate) async fn retain(
        &mut self,
        netlink: &Netlink,
        kernel: &Addresses,
        wanted: &BTreeSet<Ipv4Addr>,
        open: &BTreeSet<Ipv4Addr>,
        nodes: u64,
    ) -> Result<()> {
        for (address, &Watched { interface, version, .. }) in self.watched.iter().filter(|it| !open.contains(it.0)) {
            self.withdrawals.insert(*address, interface, version);
        }
        self.withdrawals.update(open, nodes);
        self.send_withdrawals();
        for address in kernel.held.keys().filter(|address| !wanted.contains(address)) {
            release(netlink, *address).await?;
            self.send(*address, Message::Released);
        }
        self.watched.retain(|address, _| wanted.contains(address));
        let used = self.watched.values().map(|it| it.interface).chain(self.withdrawals.interfaces());
        let used: BTreeSet<_> = used.collect();
        self.links.retain(|index, _| used.contains(index));
        Ok(())
    }

    fn send_withdrawals(&mut self) {
        let origin = Origin { tenure: 0, cluster: self.cluster };
        for (interface, address, message) in self.withdrawals.tick() {
            if let Some((link, &sender)) = self.links.get(&interface).zip(self.hardware.get(&interface)) {
                drop(link.send(Frame { sender, address, message, origin }));
            }
        }
    }

    /// Starts or updates elections, and renews the addresses that are held. Returns the problems of single addresses.
    pub(crate) async fn watch(
        &mut self,
        netlink: &Netlink,
        kernel: &Addresses,
        wanted: &[(Ipv4Addr, &Attachment, Standing)],
    ) -> Result<Vec<String>> {
        let mut problems = Vec::new();
        if !wanted.is_empty() {
            self.hardware = kernel::hardware_addresses(netlink).await?;
        }
        for &(address, at, standing) in wanted {
            if let (Entry::Vacant(vacant), true) = (self.links.entry(at.index), self.hardware.contains_key(&at.index)) {
                match Link::open(at.index).during(format_args!("open an ARP socket on {}", at.interface)) {
                    Ok(link) => _ = vacant.insert(link),
                    Err(error) => problems.push(error.0),
                }
            }
            let (mut election, version) =
                self.watched.remove(&address).map(|watched| (watched.election, watched.version)).unwrap_or_default();
            let version = version.max(standing.priority.service);
            election.observe(kernel.held.contains_key(&address));
            if election.is_foreign() && standing.rank == 0 {
                problems.push(format!("{address} is not announced, because a node of another cluster holds it"));
            } else if election.is_blocked() {
                problems.push(format!(
                    "{address} is not announced by this node, because another machine answers ARP for it"
                ));
            }
            let obstacle = at.obstacle().filter(|_| election.is_holding() || standing.rank == 0);
            problems.extend(obstacle.map(|path| format!("ARP for load balancers needs 0 in {path}")));
            self.watched.insert(address, Watched { interface: at.index, standing, version, election });
            if kernel.held.get(&address).is_some_and(|seconds| *seconds < RENEW_BELOW_SECONDS) {
                kernel::hold(netlink, address).await?;
            }
        }
        Ok(problems)
    }

    fn send(&mut self, address: Ipv4Addr, message: Message) {
        let Some(Watched { interface, election, standing, .. }) = self.watched.get_mut(&address) else { return };
        if let Some((link, sender)) = self.links.get(interface).zip(self.hardware.get(interface))
            && link.send(Frame { sender: *sender, address, message, origin: election.origin(*standing) }).is_err()
        {
            election.failed_to_send();
        }
    }

    /// One tick of all elections. After a failure, [`Holder::watch`] makes them follow the kernel again.
    pub(crate) async fn tick(&mut self) -> Result<()> {
        for (index, link) in &self.links {
            for Frame { sender, address, message, origin } in link.receive() {
                // Another interface of this node may be on the same link, and answer too.
                if self.hardware.values().any(|own| *own == sender) {
                    continue;
                }
                self.withdrawals.hear(address, *index, message, self.cluster.classify(origin.cluster));
                if let Some(watched) = self.watched.get_mut(&address).filter(|watched| watched.interface == *index) {
                    watched.election.hear(message, origin, watched.standing);
                }
            }
        }
        self.send_withdrawals();
        let (mut outgoing, mut netlink) = (Vec::new(), None);
        for (&address, Watched { standing, election, .. }) in &mut self.watched {
            let was_holding = election.is_holding();
            outgoing.extend(election.tick(*standing).map(|message| (address, message)));
            if election.is_holding() == was_holding {
                continue;
            }
            let netlink = match &mut netlink {
                Some(netlink) => netlink,
                none => none.insert(Netlink::connect()?),
            };
            if was_holding {
                release(netlink, address).await?;
            } else {
                kernel::hold(netlink, address).await?;
                tracing::info!(%address, rank = standing.rank, "announcing a load balancer's address");
            }
        }
        outgoing.into_iter().for_each(|(address, message)| self.send(address, message));
        Ok(())
    }
}

async fn release(netlink: &Netlink, address: Ipv4Addr) -> Result<()> {
    kernel::release(netlink, address).await?;
    tracing::info!(%address, "no longer announcing a load balancer's address");
    Ok(())
}
