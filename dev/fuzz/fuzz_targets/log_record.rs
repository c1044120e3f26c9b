//! A record of the log, as it is and with valid checksums.
//!
//! Input: segment u32, offset u32, header, payload.
#![no_main]

use crc32c::crc32c;
use fairlead_store::fuzzing::log_record;

const HEADER_BYTES: usize = 48;

fn with_checksums(mut input: Vec<u8>) -> Vec<u8> {
    if let Some((position, record)) = input.split_at_mut_checked(8)
        && let Some((header, payload)) = record.split_at_mut_checked(HEADER_BYTES)
    {
        header[4..8].copy_from_slice(&crc32c(payload).to_le_bytes());
        header[8..12].copy_from_slice(&(payload.len() as u32).to_le_bytes());
        let covered: [&[u8]; 5] = [&header[4..], &position[..4], &[0; 4], &position[4..], &[0; 4]];
        let checksum = crc32c(&covered.concat());
        header[..4].copy_from_slice(&checksum.to_le_bytes());
    }
    input
}

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    log_record(data);
    log_record(&with_checksums(data.to_vec()));
});
