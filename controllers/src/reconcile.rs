//! The loop that all controllers share: take a key, look, act; again later where it failed.
//!
//! Promises: one worker a key; a failure is looked at again, more rarely each time, and forgotten by the next success; a panic
//! ends all, since a bug must not pass for work done. Does not: order keys.

use std::fmt::Display;
use std::future::Future;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use fairlead_client::cache::Processor;
use fairlead_client::workqueue::Queue;
use fairlead_errors::chain;
use fairlead_task::SpawnBoxed as _;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::error::Error;

/// What a look at a key came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// All is as it should be, until something changes.
    Done,
    /// It is on its way: look again after this time.
    After(Duration),
    /// What we wait for has no time: look again, more rarely each time.
    Retry,
}

/// Makes true what one key stands for.
pub trait Reconciler: Send + Sync + 'static {
    /// What it looks at.
    type Key: Clone + Hash + Ord + Display + Send + 'static;

    /// Looks, and acts.
    fn reconcile(&self, key: &Self::Key) -> impl Future<Output = Result<Next, Error>> + Send;
}

/// Lets so many workers take what handlers put into a queue, until `shutdown`; what they are at then is dropped, and the queue
/// is closed.
///
/// # Errors
/// When a worker or a handler has panicked.
pub async fn work<R: Reconciler>(
    name: &'static str,
    (mut handlers, queue): (Processor, Queue<R::Key>),
    workers: usize,
    reconciler: R,
    shutdown: CancellationToken,
) -> Result<(), Error> {
    let reconciler = Arc::new(reconciler);
    let mut tasks = JoinSet::new();
    for _ in 0..workers {
        tasks.spawn_boxed(worker(name, queue.clone(), Arc::clone(&reconciler)));
    }
    let result = tokio::select! {
        biased;
        () = shutdown.cancelled() => Ok(()),
        _ = tasks.join_next() => Err(Error::Panicked(name)),
        Err(_) = handlers.join() => Err(Error::Panicked(name)),
    };
    queue.close();
    tasks.shutdown().await;
    result
}

async fn worker<R: Reconciler>(name: &'static str, queue: Queue<R::Key>, reconciler: Arc<R>) {
    while let Some(key) = queue.get().await {
        let cause = key.cause(name);
        match cause.scope(reconciler.reconcile(&key)).await {
            Ok(Next::Done) => queue.forget(&key),
            Ok(Next::After(wait)) => {
                queue.forget(&key);
                queue.add_after(key.clone(), wait);
            }
            Ok(Next::Retry) => queue.retry(key.clone()),
            Err(error) => {
                // That others write too is no news.
                match &error {
                    Error::Request(request) if request.is_conflict() => {
                        tracing::debug!(controller = name, key = %*key, error = chain(&error), "update conflict; retrying");
                    }
                    _ => tracing::warn!(
                        controller = name,
                        key = %*key,
                        error = chain(&error),
                        failures = queue.failures(&key) + 1,
                        "reconcile failed; retrying"
                    ),
                }
                queue.retry(key.clone());
            }
        }
    }
}
