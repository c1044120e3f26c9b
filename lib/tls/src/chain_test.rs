//! Chain verification compared with Go's, on the chains and verdicts that `testdata/chains.go` wrote to `testdata/chains.txt`.

use std::collections::HashMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::ServerName;

use crate::{Certificate, Purpose, Roots};

const CHAINS: &str = include_str!("../testdata/chains.txt");
/// The time at which Go verified the chains.
const NOW: i64 = 1_800_000_000;

/// The cases in which our verdict is not Go's. `docs/store/certificates.md` lists them for users.
const DIFFERENCES: [&str; 7] = [
    "absolute name for x.test.",
    "CA with a P-224 key",
    "CA with an RSA key of 1024 bits",
    "negative serial number",
    "IPv4-mapped address in an excluded IPv4 range",
    "quoted email address under constraints",
    "too many name comparisons",
];

struct Case {
    name: &'static str,
    purpose: Purpose,
    host: &'static str,
    roots: Vec<Vec<u8>>,
    presented: Vec<Vec<u8>>,
    /// `ok`, or the variant of our error.
    expected: &'static str,
    /// `ok`, or Go's error.
    go: &'static str,
}

fn cases() -> Vec<Case> {
    let (mut certificates, mut cases) = (HashMap::new(), Vec::new());
    for line in CHAINS.lines().filter(|line| !line.starts_with('#')) {
        match line.split('|').collect::<Vec<_>>()[..] {
            [id, der] => drop(certificates.insert(id, STANDARD.decode(der).unwrap())),
            [name, purpose, host, roots, presented, expected, go] => {
                let list = |ids: &str| ids.split(',').map(|id| certificates[id].clone()).collect();
                let purpose = if purpose == "server" { Purpose::Server } else { Purpose::Client };
                cases.push(Case { name, purpose, host, roots: list(roots), presented: list(presented), expected, go });
            }
            _ => panic!("unexpected line: {line}"),
        }
    }
    cases
}

fn case(name: &str) -> Case {
    cases().into_iter().find(|case| case.name == name).unwrap()
}

fn verdict(case: &Case) -> String {
    let roots = Roots::from_parsable(&case.roots).unwrap();
    match roots.verify(&case.presented, case.purpose, NOW) {
        Ok(leaf) if case.host.is_empty() || leaf.is_valid_for(&ServerName::try_from(case.host).unwrap()) => "ok".into(),
        Ok(_) => "Host".into(),
        Err(error) => format!("{error:?}").split('(').next().unwrap().to_owned(),
    }
}

#[test]
fn verify_agrees_with_go_and_rejects_for_the_expected_reason() {
    let cases = cases();
    let accepted = cases.iter().filter(|case| case.go == "ok").count();
    assert!(accepted > 70 && cases.len() - accepted > 70, "{accepted} of {}", cases.len());
    let mut wrong = Vec::new();
    for case in &cases {
        let ours = verdict(case);
        let agrees = (ours == "ok") == (case.go == "ok");
        if ours != case.expected || agrees == DIFFERENCES.contains(&case.name) {
            wrong.push(format!("{}: ours {ours}, expected {}, Go {}", case.name, case.expected, case.go));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn verify_rejects_a_change_to_any_byte_of_the_signed_part_or_signature() {
    for name in ["version 1 leaf", "through an intermediate"] {
        let Case { roots, presented, purpose, .. } = case(name);
        let roots = Roots::from_parsable(&roots).unwrap();
        assert!(roots.verify(&presented, purpose, NOW).is_ok());
        for index in 0..presented.len() {
            for at in 0..presented[index].len() {
                let mut changed = presented.clone();
                changed[index][at] ^= 1;
                assert!(roots.verify(&changed, purpose, NOW).is_err(), "{name}: byte {at} of certificate {index}");
                changed[index].truncate(at);
                assert!(roots.verify(&changed, purpose, NOW).is_err(), "{name}: certificate {index} cut at {at}");
            }
        }
    }
}

#[test]
fn verify_rejects_an_empty_chain_and_roots_must_not_be_empty() {
    let roots = Roots::from_parsable(&case("version 1 leaf").roots).unwrap();
    assert!(roots.verify(&[] as &[Vec<u8>], Purpose::Client, NOW).is_err());
    assert!(Roots::from_parsable(&[b"junk"]).is_err());
    assert!(Roots::from_pem(b"").is_err());
}

#[test]
fn common_name_is_the_last_one_in_any_string_type() {
    for (name, expected) in
        [("two common names", "last"), ("T61String subject", "jürgen"), ("BMPString subject", "jürgen")]
    {
        assert_eq!(Certificate::from_der(&case(name).presented[0]).unwrap().common_name(), expected);
    }
}
