//! Generates realistic pods, in the protobuf in which kube-apiserver stores them, with managed fields.
//!
//! A key is a pure function of the pod's number, and no two numbers have the same key. A value is a pure function of the number
//! and a version. Consecutive pods belong to different workloads, and the order of keys is unrelated to that of numbers.
//! The pods compress no better than those of public manifests; the tests have the figures.

mod identity;
mod template;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use fairlead_proto::etcd::etcdserverpb as pb;

use identity::Identity;
use template::{TEMPLATES, Template};

/// The versions of a pod's lifecycle: created, bound, pending, running and ready.
pub(crate) const VERSIONS: u64 = 5;
/// The version in which a pod is first ready.
pub(crate) const READY: u64 = VERSIONS - 1;

/// The key of a pod: `/registry/pods/NAMESPACE/NAME`.
pub(crate) fn key(number: u64) -> Bytes {
    template(number).key.render(&Identity::new(number, 0))
}

/// The value of a pod. After every [`VERSIONS`] versions the pod is recreated under its name, with a new UID, node and containers.
pub(crate) fn value(number: u64, version: u64) -> Bytes {
    template(number).versions[(version % VERSIONS) as usize].render(&Identity::new(number, version / VERSIONS))
}

/// The length of a pod's value whenever it is ready.
pub(crate) fn ready_bytes(number: u64) -> u64 {
    template(number).versions[READY as usize].bytes.len() as u64
}

/// The request for all pods.
pub(crate) fn range() -> pb::RangeRequest {
    pb::RangeRequest { key: "/registry/pods/".into(), range_end: "/registry/pods0".into(), ..Default::default() }
}

fn template(number: u64) -> &'static Template {
    &TEMPLATES[(identity::workload(number) % TEMPLATES.len() as u64) as usize]
}
