//! Certificates and keys: any bytes parse or are rejected, PEM blocks survive encoding, and only a trusted CA's signature verifies.

#![no_main]

use std::sync::LazyLock;

use fairlead_tls::{Certificate, PrivateKey, PublicKey, Purpose, Roots, pem};
use libfuzzer_sys::fuzz_target;

const CA: &[u8] = include_bytes!("../../../lib/tls/testdata/p256-ca.crt");
const NOW: i64 = 1_800_000_000;
/// The start of a SubjectPublicKeyInfo, which all P-256 keys share.
const KEY_PREFIX_BYTES: usize = 27;
/// The identifier of ECDSA with SHA-256, which follows the signed part.
const ALGORITHM_BYTES: usize = 12;

static KEY: LazyLock<PrivateKey> = LazyLock::new(|| {
    PrivateKey::from_pem(include_bytes!("../../../lib/tls/testdata/p256.key")).expect("the test key parses")
});

fn der_value(tag: u8, body: &[u8]) -> Vec<u8> {
    let head = match (body.len() as u16).to_be_bytes() {
        [0, low @ ..128] => vec![tag, low],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [&head[..], body].concat()
}

fn der_integer(number: &[u8]) -> Vec<u8> {
    let digits = &number[number.iter().take_while(|byte| **byte == 0).count()..];
    let sign: &[u8] = if digits[0] < 128 { &[] } else { &[0] };
    der_value(2, &[sign, digits].concat())
}

/// Gives a P-256 certificate [`KEY`] and its signature, so that a mutated one reaches the checks of names and policies.
fn signed_again(der: &[u8]) -> Option<Vec<u8>> {
    let length = match *der.get(5..8)? {
        [0x81, low, _] => 3 + usize::from(low),
        [0x82, high, low] => 4 + usize::from(u16::from_be_bytes([high, low])),
        _ => return None,
    };
    let (mut body, key) = (der.get(4..4 + length + ALGORITHM_BYTES)?.to_vec(), KEY.public_key_der());
    let at = body.windows(key.len()).position(|window| window.starts_with(&key[..KEY_PREFIX_BYTES]))?;
    body[at..at + key.len()].copy_from_slice(key);
    let pair: Vec<u8> =
        KEY.sign_jws(&body[..length]).expect("the key signs").chunks(32).flat_map(der_integer).collect();
    body.extend(der_value(3, &[vec![0], der_value(0x30, &pair)].concat()));
    Some(der_value(0x30, &body))
}

fuzz_target!(|bytes: &[u8]| {
    for block in pem::file_blocks(bytes) {
        assert_eq!(pem::certificates(pem::encode("CERTIFICATE", &block.bytes).as_bytes())[0].as_ref(), block.bytes);
    }
    drop((PrivateKey::from_pem(bytes), PrivateKey::from_der(bytes), PublicKey::from_der(bytes)));

    // Certificates in DER, separated by a marker.
    let mut chain = vec![bytes];
    while let Some(at) = chain[chain.len() - 1].windows(4).position(|window| window == b"NEXT") {
        let last = chain.pop().expect("the chain is not empty");
        chain.extend([&last[..at], &last[at + 4..]]);
    }
    if let Ok(roots) = Roots::from_parsable(&chain[1..]) {
        drop(roots.verify(&chain, Purpose::Server, NOW));
    }
    let signed: Vec<_> = chain.iter().filter_map(|der| signed_again(der)).collect();
    if let Ok(roots) = Roots::from_parsable(signed.last().as_slice()) {
        drop(roots.verify(&signed, Purpose::Server, NOW));
    }
    let ca = Certificate::from_pem(CA).expect("the test CA parses");
    if Roots::from_pem(CA).expect("the test CA parses").verify(&chain, Purpose::Client, NOW).is_ok() {
        assert!(chain.iter().any(|der| Certificate::from_der(der).is_ok_and(|each| each.check_signature(&ca).is_ok())));
    }
});
