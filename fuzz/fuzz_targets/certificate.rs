//! Certificates and keys: any bytes parse or are rejected, PEM blocks survive encoding, and only a trusted CA's signature verifies.

#![no_main]

use fairlead_tls::{Certificate, PrivateKey, PublicKey, Purpose, Roots, pem};
use libfuzzer_sys::fuzz_target;

const CA: &[u8] = include_bytes!("../../tls/testdata/p256-ca.crt");
const NOW: i64 = 1_800_000_000;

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
    let ca = Certificate::from_pem(CA).expect("the test CA parses");
    if Roots::from_pem(CA).expect("the test CA parses").verify(&chain, Purpose::Client, NOW).is_ok() {
        assert!(chain.iter().any(|der| Certificate::from_der(der).is_ok_and(|each| each.check_signature(&ca).is_ok())));
    }
});
