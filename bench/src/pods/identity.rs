//! Derives a pod's workload, node, names, UIDs, addresses and times from its number.

use super::template::{Format, Scope};
use crate::values::Random;

/// Each batch of this many consecutive pods belongs to [`BATCH_WORKLOADS`] workloads, in random order.
const BATCH_PODS: u64 = 4_096;
const BATCH_WORKLOADS: u64 = 128;
const NODES: u64 = 5_000;
const NAMESPACES: u64 = 500;
/// The Unix time at which pod 0 is created.
const EPOCH: u64 = 1_790_000_000;
const PODS_PER_SECOND: u64 = 20;
const RECREATED_AFTER_SECONDS: u64 = 86_400;
const JITTER_SECONDS: u64 = 3;

const HEX: &[u8; 16] = b"0123456789abcdef";
/// The characters of Kubernetes' generated names.
const NAME: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";
/// No multiple of 3, so multiplying by it permutes the names of any one length.
const NAME_MULTIPLIER: u128 = 0x9e37_79b9_7f4a_7c15;

/// The number of the workload that owns a pod.
pub(super) fn workload(number: u64) -> u64 {
    number / BATCH_PODS * BATCH_WORKLOADS + hash(number, 0) % BATCH_WORKLOADS
}

/// One pod, from its creation until it is recreated.
pub(super) struct Identity {
    number: u64,
    workload: u64,
    seed: u64,
    created: u64,
}

impl Identity {
    pub(super) fn new(number: u64, recreations: u64) -> Identity {
        let created = EPOCH + number / PODS_PER_SECOND + recreations * RECREATED_AFTER_SECONDS;
        Identity { number, workload: workload(number), seed: hash(number, recreations + 1), created }
    }

    /// Writes the content of a placeholder.
    pub(super) fn fill(&self, out: &mut [u8], format: Format, scope: Scope, id: u64) {
        let object = match scope {
            Scope::Pod => self.seed,
            Scope::Workload => self.workload,
            Scope::Node => self.seed % NODES,
            Scope::Namespace => hash(self.workload, 0) % NAMESPACES,
        };
        let mut random = Random::new(hash(object, (id << 8) | scope as u64));
        match format {
            Format::Hex => out.chunks_mut(16).for_each(|chunk| digits(chunk, HEX, random.next())),
            Format::Name => out.chunks_mut(12).for_each(|chunk| digits(chunk, NAME, random.next())),
            Format::Octet => {
                digits(out, b"0123456789", 100 + random.below(150));
                out.reverse();
            }
            Format::Time => {
                let seconds = self.created + id + if id == 0 { 0 } else { random.below(JITTER_SECONDS) };
                prost::encoding::encode_varint(seconds, &mut &mut *out);
            }
            Format::PodSuffix => unique_name(out, self.number % BATCH_PODS, hash(self.workload, 1)),
            Format::WorkloadSuffix => unique_name(out, self.workload, EPOCH),
        }
    }
}

fn hash(first: u64, second: u64) -> u64 {
    Random::new(Random::new(first).next() ^ second).next()
}

/// Writes the lowest digits of `number`, the least significant first.
fn digits<const BASE: usize>(out: &mut [u8], alphabet: &[u8; BASE], mut number: u64) {
    for digit in out {
        *digit = alphabet[(number % BASE as u64) as usize];
        number /= BASE as u64;
    }
}

/// Writes a name that looks random, and differs for each `index` below the number of names of that length.
fn unique_name(out: &mut [u8], index: u64, offset: u64) {
    let names = (NAME.len() as u128).pow(out.len() as u32);
    digits(out, NAME, ((u128::from(index) * NAME_MULTIPLIER + u128::from(offset)) % names) as u64);
}
