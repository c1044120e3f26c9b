//! A timer in the kernel that kills the process unless it keeps running.
//!
//! etcd has no time limit for sending a snapshot, nor for asking a member's version. A process that is stopped by a signal, a
//! debugger or a freezer cannot close its connections, but its death does. The kernel does not deliver this signal to the first
//! process of a container, and nothing helps if the whole machine is paused.

#![allow(unsafe_code, reason = "neither std nor rustix has POSIX timers")]

use std::io;
use std::time::Duration;

/// Sends SIGKILL to this process when it runs out. Dropping it disarms it.
#[derive(Debug)]
pub(crate) struct Deadman {
    /// The `timer_t`, which is an opaque number in the form of a pointer.
    timer: usize,
    limit: Duration,
}

impl Deadman {
    pub(crate) fn arm(limit: Duration) -> io::Result<Deadman> {
        // SAFETY: `sigevent` is plain data, for which zeros are valid.
        let mut event: libc::sigevent = unsafe { std::mem::zeroed() };
        (event.sigev_notify, event.sigev_signo) = (libc::SIGEV_SIGNAL, libc::SIGKILL);
        let mut timer: libc::timer_t = std::ptr::null_mut();
        // SAFETY: both pointers are valid during the call.
        if unsafe { libc::timer_create(libc::CLOCK_MONOTONIC, &raw mut event, &raw mut timer) } != 0 {
            return Err(io::Error::last_os_error());
        }
        let deadman = Deadman { timer: timer as usize, limit };
        deadman.renew()?;
        Ok(deadman)
    }

    /// Starts the limit again.
    pub(crate) fn renew(&self) -> io::Result<()> {
        // SAFETY: as above.
        let mut time: libc::itimerspec = unsafe { std::mem::zeroed() };
        time.it_value.tv_sec = self.limit.as_secs().try_into().map_err(io::Error::other)?;
        // SAFETY: the timer exists until `self` is dropped, and the previous value may be null.
        match unsafe { libc::timer_settime(self.timer as libc::timer_t, 0, &raw const time, std::ptr::null_mut()) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    }

    /// Renews the timer for as long as the future is polled, and returns only if that fails.
    pub(crate) async fn hold(self) -> io::Error {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            if let Err(error) = self.renew() {
                return error;
            }
        }
    }
}

impl Drop for Deadman {
    fn drop(&mut self) {
        // SAFETY: the timer exists, and is not used again.
        unsafe { libc::timer_delete(self.timer as libc::timer_t) };
    }
}
