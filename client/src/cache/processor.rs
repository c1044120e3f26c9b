//! Handlers of changes, each in a task of its own.
//!
//! Promises: a handler is called with one difference after the other; one that is slow or fails concerns neither the informer
//! nor other handlers, up to the limit of its [`Changes`]. A handler that panics is an error of [`Processor::join`], since its
//! part of the work is no longer done.

use fairlead_cause::Trigger;
use fairlead_task::SpawnBoxed as _;
use tokio::task::JoinSet;

use super::delta_fifo::Delta;
use super::informer::Changes;

/// Runs handlers until their informers end.
#[derive(Debug, Default)]
pub struct Processor {
    tasks: JoinSet<()>,
}

/// A handler has panicked.
#[derive(Debug, thiserror::Error)]
#[error("an event handler has failed")]
pub struct HandlerFailed(#[source] tokio::task::JoinError);

impl Processor {
    /// Calls `handler` with each difference.
    pub fn add(&mut self, mut changes: Changes, mut handler: impl FnMut(Delta) + Send + 'static) {
        self.tasks.spawn_boxed(async move {
            while let Some(delta) = changes.next().await {
                Trigger::scope(delta.trigger(), || handler(delta));
            }
        });
    }

    /// Waits until all informers have ended, or a handler fails; dropping the processor ends all handlers.
    ///
    /// # Errors
    /// When a handler has panicked.
    pub async fn join(&mut self) -> Result<(), HandlerFailed> {
        while let Some(ended) = self.tasks.join_next().await {
            ended.map_err(HandlerFailed)?;
        }
        Ok(())
    }
}
