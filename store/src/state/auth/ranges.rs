//! A union of key ranges, and whether it covers a requested range.

use bytes::Bytes;

/// The end of a half-open range. `Open` sorts after every key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    Before(Bytes),
    Open,
}

impl End {
    fn is_after(&self, key: &[u8]) -> bool {
        match self {
            End::Before(end) => key < &end[..],
            End::Open => true,
        }
    }
}

/// Sorted ranges that neither overlap nor touch.
#[derive(Clone, Debug, Default)]
pub(super) struct Ranges(Vec<(Bytes, End)>);

impl Ranges {
    /// The union of `(key, range_end)` pairs in etcd's notation.
    pub(super) fn union<'a>(pairs: impl Iterator<Item = (&'a Bytes, &'a Bytes)>) -> Ranges {
        let ranges = pairs.map(|(key, range_end)| match &range_end[..] {
            [] => (key.clone(), End::Before([&key[..], b"\0"].concat().into())),
            [0] => (key.clone(), End::Open),
            _ => (key.clone(), End::Before(range_end.clone())),
        });
        let mut ranges: Vec<_> = ranges.filter(|(start, end)| end.is_after(start)).collect();
        ranges.sort();
        let mut merged: Vec<(Bytes, End)> = Vec::new();
        for (start, end) in ranges {
            match merged.last_mut() {
                Some((_, last)) if *last >= End::Before(start.clone()) => *last = end.max(last.clone()),
                _ => merged.push((start, end)),
            }
        }
        Ranges(merged)
    }

    /// The first key from `key` on that is not in the union, if there is one.
    pub(super) fn first_outside(&self, key: &Bytes) -> Option<Bytes> {
        let later = self.0.partition_point(|(start, _)| start <= key);
        match self.0[..later].last() {
            Some((_, End::Open)) => None,
            Some((_, End::Before(end))) => Some(end.max(key).clone()),
            None => Some(key.clone()),
        }
    }

    /// Whether every key of the request is in the union. An empty range is covered if its start is.
    pub(super) fn covers(&self, key: &[u8], range_end: &[u8]) -> bool {
        let later = self.0.partition_point(|(start, _)| &start[..] <= key);
        let Some((_, end)) = self.0[..later].last() else { return false };
        match (end, range_end) {
            (End::Open, _) => true,
            (_, [0]) => false,
            (End::Before(end), _) => key < &end[..] && range_end <= &end[..],
        }
    }
}
