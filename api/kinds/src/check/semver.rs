//! Semantic versions.
//!
//! Source: semver.org 2.0.0.

use std::cmp::Ordering;
use std::fmt;

use fairlead_api::text::quote;

/// A semantic version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Semver {
    /// Major, minor, patch.
    pub numbers: [u64; 3],
    pub(crate) before: Vec<String>,
    build: String,
}

impl Semver {
    /// Reads a version, or says what is wrong in the words of upstream's library.
    pub fn parse(text: &str) -> Result<Semver, String> {
        let (rest, build) = text.split_once('+').unwrap_or((text, ""));
        let (core, before) = rest.split_once('-').map_or((rest, None), |(core, before)| (core, Some(before)));
        let parts: Vec<&str> = core.split('.').collect();
        let [major, minor, patch] = parts[..] else { return Err("No Major.Minor.Patch elements found".to_owned()) };
        let mut numbers = [0; 3];
        for (at, (number, what)) in [(major, "major"), (minor, "minor"), (patch, "patch")].into_iter().enumerate() {
            let shown = quote(number);
            if number.len() > 1 && number.starts_with('0') {
                let what = format!("{}{}", what[..1].to_uppercase(), &what[1..]);
                return Err(format!("{what} number must not contain leading zeroes {shown}"));
            }
            let is_number = !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit());
            let parsed = number.parse().ok().filter(|_| is_number);
            numbers[at] = parsed.ok_or_else(|| format!("Invalid character(s) found in {what} number {shown}"))?;
        }
        let is_word =
            |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        let has_zero =
            |word: &str| word.len() > 1 && word.starts_with('0') && word.bytes().all(|byte| byte.is_ascii_digit());
        let before: Vec<String> = before.into_iter().flat_map(|before| before.split('.')).map(str::to_owned).collect();
        if let Some(bad) = before.iter().find(|word| !is_word(word) || has_zero(word)) {
            return Err(format!("Invalid character(s) found in prerelease {}", quote(bad)));
        }
        if text.contains('+') && !build.split('.').all(is_word) {
            return Err(format!("Invalid character(s) found in build meta data {}", quote(build)));
        }
        Ok(Semver { numbers, before, build: build.to_owned() })
    }

    /// Which comes first; what is built how does not matter.
    pub fn order(&self, other: &Semver) -> Ordering {
        let words = |of: &Semver| of.before.is_empty();
        let word = |a: &String, b: &String| match (a.parse::<u64>(), b.parse::<u64>()) {
            (Ok(a), Ok(b)) => a.cmp(&b),
            (Ok(_), Err(_)) => Ordering::Less,
            (Err(_), Ok(_)) => Ordering::Greater,
            (Err(_), Err(_)) => a.cmp(b),
        };
        let pairs = self.before.iter().zip(&other.before);
        let among = pairs
            .map(|(a, b)| word(a, b))
            .find(|order| order.is_ne())
            .unwrap_or(self.before.len().cmp(&other.before.len()));
        // What is released comes after what was only to be.
        self.numbers.cmp(&other.numbers).then(words(self).cmp(&words(other))).then(among)
    }
}

impl fmt::Display for Semver {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.numbers;
        write!(to, "{major}.{minor}.{patch}")?;
        if !self.before.is_empty() {
            write!(to, "-{}", self.before.join("."))?;
        }
        if !self.build.is_empty() { write!(to, "+{}", self.build) } else { Ok(()) }
    }
}
