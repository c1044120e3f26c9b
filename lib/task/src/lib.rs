//! Tasks and futures behind a box, so that their code is generated once.
//!
//! tokio generates several kilobytes of task machinery for each type of future that it spawns. Boxed futures with the same output
//! share one copy.

use std::pin::Pin;

pub use fairlead_task_macros::compiled_once;
pub use sync_wrapper::SyncFuture;
use tokio::task::{AbortHandle, JoinHandle, JoinSet};
use tokio_util::task::TaskTracker;

/// A future whose type is erased.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Erases a future's type.
pub fn boxed<'a, T>(future: impl Future<Output = T> + Send + 'a) -> BoxFuture<'a, T> {
    Box::pin(future)
}

/// [`tokio::spawn`] on the boxed future.
#[track_caller]
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(boxed(future))
}

/// [`tokio::task::spawn_blocking`] on the boxed closure.
#[track_caller]
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    tokio::task::spawn_blocking(Box::new(work) as Box<dyn FnOnce() -> T + Send>)
}

/// Spawns boxed futures on a [`JoinSet`] or a [`TaskTracker`].
pub trait SpawnBoxed<T> {
    /// What `spawn` returns.
    type Handle;

    /// `spawn` on the boxed future.
    fn spawn_boxed(self, future: impl Future<Output = T> + Send + 'static) -> Self::Handle;
}

impl<T: Send + 'static> SpawnBoxed<T> for &mut JoinSet<T> {
    type Handle = AbortHandle;

    #[track_caller]
    fn spawn_boxed(self, future: impl Future<Output = T> + Send + 'static) -> AbortHandle {
        self.spawn(boxed(future))
    }
}

impl<T: Send + 'static> SpawnBoxed<T> for &TaskTracker {
    type Handle = JoinHandle<T>;

    #[track_caller]
    fn spawn_boxed(self, future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        spawn(self.track_future(future))
    }
}

#[cfg(test)]
extern crate self as fairlead_task;

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Weak};

    use super::*;

    struct Server {
        _lock: Arc<()>,
        observer: Weak<()>,
    }

    impl Server {
        #[compiled_once]
        async fn run(self, _guard: Arc<()>, holders: &mut usize) {
            *holders = self.observer.strong_count();
        }
    }

    #[tokio::test]
    async fn unused_arguments_and_fields_live_until_the_future_ends() {
        let (lock, mut holders) = (Arc::new(()), 0);
        let running = Server { _lock: lock.clone(), observer: Arc::downgrade(&lock) }.run(lock.clone(), &mut holders);
        let _: &(dyn Send + Sync) = &running;
        running.await;
        assert_eq!((holders, Arc::strong_count(&lock)), (3, 1));
    }
}
