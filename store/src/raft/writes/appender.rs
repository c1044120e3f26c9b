//! The leader's side of a proposal: checks a batch and appends it, in order and at most once in a term.
//!
//! One process leads a term from its start to its end, so what it remembers of that term is complete.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures::FutureExt as _;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use tokio::sync::oneshot;

use super::Writes;
use super::proposer::LARGEST_ENTRY_BYTES;
use super::rules;
use super::sequence::{Log, Sequence, Write};
use crate::raft::base::types::{Payload, log_id};
use crate::raft::peers::Forwarded;
use crate::raft::peers::{Binding, NotProposed};
use crate::state::apply::entry;
use crate::state::command::{BatchId, decode_header};

/// Member processes that are remembered in one term. Further ones are served without a binding.
const PROPOSERS_MAX: usize = 4096;

pub(super) type Outcome = Result<Forwarded, NotProposed>;

/// The batches of each member process in the last term that this member led.
#[derive(Default)]
pub(super) struct Appended(Mutex<Table>);

#[derive(Default)]
struct Table {
    term: u64,
    /// By member and boot.
    sequences: HashMap<(u64, u64), Arc<Sequence>>,
}

#[derive(Debug, PartialEq, Eq)]
enum NoSequence {
    StaleTerm,
    TableFull,
}

impl Appended {
    /// The sequence that batch `id` belongs to in `term`.
    fn sequence(&self, term: u64, id: BatchId) -> Result<Arc<Sequence>, NoSequence> {
        let mut table = self.0.lock().expect("no holder panics");
        if term < table.term {
            return Err(NoSequence::StaleTerm);
        }
        if term > table.term {
            *table = Table { term, ..Table::default() };
        }
        let proposer = (id.member, id.boot);
        if table.sequences.len() >= PROPOSERS_MAX && !table.sequences.contains_key(&proposer) {
            return Err(NoSequence::TableFull);
        }
        Ok(Arc::clone(table.sequences.entry(proposer).or_default()))
    }
}

/// Appends a batch if this member leads the term and has not appended it yet. The outcome is that of the one append.
pub(crate) async fn append_once(writes: &Writes, Binding { term, after }: Binding, entry: Bytes) -> Outcome {
    if !check(writes, &entry).await? {
        return Ok(Forwarded::NotAppended);
    }
    let position = writes.replica.observed.position();
    let term = rules::term_to_append_in(term, position.term);
    if (position.term, position.leader) != (term, Some(writes.replica.me)) {
        return Ok(Forwarded::NotAppended);
    }
    let (id, _) = decode_header(&mut entry.clone()).map_err(|error| NotProposed::Invalid(error.to_string()))?;
    let call = Call { writes, term: Some(term), entry };
    match writes.appended.sequence(term, id) {
        Ok(sequence) => sequence.append(&call, id.batch, after, writes.replica.timing.heartbeat).await,
        Err(NoSequence::StaleTerm) => Ok(Forwarded::NotAppended),
        Err(NoSequence::TableFull) => Err(NotProposed::Unsupported),
    }
}

/// Appends a batch in whichever term this member leads.
pub(crate) async fn append(writes: &Writes, entry: Bytes) -> Outcome {
    if !check(writes, &entry).await? {
        return Ok(Forwarded::NotAppended);
    }
    append_unchecked(writes, entry).await
}

/// Appends an entry as the leader, whatever cluster version it needs.
pub(crate) async fn append_unchecked(writes: &Writes, entry: Bytes) -> Outcome {
    // openraft logs a warning if the receiver of the commit is gone.
    let Write { committed: _committed, outcome } = Call { writes, term: None, entry }.write().await?;
    outcome.await
}

/// Fails unless every member can receive and apply the entry. `false`: this member cannot tell, because it does not lead.
async fn check(writes: &Writes, entry: &Bytes) -> Result<bool, NotProposed> {
    writes.found_at_current_version().await;
    let validate = || entry::validate(entry.clone(), writes.replica.cluster_version(), LARGEST_ENTRY_BYTES);
    let mut validated = validate();
    if matches!(validated, Err(entry::Invalid::NeedsVersion { .. })) {
        // The sender may have applied the raise of the cluster version before this member.
        if !Box::pin(writes.reads.lead_barrier()).await {
            return Ok(false);
        }
        validated = validate();
    }
    validated.map(|()| true).map_err(|error| {
        tracing::warn!(target: "raft", %error, "rejected a proposal");
        NotProposed::Invalid(error.to_string())
    })
}

/// An entry on its way to openraft.
struct Call<'a> {
    writes: &'a Writes,
    term: Option<u64>,
    entry: Bytes,
}

impl Log for Call<'_> {
    async fn write(&self) -> Result<Write, NotProposed> {
        let _permit = self.writes.leadership.permit_append().await;
        let (responder, committed, complete) = ProgressResponder::new();
        let mut request =
            self.writes.replica.raft.write(Payload(self.writes.replica.stamped(&self.entry))).responder(responder);
        if let Some(term) = self.term {
            request = request.with_leader(*log_id(term, 0).committed_leader_id());
        }
        request.await.map_err(|_| NotProposed::Dead)?;
        let outcome = async move {
            Ok(match complete.await {
                Ok(Ok(written)) => Forwarded::Committed(written.log_id.index()),
                Ok(Err(ClientWriteError::ForwardToLeader(_))) => Forwarded::NotAppended,
                Ok(Err(_)) | Err(_) => Forwarded::Unknown,
            })
        };
        Ok(Write { committed, outcome: outcome.boxed().shared() })
    }

    async fn barrier(&self) -> Result<(), NotProposed> {
        // openraft handles its requests in order.
        let (reach, reached) = oneshot::channel();
        self.writes.replica.raft.external_request(move |_| _ = reach.send(())).await.map_err(|_| NotProposed::Dead)?;
        reached.await.map_err(|_| NotProposed::Dead)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sequence(appended: &Appended, term: u64, boot: u64) -> Result<Arc<Sequence>, NoSequence> {
        appended.sequence(term, BatchId { member: 1, boot, batch: 1 })
    }

    #[test]
    fn each_process_has_one_sequence_in_a_term() {
        let appended = Appended::default();
        let first = sequence(&appended, 2, 7).unwrap();
        for (case, term, boot, is_same) in [
            ("from another process", 2, 8, Ok(false)),
            ("repeated", 2, 7, Ok(true)),
            ("in a later term", 3, 7, Ok(false)),
            ("in an earlier term", 2, 7, Err(NoSequence::StaleTerm)),
        ] {
            assert_eq!(sequence(&appended, term, boot).map(|it| Arc::ptr_eq(&it, &first)), is_same, "{case}");
        }
    }

    #[test]
    fn a_full_table_forgets_nothing() {
        let appended = Appended::default();
        let all: Vec<_> = (0..PROPOSERS_MAX as u64).map(|boot| sequence(&appended, 1, boot).unwrap()).collect();
        assert_eq!(sequence(&appended, 1, u64::MAX).err(), Some(NoSequence::TableFull));
        assert!(Arc::ptr_eq(&sequence(&appended, 1, 0).unwrap(), &all[0]));
    }
}
