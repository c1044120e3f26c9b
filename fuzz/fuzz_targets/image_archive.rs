//! Image names and archives: any bytes are imported or rejected, and a normalised name parses to itself.

#![no_main]

use fairlead_image::{Reference, Store};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(Ok(reference)) = std::str::from_utf8(bytes).map(str::parse::<Reference>) {
        assert_eq!(reference.to_string().parse(), Ok(reference));
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("image.tar");
    std::fs::write(&path, bytes).expect("a temporary file");
    let store = Store::open(&directory.path().join("store"), &[]).expect("an empty store");
    drop(store.import(&path));
    assert_eq!(std::fs::read_dir(store.root().join("tmp")).expect("the store's directory").count(), 0);
});
