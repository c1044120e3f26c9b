//! Compares [`to_json`] with the library that Kubernetes and etcd read YAML with.
//!
//! Each line of `upstream.jsonl` is an input and what `YAMLToJSON` of `sigs.k8s.io/yaml` 1.6.0 returned, or null for an error.

use super::to_json;
use crate::json::decode_value;

#[test]
fn to_json_agrees_with_the_go_library() {
    let mut differences = Vec::new();
    for line in include_str!("upstream.jsonl").lines() {
        let row = decode_value(line.as_bytes()).unwrap();
        let [input, expected] = row.as_list().unwrap() else { panic!("not a pair: {line}") };
        let expected = expected.as_str().map(|json| decode_value(json.as_bytes()).unwrap());
        let actual =
            to_json(input.as_str().unwrap().as_bytes()).map(|converted| decode_value(&converted.json).unwrap());
        if actual.as_ref().ok() != expected.as_ref() {
            differences.push(format!("{line}: {actual:?}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
