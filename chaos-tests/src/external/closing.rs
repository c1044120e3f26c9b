//! The fault-free part that follows the load, so that each required guarantee has a chance to fail however short the run is.
//!
//! Each endpoint has to serve every kind of request, and the abandoned leases have to expire. On a healthy store that takes one
//! short TTL. Otherwise it goes on until the checkers' bound is exceeded. It gives no verdict: it only records.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;

use super::run::{BOUND, Context};
use super::{Probes, Subject as _};
use crate::check::FaultFreeClock;
use crate::traffic::etcd::Sweeper;

const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Added to a bound, so that a request is sent after it.
const MARGIN: Duration = Duration::from_secs(3);
/// The longest TTL that the load requests, in seconds.
const LOAD_TTL_MAX: i64 = 5;
/// etcd raises a TTL to one and a half election timeouts, which gives at most this many seconds.
const GRANTED_TTL_MAX: i64 = 75;

/// Returns at once when the run is stopped.
pub(super) async fn run(context: &Context, probes: &Probes) {
    let timer = Timer { context, probes, start: context.now() };
    context.show("sending each kind of request to each endpoint, and waiting for the abandoned leases to expire");
    context.stop.run_until_cancelled(sweep_and_wait(&timer)).await;
}

async fn sweep_and_wait(timer: &Timer<'_>) {
    let context = timer.context;
    let open = |seat| Sweeper::new(&context.recorder, seat, context.settings.load_timeout);
    let mut sweepers: Vec<_> =
        context.endpoints.iter().map(|it| open(&it.seat).expect("the seat has a channel")).collect();
    join_all(sweepers.iter_mut().map(|sweeper| sweep(sweeper, timer)).collect::<Vec<_>>()).await;
    let granted = sweepers.iter().filter_map(|it| it.abandoned_ttl).filter(|ttl| *ttl <= GRANTED_TTL_MAX);
    // After an election the checker allows the TTL twice.
    let limit = Duration::from_secs(granted.fold(LOAD_TTL_MAX, i64::max).unsigned_abs()) * 2 + BOUND;
    let since = context.now();
    while !sweepers[0].are_leases_gone().await && !timer.has_passed(since, limit) {
        sleep(RETRY_PAUSE).await;
    }
}

async fn sweep(sweeper: &mut Sweeper, timer: &Timer<'_>) {
    while !sweeper.sweep().await && !timer.has_passed(timer.start, BOUND) {
        sleep(RETRY_PAUSE).await;
    }
}

/// Measures fault-free time, because the user may still break things by hand.
struct Timer<'c> {
    context: &'c Context,
    probes: &'c Probes,
    start: Duration,
}

impl Timer<'_> {
    /// Also true once the gaps since the start add up to the recovery timeout.
    fn has_passed(&self, since: Duration, limit: Duration) -> bool {
        let nanos = |time: Duration| time.as_nanos() as u64;
        let calm =
            FaultFreeClock::new(self.probes.outages().into_iter().map(|(from, to)| (nanos(from), nanos(to))).collect());
        let now = self.context.now();
        let calm_since = |since| Duration::from_nanos(calm.between(nanos(since), nanos(now)));
        calm_since(since) > limit + MARGIN
            || now - self.start > calm_since(self.start) + self.context.settings.schedule.recovery_timeout
    }
}
