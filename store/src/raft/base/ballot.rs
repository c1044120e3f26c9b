//! The debug lines that explain an election: each request for a vote, at the candidate and at the voter, with the reason for a no.

use std::fmt::Display;

use super::consensus::MemberId;
use super::types::{VoteRequest, VoteResponse};

/// One candidate's request to one voter.
pub(crate) struct Ballot<'a> {
    /// `pre-vote` or `vote`.
    pub(crate) round: &'static str,
    pub(crate) voter: u64,
    pub(crate) request: &'a VoteRequest,
}

impl Ballot<'_> {
    pub(crate) fn log(&self, response: Result<&VoteResponse, &dyn Display>) {
        let (round, voter, asked) = (self.round, MemberId(self.voter), &self.request.vote.leader_id);
        let (candidate, term) = (MemberId(asked.voted_for), asked.term);
        match response {
            Ok(response) if response.vote_granted => {
                tracing::debug!(target: "raft", round, %candidate, %voter, term, "vote granted");
            }
            Ok(response) => tracing::debug!(
                target: "raft",
                round,
                %candidate,
                %voter,
                term,
                voter_term = response.vote.leader_id.term,
                reason = reason_for_rejection(self.request, response),
                "vote rejected"
            ),
            Err(error) => tracing::debug!(target: "raft", round, %candidate, %voter, term, %error, "vote not received"),
        }
    }
}

/// A response carries no reason, but the voter's state implies one.
fn reason_for_rejection(request: &VoteRequest, response: &VoteResponse) -> &'static str {
    let (asked, held) = (&request.vote.leader_id, &response.vote.leader_id);
    if request.last_log_id < response.last_log_id {
        "the candidate's log is behind the voter's"
    } else if asked.term < held.term {
        "the voter is in a later term"
    } else if asked.term == held.term && asked.voted_for != held.voted_for {
        "the voter has chosen another member in this term"
    } else if response.vote.committed {
        "the voter has heard from its leader within the election timeout"
    } else {
        "the voter waits for an election that is under way"
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::base::types::Vote;
    use crate::raft::storage::log_store::from_log;
    use crate::storage::log;

    #[test]
    fn a_rejection_gets_the_reason_that_the_voters_state_implies() {
        let last = |index| Some(from_log(log::LogId { term: 4, index }));
        let request = VoteRequest::new(Vote::new(5, 1), last(10));
        for (vote, index, expected) in [
            (Vote::new_committed(4, 2), 11, "log is behind"),
            (Vote::new(6, 2), 10, "later term"),
            (Vote::new(5, 2), 9, "another member"),
            (Vote::new_committed(4, 2), 10, "heard from its leader"),
            (Vote::new(4, 2), 10, "under way"),
        ] {
            let reason = reason_for_rejection(&request, &VoteResponse::new(vote, last(index), false));
            assert!(reason.contains(expected), "{vote}: {reason}");
        }
    }
}
