//! Decides which addresses this node serves, from its caches, its record and the frames that it hears. No I/O and no clock.
//!
//! Versions grow, and that of a Service includes its IPAddress's. So one number for each address separates the Services that are
//! closed from the one that has it now. A node withdraws the address with that number when it sees a Service closed, and whenever
//! another node claims it for an earlier one. That node then neither holds nor takes the address, unless an apiserver confirms its Service.
//!
//! Only the first four in rank withdraw an address. A node among them that hears the withdrawal also closes the address to its own
//! pods, if it has read the API since its start. A confirmation outweighs withdrawals for 10 s.
//!
//! The addresses of one silent holder share one probe in each tick, so the traffic for a dead node does not grow with their number.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use crate::election::{Election, Extension, Frame, HardwareAddress, Message, Priority, Standing, WATCHERS};
use crate::identity::{ClusterId, Membership};
use crate::isolation::Isolation;

/// In how many ticks a withdrawal is sent unasked, because a frame can be lost.
pub(crate) const REPEATS: u32 = 10;
/// How many addresses without a Service are remembered. The one with the oldest Service is forgotten first.
const CLOSED_MAX: usize = 1024;
/// How long an apiserver's confirmation outweighs withdrawals. One that is repeated is checked again sooner than that.
const CONFIRMED_TICKS: u32 = 100;
/// How long an agent that has neither an identity nor caches ignores requests, which may come from another cluster.
const GRACE_TICKS: u32 = 600;
/// How long the node takes part in elections without an update. By then its addresses have expired, since nothing renews them.
const UPDATE_TICKS_MAX: u32 = 600;
/// A holder without caches states no version of the Nodes. Neither does an isolated node, which must lose to it, so the holder
/// adds these bits to its recorded score. The lower bits still decide between two such holders.
const SCORE_WITHOUT_CACHES: u64 = u64::MAX << 32;

/// What the caches say.
#[derive(Clone, Debug, Default)]
pub(crate) struct View {
    /// By the cached slice `default/kubernetes` alone.
    pub(crate) cluster: ClusterId,
    /// The highest resource version of the Nodes.
    pub(crate) nodes: u64,
    /// The resource version of each IPAddress, or that of its Service and slices if the Service is closed for lack of endpoints.
    pub(crate) claims: BTreeMap<Ipv4Addr, u64>,
    /// A resource version up to which `claims` has all changes.
    pub(crate) claims_version: u64,
    /// The addresses that some node may hold.
    pub(crate) open: BTreeMap<Ipv4Addr, Open>,
    /// Whether this node is.
    pub(crate) is_cordoned: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Open {
    /// See [`Priority::service`].
    pub(crate) version: u64,
    /// This node's rank and score, if it may hold the address.
    pub(crate) rank: Option<(usize, u64)>,
}

/// What outlasts the agent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) cluster: ClusterId,
    pub(crate) addresses: BTreeMap<Ipv4Addr, Versions>,
    /// The interfaces on which this node has to give way.
    pub(crate) isolated: BTreeSet<u32>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Versions {
    /// The highest that the open Service has had, since it falls when a slice is deleted. 0 if none is open, or known.
    pub(crate) service: u64,
    /// This node or another has seen the Services below this version closed.
    pub(crate) withdrawn: u64,
    /// This node's last [`Priority::score`], or 0.
    pub(crate) score: u64,
}

/// An address that this node has held or watched.
#[derive(Debug, Default)]
struct Entry {
    versions: Versions,
    /// The index of the interface to its subnet.
    interface: Option<u32>,
    /// The version of the open Service in the caches.
    cached: Option<u64>,
    standing: Option<Standing>,
    /// By [`View::claims`], the Services below this version no longer have the address.
    claimed: u64,
    /// In how many more ticks the withdrawal is sent.
    repeats: u32,
    /// The ticks that are left of [`CONFIRMED_TICKS`].
    confirmed: u32,
    election: Election,
}

impl Entry {
    /// Whether the caches have a Service that was seen closed.
    fn is_doubted(&self) -> bool {
        self.cached.is_some_and(|version| version < self.versions.withdrawn)
    }

    fn is_closed(&self) -> bool {
        self.is_doubted() && self.confirmed == 0
    }

    /// `None` unless this node may serve the address.
    fn candidacy(&self) -> Option<Standing> {
        self.standing.filter(|_| !self.is_closed())
    }

    /// What this node withdraws. It does not pass on what its caches contradict.
    fn withdrawal(&self) -> u64 {
        if self.is_doubted() { self.claimed } else { self.claimed.max(self.versions.withdrawn) }
    }

    /// Whether another node claims the address for a closed Service.
    fn is_stale(&self, other: Priority, nodes: u64) -> bool {
        // A holder without caches or a record has no version, and may well serve the open Service.
        let is_comparable = other.service > 0 || self.versions.service == 0;
        // A sender with newer Nodes may know better, as after a restore has brought the Service back.
        is_comparable && other.service < self.withdrawal() && other.nodes <= nodes.max(self.withdrawal())
    }
}

/// A cached Service that an apiserver must confirm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Doubt {
    pub(crate) address: Ipv4Addr,
    pub(crate) version: u64,
    /// Whether the address must lead nowhere meanwhile, even for this node's pods.
    pub(crate) is_closed: bool,
}

#[derive(Debug)]
pub(crate) struct Decisions {
    entries: BTreeMap<Ipv4Addr, Entry>,
    cluster: ClusterId,
    nodes: u64,
    /// The interfaces on which another node was heard.
    heard: BTreeSet<u32>,
    /// By the interface.
    isolation: BTreeMap<u32, Isolation>,
    is_leaving: bool,
    /// The ticks that are left of [`GRACE_TICKS`].
    grace: u32,
    ticks_since_update: u32,
    /// Chooses the address for a shared probe, so that each has its turn.
    ticks: usize,
}

impl Decisions {
    pub(crate) fn new(Record { cluster, addresses, isolated }: Record) -> Decisions {
        let entries =
            addresses.into_iter().map(|(address, versions)| (address, Entry { versions, ..Entry::default() }));
        let grace = if cluster.is_known() { 0 } else { GRACE_TICKS };
        Decisions {
            entries: entries.collect(),
            cluster,
            nodes: 0,
            heard: BTreeSet::new(),
            isolation: isolated.into_iter().map(|interface| (interface, Isolation::alone())).collect(),
            is_leaving: false,
            grace,
            ticks_since_update: 0,
            ticks: 0,
        }
    }

    /// Offers all addresses to the other nodes, from the next update without caches on.
    pub(crate) fn leave(&mut self) {
        (self.is_leaving, self.grace) = (true, 0);
    }

    pub(crate) fn record(&self) -> Record {
        let addresses = self.entries.iter().map(|(address, entry)| (*address, entry.versions));
        let isolated = self.isolation.iter().filter(|(_, it)| it.is_isolated()).map(|(interface, _)| *interface);
        Record { cluster: self.cluster, addresses: addresses.collect(), isolated: isolated.collect() }
    }

    /// The addresses that `lo` must have.
    pub(crate) fn held(&self) -> BTreeSet<Ipv4Addr> {
        self.elections().filter(|(_, _, election)| election.is_holding()).map(|(address, ..)| address).collect()
    }

    /// The held addresses at which connections that began elsewhere may be reset. An isolated node cannot know that their holder is
    /// dead, and its link may return just before an announcement.
    pub(crate) fn settled(&self) -> BTreeSet<Ipv4Addr> {
        let is_settled = |entry: &Entry| {
            let is_isolated =
                entry.interface.and_then(|it| self.isolation.get(&it)).is_some_and(Isolation::is_isolated);
            entry.election.is_holding() && !(is_isolated && entry.election.is_on_probation())
        };
        self.entries.iter().filter(|(_, entry)| is_settled(entry)).map(|(address, _)| *address).collect()
    }

    /// The elections that this node takes part in.
    pub(crate) fn elections(&self) -> impl Iterator<Item = (Ipv4Addr, Standing, &Election)> {
        self.entries.iter().filter_map(|(address, entry)| Some((*address, entry.candidacy()?, &entry.election)))
    }

    /// The interfaces whose frames matter.
    pub(crate) fn interfaces(&self) -> BTreeSet<u32> {
        self.entries.values().filter_map(|entry| entry.interface).collect()
    }

    pub(crate) fn doubts(&self) -> Vec<Doubt> {
        let doubt = |(address, entry): (&Ipv4Addr, &Entry)| {
            let is_waiting = entry.standing.is_some_and(|own| entry.election.needs_confirmation(own));
            let version = entry.cached.filter(|_| is_waiting || entry.is_doubted())?;
            Some(Doubt { address: *address, version, is_closed: entry.is_closed() })
        };
        self.entries.iter().filter_map(doubt).collect()
    }

    /// An apiserver has the Service that the caches have. So a withdrawal was not about it, or a restore has undone it.
    pub(crate) fn confirm(&mut self, Doubt { address, version, .. }: Doubt) {
        let Some(entry) = self.entries.get_mut(&address).filter(|entry| entry.cached == Some(version)) else { return };
        if entry.is_doubted() {
            (entry.versions, entry.confirmed) =
                (Versions { service: version, withdrawn: 0, ..entry.versions }, CONFIRMED_TICKS);
        }
        entry.election.confirm();
    }

    /// Follows the caches and the addresses on `lo`. Without caches, the node keeps what it holds until another requests it.
    pub(crate) fn update(
        &mut self,
        view: Option<&View>,
        held: &BTreeSet<Ipv4Addr>,
        interface_of: impl Fn(Ipv4Addr) -> Option<u32>,
    ) {
        self.ticks_since_update = 0;
        let mut watched = held.clone();
        if let Some(view) = view {
            self.cluster.observe(view.cluster);
            (self.nodes, self.grace, self.is_leaving) = (view.nodes, 0, view.is_cordoned);
            let ranked = view.open.iter().filter(|(_, open)| open.rank.is_some_and(|(rank, _)| rank < WATCHERS));
            watched.extend(ranked.map(|(address, _)| *address));
        }
        for address in watched {
            self.entries.entry(address).or_default();
        }
        let (nodes, cluster, is_leaving) = (self.nodes, self.cluster, self.is_leaving);
        for (address, entry) in &mut self.entries {
            entry.interface = interface_of(*address);
            let is_held = held.contains(address);
            let open = match view {
                Some(view) => view.open.get(address).copied(),
                None => entry.interface.filter(|_| is_held).map(|interface| {
                    let is_isolated = self.isolation.get(&interface).is_some_and(Isolation::is_isolated);
                    let score = entry.versions.score | if is_isolated { 0 } else { SCORE_WITHOUT_CACHES };
                    Open { version: entry.versions.service, rank: Some((WATCHERS, score)) }
                }),
            };
            if let Some(view) = view {
                entry.claimed = view.claims.get(address).copied().unwrap_or(view.claims_version.saturating_add(1));
                let Versions { service, withdrawn, score } = &mut entry.versions;
                *score = open.and_then(|open| open.rank).map_or(0, |(_, score)| score);
                if open.is_none() && *service > 0 {
                    (*withdrawn, entry.repeats) = (service.saturating_add(1).max(*withdrawn), REPEATS);
                }
                *service = open.map_or(0, |open| open.version.max(*service));
            }
            let cached = open.map(|open| open.version);
            if cached != entry.cached {
                (entry.cached, entry.confirmed) = (cached, 0);
            }
            entry.standing = open.and_then(|Open { version: service, rank }| {
                let (rank, score) = rank?;
                let priority = Priority { nodes, service, score };
                Some(Standing { rank, priority, cluster, is_leaving, is_isolated: false })
            });
            if entry.candidacy().is_some() {
                entry.election.observe(is_held);
            }
        }
        let closed =
            self.entries.iter().filter(|(_, it)| it.cached.is_none() && it.versions.service == 0 && it.repeats == 0);
        let mut closed: Vec<_> = closed.map(|(address, entry)| (entry.versions.withdrawn, *address)).collect();
        closed.sort_unstable();
        for (_, address) in closed.iter().rev().skip(CLOSED_MAX) {
            self.entries.remove(address);
        }
    }

    /// Takes no further address until the next update.
    pub(crate) fn suspend(&mut self) {
        self.entries.values_mut().filter(|entry| !entry.election.is_holding()).for_each(|entry| entry.standing = None);
    }

    /// Takes a frame of another machine.
    pub(crate) fn hear(&mut self, interface: u32, frame: Frame) {
        let isolation = self.isolation.entry(interface).or_default();
        if frame.message != Message::Announcement && self.cluster.classify(frame.cluster) != Membership::Foreign {
            isolation.hear_node();
        }
        let is_isolated = isolation.is_isolated();
        self.entries.values_mut().for_each(|entry| entry.election.notice(frame.sender));
        let Some(entry) = self.entries.get_mut(&frame.address).filter(|it| it.interface == Some(interface)) else {
            return;
        };
        self.heard.insert(interface);
        match (frame.message, self.cluster.classify(frame.cluster)) {
            (_, Membership::Foreign) => {}
            (Message::Withdrawn(below), Membership::Own) => {
                entry.versions.withdrawn = entry.versions.withdrawn.max(below)
            }
            (Message::Probe(other) | Message::Request(other) | Message::Holding(other), _)
                if entry.is_stale(other, self.nodes) =>
            {
                entry.repeats = entry.repeats.max(1);
            }
            _ => {}
        }
        let is_ignored = self.grace > 0 && matches!(frame.message, Message::Request(_));
        if let Some(own) = entry.candidacy().filter(|_| !is_ignored) {
            entry.election.hear(frame, Standing { is_isolated, ..own });
        }
    }

    /// Pass on all that was heard before. Afterwards, make `lo` follow [`Decisions::held`], and then send each frame on its
    /// interface, with that one's hardware address.
    pub(crate) fn tick(&mut self) -> Vec<(u32, Frame)> {
        self.grace = self.grace.saturating_sub(1);
        self.ticks_since_update = self.ticks_since_update.saturating_add(1);
        if self.ticks_since_update > UPDATE_TICKS_MAX {
            self.entries.values_mut().for_each(|entry| entry.standing = None);
        }
        self.isolation.values_mut().for_each(Isolation::tick);
        let (mut frames, cluster, is_leaving) = (Vec::new(), self.cluster, self.is_leaving);
        let mut shared = BTreeMap::<(u32, HardwareAddress), Vec<Frame>>::new();
        for (&address, entry) in &mut self.entries {
            let withdrawal = (entry.repeats > 0).then(|| Message::Withdrawn(entry.withdrawal()));
            (entry.repeats, entry.confirmed) = (entry.repeats.saturating_sub(1), entry.confirmed.saturating_sub(1));
            let isolation = entry.interface.map(|it| self.isolation.entry(it).or_default());
            let is_isolated = isolation.as_ref().is_some_and(|it| it.is_isolated());
            let (was_holding, has_heard) =
                (entry.election.is_holding(), entry.interface.is_some_and(|it| self.heard.contains(&it)));
            let message = match entry.candidacy() {
                Some(own) => entry.election.tick(Standing { is_isolated, ..own }, has_heard),
                None => std::mem::take(&mut entry.election).is_holding().then_some(Message::Released),
            };
            if let Some(isolation) = isolation.filter(|_| !was_holding && entry.election.is_holding()) {
                isolation.take_address();
            }
            let Some(interface) = entry.interface else { continue };
            for message in withdrawal.into_iter().chain(message) {
                let is_leaving = is_leaving && matches!(message, Message::Holding(_));
                let extension = Extension { is_leaving, ..Extension::default() };
                let frame = Frame { sender: [0; 6], address, message, cluster, extension };
                match (message, entry.election.silent_holder()) {
                    (Message::Probe(_) | Message::Request(_), Some(holder)) => {
                        shared.entry((interface, holder)).or_default().push(frame);
                    }
                    _ => frames.push((interface, frame)),
                }
            }
        }
        self.ticks = self.ticks.wrapping_add(1);
        for ((interface, _), mut probes) in shared {
            let chosen = self.ticks % probes.len();
            frames.push((interface, probes.swap_remove(chosen)));
            for probe in probes {
                self.entries.entry(probe.address).and_modify(|entry| entry.election.share_probe());
            }
        }
        frames
    }

    /// A frame could not be sent, so the silence on its interface proves nothing.
    pub(crate) fn failed_to_send(&mut self, interface: u32) {
        let entries = self.entries.values_mut().filter(|entry| entry.interface == Some(interface));
        entries.for_each(|entry| entry.election.restart_probing());
    }
}
