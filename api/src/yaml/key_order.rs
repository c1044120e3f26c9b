//! The order in which kubectl prints the keys of a YAML map: `a2` before `a10`, punctuation before digits before letters.
//!
//! It is not transitive: `a2` < `a10` < `a1b` < `a2`. kubectl prints such keys in an order that varies; ours depends on the keys only.
//! Deliberate differences: numbers of 19 digits and more are ordered by value too, and only ASCII digits form numbers.

/// Sorts entries by key. This is a merge sort because the standard library's sorts may panic on an order that is not total.
pub(super) fn sorted<K: AsRef<str>, V>(mut entries: Vec<(K, V)>) -> Vec<(K, V)> {
    if entries.is_sorted_by(|(a, _), (b, _)| precedes(a.as_ref(), b.as_ref())) {
        return entries;
    }
    let mut merged = Vec::with_capacity(entries.len());
    let mut right = sorted(entries.split_off(entries.len() / 2)).into_iter().peekable();
    for entry in sorted(entries) {
        merged.extend(std::iter::from_fn(|| right.next_if(|(key, _)| precedes(key.as_ref(), entry.0.as_ref()))));
        merged.push(entry);
    }
    merged.extend(right);
    merged
}

fn precedes(a: &str, b: &str) -> bool {
    let shared = a.chars().zip(b.chars()).take_while(|(a, b)| a == b).map(|(same, _)| same.len_utf8()).sum();
    Rank::at(a, shared) < Rank::at(b, shared)
}

/// What a key has at the first position where it differs from another, in ascending order.
#[derive(PartialEq, PartialOrd)]
enum Rank<'a> {
    End,
    /// A digit or punctuation, ranked by the whole number that reaches this position. That number may have no digits.
    Other {
        magnitude: usize,
        value: &'a str,
        digits: usize,
        character: char,
    },
    Letter(char),
}

impl Rank<'_> {
    fn at(key: &str, position: usize) -> Rank<'_> {
        let (before, rest) = key.split_at(position);
        match rest.chars().next() {
            None => Rank::End,
            Some(letter) if letter.is_alphabetic() => Rank::Letter(letter),
            Some(character) => {
                let is_digit = |each: char| each.is_ascii_digit();
                let number =
                    &key[before.trim_end_matches(is_digit).len()..key.len() - rest.trim_start_matches(is_digit).len()];
                let value = number.trim_start_matches('0');
                Rank::Other { magnitude: value.len(), value, digits: number.len(), character }
            }
        }
    }
}
