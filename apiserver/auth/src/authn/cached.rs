//! Caches the results of a token authenticator, for `--authentication-token-webhook-cache-ttl`.
//!
//! Errors are not cached. Accepted and unknown tokens are cached apart, so a flood of unknown ones evicts no accepted one.
//! Source: apiserver `pkg/authentication/token/cache/cached_token_authenticator.go`.

use std::time::Duration;

use async_trait::async_trait;

use super::{Known, Refused, Tokens};
use crate::expiring::{Expiring, Key};

/// Entries in each of the two caches.
const ENTRIES_MAX: usize = 32_768;

/// A token authenticator behind a cache.
#[derive(Debug)]
pub struct Cached<T> {
    tokens: T,
    accepted: Expiring<Known>,
    accepted_ttl: Duration,
    unknown: Expiring<()>,
    unknown_ttl: Duration,
}

impl<T> Cached<T> {
    /// Caches tokens that `tokens` accepts for `accepted_ttl`, and those it does not know for `unknown_ttl`.
    pub fn new(tokens: T, accepted_ttl: Duration, unknown_ttl: Duration) -> Cached<T> {
        let (accepted, unknown) = (Expiring::new(ENTRIES_MAX), Expiring::new(ENTRIES_MAX));
        Cached { tokens, accepted, accepted_ttl, unknown, unknown_ttl }
    }
}

#[async_trait]
impl<T: Tokens> Tokens for Cached<T> {
    async fn know(&self, token: &str, audiences: &[String]) -> Result<Option<Known>, Refused> {
        let key = Key::of([token].into_iter().chain(audiences.iter().map(String::as_str)));
        if let Some(known) = self.accepted.get(&key) {
            return Ok(Some(known));
        }
        if self.unknown.get(&key).is_some() {
            return Ok(None);
        }
        let known = self.tokens.know(token, audiences).await?;
        match &known {
            Some(known) => self.accepted.put(key, known.clone(), self.accepted_ttl),
            None if self.unknown_ttl.is_zero() => {}
            None => self.unknown.put(key, (), self.unknown_ttl),
        }
        Ok(known)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use fairlead_api::user::User;

    use super::*;

    #[derive(Debug, Default)]
    struct Counting(AtomicUsize);

    #[async_trait]
    impl Tokens for Counting {
        async fn know(&self, token: &str, audiences: &[String]) -> Result<Option<Known>, Refused> {
            self.0.fetch_add(1, Ordering::Relaxed);
            match token {
                "good" => Ok(Some(Known::of(User::default(), audiences.to_vec()))),
                "unknown" => Ok(None),
                _ => Err(Refused::because("the webhook is down")),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn results_are_cached_for_the_ttl_and_errors_are_not() {
        let (ttl, second) = (Duration::from_secs(120), Duration::from_secs(1));
        let cached = Cached::new(Counting::default(), ttl, ttl);
        let calls = async |token: &str, audience: &str| {
            let before = cached.tokens.0.load(Ordering::Relaxed);
            let result = cached.know(token, &[audience.to_owned()]).await;
            assert_eq!(matches!(result, Ok(Some(_))), token == "good");
            cached.tokens.0.load(Ordering::Relaxed) - before
        };
        for (pause, expected) in [(Duration::ZERO, [1, 1, 1]), (ttl - second, [0, 0, 1]), (second, [1, 1, 1])] {
            tokio::time::advance(pause).await;
            assert_eq!([calls("good", "a").await, calls("unknown", "a").await, calls("error", "a").await], expected);
        }
        assert_eq!(calls("good", "another audience").await, 1);
    }
}
