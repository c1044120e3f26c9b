//! Kubernetes objects as they are in a store.
//!
//! The files are values that kube-apiserver 1.34.3 wrote to etcd: a ReplicaSet's running pod with its status and managed fields, a
//! node's Lease, and an Event. Copies differ in their identifiers, so they compress about as well as a cluster's objects.

use std::sync::LazyLock;

use bytes::Bytes;

use crate::values::Random;

/// Consecutive objects that belong to one ReplicaSet.
const REPLICAS: u64 = 30;
/// Names, UIDs and the container ID in the files, which differ between any two objects.
const OWN: [&str; 8] = [
    "x7k2p",
    "00017",
    "1886a3f2c41b9d07",
    "e9fea6de-a681-4d0d-8850-88aa25191d0c",
    "fbd33d29-a908-445d-9b42-f88bf7552e31",
    "7b1e0c52-93aa-4f06-b1d4-5c28e6f7a390",
    "f45a8b17-5bf2-42a9-b3b2-8cd658f65b53",
    "2e7d2c03a9507ae265ecf5b5356885a53393a2029d241394997265a1a25aefc6",
];
/// The template hash, the owner's UID and the image digest, which replicas share.
const SHARED: [&str; 3] = [
    "6d4b75cb6d",
    "d5c7c2c5-7d5f-4c7b-8c3a-0d8f3b1f0a11",
    "de7d1b721a1e0632b7cf04edf5032c8ecffa9f9a08492152b926f1a5a7e765d7",
];

pub(super) static POD: LazyLock<Template> = LazyLock::new(|| Template::new(include_bytes!("stored/pod.pb")));
pub(super) static LEASE: LazyLock<Template> = LazyLock::new(|| Template::new(include_bytes!("stored/lease.pb")));
pub(super) static EVENT: LazyLock<Template> = LazyLock::new(|| Template::new(include_bytes!("stored/event.pb")));

pub(super) struct Template {
    bytes: &'static [u8],
    /// The offset and text of each identifier, and whether replicas share it.
    identifiers: Vec<(usize, &'static str, bool)>,
}

impl Template {
    fn new(bytes: &'static [u8]) -> Template {
        let mut identifiers = Vec::new();
        for text in OWN.into_iter().chain(SHARED) {
            let offsets = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(text.as_bytes()));
            identifiers.extend(offsets.map(|at| (at, text, SHARED.contains(&text))));
        }
        Template { bytes, identifiers }
    }

    /// The copy for object `number`. Each `version` has new identifiers of its own, as a replaced pod has.
    pub(super) fn copy(&self, number: u64, version: u64) -> Bytes {
        let mut bytes = self.bytes.to_vec();
        for &(at, text, is_shared) in &self.identifiers {
            let seed = if is_shared { number / REPLICAS } else { Random::new(number).next() ^ version };
            let mut random = Random::new(seed ^ (u64::from(text.as_bytes()[0]) << 56));
            for digit in bytes[at..at + text.len()].iter_mut().filter(|digit| **digit != b'-') {
                *digit = b"0123456789abcdef"[random.below(16) as usize];
            }
        }
        bytes.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_identifier_is_in_a_file_and_replicas_differ_least() {
        let all = || [&POD, &LEASE, &EVENT].into_iter().flat_map(|template| &template.identifiers);
        for text in OWN.into_iter().chain(SHARED) {
            assert!(all().any(|found| found.1 == text), "{text}");
        }
        let first = POD.copy(0, 0);
        assert!(first.starts_with(b"k8s\0") && first.len() == POD.bytes.len());
        let differing = |other: Bytes| first.iter().zip(&other).filter(|(one, other)| one != other).count();
        assert!((80..differing(POD.copy(REPLICAS, 0))).contains(&differing(POD.copy(1, 0))));
    }
}
