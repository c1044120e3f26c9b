//! Compares `yaml::from_json` with what kubectl's YAML library printed for generated documents (`table/generate/yaml.go`).

use std::io::Read as _;

use fairlead_api::object::Value;
use fairlead_api::{json, yaml};

fn printed(json: &str) -> String {
    String::from_utf8(yaml::from_json(json)).expect("YAML is UTF-8")
}

#[test]
fn from_json_prints_what_kubectl_prints() {
    let mut plain = String::new();
    let packed = &include_bytes!("fixtures/yaml.gz")[..];
    flate2::read::GzDecoder::new(packed).read_to_string(&mut plain).expect("the fixture is compressed text");
    let mut differences = Vec::new();
    for line in plain.lines() {
        let row = json::decode_value(line.as_bytes()).expect("a line is JSON");
        let pair: Vec<&str> = row.as_list().unwrap_or_default().iter().filter_map(Value::as_str).collect();
        let actual = printed(pair[0]);
        if actual != pair[1] {
            differences.push(format!("{}\n  expected {:?}\n  actual   {actual:?}", pair[0], pair[1]));
        }
    }
    differences.sort_by_key(String::len);
    assert!(differences.is_empty(), "{} differ:\n{:.4000}", differences.len(), differences.join("\n"));
    assert!(plain.lines().count() > 2_500);
}

#[test]
fn from_json_keeps_all_keys_when_their_order_has_cycles() {
    for count in [30_u32, 100, 1_000] {
        let mut entries: Vec<_> =
            (0..count).map(|n| format!("\"k{:x}\":{n}", n.wrapping_mul(2_654_435_761) >> 12)).collect();
        let document = format!("{{{}}}", entries.join(","));
        let output = printed(&document);
        let read_back = yaml::to_json(output.as_bytes()).expect("the output is YAML").json;
        assert_eq!(json::decode_value(&read_back).ok(), json::decode_value(document.as_bytes()).ok());
        entries.reverse();
        assert_eq!(printed(&format!("{{{}}}", entries.join(","))), output);
    }
}

#[test]
fn from_json_keeps_the_last_duplicate_key_and_u0085() {
    assert_eq!(printed(r#"{"a":1,"b":"x\u0085y","a":2}"#), "a: 2\nb: \"x\\Ny\"\n");
}
