//! The permit that flow control gives a paced write, held by the task that serves the write.
//!
//! Permits limit the work that competes for the CPU and the store. A write that waits for anything else returns its permit early.

use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

/// A write that takes longer goes on without its permit. It may wait for its client, or for a failed store member.
pub const HOLD_MAX: Duration = Duration::from_secs(1);

tokio::task_local! {
    static PERMIT: Cell<Option<Box<dyn Send>>>;
}

/// Holds a permit until `serve` finishes, calls [`release`], or has taken [`HOLD_MAX`].
pub fn hold<F: Future>(permit: impl Send + 'static, serve: F) -> impl Future<Output = F::Output> {
    PERMIT.scope(Cell::new(Some(Box::new(permit))), async {
        let mut serve = pin!(serve);
        let early = tokio::time::timeout(HOLD_MAX, serve.as_mut()).await;
        release();
        match early {
            Ok(output) => output,
            Err(_) => serve.await,
        }
    })
}

/// Returns the current write's permit, if it has one. Call it before waiting for another server or another request.
pub fn release() {
    drop(PERMIT.try_with(Cell::take));
}
