//! CPU profiles of this process, sampled on `SIGPROF`, in pprof's protobuf form.
//!
//! The sampler's signal handler unwinds with framehop, which takes no lock, does not allocate, and checks each address
//! before reading it. Two things in the handler are not async-signal-safe by themselves: see `load_unwind_tables` and
//! `UNSAFE_TO_INTERRUPT`.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, TryLockError};
use std::time::Duration;

use nix::sys::signal::{Signal, raise};
use pprof::{ProfilerGuard, ProfilerGuardBuilder};

use crate::profile_format;

/// Samples per second of CPU time, as in Go.
const FREQUENCY: i32 = 100;

/// The handler calls `_Unwind_FindEnclosingFunction`, which can take locks in these libraries. No sample is taken there.
const UNSAFE_TO_INTERRUPT: [&str; 3] = ["libgcc", "ld-linux", "libpthread"];

/// Held while a profile is taken: the timer and the signal belong to the whole process.
static SAMPLING: Mutex<()> = Mutex::new(());

/// Why there is no profile.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Another profile is being taken.
    #[error("cpu profiling already in use")]
    Busy,
    /// The sampler failed.
    #[error("{0} (the profiler needs a writable temporary directory)")]
    Sampler(#[from] pprof::Error),
    /// The sampling thread failed.
    #[error("{0}")]
    Thread(String),
}

/// Samples all threads for `duration` and returns an uncompressed `profile.proto`.
///
/// # Errors
/// If a profile is being taken already, or the sampler cannot start.
///
/// # Cancel safety
/// Dropping the future stops the sampling.
pub async fn cpu(duration: Duration) -> Result<Vec<u8>, Error> {
    let (_wanted, abandoned) = mpsc::channel::<()>();
    let sampling = fairlead_task::spawn_blocking(move || {
        let _only = match SAMPLING.try_lock() {
            Ok(guard) => guard,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return Err(Error::Busy),
        };
        load_unwind_tables()?;
        let sampler = ProfilerGuardBuilder::default().frequency(FREQUENCY).blocklist(&UNSAFE_TO_INTERRUPT).build()?;
        if abandoned.recv_timeout(duration) != Err(RecvTimeoutError::Timeout) {
            return Ok(Vec::new());
        }
        let samples = sampler.report().build_unresolved()?;
        // Looking up symbols takes CPU time that is not the server's.
        drop(sampler);
        Ok(profile_format::encode(samples))
    });
    sampling.await.map_err(|error| Error::Thread(error.to_string()))?
}

/// The handler reads the unwind tables when it first runs, which allocates and opens files. That would corrupt the heap
/// if the signal interrupted the allocator, so the first signal is raised here, at a safe point, with the timer off.
fn load_unwind_tables() -> Result<(), Error> {
    // Above 1 MHz the interval is rounded to zero, and that disarms the timer.
    let _handler = ProfilerGuard::new(i32::MAX)?;
    raise(Signal::SIGPROF).map_err(|error| Error::Thread(format!("cannot raise SIGPROF: {error}")))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[inline(never)]
    fn allocate_until(stop: &AtomicBool) {
        while !stop.load(Ordering::Relaxed) {
            std::hint::black_box((1..200).map(|size| vec![0_u8; size * 64]).collect::<Vec<_>>());
        }
    }

    /// One test, because the sampler belongs to the whole process.
    #[tokio::test]
    async fn one_profile_at_a_time_shows_a_thread_that_is_busy_in_the_allocator() {
        let stop = Arc::new(AtomicBool::new(false));
        let busy = std::thread::spawn({
            let stop = Arc::clone(&stop);
            move || allocate_until(&stop)
        });
        // Whichever starts second is rejected; the other one is abandoned.
        let hour = Duration::from_secs(3600);
        let second = tokio::select! { profile = cpu(hour) => profile, profile = cpu(hour) => profile };
        assert!(matches!(second, Err(Error::Busy)), "{second:?}");

        let deadline = std::time::Instant::now() + Duration::from_secs(120);
        loop {
            assert!(std::time::Instant::now() < deadline, "no profile shows the busy thread");
            match cpu(Duration::from_millis(200)).await {
                Ok(profile) if String::from_utf8_lossy(&profile).contains("profile::tests::allocate_until") => break,
                Ok(_) | Err(Error::Busy) => {}
                Err(error) => panic!("{error}"),
            }
        }
        stop.store(true, Ordering::Relaxed);
        busy.join().unwrap();
    }
}
