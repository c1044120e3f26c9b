//! Chance, from a handle, and waits that grow with each failure and differ from client to client.
//!
//! Promises: equal seeds give equal sequences. Does not: serve secrets; the generator is fast, not strong.

use std::sync::Arc;
use std::time::Duration;

use fairlead_sync::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

/// A generator that its clones share.
#[derive(Clone, Debug)]
pub struct Chance(Arc<Mutex<SmallRng>>);

impl Chance {
    /// The sequence of that seed.
    pub fn seeded(seed: u64) -> Chance {
        Chance(Arc::new(Mutex::new(SmallRng::seed_from_u64(seed))))
    }

    /// A number from 0 up to, not including, 1.
    pub fn fraction(&self) -> f64 {
        self.0.lock().random()
    }

    /// A duration between the two.
    pub fn between(&self, least: Duration, most: Duration) -> Duration {
        least + most.saturating_sub(least).mul_f64(self.fraction())
    }
}

impl Default for Chance {
    /// Seeded by the system.
    fn default() -> Chance {
        Chance::seeded(rand::random())
    }
}

/// Waits after failures: each longer than the one before, up to a bound, times a random factor.
#[derive(Clone, Debug)]
pub struct Backoff {
    first: Duration,
    most: Duration,
    jitter: f64,
    forgotten_after: Duration,
    next: Duration,
    last: Option<Instant>,
    /// Attempts in a row that could not connect.
    unreachable: u32,
    chance: Chance,
}

impl Backoff {
    /// The n-th wait lies between `first`·2ⁿ and twice that, and between `most` and twice that in the end. After
    /// `forgotten_after` without a failure it begins anew.
    pub fn new(first: Duration, most: Duration, forgotten_after: Duration, chance: Chance) -> Backoff {
        Backoff { first, most, jitter: 1.0, forgotten_after, next: first, last: None, unreachable: 0, chance }
    }

    /// client-go's for informers: 0.8 s to 30 s, begins anew after 2 minutes. In the end 0.22 requests a second.
    pub fn of_informers(chance: Chance) -> Backoff {
        Backoff::new(Duration::from_millis(800), Duration::from_secs(30), Duration::from_secs(120), chance)
    }

    /// How long to wait after a failure that happened now.
    pub fn failed(&mut self) -> Duration {
        let now = Instant::now();
        self.unreachable = 0;
        if self.last.replace(now).is_some_and(|last| now - last > self.forgotten_after) {
            self.next = self.first;
        }
        let wait = self.next;
        self.next = (wait * 2).min(self.most);
        wait.mul_f64(1.0 + self.jitter * self.chance.fraction())
    }

    /// How long to wait after a failure to connect. Such attempts cost the server nothing, so the wait doubles only once.
    pub(crate) fn unreachable(&mut self) -> Duration {
        self.unreachable = self.unreachable.saturating_add(1);
        (self.first * self.unreachable.min(2)).mul_f64(1.0 + self.jitter * self.chance.fraction())
    }

    /// Whether the latest failure to connect should be logged: the first of a row is, and then about one a minute.
    pub(crate) fn is_news(&self) -> bool {
        self.unreachable % 25 == 1
    }

    /// It went well: the next failure is the first again.
    pub fn succeeded(&mut self) {
        (self.next, self.unreachable) = (self.first, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn waits_double_up_to_a_bound_and_begin_anew_after_a_quiet_time() {
        let mut backoff = Backoff::of_informers(Chance::seeded(1));
        for least in [800, 1_600, 3_200, 6_400, 12_800, 25_600, 30_000, 30_000] {
            let wait = backoff.failed();
            let least = Duration::from_millis(least);
            assert!(wait >= least && wait <= 2 * least, "{wait:?} after {least:?}");
        }
        tokio::time::advance(Duration::from_secs(121)).await;
        assert!(backoff.failed() < Duration::from_secs(2));
    }

    #[test]
    fn a_seed_is_a_sequence() {
        let draw = |seed| (0..4).map(|_| Chance::seeded(seed).fraction().to_bits()).collect::<Vec<_>>();
        assert_eq!(draw(7), draw(7));
        assert_ne!(draw(7), draw(8));
    }
}
