//! RocksDB's recovery from a full disk.

use std::time::Duration;

use super::{Batch, Config, Engine as _, Error, Family, RocksEngine};

#[test]
fn repeated_flushes_do_not_keep_the_database_from_resuming() {
    let directory = tempfile::tempdir().unwrap();
    let (engine, mut batch) = (RocksEngine::open(directory.path(), &Config::default()).unwrap(), Batch::default());
    batch.put(Family::Meta, "key", "value");
    engine.write(batch).unwrap();
    // Whichever number the next table gets, writing it fails with ENOSPC.
    let tables = (1..200).map(|number| directory.path().join(format!("{number:06}.sst")));
    let links: Vec<_> = tables.filter(|path| std::os::unix::fs::symlink("/dev/full", path).is_ok()).collect();
    assert!(matches!(engine.flush(), Err(Error::NoSpace { .. })));
    for link in links.iter().filter(|path| path.is_symlink()) {
        // RocksDB deletes them too.
        std::fs::remove_file(link).ok();
    }
    let resumes = (0..600).any(|_| {
        std::thread::sleep(Duration::from_millis(100));
        engine.flush().is_ok()
    });
    assert!(resumes);
    assert_eq!(engine.get_durable(Family::Meta, b"key").unwrap().unwrap(), "value");
}
