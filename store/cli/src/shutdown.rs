//! How the process is asked to end: SIGTERM and SIGINT cancel a token, a second one ends the process at once, and so does
//! the time allowed for an orderly end.
//!
//! A thread of its own listens, so that a runtime that hangs can still be told to end.
//! Afterwards the store dies of the signal, as etcd does, or exits with 0 (see `Ending`). The other roles exit with 128 + the
//! signal's number (143, 130), which is also what a shell shows for a death by the signal.
//! Source: etcd `pkg/osutil/interrupt_unix.go`.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// How the process ends after a signal, also if it is ended early.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Ending {
    /// With 128 + the signal's number.
    #[default]
    Status,
    /// With status 0.
    Success,
    /// By the signal's default action. The kernel does not let the first process of a container end so.
    Signal,
}

/// The request to end, once it has come.
#[derive(Debug, Clone, Default)]
pub struct Shutdown {
    token: CancellationToken,
    /// The exit status that the first signal asks for; 0 while none has come.
    status: Arc<AtomicU8>,
    ending: Ending,
}

impl Shutdown {
    /// Starts listening, in a thread that lives as long as the process and ends it `longest` after the first signal.
    ///
    /// # Errors
    /// When the thread or a handler cannot be set up.
    pub fn listen(longest: Duration) -> io::Result<Shutdown> {
        Shutdown::listen_with(longest, Ending::Status)
    }

    /// As [`Shutdown::listen`], with another ending.
    pub(crate) fn listen_with(longest: Duration, ending: Ending) -> io::Result<Shutdown> {
        let shutdown = Shutdown { ending, ..Shutdown::default() };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let guard = runtime.enter();
        let signals = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
        drop(guard);
        let told = shutdown.clone();
        std::thread::Builder::new()
            .name("signals".into())
            .spawn(move || runtime.block_on(told.wait(signals, longest)))?;
        Ok(shutdown)
    }

    async fn wait(self, mut signals: (Signal, Signal), longest: Duration) {
        let (name, status) = next(&mut signals).await;
        tracing::info!(signal = name, "received signal; shutting down");
        let status = if self.ending == Ending::Success { 0 } else { status };
        self.status.store(status, Ordering::Relaxed);
        self.token.cancel();
        tokio::select! {
            (name, _) = next(&mut signals) => tracing::warn!(signal = name, "second signal; exiting at once"),
            () = tokio::time::sleep(longest) => tracing::error!("graceful shutdown timed out; exiting"),
        }
        exit_now(self.finish());
    }

    /// Ends the process by the signal that has come, with [`Ending::Signal`]. Otherwise returns the status to exit with.
    pub(crate) fn finish(&self) -> u8 {
        use nix::sys::signal::{SigHandler, Signal, raise, signal};
        let status = self.exit_status();
        if let (Ending::Signal, Ok(received)) = (self.ending, Signal::try_from(i32::from(status) - 128)) {
            crate::telemetry::flush();
            // SAFETY: the default action runs no code of this process, and the previous handler is not used.
            #[allow(unsafe_code, reason = "tokio cannot remove its handler")]
            let reset = unsafe { signal(received, SigHandler::SigDfl) };
            // If that fails or the signal is blocked, the status has to do.
            reset.and_then(|_| raise(received)).ok();
        }
        status
    }

    /// Cancelled by the first signal.
    pub fn token(&self) -> CancellationToken {
        self.token.clone()
    }

    /// The status to exit with after an orderly end.
    pub fn exit_status(&self) -> u8 {
        self.status.load(Ordering::Relaxed)
    }
}

/// Exits without running C++ destructors. They destroy locks that RocksDB's threads may still use, which aborts the process.
pub(crate) fn exit_now(status: u8) -> ! {
    crate::telemetry::flush();
    // SAFETY: it runs no code of this process.
    #[allow(unsafe_code, reason = "the standard library's exit runs the destructors")]
    unsafe {
        nix::libc::_exit(status.into())
    }
}

/// The next signal's name and the exit status it asks for.
async fn next((terminate, interrupt): &mut (Signal, Signal)) -> (&'static str, u8) {
    tokio::select! {
        _ = terminate.recv() => ("terminated", 143),
        _ = interrupt.recv() => ("interrupt", 130),
    }
}
