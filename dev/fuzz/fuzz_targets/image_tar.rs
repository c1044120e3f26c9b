//! Tar headers, PAX records and sparse maps. No bytes cause a panic.

#![no_main]

use libfuzzer_sys::fuzz_target;

fn with_checksums(mut archive: Vec<u8>) -> Vec<u8> {
    for header in archive.chunks_exact_mut(512).filter(|block| block[257..].starts_with(b"ustar")) {
        header[148..156].fill(b' ');
        let sum: u32 = header.iter().copied().map(u32::from).sum();
        header[148..155].copy_from_slice(format!("{sum:06o}\0").as_bytes());
    }
    archive
}

fuzz_target!(|bytes: &[u8]| {
    fairlead_image::parse_tar(bytes);
    fairlead_image::parse_tar(&with_checksums(bytes.to_vec()));
});
