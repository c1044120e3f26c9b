//! PEM, read as Go reads it: text between blocks is ignored, and so is a broken block.
//!
//! Source: RFC 7468; Go `encoding/pem`.

use base64::engine::general_purpose::{GeneralPurpose, PAD};
use base64::{Engine as _, alphabet};
use rustls::pki_types::CertificateDer;

const BASE64: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));

/// The part from a `BEGIN` line to its `END` line.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Block {
    /// The label on both lines, such as `CERTIFICATE`.
    pub label: String,
    /// Whether `Name: value` lines precede the data.
    pub has_headers: bool,
    /// The decoded data.
    pub bytes: Vec<u8>,
}

/// Omits the data, which may be a private key.
impl std::fmt::Debug for Block {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Block").field("label", &self.label).finish_non_exhaustive()
    }
}

/// All complete blocks, in order.
#[must_use]
pub fn blocks(text: &[u8]) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut open: Option<Block> = None;
    for line in text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii_end) {
        if let Some(label) = boundary(line, b"-----BEGIN ") {
            open = Some(Block { label, has_headers: false, bytes: Vec::new() });
        } else if let Some(label) = boundary(line, b"-----END ") {
            let block = open.take().filter(|block| block.label == label);
            blocks.extend(block.and_then(|block| Some(Block { bytes: BASE64.decode(&block.bytes).ok()?, ..block })));
        } else if let Some(block) = &mut open {
            if block.bytes.is_empty() && line.contains(&b':') {
                block.has_headers = true;
            } else {
                block.bytes.extend(line.iter().filter(|byte| !b" \t\r".contains(byte)));
            }
        }
    }
    blocks
}

fn boundary(line: &[u8], prefix: &[u8]) -> Option<String> {
    Some(String::from_utf8_lossy(line.strip_circumfix(prefix, b"-----")?).into_owned())
}

/// The blocks of a file, which may start with a byte order mark.
#[must_use]
pub fn file_blocks(text: &[u8]) -> Vec<Block> {
    blocks(text.trim_prefix("\u{feff}".as_bytes()))
}

/// The `CERTIFICATE` blocks of a file, unparsed.
#[must_use]
pub fn certificates(text: &[u8]) -> Vec<CertificateDer<'static>> {
    let blocks = file_blocks(text).into_iter().filter(|block| block.label == "CERTIFICATE" && !block.has_headers);
    blocks.map(|block| block.bytes.into()).collect()
}

/// One block, in lines of 64 characters.
#[must_use]
pub fn encode(label: &str, bytes: &[u8]) -> String {
    let lines: String = bytes.chunks(48).map(|chunk| BASE64.encode(chunk) + "\n").collect();
    format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_are_found_in_files_as_editors_and_tools_save_them() {
        let data: Vec<u8> = (0..100).collect();
        let block = encode("CERTIFICATE", &data);
        let truncated = &block[..60];
        for (case, text, count) in [
            ("plain", block.clone(), 1),
            ("CRLF", block.replace('\n', "\r\n").repeat(2), 2),
            ("no final newline", block.trim_end().to_owned(), 1),
            ("trailing blanks", block.replace('\n', " \t\n"), 1),
            ("indented data", block.replace("\nA", "\n  A"), 1),
            ("byte order mark", format!("\u{feff}{block}"), 1),
            ("text between", format!("subject=CN = ü\n{block}\n# next: -----\n{block}end"), 2),
            ("other blocks", format!("{}{block}", encode("EC PARAMETERS", b"x")), 1),
            ("a truncated block first", format!("{truncated}\n{block}"), 1),
            ("a truncated block last", format!("{block}{truncated}"), 1),
            ("bad base64", block.replace("\nA", "\n!"), 0),
            ("another end label", block.replace("END CERTIFICATE", "END X"), 0),
            ("commented out", block.lines().map(|line| format!("#{line}\n")).collect(), 0),
            ("headers", block.replace("-\nA", "-\nName: value\n\nA"), 0),
        ] {
            assert_eq!(certificates(text.as_bytes()), vec![CertificateDer::from(data.clone()); count], "{case}");
        }
    }
}
