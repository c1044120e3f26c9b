//! The CRI log format: the output does not depend on how a file is split into reads, and keeps to its limit.

#![no_main]

use fairlead_server::LogDecoder;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let whole = LogDecoder::new(None, true, Some(200)).feed(bytes);
    let mut decoder = LogDecoder::new(None, true, Some(200));
    let pieces: Vec<u8> = bytes.chunks(7).flat_map(|piece| decoder.feed(piece)).collect();
    assert_eq!(whole, pieces);
    assert!(whole.len() <= 200);
});
