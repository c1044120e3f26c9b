//! When this node takes and releases one address, by what it hears over ARP. No I/O and no clock.
//!
//! The caches rank the nodes, and the link shows whether the address is held. A node takes it only after probes that nothing has
//! answered. The holder's kernel answers them, so a holder of an earlier release, or one whose agent is stopped, keeps its address.
//!
//! - The first in rank requests the address with each probe. A holder with a lower [`Priority`] releases it.
//! - The next ones probe when the holder falls silent, and stand in for it, the later in rank the later.
//! - The holder probes too. Of two holders the lower releases the address, and so does one whose rival gives no priority.
//! - A node that has seen fewer changes of the Nodes than the holder has its turn after all others.
//! - When a Service is closed, its watchers withdraw the address. A node whose cache still has that Service then stays out.
//! - Another cluster's priorities mean nothing here. Its holder keeps the address, and its nodes have the first turns when that one
//!   dies. Of two clusters that both hold the address, the one that has held it longer keeps it.
//!
//! Probes are counted and not timed, so a pause of this process moves nothing.

use std::time::Duration;

use crate::identity::{ClusterId, Membership};

pub(crate) const TICK: Duration = Duration::from_millis(100);
/// How many nodes watch an address.
pub(crate) const WATCHERS: usize = 4;
/// Between the holder's probes, and between its announcements.
const HEARTBEAT_TICKS: u32 = 10;
const ANNOUNCEMENTS: u32 = 3;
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
/// How long an apiserver's confirmation outweighs withdrawals. One that is repeated is checked again sooner than that.
const CONFIRMED_TICKS: u32 = 100;

/// Decides between two nodes. The newer cache wins, so that a node which has lost the apiservers gives way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Priority {
    /// The highest resource version of the Nodes.
    pub(crate) nodes: u64,
    /// That of the Service, and of its slices if they matter.
    pub(crate) service: u64,
    pub(crate) score: u64,
}

/// What is sent or heard about an address. All but an announcement are probes, which the holder's kernel answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Message {
    Probe,
    Request(Priority),
    Holding(Priority),
    Released,
    /// No node may hold the address for the Service of this [`Priority::service`], or of an earlier one.
    Withdrawn(u64),
    /// An ARP packet in the address's name. It is sent as gratuitous ARP.
    Announcement,
}

/// What a probe says about its sender's cluster. Between the holders of two clusters, the higher one wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Origin {
    /// For how many ticks the cluster's nodes have held the address.
    pub(crate) tenure: u64,
    pub(crate) cluster: ClusterId,
}

/// This node's position among those that may hold the address, from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Standing {
    pub(crate) rank: usize,
    pub(crate) priority: Priority,
    pub(crate) cluster: ClusterId,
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
}

#[derive(Clone, Copy, Debug, Default)]
struct Holding {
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
    /// Whether another node was ever heard. On a link that passes no ARP between the nodes, none may stand in.
    has_heard: bool,
    /// The [`Priority::nodes`] that another holder gave last.
    holders_nodes: u64,
    /// The highest version in a [`Message::Withdrawn`].
    withdrawn: Option<u64>,
    /// The ticks that are left of [`CONFIRMED_TICKS`].
    confirmed: u32,
    /// Passes from holder to holder. It stands still during a conflict, so that both rivals compare the same two numbers.
    tenure: u64,
}

impl Election {
    /// Whether the kernel must have the address.
    pub(crate) fn is_holding(&self) -> bool {
        self.holding.is_some()
    }

    /// Whether the address is this node's turn, and a machine that takes no part in the election keeps it.
    pub(crate) fn is_blocked(&self) -> bool {
        self.waiting.ignored > IGNORED_MAX
    }

    /// Whether this node leaves the address to another cluster's holder.
    pub(crate) fn is_foreign(&self) -> bool {
        self.waiting.is_foreign
    }

    /// What this node sends with its messages.
    pub(crate) fn origin(&self, own: Standing) -> Origin {
        Origin { tenure: self.tenure, cluster: own.cluster }
    }

    /// Whether this node's cache has a Service that another node has seen closed. Without a confirmation it then stays out.
    pub(crate) fn is_withdrawn(&self, own: Standing) -> bool {
        self.withdrawn.is_some_and(|version| own.priority.service <= version)
    }

    /// An apiserver has confirmed the cached Service. So the withdrawal was not about it, or a restore has undone it.
    pub(crate) fn confirm(&mut self) {
        (self.withdrawn, self.confirmed) = (None, CONFIRMED_TICKS);
    }

    /// Follows the kernel, where an address outlives the agent, expires, or is removed by another program.
    pub(crate) fn observe(&mut self, is_held: bool) {
        if is_held != self.is_holding() {
            let adopted = Holding { is_stand_in: true, announcements: ANNOUNCEMENTS, ..Holding::default() };
            (self.holding, self.waiting) = (is_held.then_some(adopted), Waiting::default());
        }
    }

    /// A probe could not be sent, so the silence proves nothing.
    pub(crate) fn failed_to_send(&mut self) {
        self.waiting.missed = 0;
    }

    /// Takes a message of another machine.
    pub(crate) fn hear(&mut self, message: Message, origin: Origin, own: Standing) {
        let is_from_holder = matches!(message, Message::Holding(_) | Message::Announcement);
        let sender = own.cluster.classify(origin.cluster);
        self.has_heard = true;
        if sender != Membership::Own && !is_from_holder {
            return;
        }
        let mut is_foreign = self.waiting.is_foreign;
        match (message, sender) {
            (Message::Holding(other), Membership::Own) => {
                (self.holders_nodes, self.tenure, is_foreign) = (other.nodes, self.tenure.max(origin.tenure), false);
            }
            (Message::Holding(_), Membership::Foreign) if !self.is_holding() => (self.tenure, is_foreign) = (0, true),
            (Message::Withdrawn(version), _) => self.withdrawn = self.withdrawn.max(Some(version)),
            _ => {}
        }
        let is_outranked = match (message, sender) {
            // The rival ignores the priority of a node without an identity.
            (Message::Holding(_), _) if origin.cluster.is_known() && !own.cluster.is_known() => true,
            (Message::Request(other) | Message::Holding(other), Membership::Own) => other > own.priority,
            (Message::Holding(_), Membership::Foreign) => origin > self.origin(own),
            _ => false,
        };
        let Some(holding) = &mut self.holding else {
            let is_ignored = message == Message::Announcement && own.rank == 0;
            let ignored = if is_ignored { self.waiting.ignored.saturating_add(1) } else { 0 };
            match message {
                _ if is_from_holder => self.waiting = Waiting { quiet: Some(0), missed: 0, ignored, is_foreign },
                Message::Released => self.waiting = Waiting::default(),
                // The first in rank is alive, and takes the address if it is free.
                Message::Request(_) if own.rank > 0 => self.waiting.missed = 0,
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
    pub(crate) fn tick(&mut self, own: Standing) -> Option<Message> {
        self.confirmed = self.confirmed.saturating_sub(1);
        if self.is_withdrawn(own) && self.confirmed == 0 {
            self.waiting = Waiting::default();
            return self.holding.take().map(|_| Message::Released);
        }
        if self.holding.is_none() && !self.has_waited_enough(self.turn(own)) {
            return self.probe(own);
        }
        let taken = Holding { is_stand_in: true, announcements: ANNOUNCEMENTS, ..Holding::default() };
        let holding = self.holding.get_or_insert(taken);
        self.waiting = Waiting::default();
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
                return Some(Message::Holding(own.priority));
            }
            // Clients may have learned the rival's hardware address.
            (holding.conflict, holding.announcements, holding.ticks) = (None, ANNOUNCEMENTS, 0);
        }
        (self.holders_nodes, self.tenure) = (0, self.tenure.saturating_add(1));
        holding.ticks = (holding.ticks + 1) % HEARTBEAT_TICKS;
        match holding.ticks {
            1 => Some(Message::Holding(own.priority)),
            // Only after a probe that no rival has answered.
            2 if holding.announcements > 0 => {
                holding.announcements -= 1;
                Some(Message::Announcement)
            }
            _ => None,
        }
    }

    /// The rank, unless this node's cache is behind. It would forward to old endpoints, and may itself be no longer ready.
    /// Another cluster's address is taken only after all turns of that cluster's nodes.
    fn turn(&self, own: Standing) -> usize {
        let rounds = if self.waiting.is_foreign { 2 } else { usize::from(own.priority.nodes < self.holders_nodes) };
        own.rank + rounds * WATCHERS
    }

    fn has_waited_enough(&self, turn: usize) -> bool {
        let is_free = turn == 0 && self.waiting.quiet.is_none();
        self.waiting.missed >= if is_free { MISSES_IF_FREE } else { MISSES + MISSES_PER_RANK * turn as u32 }
    }

    fn probe(&mut self, own: Standing) -> Option<Message> {
        let is_first = self.turn(own) == 0;
        let Waiting { quiet, missed, .. } = &mut self.waiting;
        *quiet = quiet.map(|ticks| ticks.saturating_add(1));
        if own.rank >= WATCHERS || quiet.is_some_and(|ticks| ticks <= QUIET_TICKS[usize::from(!is_first)]) {
            return None;
        }
        if is_first || self.has_heard {
            *missed += 1;
        } else {
            // It only looks for another node, at the pace of heartbeats.
            *quiet = Some(0);
        }
        Some(if is_first { Message::Request(own.priority) } else { Message::Probe })
    }
}
