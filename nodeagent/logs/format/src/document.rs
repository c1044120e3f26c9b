//! A small file whose first line has the version and the checksum of the rest.

use crate::VERSION;

fn header(content: &[u8]) -> String {
    format!("fairlead-logs {VERSION} {:08x}\n", crc32c::crc32c(content))
}

/// The file for `content`.
pub fn encode(content: &[u8]) -> Vec<u8> {
    [header(content).as_bytes(), content].concat()
}

/// `None` if the file is damaged, or of another version.
pub fn decode(file: &[u8]) -> Option<&[u8]> {
    let (first, content) = file.split_at(memchr::memchr(b'\n', file)? + 1);
    (first == header(content).as_bytes()).then_some(content)
}
