//! The check `log`: fails while a line of the log cannot be written, as when nobody empties the pipe that it goes to.
//!
//! A writer that is stuck holds the lock of its output, so a flush of ours waits too. Promises: one thread waits for that at most.
//! Source: apiserver `pkg/server/healthz/healthz.go` (`LogHealthz`).

use std::io::{self, Write as _};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::Mutex;

use super::Check;

/// Below the 15 s that kubeadm gives its probes.
const FLUSHED_WITHIN: Duration = Duration::from_secs(10);

/// Asks whether the log's output moves.
#[derive(Debug)]
pub(crate) struct Log {
    flush: fn() -> io::Result<()>,
    within: Duration,
    /// Held by the thread that flushes.
    turn: Arc<Mutex<()>>,
}

impl Log {
    /// For a process that logs to its standard error.
    pub(crate) fn of_stderr() -> Log {
        Log { flush: || io::stderr().flush(), within: FLUSHED_WITHIN, turn: Arc::default() }
    }

    async fn flushed(&self) -> io::Result<()> {
        let (turn, flush) = (Arc::clone(&self.turn).lock_owned().await, self.flush);
        let flushing = move || {
            let _turn = turn;
            flush()
        };
        fairlead_task::spawn_blocking(flushing).await?
    }
}

#[async_trait]
impl Check for Log {
    fn name(&self) -> &str {
        "log"
    }

    async fn check(&self) -> Result<(), String> {
        let flushed = tokio::time::timeout(self.within, self.flushed()).await;
        flushed.map_err(|_| "logging blocked")?.map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn it_fails_for_as_long_as_a_writer_is_stuck() {
        static OUTPUT: Mutex<()> = Mutex::const_new(());
        let flush = || {
            drop(OUTPUT.blocking_lock());
            Ok(())
        };
        let log = Log { flush, within: Duration::from_millis(10), turn: Arc::default() };
        let stuck = OUTPUT.lock().await;
        assert_eq!(log.check().await, Err("logging blocked".to_owned()));
        drop(stuck);
        assert_eq!(Log { within: FLUSHED_WITHIN, ..log }.check().await, Ok(()));
    }
}
