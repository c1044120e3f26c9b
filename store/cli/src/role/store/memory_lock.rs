//! `--memory-mlock`: keeps the process's memory out of swap.

use anyhow::Context as _;
use nix::sys::mman::{MlockAllFlags, mlockall};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::thread::{CapabilitySet, capabilities};

/// Locks each page from its first use on.
///
/// # Errors
/// If the amount of locked memory is limited: allocations beyond the limit would fail later, and abort the process.
pub(super) fn lock() -> anyhow::Result<()> {
    let is_privileged = capabilities(None).is_ok_and(|sets| sets.effective.contains(CapabilitySet::IPC_LOCK));
    let unlimited = Rlimit { current: None, maximum: None };
    if setrlimit(Resource::Memlock, unlimited).is_err() && !is_privileged {
        anyhow::bail!("locked memory is limited to {} bytes", getrlimit(Resource::Memlock).maximum.unwrap_or_default());
    }
    // Without it, every thread's stack and all address space that the allocator reserves would become resident.
    let on_fault = MlockAllFlags::from_bits_retain(nix::libc::MCL_ONFAULT);
    mlockall(MlockAllFlags::MCL_CURRENT | MlockAllFlags::MCL_FUTURE | on_fault).context("mlockall")
}
