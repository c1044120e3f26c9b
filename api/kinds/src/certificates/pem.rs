//! Blocks of PEM in a text, found as Go finds them: what stands between them does not count, nor does a block that is broken.
//!
//! Source: Go `encoding/pem/pem.go`, client-go `transport/transport.go` (`rootCertPool`).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
pub(crate) use fairlead_tls::pem::{Block, blocks};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

/// Why no certificate of an authority can be read from this, which is in base64; nothing is no fault.
pub(crate) fn root_problem(bundle: &str) -> Option<String> {
    if bundle.is_empty() {
        return None;
    }
    let (blocks, mut problem) = (blocks(&STANDARD.decode(bundle).unwrap_or_default()), None);
    for block in blocks.iter().filter(|block| block.label == "CERTIFICATE" && !block.has_headers) {
        match X509Certificate::from_der(&block.bytes) {
            Ok(_) => return None,
            Err(error) => problem = problem.or_else(|| Some(format!("failed to parse certificate: x509: {error}"))),
        }
    }
    let otherwise = if blocks.is_empty() {
        "unable to parse bytes as PEM block"
    } else {
        "no valid certificate authority data seen"
    };
    let problem = problem.unwrap_or_else(|| otherwise.to_owned());
    Some(format!("unable to load root certificates: {problem}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_blocks_are_found_among_other_text() {
        let text = "words\n-----BEGIN A-----\nQUJD\n-----BEGIN B-----\nName: value\n\nQUJD\r\nREVG \n-----END B-----\n\
            -----BEGIN C-----\n?\n-----END C-----\n-----BEGIN D-----\n-----END D-----\n-----BEGIN E-----\nQUJD";
        let found: Vec<_> =
            blocks(text.as_bytes()).into_iter().map(|block| (block.label, block.has_headers, block.bytes)).collect();
        assert_eq!(found, [("B".to_owned(), true, b"ABCDEF".to_vec()), ("D".to_owned(), false, Vec::new())]);
    }
}
