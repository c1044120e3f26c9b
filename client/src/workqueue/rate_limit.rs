//! When a key that failed is looked at again: later after each failure in a row, and not too many keys a second.
//!
//! Source: client-go `util/workqueue/default_rate_limiters.go`, whose figures are the defaults.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use crate::rate::Bucket;

/// The limits.
#[derive(Clone, Copy, Debug)]
pub struct RateLimit {
    /// The wait after the first failure of a key; doubled by each further one. Default 5 ms.
    pub first: Duration,
    /// The longest wait. Default 1,000 s.
    pub most: Duration,
    /// Failed keys a second, all together; 0 for no limit. Default 10.
    pub rate: f32,
    /// Failed keys at once. Default 100.
    pub burst: u32,
}

impl Default for RateLimit {
    fn default() -> RateLimit {
        RateLimit { first: Duration::from_millis(5), most: Duration::from_secs(1_000), rate: 10.0, burst: 100 }
    }
}

impl RateLimit {
    /// The defaults with a longest wait of one minute. What blocks a reconcile, such as a quota or a webhook, often goes away
    /// without an event for the key.
    pub fn for_controllers() -> RateLimit {
        RateLimit { most: Duration::from_secs(60), ..RateLimit::default() }
    }
}

/// The limits at work: remembers a key from its first failure until it is forgotten.
#[derive(Debug)]
pub(super) struct Limiter<K> {
    limit: RateLimit,
    bucket: Option<Bucket>,
    failures: HashMap<K, u32>,
}

impl<K: Hash + Eq> Limiter<K> {
    pub(super) fn new(limit: RateLimit) -> Limiter<K> {
        Limiter { limit, bucket: Bucket::new(limit.rate, limit.burst), failures: HashMap::new() }
    }

    /// The wait after another failure.
    pub(super) fn failed(&mut self, key: K) -> Duration {
        let failures = self.failures.entry(key).or_default();
        let own = self.limit.first.saturating_mul(2u32.saturating_pow(*failures)).min(self.limit.most);
        *failures = failures.saturating_add(1);
        own.max(self.bucket.as_ref().map_or(Duration::ZERO, Bucket::reserve))
    }

    pub(super) fn forget(&mut self, key: &K) {
        self.failures.remove(key);
    }

    pub(super) fn failures(&self, key: &K) -> u32 {
        self.failures.get(key).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_key_waits_longer_each_time_until_it_is_forgotten() {
        let mut limiter = Limiter::new(RateLimit::default());
        let waits: Vec<u64> = (0..20).map(|_| limiter.failed("a").as_millis() as u64).collect();
        assert_eq!(waits[..4], [5, 10, 20, 40]);
        assert_eq!(waits[18..], [1_000_000, 1_000_000]);
        limiter.forget(&"a");
        assert_eq!((limiter.failed("a").as_millis(), limiter.failures(&"a")), (5, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn all_keys_together_keep_to_a_rate() {
        let mut limiter = Limiter::new(RateLimit::default());
        let longest = (0..200).map(|key| limiter.failed(key)).max().unwrap();
        assert_eq!(longest.as_secs(), 10);
    }
}
