//! A token bucket: so many at once, so many a second.
//!
//! Promises: over any time t no more than `burst` + rate · t; those who wait are served in the order in which they came. Keeps no
//! queue: a place in line is an instant. Does not: give a token back when the one who waited goes away.
//! Source: Go `golang.org/x/time/rate`.

use std::time::Duration;

use fairlead_sync::Mutex;
use tokio::time::Instant;

/// A token bucket, full at the start.
#[derive(Debug)]
pub struct Bucket {
    /// Between two tokens.
    interval: Duration,
    /// How long an empty bucket takes to fill.
    depth: Duration,
    /// When the bucket would be full again; the tokens that are missing now are those of the time until then.
    full_at: Mutex<Option<Instant>>,
}

impl Bucket {
    /// `rate` a second, and `burst` at once. `None` without a rate: no limit.
    pub fn new(rate: f32, burst: u32) -> Option<Bucket> {
        let interval = Duration::try_from_secs_f32(1.0 / rate).ok().filter(|_| rate > 0.0)?;
        Some(Bucket::every(interval, burst))
    }

    /// One each `interval`, and `burst` at once.
    pub fn every(interval: Duration, burst: u32) -> Bucket {
        Bucket { interval, depth: interval * burst.max(1), full_at: Mutex::new(None) }
    }

    /// Takes a token and says how long to wait for it.
    pub fn reserve(&self) -> Duration {
        let now = Instant::now();
        let mut full_at = self.full_at.lock();
        let next = full_at.filter(|at| *at > now).unwrap_or(now) + self.interval;
        *full_at = Some(next);
        (next - now).saturating_sub(self.depth)
    }

    /// Takes a token if there is one at once.
    pub fn try_take(&self) -> bool {
        let now = Instant::now();
        let mut full_at = self.full_at.lock();
        let next = full_at.filter(|at| *at > now).unwrap_or(now) + self.interval;
        let there = next - now <= self.depth;
        if there {
            *full_at = Some(next);
        }
        there
    }

    /// Waits for a token.
    ///
    /// # Cancel safety
    /// The token is gone when the wait is given up.
    pub async fn take(&self) {
        let wait = self.reserve();
        if !wait.is_zero() {
            let _step = fairlead_cause::timed("client rate limit", "");
            tokio::time::sleep(wait).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_burst_goes_at_once_and_the_rest_at_the_rate() {
        let bucket = Bucket::new(5.0, 10).unwrap();
        let started = Instant::now();
        for _ in 0..10 {
            bucket.take().await;
        }
        assert_eq!(started.elapsed(), Duration::ZERO);
        for _ in 0..10 {
            bucket.take().await;
        }
        let took = started.elapsed();
        assert!(took >= Duration::from_secs(2) && took < Duration::from_millis(2_020), "{took:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn who_does_not_wait_takes_nothing() {
        let bucket = Bucket::new(1.0, 1).unwrap();
        assert!(bucket.try_take());
        assert!(!bucket.try_take());
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(bucket.try_take());
    }

    #[test]
    fn no_rate_is_no_limit() {
        assert!(Bucket::new(0.0, 10).is_none());
        assert!(Bucket::new(-1.0, 10).is_none());
    }
}
