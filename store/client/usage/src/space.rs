//! Adds up live keys by prefix, with ranges that etcd serves too.
//!
//! The store may be struggling already, so the scan is a good neighbour. Its pages are small, and it rests as long as each took.
//! It pins no revision, so a compaction does not end it. And since etcd counts all keys of a range for each page, a range reaches
//! only a little beyond its page.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use fairlead_etcd_client::{Client, Error, kv, pb};
use tokio::time::Instant;

use crate::{Flows, Order, bytes, prefix_name};

const PAGE_KEYS_FIRST: i64 = 8;
const PAGE_KEYS_MAX: i64 = 500;
const PAGE_BYTES: u64 = 4 << 20;
/// A range with more pages than this is narrowed.
const RANGE_PAGES_MAX: i64 = 32;
/// Beyond so many groups, the smaller half is added up.
const GROUPS_MAX: usize = 10_000;
const OTHERS: Bytes = Bytes::from_static(b"(others)");
/// The name under which the members report requests about leases.
const LEASES: Bytes = Bytes::from_static(b"(leases)");
/// What a lease counts against Fairlead's quota. On etcd it takes a little more.
const LEASE_BYTES: u64 = 64;

/// The keys under one prefix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// Of the keys and their values.
    pub bytes: u64,
    /// How many keys.
    pub keys: u64,
    /// What clients have written there since the members started, if that is known.
    pub written: Option<u64>,
}

impl std::ops::AddAssign for Group {
    fn add_assign(&mut self, other: Group) {
        self.bytes += other.bytes;
        self.keys += other.keys;
    }
}

/// What a scan has found so far.
#[derive(Clone, Debug, Default)]
pub struct Space {
    groups: BTreeMap<Bytes, Group>,
    /// All groups together.
    pub total: Group,
}

impl Space {
    /// The headings of [`Space::rows`].
    pub const COLUMNS: [&str; 4] = ["Size", "Keys", "Written", "Prefix"];

    /// Adds a group for so many leases, which [`Space::total`] leaves out. Returns their size.
    pub fn add_leases(&mut self, count: u64) -> u64 {
        let bytes = count * LEASE_BYTES;
        self.groups.insert(LEASES, Group { bytes, keys: count, written: None });
        bytes
    }

    /// Notes what was written under each prefix. That shows a writer whose history is large and whose keys are not.
    pub fn add_written(&mut self, flows: &Flows) {
        let of_keys = |prefix: &Bytes| prefix.is_empty() || prefix.ends_with(b"/");
        for flow in flows.largest(Order::Written).into_iter().filter(|flow| flow.total.writes > 0) {
            if of_keys(&flow.prefix) || self.groups.contains_key(&flow.prefix) {
                *self.groups.entry(flow.prefix.clone()).or_default().written.get_or_insert(0) +=
                    flow.total.written_bytes;
            }
        }
    }

    /// A row for each group, the largest by its size or by what was written first.
    #[must_use]
    pub fn rows(&self) -> Vec<[String; 4]> {
        let mut groups: Vec<_> = self.groups.iter().collect();
        groups.sort_by_key(|(_, group)| Reverse(group.bytes.max(group.written.unwrap_or(0))));
        let row = |(prefix, group): (&Bytes, &Group)| {
            let written = group.written.map_or("-".to_owned(), |written| bytes(written as f64));
            [bytes(group.bytes as f64), group.keys.to_string(), written, prefix_name(prefix)]
        };
        groups.into_iter().map(row).collect()
    }

    fn add(&mut self, prefix: &[u8], key: Group) {
        self.total += key;
        if let Some(group) = self.groups.get_mut(prefix) {
            return *group += key;
        }
        if self.groups.len() >= GROUPS_MAX {
            let mut groups: Vec<_> = std::mem::take(&mut self.groups).into_iter().collect();
            groups.select_nth_unstable_by_key(GROUPS_MAX / 2, |(_, group)| group.bytes);
            self.groups.extend(groups.drain(GROUPS_MAX / 2..));
            let others = self.groups.entry(OTHERS).or_default();
            groups.into_iter().for_each(|(_, group)| *others += group);
        }
        self.groups.insert(Bytes::copy_from_slice(prefix), key);
    }
}

/// A scan in progress.
#[derive(Debug)]
pub struct Scan {
    prefix_bytes: usize,
    segments: usize,
    /// The next key to read; `None` at the end.
    from: Option<Bytes>,
    /// The next range has the keys that share so many bytes with `from`.
    shared_bytes: usize,
    page_keys: i64,
    /// The result so far.
    pub space: Space,
}

impl Scan {
    /// Of the keys under `prefix`, in groups of `segments` further segments.
    #[must_use]
    pub fn new(prefix: Bytes, segments: usize) -> Scan {
        let prefix_bytes = prefix.len();
        let from = Some(if prefix.is_empty() { Bytes::from_static(b"\0") } else { prefix });
        Scan {
            prefix_bytes,
            segments,
            from,
            shared_bytes: prefix_bytes,
            page_keys: PAGE_KEYS_FIRST,
            space: Space::default(),
        }
    }

    /// Reads one page, and rests. Returns whether there may be more.
    ///
    /// # Errors
    /// If the range fails. The scan can go on afterwards.
    pub async fn step(&mut self, client: &Client) -> Result<bool, Error> {
        let Some(request) = self.request() else { return Ok(false) };
        let begun = Instant::now();
        let page = client.range(request.clone()).await?;
        self.take(&request, &page);
        tokio::time::sleep(begun.elapsed()).await;
        Ok(self.from.is_some())
    }

    fn request(&self) -> Option<pb::RangeRequest> {
        let key = self.from.clone()?;
        let range_end = kv::prefix_end(&key[..self.shared_bytes]);
        Some(pb::RangeRequest { key, range_end, limit: self.page_keys, serializable: true, ..Default::default() })
    }

    fn take(&mut self, request: &pb::RangeRequest, page: &pb::RangeResponse) {
        let mut page_bytes = 0;
        for stored in &page.kvs {
            let bytes = (stored.key.len() + stored.value.len()) as u64;
            page_bytes += bytes;
            self.space.add(self.group_of(&stored.key), Group { bytes, keys: 1, written: None });
        }
        if let Some(fitting) = (PAGE_BYTES * page.kvs.len() as u64).checked_div(page_bytes) {
            self.page_keys = (fitting as i64).clamp(1, PAGE_KEYS_MAX.min(2 * self.page_keys));
        }
        if let Some(last) = page.kvs.last().filter(|_| page.more) {
            if page.count > RANGE_PAGES_MAX * PAGE_KEYS_MAX {
                self.shared_bytes = (self.shared_bytes + 1).min(last.key.len());
            }
            self.from = Some([&last.key[..], b"\0"].concat().into());
        } else if request.range_end.len() <= self.prefix_bytes || request.range_end == b"\0"[..] {
            // The range has reached the end of the prefix.
            self.from = None;
        } else {
            self.shared_bytes = request.range_end.len() - 1;
            self.from = Some(request.range_end.clone());
        }
    }

    /// The key up to the last of its grouped segments. A leading slash ends no segment, and the last segment is never part of it.
    fn group_of<'a>(&self, key: &'a [u8]) -> &'a [u8] {
        let start = self.prefix_bytes + usize::from(key.get(self.prefix_bytes) == Some(&b'/'));
        let slashes = (start..key.len()).filter(|at| key[*at] == b'/');
        &key[..slashes.take(self.segments).last().map_or(start, |at| at + 1)]
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use fairlead_etcd_client::mvccpb::KeyValue;

    use super::*;

    /// Scans `keys`, each with a value of ten bytes. Also returns how many keys the store had to count.
    fn scan(keys: &BTreeSet<Vec<u8>>, prefix: &'static str, segments: usize) -> (Space, i64) {
        let mut scan = Scan::new(prefix.into(), segments);
        let mut counted = 0;
        while let Some(request) = scan.request() {
            let is_inside = |key: &&Vec<u8>| request.range_end == b"\0"[..] || request.range_end > key[..];
            let range = || keys.range(request.key.to_vec()..).take_while(is_inside);
            let stored =
                |key: &Vec<u8>| KeyValue { key: key.clone().into(), value: vec![0; 10].into(), ..Default::default() };
            let count = range().count() as i64;
            let kvs = range().take(request.limit as usize).map(stored).collect();
            counted += count;
            scan.take(&request, &pb::RangeResponse { header: None, kvs, more: count > request.limit, count });
        }
        (scan.space, counted)
    }

    #[test]
    fn every_key_is_counted_once_in_its_group_and_the_store_counts_little() {
        let events = (0..200_000_u32).map(|n| format!("/r/events/{:08x}", n.wrapping_mul(2_654_435_761)).into_bytes());
        let odd: [&[u8]; 7] = [b"\0", b"flat", b"/r/health", b"/r/pods/a/b", b"/r0", b"/r/\xff\xff/a", b"\xff\xff"];
        let keys: BTreeSet<_> = events.chain(odd.map(<[u8]>::to_vec)).collect();
        let (space, counted) = scan(&keys, "", 2);
        let groups: Vec<_> = space.groups.iter().map(|(prefix, group)| (&prefix[..], group.keys)).collect();
        let expected: [(&[u8], u64); 6] =
            [(b"", 3), (b"/", 1), (b"/r/", 1), (b"/r/events/", 200_000), (b"/r/pods/", 1), (b"/r/\xff\xff/", 1)];
        assert_eq!(groups, expected);
        assert_eq!(space.rows()[0], ["5.3 MiB", "200000", "-", "/r/events/"]);
        // Pages of unbounded ranges would count 200 times as many.
        assert!(counted < 50 * 200_000, "{counted}");
        assert_eq!(scan(&keys, "/r/", 1).0.total.keys, 200_003);
        assert_eq!(scan(&keys, "/r/p", 1).0.rows(), [["21 B", "1", "-", "/r/pods/"]]);
    }

    #[test]
    fn leases_are_ranked_among_the_prefixes_by_their_size() {
        let (mut space, _) = scan(&BTreeSet::from([b"/a/b".to_vec()]), "", 2);
        assert_eq!(space.add_leases(32), 2_048);
        assert_eq!(space.rows(), [["2.0 KiB", "32", "-", "(leases)"], ["14 B", "1", "-", "/a/"]]);
        assert_eq!(space.total.keys, 1);
    }

    #[test]
    fn many_prefixes_are_added_up_and_a_large_one_stays() {
        let large = (0..100).map(|n| format!("/a/large/{n}"));
        let keys = (0..25_000).map(|n| format!("/jobs/{n}/state")).chain(large).map(String::into_bytes).collect();
        let (space, _) = scan(&keys, "", 2);
        assert!(space.groups.len() <= GROUPS_MAX);
        assert_eq!(space.groups.values().map(|group| group.keys).sum::<u64>(), 25_100);
        assert_eq!([&space.rows()[0][3], &space.rows()[1][3]], ["(others)", "/a/large/"]);
    }
}
