//! An engine in memory that counts what is read from it, and keeps what is written: for tests of what a command costs.

use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

use super::mem::MemEngine;
use super::{Batch, Direction, Engine, Error, Family, Snapshot, Visit};

pub(crate) struct Metered {
    engine: MemEngine,
    read_bytes: AtomicUsize,
    written: Mutex<Vec<Batch>>,
}

impl Metered {
    pub(crate) fn new() -> Metered {
        Metered { engine: MemEngine::new(), read_bytes: AtomicUsize::new(0), written: Mutex::default() }
    }

    /// The bytes of the keys and values that were read since the last call.
    pub(crate) fn take_read_bytes(&self) -> usize {
        self.read_bytes.swap(0, Ordering::SeqCst)
    }

    /// The batches that were written since the last call.
    pub(crate) fn take_written(&self) -> Vec<Batch> {
        std::mem::take(&mut self.written.lock().expect("no holder panics"))
    }

    fn count(&self, key: &[u8], value: Option<&[u8]>) {
        self.read_bytes.fetch_add(key.len() + value.map_or(0, <[u8]>::len), Ordering::SeqCst);
    }
}

impl Snapshot for (&Metered, Box<dyn Snapshot + '_>) {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.1.get(family, key).inspect(|value| self.0.count(key, value.as_deref()))
    }

    fn scan(
        &self,
        family: Family,
        from: &[u8],
        to: Option<&[u8]>,
        direction: Direction,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error> {
        self.1.scan(family, from, to, direction, &mut |key, value| {
            self.0.count(key, Some(value));
            visit(key, value)
        })
    }
}

impl Engine for Metered {
    fn write(&self, batch: Batch) -> Result<(), Error> {
        self.written.lock().expect("no holder panics").push(batch.clone());
        self.engine.write(batch)
    }

    fn snapshot(&self) -> Box<dyn Snapshot + '_> {
        Box::new((self, self.engine.snapshot()))
    }

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.engine.get(family, key).inspect(|value| self.count(key, value.as_deref()))
    }

    fn get_many(&self, family: Family, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, Error> {
        keys.iter().map(|key| self.get(family, key)).collect()
    }

    fn flush(&self) -> Result<(), Error> {
        self.engine.flush()
    }

    fn get_durable(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.engine.get_durable(family, key)
    }

    fn drop_files(&self, family: Family, from: &[u8], to: &[u8]) -> Result<(), Error> {
        self.engine.drop_files(family, from, to)
    }

    fn compact_soon(&self, family: Family, from: &[u8], to: &[u8]) {
        self.engine.compact_soon(family, from, to);
    }

    fn disk_bytes(&self) -> u64 {
        self.engine.disk_bytes()
    }

    fn checkpoint(&self, folder: &Path) -> Result<(), Error> {
        self.engine.checkpoint(folder)
    }

    fn background_error(&self) -> Option<Error> {
        None
    }
}
