//! When this node takes and releases one address, by what it hears over ARP. No I/O and no clock.
//!
//! The caches rank the nodes, and the link shows whether the address is held. A node takes it only after probes that nothing has
//! answered. The holder's kernel answers them, so a holder of an earlier release, or one whose agent is stopped, keeps its address.
//!
//! - The first in rank requests the address with each probe. A holder with a lower [`Priority`] releases it.
//! - The next ones probe when the holder falls silent, and stand in for it, the later in rank the later.
//! - The holder probes too. Of two holders the lower releases the address, and so does one whose rival gives no priority.
//! - A node that has seen fewer changes of the Nodes than the holder has its turn after all others.
//! - A node that has been [isolated](crate::isolation) states no version of the Nodes, and so loses to any that was not.
//! - A holder that is leaving offers the address, and keeps it until the next in rank requests it. It has its turn after all others.
//! - A holder that gave no priority may have fallen silent because the Service is closed. So an apiserver must confirm the Service.
//! - Another cluster's priorities mean nothing here. Its holder keeps the address, and its nodes have the first turns when that one
//!   dies. Of two clusters that both hold the address, the older one keeps it.
//!
//! Probes are counted and not timed, so a pause of this process moves nothing.

use std::net::Ipv4Addr;
use std::time::Duration;

use crate::identity::{ClusterId, Membership};

pub(crate) const TICK: Duration = Duration::from_millis(100);
/// How many nodes watch an address.
pub(crate) const WATCHERS: usize = 4;
/// Between the holder's probes, and between its announcements.
pub(crate) const HEARTBEAT_TICKS: u32 = 10;
const ANNOUNCEMENTS: u32 = 3;
/// By then a new holder has sent its last announcement, and has heard a rival that it has reached.
const PROBATION_TICKS: u32 = ANNOUNCEMENTS * HEARTBEAT_TICKS + SETTLED_TICKS;
/// The silence after which the first in rank probes, and that after which the others do.
const QUIET_TICKS: [u32; 2] = [5, HEARTBEAT_TICKS + 2];
/// The unanswered probes after which the first in rank takes an address that has no known holder.
const MISSES_IF_FREE: u32 = 3;
/// Those after which it takes any other, and how many more each further rank needs.
const MISSES: u32 = 10;
const MISSES_PER_RANK: u32 = 4;
/// A conflict is over after this many ticks without the rival.
const SETTLED_TICKS: u32 = 5;
/// How long a rival may answer without giving its priority.
const RIVAL_TICKS: u32 = 8;
/// How many requests such a holder may ignore before it is reported. That outlasts the address of a stopped agent.
const IGNORED_MAX: u32 = 60;

pub(crate) type HardwareAddress = [u8; 6];
/// A node's further interfaces on the link, which answer for its addresses too. Unused places are zeros, and come last.
pub(crate) type Aliases = [HardwareAddress; 4];

/// Decides between two nodes. The newer cache wins, so that a node which has lost the apiservers gives way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Priority {
    /// The highest resource version of the Nodes.
    pub(crate) nodes: u64,
    /// That of the Service, its IPAddress, and its slices if they matter.
    pub(crate) service: u64,
    pub(crate) score: u64,
}

/// What is sent or heard about an address. All but an announcement are probes, which the holder's kernel answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Message {
    Probe(Priority),
    Request(Priority),
    Holding(Priority),
    Released,
    /// No node may serve the address for a Service whose [`Priority::service`] is below this.
    Withdrawn(u64),
    /// An ARP packet in the address's name. It is sent as gratuitous ARP.
    Announcement,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) sender: HardwareAddress,
    /// The address that it is about.
    pub(crate) address: Ipv4Addr,
    pub(crate) message: Message,
    /// An announcement is plain ARP, and does not carry it.
    pub(crate) cluster: ClusterId,
    pub(crate) extension: Extension,
}

/// What a holder adds to its priority. Release 0.5.0 neither sends nor reads it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Extension {
    pub(crate) is_leaving: bool,
    pub(crate) aliases: Aliases,
}

/// This node's position among those that may hold the address, from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Standing {
    pub(crate) rank: usize,
    pub(crate) priority: Priority,
    pub(crate) cluster: ClusterId,
    /// Whether it is cordoned or shutting down.
    pub(crate) is_leaving: bool,
    pub(crate) is_isolated: bool,
}

impl Standing {
    /// The priority that it sends and compares. Nodes of all releases compare alike, so lowering it needs no agreement.
    fn stated(self) -> Priority {
        let Priority { nodes, service, score } = self.priority;
        // The rest of the score still decides between two that are leaving.
        let score = if self.is_leaving { score & u64::from(u32::MAX) } else { score };
        Priority { nodes: if self.is_isolated { 0 } else { nodes }, service, score }
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Waiting {
    /// The ticks since the holder was heard; `None` if there is no known holder.
    quiet: Option<u32>,
    missed: u32,
    /// The holder's answers since it last gave its priority.
    ignored: u32,
    /// Whether the last holder that named its cluster belongs to another one.
    is_foreign: bool,
    /// Whether an apiserver has confirmed the Service during the probes that are `missed`.
    is_confirmed: bool,
    /// The ticks since a holder that is leaving has offered the address, or since a better node has requested it.
    offered: Option<u32>,
    sharing: Sharing,
}

/// Whether a probe for another address of the same holder counts for this one. It does while the whole machine is silent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Sharing {
    #[default]
    Possible,
    Used,
    Disproved,
}

/// The last other machine that was heard to hold the address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LastHolder {
    #[default]
    None,
    /// A node that has given its priority, and so withdraws the address when its Service is closed.
    Peer(HardwareAddress, Aliases),
    /// A node of an earlier release or of another cluster, or a machine that is no node.
    Other,
}

impl LastHolder {
    fn is_peer_with(self, interface: HardwareAddress) -> bool {
        matches!(self, LastHolder::Peer(first, aliases) if first == interface || aliases.contains(&interface))
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Holding {
    /// The ticks since the address was taken.
    age: u32,
    ticks: u32,
    announcements: u32,
    /// Whether it may keep the address although it is not the first in rank.
    is_stand_in: bool,
    must_release: bool,
    conflict: Option<Conflict>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Conflict {
    /// The ticks since the rival was heard, and since it gave its priority.
    quiet: u32,
    anonymous: u32,
}

#[derive(Debug, Default)]
pub(crate) struct Election {
    holding: Option<Holding>,
    waiting: Waiting,
    last_holder: LastHolder,
    /// The [`Priority::nodes`] that another holder gave last.
    holders_nodes: u64,
}

impl Election {
    /// Whether the kernel must have the address.
    pub(crate) fn is_holding(&self) -> bool {
        self.holding.is_some()
    }

    /// Whether it has taken the address so recently that an announcement may have drawn another holder's clients.
    pub(crate) fn is_on_probation(&self) -> bool {
        self.holding.is_some_and(|holding| holding.age <= PROBATION_TICKS)
    }

    /// Whether the address is this node's turn, and a machine that takes no part in the election keeps it.
    pub(crate) fn is_blocked(&self) -> bool {
        self.waiting.ignored > IGNORED_MAX
    }

    /// Whether this node leaves the address to another cluster's holder.
    pub(crate) fn is_foreign(&self) -> bool {
        self.waiting.is_foreign
    }

    /// Whether the address seems free, and this node takes it only after [`Election::confirm`].
    pub(crate) fn needs_confirmation(&self, own: Standing) -> bool {
        let is_explained = match self.last_holder {
            LastHolder::None => own.rank == 0,
            LastHolder::Peer(..) => true,
            LastHolder::Other => false,
        };
        self.waiting.missed >= MISSES_IF_FREE && !is_explained && !self.waiting.is_confirmed
    }

    /// An apiserver has confirmed the cached Service.
    pub(crate) fn confirm(&mut self) {
        self.waiting.is_confirmed = self.waiting.missed >= MISSES_IF_FREE;
    }

    /// Follows the kernel, where an address outlives the agent, expires, or is removed by another program.
    pub(crate) fn observe(&mut self, is_held: bool) {
        if is_held != self.is_holding() {
            let adopted = Holding { is_stand_in: true, announcements: ANNOUNCEMENTS, ..Holding::default() };
            (self.holding, self.waiting) = (is_held.then_some(adopted), Waiting::default());
        }
    }

    /// The silence so far proves nothing, as when a probe could not be sent.
    pub(crate) fn restart_probing(&mut self) {
        (self.waiting.missed, self.waiting.is_confirmed) = (0, false);
    }

    /// The node that this one probes for, if probes for that node's other addresses may take the place of these.
    pub(crate) fn silent_holder(&self) -> Option<HardwareAddress> {
        let LastHolder::Peer(holder, _) = self.last_holder else { return None };
        (self.waiting.quiet.is_some() && self.waiting.sharing != Sharing::Disproved).then_some(holder)
    }

    /// The last probe was left out in favour of another one for [`Election::silent_holder`].
    pub(crate) fn share_probe(&mut self) {
        self.waiting.sharing = Sharing::Used;
    }

    /// A machine has sent a frame about any address.
    pub(crate) fn notice(&mut self, sender: HardwareAddress) {
        if self.waiting.sharing == Sharing::Used && self.last_holder.is_peer_with(sender) {
            self.waiting.sharing = Sharing::Disproved;
            self.restart_probing();
        }
    }

    /// Takes a frame of another machine.
    pub(crate) fn hear(&mut self, Frame { sender, message, cluster, extension, .. }: Frame, own: Standing) {
        let is_from_holder = matches!(message, Message::Holding(_) | Message::Announcement);
        let membership = own.cluster.classify(cluster);
        if membership != Membership::Own && !is_from_holder {
            return;
        }
        let mut is_foreign = self.waiting.is_foreign;
        match (message, membership) {
            // A holder whose agent has restarted gives no version until it has read the API.
            (Message::Holding(Priority { nodes: 0, .. }), Membership::Own) => is_foreign = false,
            (Message::Holding(other), Membership::Own) => (self.holders_nodes, is_foreign) = (other.nodes, false),
            (Message::Holding(_), Membership::Foreign) => is_foreign = true,
            _ => {}
        }
        match message {
            Message::Holding(_) if membership != Membership::Foreign => {
                self.last_holder = LastHolder::Peer(sender, extension.aliases);
            }
            _ if is_from_holder && !self.last_holder.is_peer_with(sender) => self.last_holder = LastHolder::Other,
            _ => {}
        }
        let is_outranked = match (message, membership) {
            // The rival ignores the priority of a node without an identity.
            (Message::Holding(_), _) if cluster.is_known() && !own.cluster.is_known() => true,
            (Message::Request(other) | Message::Holding(other), Membership::Own) => other > own.stated(),
            (Message::Holding(_), Membership::Foreign) => cluster < own.cluster,
            _ => false,
        };
        let Some(holding) = &mut self.holding else {
            let is_ignored = message == Message::Announcement && own.rank == 0;
            let ignored = if is_ignored { self.waiting.ignored.saturating_add(1) } else { 0 };
            let (offered, is_offer) = (self.waiting.offered, extension.is_leaving && !is_foreign);
            match message {
                _ if is_from_holder => {
                    let offered =
                        if message == Message::Announcement { offered } else { is_offer.then(|| offered.unwrap_or(0)) };
                    self.waiting = Waiting { quiet: Some(0), ignored, is_foreign, offered, ..Waiting::default() };
                }
                Message::Released => self.waiting = Waiting { offered, ..Waiting::default() },
                // Of two that accept an offer, the better one goes on.
                Message::Request(other) if self.is_successor(own) && other.score < own.priority.score => {}
                // The first in rank is alive, and takes the address if it is free.
                Message::Request(_) if own.rank > 0 || own.is_leaving => {
                    self.waiting.offered = offered.map(|_| 0);
                    self.restart_probing();
                }
                _ => {}
            }
            return;
        };
        holding.must_release |= is_outranked;
        if is_from_holder {
            let earlier = holding.conflict.filter(|_| message == Message::Announcement);
            let anonymous = earlier.map_or(0, |conflict| conflict.anonymous);
            holding.must_release |= anonymous >= RIVAL_TICKS;
            holding.conflict = Some(Conflict { quiet: 0, anonymous });
        }
    }

    /// Pass on all that was heard before. Afterwards, make the kernel follow [`Election::is_holding`] and send the message.
    ///
    /// `has_heard` is whether another node was ever heard on the link. If it passes no ARP between nodes, none may stand in.
    pub(crate) fn tick(&mut self, own: Standing, has_heard: bool) -> Option<Message> {
        if self.holding.is_none() && (!self.has_waited_enough(self.turn(own)) || self.needs_confirmation(own)) {
            return self.probe(own, has_heard);
        }
        let taken = Holding { is_stand_in: true, announcements: ANNOUNCEMENTS, ..Holding::default() };
        let holding = self.holding.get_or_insert(taken);
        self.waiting = Waiting::default();
        holding.age = holding.age.saturating_add(1);
        holding.is_stand_in &= own.rank > 0;
        if holding.must_release || own.rank > 0 && !holding.is_stand_in {
            // The winner counts as the holder, or a node that is first only in its stale cache would take the address back.
            self.waiting.quiet = holding.must_release.then_some(0);
            self.holding = None;
            return Some(Message::Released);
        }
        if let Some(conflict) = &mut holding.conflict {
            (conflict.quiet, conflict.anonymous) = (conflict.quiet + 1, conflict.anonymous + 1);
            if conflict.quiet <= SETTLED_TICKS {
                return Some(Message::Holding(own.stated()));
            }
            // Clients may have learned the rival's hardware address.
            (holding.conflict, holding.announcements, holding.ticks) = (None, ANNOUNCEMENTS, 0);
        }
        self.holders_nodes = 0;
        holding.ticks = (holding.ticks + 1) % HEARTBEAT_TICKS;
        match holding.ticks {
            1 => Some(Message::Holding(own.stated())),
            // Only after a probe that no rival has answered.
            2 if holding.announcements > 0 => {
                holding.announcements -= 1;
                Some(Message::Announcement)
            }
            _ => None,
        }
    }

    /// The rank, unless this node is leaving or its cache is behind. It would then forward to old endpoints, and may itself be no
    /// longer ready. Another cluster's address is taken only after all turns of that cluster's nodes.
    fn usual_turn(&self, own: Standing) -> usize {
        let is_late = own.is_leaving || own.priority.nodes < self.holders_nodes;
        own.rank + WATCHERS * if self.waiting.is_foreign { 2 } else { usize::from(is_late) }
    }

    /// Whether the nodes with earlier turns have left an offer to this one.
    fn is_successor(&self, own: Standing) -> bool {
        !own.is_leaving
            && self.waiting.offered.is_some_and(|ticks| ticks >= MISSES_PER_RANK * self.usual_turn(own) as u32)
    }

    fn turn(&self, own: Standing) -> usize {
        if self.is_successor(own) { 0 } else { self.usual_turn(own) }
    }

    fn has_waited_enough(&self, turn: usize) -> bool {
        let is_free = turn == 0 && self.waiting.quiet.is_none();
        self.waiting.missed >= if is_free { MISSES_IF_FREE } else { MISSES + MISSES_PER_RANK * turn as u32 }
    }

    fn probe(&mut self, own: Standing, has_heard: bool) -> Option<Message> {
        let is_first = self.turn(own) == 0;
        // A request makes the others wait, and the confirmation may never come.
        let is_request = is_first && !self.needs_confirmation(own);
        let only_lacks_confirmation = self.has_waited_enough(self.turn(own));
        let Waiting { quiet, missed, offered, .. } = &mut self.waiting;
        [*quiet, *offered] = [*quiet, *offered].map(|count| count.map(|ticks| ticks.saturating_add(1)));
        if own.rank >= WATCHERS || quiet.is_some_and(|ticks| ticks <= QUIET_TICKS[usize::from(!is_first)]) {
            return None;
        }
        if is_first || own.rank == 0 || has_heard {
            *missed = missed.saturating_add(1);
        } else {
            // It only looks for another node, at the pace of heartbeats.
            *quiet = Some(0);
        }
        if only_lacks_confirmation && !missed.is_multiple_of(HEARTBEAT_TICKS) {
            return None;
        }
        Some(if is_request { Message::Request(own.stated()) } else { Message::Probe(own.stated()) })
    }
}
