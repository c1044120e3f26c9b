//! A thread for recurring work with large buffers. The allocator keeps memory for each thread, so on the runtime's pool that
//! memory would grow with every thread that the work visits.

use std::sync::{OnceLock, mpsc};

use tokio::sync::oneshot;

type Job = Box<dyn FnOnce() + Send>;

/// The thread starts with the first job, and ends when this is dropped. Its queue has at most one job for each caller.
#[derive(Debug, Default)]
pub(crate) struct Worker(OnceLock<mpsc::Sender<Job>>);

fn start() -> mpsc::Sender<Job> {
    let (queue, jobs) = mpsc::channel::<Job>();
    let thread = std::thread::Builder::new().name("logs".to_owned());
    if let Err(error) = thread.spawn(move || jobs.into_iter().for_each(|job| job())) {
        tracing::warn!(%error, "cannot start a thread for logs; using the shared pool");
    }
    queue
}

impl Worker {
    pub(crate) async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let (sender, result) = oneshot::channel();
        let queued = self.0.get_or_init(start).send(Box::new(move || drop(sender.send(work()))));
        if let Err(mpsc::SendError(job)) = queued {
            crate::blocking(job).await;
        }
        result.await.expect("a job sends its result unless it panics")
    }
}
