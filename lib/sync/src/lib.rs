//! The standard library's locks without poisoning, as in its unstable `sync::nonpoison`.
//!
//! A panic ends one request or one task. The others go on with the data as it was left.

use std::sync::{self, MutexGuard, PoisonError, RwLockReadGuard, RwLockWriteGuard};

/// A [`sync::Mutex`] that can always be locked.
#[derive(Debug, Default)]
pub struct Mutex<T>(sync::Mutex<T>);

impl<T> Mutex<T> {
    /// An unlocked mutex.
    pub const fn new(value: T) -> Mutex<T> {
        Mutex(sync::Mutex::new(value))
    }

    /// Blocks until it holds the lock.
    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The value.
    pub fn into_inner(self) -> T {
        self.0.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A [`sync::RwLock`] that can always be locked.
#[derive(Debug, Default)]
pub struct RwLock<T>(sync::RwLock<T>);

impl<T> RwLock<T> {
    /// An unlocked lock.
    pub const fn new(value: T) -> RwLock<T> {
        RwLock(sync::RwLock::new(value))
    }

    /// Blocks until it shares the lock.
    pub fn read(&self) -> RwLockReadGuard<'_, T> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Blocks until it holds the lock alone.
    pub fn write(&self) -> RwLockWriteGuard<'_, T> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_under_a_lock_leaves_the_data_usable() {
        let mutex = Mutex::new(0);
        let shared = RwLock::new(0);
        let outcome = std::panic::catch_unwind(|| {
            let mut guards = (mutex.lock(), shared.write());
            *guards.0 = 1;
            *guards.1 = 2;
            panic!("under both locks");
        });
        assert!(outcome.is_err());
        *mutex.lock() += 10;
        *shared.write() += 10;
        assert_eq!((mutex.into_inner(), *shared.read()), (11, 12));
    }
}
