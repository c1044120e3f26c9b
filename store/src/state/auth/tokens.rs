//! Simple tokens: 16 random letters, a dot and the log index of the login.
//!
//! The log and this table hold only the SHA-256 of the letters. The table is in memory, and each member expires its own copy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use rand::RngExt;
use rand::rngs::StdRng;
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;

use super::Login;

/// Tokens that a member holds. A further login evicts the one that was unused for the longest time.
pub(super) const TOKENS_MAX: usize = 100_000;

/// Added to a deadline when it moves, so that a busy token is not reordered by every request.
const SLACK: Duration = Duration::from_millis(250);

/// How far the clocks of two members may differ without one of them dropping the other's new tokens.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);

const LETTERS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
const SECRET_LETTERS: usize = 16;

type Digest = [u8; 32];

/// The secret part of a token.
pub(crate) struct Secret(String);

impl Secret {
    pub(super) fn generate(rng: &mut StdRng) -> Secret {
        Secret((0..SECRET_LETTERS).map(|_| char::from(LETTERS[rng.random_range(0..LETTERS.len())])).collect())
    }

    pub(super) fn digest(&self) -> Bytes {
        Bytes::copy_from_slice(&Sha256::digest(&self.0))
    }

    /// The token of the login that was applied at `index`.
    pub(crate) fn into_token(self, index: u64) -> String {
        format!("{}.{}", self.0, index + 1)
    }
}

/// The number of entries that a member must have applied to know `token`.
pub(super) fn index(token: &[u8]) -> Option<u64> {
    std::str::from_utf8(token.get(SECRET_LETTERS..)?.strip_prefix(b".")?).ok()?.parse().ok()
}

/// Seconds since 1970; 0 in a simulation, whose log must depend on its seed alone.
pub(super) fn wall_clock() -> u64 {
    if crate::base::simulated::here() {
        return 0;
    }
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

struct Token {
    user: Bytes,
    index: u64,
    deadline: Instant,
}

pub(super) struct Tokens {
    ttl: Duration,
    by_digest: BTreeMap<Digest, Token>,
    by_deadline: BTreeSet<(Instant, Digest)>,
}

impl Tokens {
    pub(super) fn new(ttl: Duration) -> Tokens {
        Tokens { ttl, by_digest: BTreeMap::new(), by_deadline: BTreeSet::new() }
    }

    pub(super) fn insert(&mut self, login: &Login, index: u64) {
        let Ok(digest) = Digest::try_from(&login.token_digest[..]) else { return };
        // Replaying the log must not bring an expired token back.
        let age = Duration::from_secs(wall_clock().saturating_sub(login.issued));
        if login.issued != 0 && age > self.ttl + CLOCK_SKEW_MAX {
            return;
        }
        let now = Instant::now();
        while let Some(&(deadline, oldest)) = self.by_deadline.first()
            && (deadline <= now || self.by_deadline.len() >= TOKENS_MAX)
        {
            self.by_deadline.pop_first();
            self.by_digest.remove(&oldest);
        }
        let deadline = now + self.ttl + SLACK;
        let token = Token { user: Bytes::copy_from_slice(&login.name), index: index + 1, deadline };
        if let Some(replaced) = self.by_digest.insert(digest, token) {
            self.by_deadline.remove(&(replaced.deadline, digest));
        }
        self.by_deadline.insert((deadline, digest));
    }

    /// The user of a valid token, whose time to live starts again.
    pub(super) fn user(&mut self, token: &[u8]) -> Option<Bytes> {
        let (index, now) = (index(token)?, Instant::now());
        let digest: Digest = Sha256::digest(&token[..SECRET_LETTERS]).into();
        let known = self.by_digest.get_mut(&digest).filter(|known| known.index == index && now < known.deadline)?;
        if known.deadline < now + self.ttl {
            self.by_deadline.remove(&(known.deadline, digest));
            known.deadline = now + self.ttl + SLACK;
            self.by_deadline.insert((known.deadline, digest));
        }
        Some(known.user.clone())
    }

    pub(super) fn remove_user(&mut self, name: &[u8]) {
        self.by_digest.retain(|digest, token| {
            let keep = token.user != name;
            if !keep {
                self.by_deadline.remove(&(token.deadline, *digest));
            }
            keep
        });
    }

    pub(super) fn clear(&mut self) {
        *self = Tokens::new(self.ttl);
    }
}
