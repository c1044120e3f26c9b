//! The signal that a startup task has finished, on which readiness waits.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Says that a startup hook is done.
#[derive(Clone, Debug)]
pub struct Done(Arc<AtomicBool>);

impl Done {
    /// A signal that sets `flag`.
    pub fn new(flag: Arc<AtomicBool>) -> Done {
        Done(flag)
    }

    /// It is.
    pub fn tell(&self) {
        self.0.store(true, Ordering::Release);
    }
}
