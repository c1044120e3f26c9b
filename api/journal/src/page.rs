//! The response to a query, and how the responses of several apiservers merge.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use crate::Entry;

/// Why entries may be missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum GapReason {
    /// The journal does not reach back that far: the entries expired, or the apiserver started without them.
    Expired,
    /// The apiserver does not respond.
    Unreachable,
    /// The apiserver crashed, or a file of its journal could not be written or read.
    #[default]
    #[serde(other)]
    Lost,
}

/// A time in which one apiserver's writes may be missing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Gap {
    /// The apiserver's address.
    pub apiserver: String,
    /// Why.
    pub reason: GapReason,
    /// The first position.
    pub since: u64,
    /// The last position.
    pub until: u64,
}

impl Gap {
    /// A gap from `since` to `until`.
    pub fn new(apiserver: &str, reason: GapReason, since: u64, until: u64) -> Gap {
        Gap { apiserver: apiserver.to_owned(), reason, since, until }
    }
}

/// Entries, newest first. A page may be empty although more follow.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Page {
    /// The matching writes to objects that the user may read.
    pub entries: Vec<Entry>,
    /// The gaps in the time that the page covers.
    pub gaps: Vec<Gap>,
    /// The `before` of the next page; 0 if this is the last.
    pub next: u64,
    /// The apiserver's time.
    pub now: u64,
    /// The store's revision before the entries were read; 0 if the store did not respond.
    pub revision: u64,
    /// The user that sent the query.
    pub user: String,
}

impl Page {
    /// Adds another apiserver's response to the same query. The result reaches only as far back as both do.
    pub fn merge(&mut self, other: Page) {
        self.entries.extend(other.entries);
        self.entries.sort_by_key(|entry| Reverse(entry.position));
        self.gaps.extend(other.gaps);
        self.end_at(other.next);
    }

    /// Adds the page that follows this one. A gap that both have counts once.
    pub fn append(&mut self, mut older: Page) {
        let is_same =
            |old: &Gap, new: &Gap| (&old.apiserver, old.reason, old.since) == (&new.apiserver, new.reason, new.since);
        older.gaps.retain(|new| !self.gaps.iter().any(|old| is_same(old, new)));
        self.entries.extend(older.entries);
        self.gaps.extend(older.gaps);
        self.next = older.next;
    }

    /// Keeps the newest `limit` entries, and any at the same position as the last of them. 0 keeps all.
    pub fn truncate(&mut self, limit: usize) {
        if (1..self.entries.len()).contains(&limit) {
            self.end_at(self.entries[limit - 1].position);
        }
    }

    fn end_at(&mut self, position: u64) {
        self.next = self.next.max(position);
        self.entries.retain(|entry| entry.position >= self.next);
        self.gaps.retain(|gap| gap.until >= self.next);
    }
}
