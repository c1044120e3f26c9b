//! Checks that the generated pods are valid, distinct, and no easier to compress than those of public manifests.

use std::collections::{BTreeSet, HashMap};

use fairlead_api::body::{self, Form};
use fairlead_api::json::Unknown;

use super::*;

/// What LZ4 leaves of pods from 18 public manifests, as kube-apiserver 1.34.3 stored them, with each value compressed alone.
const PUBLIC_LZ4_RATIO: f64 = 0.44;
/// What zstd at level 3 leaves of those pods with a trained dictionary of 64 KiB.
const PUBLIC_DICTIONARY_RATIO: f64 = 0.07;

fn ready_pods(count: u64) -> Vec<Bytes> {
    (0..count).map(|number| value(number, READY)).collect()
}

fn ratio(values: &[Bytes], compressed_bytes: impl FnMut(&Bytes) -> usize) -> f64 {
    values.iter().map(compressed_bytes).sum::<usize>() as f64 / values.iter().map(Bytes::len).sum::<usize>() as f64
}

/// The length of an LZ4 block with greedy matches. For these pods it is within about 1 % of that of liblz4.
fn lz4_bytes(input: &[u8]) -> usize {
    let extra_length_bytes = |length: usize| if length < 15 { 0 } else { 1 + (length - 15) / 255 };
    let (mut seen, mut at, mut anchor, mut total) = (HashMap::new(), 0, 0, 0);
    while at + 4 <= input.len() {
        let Some(mut earlier) = seen.insert(&input[at..at + 4], at) else {
            at += 1;
            continue;
        };
        while at > anchor && earlier > 0 && input[at - 1] == input[earlier - 1] {
            (at, earlier) = (at - 1, earlier - 1);
        }
        let length = input[at..].iter().zip(&input[earlier..]).take_while(|(one, other)| one == other).count();
        total += 3 + (at - anchor) + extra_length_bytes(at - anchor) + extra_length_bytes(length - 4);
        at += length;
        anchor = at;
    }
    total + 1 + (input.len() - anchor) + extra_length_bytes(input.len() - anchor)
}

#[test]
fn lz4_compresses_pods_no_better_than_public_ones() {
    let ratio = ratio(&ready_pods(500), |value| lz4_bytes(value));
    assert!((PUBLIC_LZ4_RATIO..0.50).contains(&ratio), "{ratio}");
}

#[test]
fn zstd_with_a_dictionary_compresses_pods_no_better_than_public_ones() {
    let values = ready_pods(2_000);
    let dictionary = zstd::dict::from_samples(&values, 64 << 10).unwrap();
    let mut compressor = zstd::bulk::Compressor::with_dictionary(3, &dictionary).unwrap();
    let ratio = ratio(&values, |value| compressor.compress(value).unwrap().len());
    assert!((PUBLIC_DICTIONARY_RATIO..0.11).contains(&ratio), "{ratio}");
}

#[test]
fn every_version_of_every_template_decodes_as_the_pod_of_its_key() {
    assert!(TEMPLATES.len() >= 50);
    for wanted in TEMPLATES.iter() {
        let number = (0..10_000).find(|number| std::ptr::eq(template(*number), wanted)).unwrap();
        for version in 0..2 * VERSIONS {
            let stored = value(number, version);
            let pod = body::decode(&stored, Form::Protobuf, None, Unknown::Ignore).unwrap().object;
            assert!(body::encode(&pod, Form::Protobuf).unwrap() == stored, "pod {number}, version {version}");
            let json: serde_json::Value = serde_json::from_slice(&body::encode(&pod, Form::Json).unwrap()).unwrap();
            let [namespace, name] = ["namespace", "name"].map(|field| json["metadata"][field].as_str().unwrap());
            assert_eq!(key(number), format!("/registry/pods/{namespace}/{name}"));
            assert_eq!(json["kind"], "Pod");
            assert_eq!(json["status"]["phase"], if version % VERSIONS < 3 { "Pending" } else { "Running" });
            assert_eq!(json["spec"]["nodeName"].is_string(), !version.is_multiple_of(VERSIONS));
            assert!(json["metadata"]["managedFields"][0]["fieldsV1"]["f:spec"].is_object());
        }
    }
}

#[test]
fn keys_are_distinct_and_not_in_the_order_of_their_numbers() {
    let keys: Vec<_> = (0..20_000).chain(17_000_000..17_020_000).map(key).collect();
    assert_eq!(keys.iter().collect::<BTreeSet<_>>().len(), keys.len());
    let rising = keys.windows(2).filter(|pair| pair[0] < pair[1]).count();
    assert!((19_000..21_000).contains(&rising), "{rising}");
}

#[test]
fn values_are_reproducible_and_distinct_and_have_a_realistic_size() {
    let values: BTreeSet<_> = (0..5_000).map(|at| value(at / 10, at % 10)).collect();
    assert_eq!(values.len(), 5_000);
    assert!(values.contains(&value(7, READY)));
    let mean = values.iter().map(Bytes::len).sum::<usize>() / values.len();
    assert!((4_500..6_000).contains(&mean), "{mean}");
    assert_eq!(value(7, READY + VERSIONS).len() as u64, ready_bytes(7));
}
