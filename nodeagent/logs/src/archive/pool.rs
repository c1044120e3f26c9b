//! Buffers and compression contexts that are reused from block to block.
//!
//! The allocator keeps freed pages for seconds, and by size, so allocating them for each block makes the process grow during a flood.

use std::ops::{Deref, DerefMut};

use fairlead_log_format::block::{Decoder, Encoder};
use fairlead_log_format::lines::Lines;
use fairlead_log_format::records::FEED_BYTES;
use fairlead_sync::Mutex;

/// Further values that come back are dropped.
const SPARES_MAX: usize = 2;
/// More than a usual block or segment. Only the part that is written becomes resident.
const BUFFER_BYTES: usize = 2 * FEED_BYTES;

/// For pieces of the runtime's files, and for segments.
pub(super) static BYTES: Pool<Vec<u8>> = Pool::new(|| Vec::with_capacity(BUFFER_BYTES), Vec::clear);
pub(super) static LINES: Pool<Lines> = Pool::new(|| Lines::with_capacity(BUFFER_BYTES), Lines::clear);
pub(super) static ENCODERS: Pool<Encoder> = Pool::new(Encoder::default, |_| {});
pub(super) static DECODERS: Pool<Decoder> = Pool::new(Decoder::default, |_| {});

/// Frees all that is not in use.
pub(super) fn release() {
    BYTES.spares.lock().clear();
    LINES.spares.lock().clear();
    ENCODERS.spares.lock().clear();
    DECODERS.spares.lock().clear();
}

#[derive(Debug)]
pub(super) struct Pool<T> {
    spares: Mutex<Vec<T>>,
    create: fn() -> T,
    reset: fn(&mut T),
}

impl<T> Pool<T> {
    const fn new(create: fn() -> T, reset: fn(&mut T)) -> Pool<T> {
        Pool { spares: Mutex::new(Vec::new()), create, reset }
    }

    pub(super) fn take(&'static self) -> Pooled<T> {
        let spare = self.spares.lock().pop();
        Pooled { value: Some(spare.unwrap_or_else(self.create)), pool: self }
    }
}

/// Returns its value to the pool when it is dropped.
#[derive(Debug)]
pub(crate) struct Pooled<T: 'static> {
    value: Option<T>,
    pool: &'static Pool<T>,
}

impl<T> Pooled<T> {
    pub(super) fn and_then(mut self, change: impl FnOnce(T) -> Option<T>) -> Option<Pooled<T>> {
        self.value = Some(change(self.value.take()?)?);
        Some(self)
    }
}

impl<T> Deref for Pooled<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.value.as_ref().expect("it has a value until it is dropped")
    }
}

impl<T> DerefMut for Pooled<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.value.as_mut().expect("it has a value until it is dropped")
    }
}

impl<T> Drop for Pooled<T> {
    fn drop(&mut self) {
        let mut spares = self.pool.spares.lock();
        if let Some(mut value) = self.value.take().filter(|_| spares.len() < SPARES_MAX) {
            (self.pool.reset)(&mut value);
            spares.push(value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limited_number_of_buffers_come_back_empty() {
        static POOL: Pool<Vec<u8>> = Pool::new(Vec::new, Vec::clear);
        let take = || [(); 3].map(|()| POOL.take());
        take().iter_mut().for_each(|buffer| buffer.push(1));
        assert_eq!(take().map(|buffer| (buffer.len(), buffer.capacity() > 0)), [(0, true), (0, true), (0, false)]);
    }
}
