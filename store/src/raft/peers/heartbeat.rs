//! Heartbeats whose round trip is longer than the heartbeat interval.
//!
//! openraft sends a heartbeat only after the last one has ended, so two round trips would have to fit in the leader's lease. Here
//! a heartbeat ends within the interval, while its call goes on until its own deadline. A later heartbeat that has no response in
//! time returns that one. openraft then overestimates its leader lease by a round trip and up to two intervals. Reads do not use it.
//!
//! A leader whose lease has ended is quiet for a while, and then sees no response. So the last heartbeat before that waits longer:
//! if the link has only become slow, the first late response renews the lease before the followers campaign.

use std::future::Future;
use std::time::Duration;

use fairlead_task::SpawnBoxed as _;
use openraft::errors::RPCError;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::network::unreachable;
use crate::raft::base::types::{AppendError, AppendResult, TypeConfig};

type Response = Result<AppendResult, RPCError<TypeConfig>>;

/// Calls in flight to one follower. Beyond that, a heartbeat only waits for an earlier response.
const CALLS_MAX: usize = 64;
/// Heartbeat intervals after which a response that was not returned is no sign of life.
const FRESH_INTERVALS: u32 = 2;

/// The heartbeats of one leader in one term to one follower.
#[derive(Default)]
pub(super) struct Heartbeats {
    sequence: u64,
    /// The last heartbeat has waited in vain, so the next one was queued before the leader fell quiet.
    is_next_stale: bool,
    /// Each yields its sequence number, when it ended, and its response.
    calls: JoinSet<(u64, Instant, Response)>,
}

impl Heartbeats {
    /// Starts `call` and returns its response, or after half of `interval` a recent response to an earlier call.
    /// Without either, it waits for `interval`, or for `last_chance` if that is given.
    ///
    /// # Cancel safety
    /// The call goes on.
    pub(super) async fn send(
        &mut self,
        interval: Duration,
        last_chance: Option<Duration>,
        call: impl Future<Output = Response> + Send + 'static,
    ) -> Response {
        if std::mem::take(&mut self.is_next_stale) {
            return Err(unreachable("the leader's lease has ended"));
        }
        self.sequence += 1;
        let (sequence, began) = (self.sequence, Instant::now());
        if self.calls.len() < CALLS_MAX {
            self.calls.spawn_boxed(async move {
                let response = call.await;
                (sequence, Instant::now(), response)
            });
        }
        let mut earlier = None;
        loop {
            tokio::select! {
                biased;
                Some(ended) = self.calls.join_next() => match ended.map_err(unreachable)? {
                    (own, _, response) if own == sequence => return response,
                    (_, _, Ok(higher @ Err(AppendError::HigherVote(_)))) => return Ok(higher),
                    (_, at, Ok(success @ Ok(_))) if began < at + FRESH_INTERVALS * interval => {
                        earlier = Some(success);
                    }
                    // A conflict refers to the log id of its own request.
                    _ => {}
                },
                () = sleep_until(began + interval / 2), if earlier.is_some() => break,
                () = sleep_until(began + last_chance.unwrap_or(interval * 9 / 10)) => break,
            }
        }
        self.is_next_stale = last_chance.is_some() && earlier.is_none();
        earlier.ok_or_else(|| unreachable("no response to a heartbeat"))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{sleep, timeout};

    use super::*;

    const INTERVAL: Duration = Duration::from_millis(100);

    /// Sends a heartbeat as openraft does and waits out its interval. Returns whether it counted.
    async fn beat(heartbeats: &mut Heartbeats, round_trip: Duration) -> bool {
        let next = Instant::now() + INTERVAL;
        let call = async move {
            sleep(round_trip).await;
            Ok(Ok(None))
        };
        let response =
            timeout(INTERVAL, heartbeats.send(INTERVAL, None, call)).await.expect("the next one is not delayed");
        sleep_until(next).await;
        matches!(response, Ok(Ok(_)))
    }

    #[tokio::test(start_paused = true)]
    async fn heartbeats_count_after_one_long_round_trip_and_stop_when_the_responses_do() {
        let mut heartbeats = Heartbeats::default();
        let mut counted = Vec::new();
        for millis in [320, 320, 320, 320, 320, 9_000, 9_000, 9_000, 9_000] {
            counted.push(beat(&mut heartbeats, Duration::from_millis(millis)).await);
        }
        assert_eq!(counted, [false, false, false, true, true, true, true, true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_old_response_does_not_count() {
        let mut heartbeats = Heartbeats::default();
        assert!(!beat(&mut heartbeats, 2 * INTERVAL).await);
        sleep(10 * INTERVAL).await;
        assert!(!beat(&mut heartbeats, 90 * INTERVAL).await);
    }
}
