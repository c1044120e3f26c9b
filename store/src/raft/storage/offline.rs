//! What the recovery tools need of Raft's types: where a log ends, and what its entries hold.

use bytes::Bytes;
use openraft::async_runtime::watch::WatchReceiver as _;

use super::Replica;
use super::log_store::from_log;
use crate::raft::base::types::{EntryPayload, Payload, StoredMembership, term_of};
use crate::raft::base::wire;
use crate::state::member::Seats;
use crate::storage::log::{Entry, LogId};

/// The payload of a log entry.
pub(crate) enum Content {
    Blank,
    Commands(Bytes),
    /// With its record for the state.
    Membership(Seats, Bytes),
}

pub(crate) fn content(entry: &Entry) -> Result<Content, wire::Error> {
    let entry = wire::entry_from_body(from_log(entry.id), entry.payload.clone())?;
    Ok(match entry.payload {
        EntryPayload::Blank => Content::Blank,
        EntryPayload::Normal(Payload(commands)) => Content::Commands(commands),
        EntryPayload::Membership(membership) => {
            let stored = StoredMembership::new(Some(entry.log_id), membership);
            Content::Membership(wire::seats(stored.membership()), wire::encode_stored_membership(&stored))
        }
    })
}

impl Replica {
    /// The newest entry of the log, committed or not, and the voters as of that entry.
    pub(crate) fn log_end(&self) -> (Option<LogId>, Vec<u64>) {
        let last = self.raft.data_metrics().borrow_watched().last_log;
        let voters = self.raft.metrics().borrow_watched().membership_config.membership().voter_ids().collect();
        (last.map(|id| LogId { term: term_of(&id), index: id.index() }), voters)
    }
}
