//! The leader's side of a proposal: checks a batch and appends it, at most once in a term.
//!
//! One process leads a term from its start to its end, so what it remembers of that term is complete.

use std::collections::HashMap;
use std::sync::Mutex;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use openraft::Raft;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;

use super::network::Forwarded;
use super::node::Node;
use super::proposer::LARGEST_ENTRY_BYTES;
use super::state_machine::StateMachine;
use super::types::{Payload, TypeConfig, log_id};
use crate::apply::{BatchId, decode_header, entry};
use crate::planted::{self, NamedBug};

/// Member processes that are remembered in one term. Further ones are served without a binding.
const PROPOSERS_MAX: usize = 4096;

/// Why an entry was not handed to openraft.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NotProposed {
    /// openraft's core has ended.
    Dead,
    Invalid(String),
    /// The leader cannot bind it to a term.
    Unsupported,
}

type Outcome = Result<Forwarded, NotProposed>;
/// Any call for the same batch drives it, so it survives a caller that has gone.
type Append = Shared<BoxFuture<'static, Outcome>>;

/// The last batch of each member process in the last term that this member led.
#[derive(Default)]
pub(super) struct Appended(Mutex<Table>);

#[derive(Default)]
struct Table {
    term: u64,
    /// By member and boot.
    last: HashMap<(u64, u64), (u64, Append)>,
}

impl Appended {
    /// The append of batch `id` in `term`: an earlier one, unless openraft has rejected that, or `new`.
    fn join(&self, term: u64, id: BatchId, new: Append) -> Result<Append, Outcome> {
        let mut table = self.0.lock().expect("no holder panics");
        if term < table.term {
            return Err(Ok(Forwarded::NotAppended));
        }
        if term > table.term {
            *table = Table { term, ..Table::default() };
        }
        match table.last.get(&(id.member, id.boot)) {
            // A delayed call: its sender has gone on.
            Some((batch, _)) if *batch > id.batch => return Err(Ok(Forwarded::Unknown)),
            Some((batch, earlier)) if *batch == id.batch && earlier.peek() != Some(&Ok(Forwarded::NotAppended)) => {
                return Ok(earlier.clone());
            }
            None if table.last.len() >= PROPOSERS_MAX => return Err(Err(NotProposed::Unsupported)),
            _ => {}
        }
        table.last.insert((id.member, id.boot), (id.batch, new.clone()));
        Ok(new)
    }
}

/// Appends a batch if this member leads `term` and has not appended it yet. The outcome is that of the one append.
pub(super) async fn append_once(node: &Node, term: u64, entry: Bytes) -> Outcome {
    check(node, &entry).await?;
    let position = node.observed().position();
    let term = if planted::is(NamedBug::ResendUnbound) { position.term } else { term };
    if (position.term, position.leader) != (term, Some(node.identity().member)) {
        return Ok(Forwarded::NotAppended);
    }
    let (id, _) = decode_header(&mut entry.clone()).map_err(|error| NotProposed::Invalid(error.to_string()))?;
    match node.appended.join(term, id, write(node.raft().clone(), Some(term), entry).boxed().shared()) {
        Ok(append) => append.await,
        Err(outcome) => outcome,
    }
}

/// Appends a batch in whichever term this member leads.
pub(super) async fn append(node: &Node, entry: Bytes) -> Outcome {
    check(node, &entry).await?;
    append_unchecked(node, entry).await
}

/// Appends an entry as the leader, whatever cluster version it needs.
pub(super) async fn append_unchecked(node: &Node, entry: Bytes) -> Outcome {
    write(node.raft().clone(), None, entry).await
}

/// Whether every member can receive and apply the entry.
async fn check(node: &Node, entry: &Bytes) -> Result<(), NotProposed> {
    node.found_at_current_version().await;
    entry::validate(entry.clone(), node.cluster_version(), LARGEST_ENTRY_BYTES).map_err(|error| {
        tracing::warn!(target: "raft", %error, "rejected a proposal");
        NotProposed::Invalid(error.to_string())
    })
}

async fn write(raft: Raft<TypeConfig, StateMachine>, term: Option<u64>, entry: Bytes) -> Outcome {
    let (responder, complete) = ProgressResponder::complete_only();
    let mut request = raft.write(Payload(entry)).responder(responder);
    if let Some(term) = term {
        request = request.with_leader(*log_id(term, 0).committed_leader_id());
    }
    request.await.map_err(|_| NotProposed::Dead)?;
    Ok(match complete.await {
        Ok(Ok(written)) => Forwarded::Committed(written.log_id.index()),
        Ok(Err(ClientWriteError::ForwardToLeader(_))) => Forwarded::NotAppended,
        Ok(Err(_)) | Err(_) => Forwarded::Unknown,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The outcome of a call that, if it is let through, ends with `outcome`.
    fn call(appended: &Appended, term: u64, (boot, batch): (u64, u64), outcome: Forwarded) -> Outcome {
        let new = std::future::ready(Ok(outcome)).boxed().shared();
        match appended.join(term, BatchId { member: 1, boot, batch }, new) {
            Ok(append) => append.now_or_never().expect("it is ready"),
            Err(outcome) => outcome,
        }
    }

    #[test]
    fn a_batch_is_appended_once_in_a_term() {
        use Forwarded::{Committed, NotAppended, Unknown};
        let appended = Appended::default();
        for (case, term, id, new, expected) in [
            ("rejected by openraft", 2, (7, 1), NotAppended, NotAppended),
            ("tried again", 2, (7, 1), Committed(10), Committed(10)),
            ("repeated", 2, (7, 1), Committed(11), Committed(10)),
            ("from another process", 2, (8, 1), Committed(12), Committed(12)),
            ("repeated after that", 2, (7, 1), Committed(13), Committed(10)),
            ("the next batch", 2, (7, 2), Committed(14), Committed(14)),
            ("delayed", 2, (7, 1), Committed(15), Unknown),
            ("in a later term", 3, (7, 2), Committed(16), Committed(16)),
            ("in an earlier term", 2, (7, 3), Committed(17), NotAppended),
        ] {
            assert_eq!(call(&appended, term, id, new), Ok(expected), "{case}");
        }
    }

    #[test]
    fn a_full_table_forgets_nothing() {
        let appended = Appended::default();
        let boots = 0..PROPOSERS_MAX as u64;
        assert!(boots.clone().all(|boot| call(&appended, 1, (boot, 1), Forwarded::Committed(boot)).is_ok()));
        assert_eq!(call(&appended, 1, (boots.end, 1), Forwarded::Unknown), Err(NotProposed::Unsupported));
        assert_eq!(call(&appended, 1, (0, 1), Forwarded::Unknown), Ok(Forwarded::Committed(0)));
    }
}
