//! Image names and the documents of archives: any text is imported or rejected, and a normalised name parses to itself.
//!
//! Input: documents separated by zero bytes, in which `$` is the SHA-256 of the one before. The last is the archive's index.
//! The only layer is empty, so that no input chooses a path to write to. `image_tar` covers the tar format.

#![no_main]

use fairlead_image::{Reference, Store};
use libfuzzer_sys::fuzz_target;
use sha2::{Digest as _, Sha256};

fn archive(text: &str) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    let mut add = |name: &str, content: &[u8]| {
        let mut header = tar::Header::new_ustar();
        header.set_entry_type(tar::EntryType::Regular);
        header.set_size(content.len() as u64);
        builder.append_data(&mut header, name, content).expect("writing to memory");
    };
    let mut previous = vec![0; 1024];
    for document in text.splitn(8, '\0') {
        let digest = hex::encode(Sha256::digest(&previous));
        add(&format!("blobs/sha256/{digest}"), &previous);
        // A block of spaces is not a tar header, so a document cannot be unpacked as a layer.
        previous = format!("{:512}{}", "", document.replace('$', &digest)).into_bytes();
    }
    add(if text.ends_with(']') { "manifest.json" } else { "index.json" }, &previous);
    builder.into_inner().expect("writing to memory")
}

fuzz_target!(|text: &str| {
    if let Ok(reference) = text.parse::<Reference>() {
        assert_eq!(reference.to_string().parse(), Ok(reference));
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("image.tar");
    std::fs::write(&path, archive(text)).expect("a temporary file");
    let store = Store::open(&directory.path().join("store"), &[]).expect("an empty store");
    drop(store.import(&path));
    assert_eq!(std::fs::read_dir(store.root().join("tmp")).expect("the store's directory").count(), 0);
});
