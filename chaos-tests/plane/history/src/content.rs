//! Digests of what objects contain, which a history keeps beside their summaries.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::History;

/// The `apiVersion` of an object that has been reduced to its metadata.
const METADATA_ONLY: &str = "meta.k8s.io/";

/// An object's `apiVersion`, a checksum of its metadata without the resource version, and a checksum of the rest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest(String, u32, u32);

impl Digest {
    /// Checksums are only compared within one history.
    pub fn new(api_version: String, metadata: u32, body: u32) -> Digest {
        Digest(api_version, metadata, body)
    }

    /// Whether the metadata differs from that of a stored object. A conversion to another version may change anything.
    pub fn metadata_differs(&self, stored: &Digest) -> bool {
        (self.0 == stored.0 || self.0.starts_with(METADATA_ONLY)) && self.1 != stored.1
    }

    /// Whether it has another API group than a stored object, and not because it was reduced to its metadata.
    pub fn group_differs(&self, stored: &Digest) -> bool {
        let [own, stored] = [self, stored].map(|it| it.0.split_once('/').unwrap_or_default().0);
        own != stored && !self.0.starts_with(METADATA_ONLY)
    }

    /// Like [`Digest::metadata_differs`], for everything but the metadata.
    pub fn body_differs(&self, stored: &Digest) -> bool {
        self.0 == stored.0 && self.2 != stored.2
    }
}

/// What the objects of one record contain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Content {
    /// One for each object or item of the record, in its order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub objects: Vec<Digest>,
    /// A checksum of each key and value that a stored ConfigMap has, or that a request sets.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub entries: Vec<u32>,
    /// The apiservers' change journal, with the record that begins the final phase.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub journal: Option<Box<ChangeJournal>>,
    /// The message of an `ERROR` event, shortened.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// What one apiserver served as the change journal of all. Times are those of the history's records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangeJournal {
    /// When the reading began.
    pub at: u64,
    /// Each entry's revision, object name and time.
    pub entries: Vec<(u64, String, u64)>,
    /// Each gap's apiserver, start and end, for all resources but Leases and Events.
    pub gaps: Vec<(String, u64, u64)>,
    /// Each gap's apiserver, start and end, for Leases and Events.
    pub routine_gaps: Vec<(String, u64, u64)>,
}

impl FromIterator<Digest> for Content {
    fn from_iter<I: IntoIterator<Item = Digest>>(objects: I) -> Content {
        Content { objects: objects.into_iter().collect(), ..Content::default() }
    }
}

/// Contents by the index of their record.
pub type Contents = BTreeMap<usize, Content>;

/// All that a history file holds.
#[derive(Clone, Debug, PartialEq)]
pub struct Recording {
    /// The header and the records.
    pub history: History,
    /// Empty in a history of release 0.2.0.
    pub contents: Contents,
}

impl From<History> for Recording {
    fn from(history: History) -> Recording {
        Recording { history, contents: Contents::new() }
    }
}
