//! The node's client and serving certificates: bootstrap, storage and rotation.

#[cfg(test)]
mod certificate_test;
pub(crate) mod client;
pub(crate) mod machine_key;
mod request;
pub(crate) mod serving;
mod store;

use std::time::Duration;

use fairlead_client::chance::{Backoff, Chance};
use fairlead_client::clock::Clock;
use fairlead_client::rest;
use tokio::sync::Notify;

use store::{Pair, Store};

/// Timers follow neither a suspension nor a step of the clock, so the time of day is read again this often.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Carries the apiserver's rejection of the client certificate to the tasks that renew certificates.
///
/// The node's own clock cannot tell whether a certificate has begun: it may be the one that is wrong.
#[derive(Debug, Default)]
pub(crate) struct Rejections {
    rejected: Notify,
    /// A rejected certificate has been replaced. The serving certificate probably has the same fault.
    replaced: Notify,
    registered: Notify,
}

impl Rejections {
    pub(crate) fn note_registration(&self) {
        self.registered.notify_waiters();
    }

    pub(crate) fn note(&self, error: &rest::Error) {
        if error.status().is_some_and(|status| status.code == 401) {
            self.rejected.notify_waiters();
        }
    }
}

fn backoff(chance: &Chance) -> Backoff {
    Backoff::new(Duration::from_millis(100), Duration::from_secs(16), Duration::from_secs(3600), chance.clone())
}

/// The part of its lifetime after which a certificate is replaced. It varies so that nodes do not all rotate at once.
fn rotation_point(chance: &Chance) -> f64 {
    0.7 + 0.2 * chance.fraction()
}

/// Also returns if a renewal has been requested.
async fn wait_for_age(store: &Store, pair: &Pair, fraction: f64, clock: Clock) {
    // Signers backdate certificates, so a short-lived one can be due at once.
    tokio::time::sleep(Duration::from_secs(1)).await;
    while !store.take_renewal_request() {
        match pair.time_until(fraction, clock.now()) {
            Duration::ZERO => return,
            left => tokio::time::sleep(left.min(CLOCK_CHECK_INTERVAL)).await,
        }
    }
}

/// Returns once the clock is before a Unix time.
async fn wait_for_clock_before(seconds: i64, clock: Clock) {
    while clock.now().seconds >= seconds {
        tokio::time::sleep(CLOCK_CHECK_INTERVAL).await;
    }
}
