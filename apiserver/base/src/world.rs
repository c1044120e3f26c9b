//! Time and chance, from outside, so that tests and simulations can repeat themselves.

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use fairlead_api::time::Instant;

/// Letters of generated names: neither vowels nor what looks like one, so that no words come out.
const ALPHABET: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";
/// Letters that are added to a prefix.
const SUFFIX_LETTERS: usize = 5;
/// Letters that a prefix keeps.
const PREFIX_LETTERS_MAX: usize = 58;

/// What an apiserver does not know by itself.
pub trait World: fmt::Debug + Send + Sync {
    /// The time.
    fn now(&self) -> Instant;

    /// Any number.
    fn random(&self) -> u128;
}

/// The process's clock and random numbers.
#[derive(Clone, Copy, Debug, Default)]
pub struct Real;

impl World for Real {
    fn now(&self) -> Instant {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Instant { seconds: i64::try_from(since.as_secs()).unwrap_or(i64::MAX), nanos: since.subsec_nanos() }
    }

    fn random(&self) -> u128 {
        rand::random()
    }
}

/// A uid: a UUID of version 4.
pub fn uid(world: &dyn World) -> String {
    let random = world.random();
    let marked = (random & !(0xf << 76) & !(0x3 << 62)) | (0x4 << 76) | (0x2 << 62);
    let hex = format!("{marked:032x}");
    format!("{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
}

/// A name that begins with a prefix. Source: apiserver `pkg/storage/names/generate.go`.
pub fn name(world: &dyn World, prefix: &str) -> String {
    let end = (0..=prefix.len().min(PREFIX_LETTERS_MAX)).rev().find(|end| prefix.is_char_boundary(*end));
    let mut name = prefix[..end.unwrap_or_default()].to_owned();
    let mut random = world.random();
    for _ in 0..SUFFIX_LETTERS {
        let letters = ALPHABET.len() as u128;
        name.push(char::from(ALPHABET[(random % letters) as usize]));
        random /= letters;
    }
    name
}

/// A world for tests.
#[cfg(any(test, feature = "testing"))]
pub mod testing {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    /// A world in which it is always the same time, and chance counts.
    #[derive(Debug, Default)]
    pub struct Still(AtomicU64);

    impl World for Still {
        fn now(&self) -> Instant {
            Instant { seconds: 1_700_000_000, nanos: 0 }
        }

        fn random(&self) -> u128 {
            self.0.fetch_add(1, Ordering::Relaxed).into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::testing::Still;
    use super::*;

    #[test]
    fn uids_are_of_version_four() {
        assert_eq!(uid(&Still::default()), "00000000-0000-4000-8000-000000000000");
        assert_ne!(uid(&Real), uid(&Real));
    }

    #[test]
    fn names_are_prefixes_with_five_letters_of_upstreams_alphabet() {
        let world = Still::default();
        assert_eq!((name(&world, "web-"), name(&world, "web-")), ("web-bbbbb".to_owned(), "web-cbbbb".to_owned()));
        assert_eq!(name(&Real, &"x".repeat(70)).len(), 63);
        assert_eq!(name(&Real, &"é".repeat(40)).len(), 63);
    }
}
