//! Retained logs: any bytes as a segment, as a block with right checksums, as a document and as a runtime's file.
#![no_main]

use crc32c::crc32c;
use fairlead_log_format::block::{self, Decoder, Encoder, HEADER_BYTES};
use fairlead_log_format::document;
use fairlead_log_format::lines::Lines;
use fairlead_log_format::records::Joiner;

fn read(segment: &[u8]) {
    for block in block::scan(segment) {
        if let Some(lines) = Decoder::default().decode(&block, Lines::default()) {
            assert_eq!(lines.iter().count() as u64, block.numbers.end - block.numbers.start);
        }
    }
}

fn with_checksums(mut block: Vec<u8>) -> Vec<u8> {
    if let Some((header, payload)) = block.split_at_mut_checked(HEADER_BYTES) {
        header[40..44].copy_from_slice(&(payload.len() as u32).to_le_bytes());
        header[44..48].copy_from_slice(&crc32c(payload).to_le_bytes());
        let checksum = crc32c(&header[..48]);
        header[48..].copy_from_slice(&checksum.to_le_bytes());
    }
    block
}

fn join(file: &[u8], cut: usize) -> Lines {
    let (mut joiner, mut lines) = (Joiner::default(), Lines::default());
    let used = joiner.feed(&file[..cut], false, &mut |line| lines.push(line));
    joiner.feed(&file[used..], true, &mut |line| lines.push(line));
    joiner.finish(&mut |line| lines.push(line));
    lines
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    read(bytes);
    read(&with_checksums(bytes.to_vec()));
    drop(Lines::decode(bytes.to_vec()));
    assert!(document::decode(bytes).is_none_or(|content| document::encode(content) == bytes));
    let lines = join(bytes, 0);
    assert_eq!(lines, join(bytes, bytes.len() / 2));
    // A block has at least one line, and an empty partial record yields none.
    if let ([.., at, mask], 1..) = (bytes, lines.count()) {
        let mut encoded = Encoder::default().encode(7, &lines).unwrap().to_vec();
        assert_eq!(
            block::scan(&encoded).next().and_then(|block| Decoder::default().decode(&block, Lines::default())),
            Some(lines)
        );
        let at = usize::from(*at) % encoded.len();
        encoded[at] ^= *mask;
        read(&with_checksums(encoded));
    }
});
