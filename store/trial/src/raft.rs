//! The rules of a Raft follower in etcd's cluster, without I/O.
//!
//! It only responds: it has no election timer, and ignores `MsgTimeoutNow`, so it never campaigns and never raises a term. It
//! acknowledges and votes by a voter's rules from the start, because a candidate can know of its promotion before it does.
//! The caller makes each step's [`Durable`] and [`Write`] durable before it sends the response.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use fairlead_etcdfile::raftpb::{ConfChange, ENTRY_CONF_CHANGE, Entry};
use fairlead_store::storage::log::LogId;
use prost::Message as _;

use crate::wire::{self, Message, Snapshot};

/// A vote request is ignored for this long after a leader's message: etcd's default election timeout.
const LEADER_LEASE: Duration = Duration::from_secs(1);
/// The context of a vote request that the leader has asked for.
const TRANSFER: &[u8] = b"CampaignTransfer";
/// [`ConfChange::kind`] of a promotion.
const ADD_VOTER: i32 = 0;

/// What must survive a restart besides the log.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Durable {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) vote: u64,
    /// Whether any message has shown that this member is, or is about to be, a voter.
    #[prost(bool, tag = "3")]
    pub(crate) is_promoted: bool,
}

/// A change of the log.
#[derive(Debug, PartialEq)]
pub(crate) enum Write {
    /// Replaces everything after `after`.
    Entries { after: LogId, entries: Vec<Entry> },
    /// Replaces the whole log by the message's snapshot.
    Snapshot(LogId),
}

/// The result of one message.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Step {
    pub(crate) write: Option<Write>,
    pub(crate) response: Option<Message>,
}

/// The leader counts on entries that the log does not have. The member must not respond again.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("etcd's leader has an acknowledgement of entry {acknowledged}, but the trial's log ends at {last}")]
pub(crate) struct LostEntries {
    acknowledged: u64,
    last: u64,
}

#[derive(Debug)]
pub(crate) struct Raft {
    id: u64,
    pub(crate) durable: Durable,
    pub(crate) committed: LogId,
    /// The terms of the entries after `committed`.
    uncommitted: VecDeque<u64>,
    /// This term's leader, and when its last message came.
    pub(crate) leader: Option<(u64, Instant)>,
    /// The highest commit index that a leader has sent.
    pub(crate) leader_commit: u64,
}

impl Raft {
    pub(crate) fn new(id: u64, durable: Durable, committed: LogId, uncommitted: VecDeque<u64>) -> Raft {
        Raft { id, durable, committed, uncommitted, leader: None, leader_commit: 0 }
    }

    pub(crate) fn last(&self) -> LogId {
        let term = self.uncommitted.back().copied().unwrap_or(self.committed.term);
        LogId { term, index: self.committed.index + self.uncommitted.len() as u64 }
    }

    /// How many entries up to `index` are not committed.
    fn offset(&self, index: u64) -> Option<usize> {
        usize::try_from(index.checked_sub(self.committed.index)?).ok()
    }

    /// `None` before the committed entry and after the last.
    fn term_at(&self, index: u64) -> Option<u64> {
        match self.offset(index)? {
            0 => Some(self.committed.term),
            offset => self.uncommitted.get(offset - 1).copied(),
        }
    }

    fn commit(&mut self, index: u64) {
        if let Some((offset, term)) = self.offset(index).zip(self.term_at(index)) {
            self.uncommitted.drain(..offset);
            self.committed = LogId { term, index };
        }
    }

    fn response(&self, to: u64, kind: i32) -> Message {
        Message { kind, to, from: self.id, term: self.durable.term, ..Message::default() }
    }

    fn acknowledgement(&self, to: u64, index: u64) -> Option<Message> {
        Some(Message { index, ..self.response(to, wire::APPEND_RESPONSE) })
    }

    /// Handles a message that [`Message::parse`] has accepted.
    pub(crate) fn step(&mut self, message: Message, now: Instant) -> Result<Step, LostEntries> {
        let from = message.from;
        if message.to != self.id || from == 0 || from == self.id || message.term == 0 {
            return Ok(Step::default());
        }
        match message.kind {
            wire::VOTE | wire::PRE_VOTE => return Ok(Step { write: None, response: self.vote(&message, now) }),
            wire::APPEND | wire::HEARTBEAT | wire::SNAPSHOT => {}
            _ => return Ok(Step::default()),
        }
        if message.term < self.durable.term {
            // The term in this response makes an outdated leader step down.
            return Ok(Step { write: None, response: self.acknowledgement(from, 0) });
        }
        self.enter(message.term);
        self.leader = Some((from, now));
        self.leader_commit = self.leader_commit.max(message.commit);
        match message.kind {
            wire::APPEND => Ok(self.append(message)),
            wire::SNAPSHOT => Ok(self.restore(&message)),
            _ if message.commit > self.last().index => {
                Err(LostEntries { acknowledged: message.commit, last: self.last().index })
            }
            _ => {
                self.commit(message.commit);
                let context = bytes::Bytes::copy_from_slice(&message.context);
                let response = Message { context, ..self.response(from, wire::HEARTBEAT_RESPONSE) };
                Ok(Step { write: None, response: Some(response) })
            }
        }
    }

    fn enter(&mut self, term: u64) {
        if term > self.durable.term {
            (self.durable.term, self.durable.vote, self.leader) = (term, 0, None);
        }
    }

    fn vote(&mut self, request: &Message, now: Instant) -> Option<Message> {
        // Only voters are asked.
        self.durable.is_promoted = true;
        let (is_pre_vote, is_later) = (request.kind == wire::PRE_VOTE, request.term > self.durable.term);
        let has_leader = self.leader.is_some_and(|(_, heard)| now.saturating_duration_since(heard) < LEADER_LEASE);
        if is_later && has_leader && request.context != TRANSFER {
            return None;
        }
        if !is_pre_vote {
            self.enter(request.term);
        }
        let is_free = self.durable.vote == request.from || (self.durable.vote == 0 && self.leader.is_none());
        let may_vote = (request.term == self.durable.term && is_free) || (is_pre_vote && is_later);
        let response =
            self.response(request.from, if is_pre_vote { wire::PRE_VOTE_RESPONSE } else { wire::VOTE_RESPONSE });
        if !may_vote || (LogId { term: request.log_term, index: request.index }) < self.last() {
            return Some(Message { reject: true, ..response });
        }
        if !is_pre_vote {
            self.durable.vote = request.from;
        }
        Some(Message { term: request.term, ..response })
    }

    fn append(&mut self, message: Message) -> Step {
        let Message { from, index, log_term, commit, mut entries, .. } = message;
        if index < self.committed.index {
            return Step { write: None, response: self.acknowledgement(from, self.committed.index) };
        }
        if self.term_at(index) != Some(log_term) {
            let reject_hint = if index > self.last().index { self.last().index } else { self.committed.index };
            let response = self.acknowledgement(from, index).map(|it| Message { reject: true, reject_hint, ..it });
            return Step { write: None, response };
        }
        let matched = index + entries.len() as u64;
        let known = entries.iter().take_while(|entry| self.term_at(entry.index) == Some(entry.term)).count();
        let after = entries
            .drain(..known)
            .next_back()
            .map_or(LogId { term: log_term, index }, |entry| LogId { term: entry.term, index: entry.index });
        let mut write = None;
        if let Some(kept) = self.offset(after.index).filter(|_| !entries.is_empty()) {
            self.uncommitted.truncate(kept);
            self.uncommitted.extend(entries.iter().map(|entry| entry.term));
            self.durable.is_promoted |= entries.iter().any(|entry| self.is_promotion(entry));
            write = Some(Write::Entries { after, entries });
        }
        self.commit(commit.min(matched));
        Step { write, response: self.acknowledgement(from, matched) }
    }

    fn is_promotion(&self, entry: &Entry) -> bool {
        entry.kind == ENTRY_CONF_CHANGE
            && ConfChange::decode(entry.data.clone()).is_ok_and(|it| it.kind == ADD_VOTER && it.member == self.id)
    }

    fn restore(&mut self, message: &Message) -> Step {
        let Ok(Snapshot { at, voters, learners, .. }) = Snapshot::parse(message.snapshot.clone()) else {
            return Step::default();
        };
        self.durable.is_promoted |= voters.contains(&self.id);
        let mut write = None;
        if self.term_at(at.index) == Some(at.term) {
            // Later entries may have been acknowledged, so they stay.
            self.commit(at.index);
        } else if at.index > self.committed.index && (voters.contains(&self.id) || learners.contains(&self.id)) {
            self.uncommitted.clear();
            self.committed = at;
            write = Some(Write::Snapshot(at));
        }
        self.leader_commit = self.leader_commit.max(self.committed.index);
        Step { write, response: self.acknowledgement(message.from, self.committed.index) }
    }
}

#[cfg(test)]
#[path = "raft_test.rs"]
mod tests;
