//! `--force-new-cluster`: a membership of this member alone, appended to its log before raft starts.
//!
//! The whole log is kept. The committed mark on a follower lags behind what clients were told, so cutting the log there could
//! drop acknowledged writes; an entry that was never committed had an unknown outcome, and may take effect. The vote is
//! written first and the entry is one record, so a crash leaves the old cluster's member or the new one.

use tokio::sync::oneshot;

use super::log_store::from_log;
use crate::base::simulated;
use crate::raft::base::error::Error;
use crate::raft::base::types::{EntryPayload, Vote};
use crate::raft::base::wire;
use crate::state::member::{Roster, Seat, Seats};
use crate::storage::log::{self, Log};

/// Bytes of entries read at once.
const READ_BYTES_MAX: usize = 1 << 20;

fn failed(error: impl ToString) -> Error {
    Error::Raft(format!("--force-new-cluster failed: {}", error.to_string()))
}

/// Makes `me` the only member. `roster` is what the state has applied; `urls` are used if no membership has this member.
/// `mark` is called before anything changes, if other voters may have committed entries that this member lacks.
pub(crate) async fn force_new_cluster(
    log: &Log,
    roster: Roster,
    me: u64,
    urls: Vec<String>,
    mark: impl FnOnce() -> std::io::Result<()>,
) -> Result<(), Error> {
    let state = log.state();
    // Without a log there is nothing to keep, and the start is an ordinary one.
    let Some(last) = state.last.or(state.purged) else { return Ok(()) };
    let reader = log.clone();
    let logged = simulated::blocking(move || newest_membership(&reader)).await.map_err(failed)??;
    let mut seats = logged.unwrap_or(roster.seats);
    let peer_urls = seats.remove(&me).map_or(urls, |seat| seat.peer_urls);
    if seats.values().any(|seat| !seat.learner) {
        mark().map_err(failed)?;
    }
    let alone = wire::membership(&Seats::from([(me, Seat { peer_urls, learner: false })])).map_err(failed)?;

    let voted = state.vote.map(wire::decode_vote).transpose().map_err(failed)?;
    let term = voted.map_or(0, |vote| vote.leader_id.term).max(last.term) + 1;
    log.save_vote(wire::encode_vote(&Vote::new_committed(term, me))).await?;
    fail::fail_point!("forceNewClusterBeforeAppend");
    let id = log::LogId { term, index: last.index + 1 };
    let (done, durable) = oneshot::channel();
    let entry = log::Entry { id, payload: wire::entry_body(&EntryPayload::Membership(alone)) };
    log.append(vec![entry], Box::new(move |result| drop(done.send(result))));
    durable.await.map_err(failed)?.map_err(failed)?;
    // So that it is applied, and the old members are rejected, before the peer port is served.
    log.save_committed(id);
    tracing::warn!(
        target: "raft",
        removed = seats.len(),
        "forcing a new cluster of this member alone"
    );
    Ok(())
}

fn newest_membership(log: &Log) -> Result<Option<Seats>, Error> {
    let state = log.state();
    let after = |id: Option<log::LogId>| id.map_or(0, |id| id.index + 1);
    let (mut next, end, mut newest) = (after(state.purged), after(state.last), None);
    while next < end {
        let entries = log.read(next, end, READ_BYTES_MAX)?;
        next = entries.last().map_or(end, |entry| entry.id.index + 1);
        for entry in entries {
            let entry = wire::entry_from_body(from_log(entry.id), entry.payload).map_err(failed)?;
            if let EntryPayload::Membership(membership) = entry.payload {
                newest = Some(wire::seats(&membership));
            }
        }
    }
    Ok(newest)
}
