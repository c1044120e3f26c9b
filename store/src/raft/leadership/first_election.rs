//! `--initial-election-tick-advance`: a restarted voter does not wait a whole election timeout for a leader that may not exist.

use super::Leadership;

/// Asks for pre-votes every few heartbeats, until a leader is heard, an election begins or the ordinary timer is due. A
/// pre-vote is never granted against a live leader, so this disturbs no cluster that has one.
pub(crate) async fn advance(leadership: &Leadership) {
    let (me, timing) = (leadership.replica.me, leadership.replica.timing);
    let roster = leadership.replica.tables.members.roster();
    let mut voters = roster.seats.iter().filter(|(_, seat)| !seat.learner);
    let Some(rank) = voters.position(|(id, _)| *id == me) else { return };
    // Voters that start together take turns.
    let pause = timing.heartbeat * (2 + u32::try_from(rank).unwrap_or(0));
    let term = leadership.replica.observed.position().term;
    let campaigning = async {
        loop {
            tokio::time::sleep(pause).await;
            let settled = leadership.heard.ever() || leadership.replica.observed.position().term != term;
            if settled || leadership.replica.raft.trigger().elect(true).await.is_err() {
                return;
            }
        }
    };
    tokio::time::timeout(timing.election * 4 / 10, campaigning).await.ok();
}
