//! Replaces a connection that only fails or hangs, once a new one has proved better.
//!
//! The address may be a load balancer's, which leads a new connection to another member, or the network may have forgotten the old
//! one. Both get the same linearizable read at the same time, so a slow member keeps its connection. No request takes part.

use std::time::Duration;

use fairlead_stall::Stall;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::{Channel, probe};

/// How long a connection is suspect before another is tried, and the time between such trials.
pub(super) const INTERVAL: Duration = Duration::from_secs(2);
/// A balancer may lead one new connection after another to the same server, so this many are tried before they become rarer.
const QUICK_TRIALS: u32 = 8;
/// Time limit of a trial. So at most six run at a time.
const TRIAL_MAX: Duration = Duration::from_secs(12);
/// The old connection has twice the time of the new one, and this much more.
const MARGIN: Duration = Duration::from_millis(500);

enum Verdict {
    Keep,
    Replace(Channel),
}

/// Never returns. `stall` runs while the connection of `channel` is suspect, and `generation` counts its replacements.
pub(super) async fn run(name: String, channel: Channel, stall: Stall, generation: watch::Sender<u64>) {
    let mut trials = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(verdict) = trials.next() => {
                let Some(verdict) = verdict else { continue };
                if let Verdict::Replace(other) = verdict {
                    tracing::info!(endpoint = name, "a new connection to the store works and the old one does not; changing over");
                    channel.adopt(&other);
                    generation.send_modify(|generation| *generation += 1);
                }
                stall.end();
                trials.clear();
            }
            () = until_due(&stall) => trials.push(trial(&name, &channel)),
        }
    }
}

async fn until_due(stall: &Stall) {
    loop {
        stall.exceeds(INTERVAL).await;
        if stall.takes_step(INTERVAL, QUICK_TRIALS) {
            return;
        }
        sleep(INTERVAL / 8).await;
    }
}

/// `None` if neither connection works.
async fn trial(name: &str, current: &Channel) -> Option<Verdict> {
    let (other, started) = (current.another()?, Instant::now());
    let is_better = async {
        let serves = probe::serves(name, &other).await;
        if serves {
            sleep(started.elapsed() + MARGIN).await;
        }
        serves
    };
    let race = async {
        tokio::select! {
            biased;
            true = probe::serves(name, current) => Some(Verdict::Keep),
            true = is_better => Some(Verdict::Replace(other.clone())),
            else => None,
        }
    };
    timeout(TRIAL_MAX, race).await.ok().flatten()
}
