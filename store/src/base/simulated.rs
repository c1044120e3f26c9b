//! What a simulation takes from the operating system: threads, and chance that no handle carries.
//!
//! A simulated member has one thread, shared with all others and with its clients, on clocks that stand still while
//! anything runs. On such a thread work that blocks is done where it is asked for, since another thread would answer at a moment
//! that no seed decides; and raft draws its timeouts from the thread's seed. A server never calls [`this_thread`], and pays a
//! look at a thread-local for each piece of blocking work.
//! Does not: replace clock, network, disk or engine (the runtime's paused clock and [`crate::Seams`] do).

use std::cell::{Cell, RefCell};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinError;

thread_local! {
    static CHANCE: RefCell<Option<StdRng>> = const { RefCell::new(None) };
    static SYNC_DELAY: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static DISK_FAULTS: Cell<DiskFaults> = Cell::default();
    static DETECTOR_LIES: Cell<bool> = const { Cell::new(false) };
}

/// How often an operation that hangs checks whether its fault has ended.
const HANG_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The faults of one simulated machine that its disk and engine cannot show themselves, because they must not block.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct DiskFaults {
    /// No sync of the log returns.
    pub syncs_hang: bool,
    /// The device reports no free space.
    pub is_full: bool,
    /// Apply stalls after this many writes, like RocksDB's when its memtables cannot be flushed.
    pub engine_writes_left: Option<u32>,
    /// Set once a sync has hung, or the device has reported that it is full.
    pub was_hit: bool,
}

/// Sets the faults of the machine that runs next on this thread, and returns those of the last one.
pub fn replace_disk_faults(faults: DiskFaults) -> DiskFaults {
    DISK_FAULTS.replace(faults)
}

fn hits(is_active: fn(DiskFaults) -> bool) -> bool {
    let faults = DISK_FAULTS.get();
    if is_active(faults) {
        DISK_FAULTS.set(DiskFaults { was_hit: true, ..faults });
    }
    is_active(faults)
}

/// The free bytes of a device that really has `free`.
pub(crate) fn free_bytes(free: u64) -> u64 {
    if hits(|faults| faults.is_full) { 0 } else { free }
}

/// Runs `work` while devices report no free space to this thread.
#[cfg(test)]
pub(crate) fn with_full_disk<T>(work: impl FnOnce() -> T) -> T {
    let before = replace_disk_faults(DiskFaults { is_full: true, ..DiskFaults::default() });
    let result = work();
    replace_disk_faults(before);
    result
}

/// Waits until the engine takes a write.
pub(crate) async fn write_stall() {
    while DISK_FAULTS.get().engine_writes_left == Some(0) {
        tokio::time::sleep(HANG_POLL_INTERVAL).await;
    }
    let faults = DISK_FAULTS.get();
    DISK_FAULTS.set(DiskFaults { engine_writes_left: faults.engine_writes_left.map(|left| left - 1), ..faults });
}

/// From now on what runs on this thread is simulated, with chance from `seed`.
pub fn this_thread(seed: u64) {
    CHANCE.set(Some(StdRng::seed_from_u64(seed)));
}

/// From now on every log that is written on this thread takes `delay` to sync a group of records.
pub fn set_sync_delay(delay: Duration) {
    SYNC_DELAY.set(delay);
}

/// Waits while syncs hang, and for the time of [`set_sync_delay`]. A simulated disk cannot block: all members share its thread.
pub(crate) async fn sync_delay() {
    while hits(|faults| faults.syncs_hang) {
        tokio::time::sleep(HANG_POLL_INTERVAL).await;
    }
    if !SYNC_DELAY.get().is_zero() {
        tokio::time::sleep(SYNC_DELAY.get()).await;
    }
}

/// In a simulation, lets the caller see a read of the log's files as pending once, as it would with another thread.
pub(crate) async fn read_delay() {
    if here() {
        tokio::task::yield_now().await;
    }
}

/// From now on, the members on this thread get random answers when they check whether their leader's process is gone.
pub fn let_detector_lie() {
    DETECTOR_LIES.set(true);
}

/// The answer of a failure detector that lies; `None` if it does not.
pub(crate) fn detector_lie() -> Option<bool> {
    DETECTOR_LIES.get().then(|| number() % 100 < 45)
}

/// Whether this thread is simulated.
pub(crate) fn here() -> bool {
    CHANCE.with_borrow(Option::is_some)
}

/// A number for those who are given no generator: by the thread's seed, else by the system's.
pub(crate) fn number() -> u64 {
    CHANCE.with_borrow_mut(|chance| chance.as_mut().map(RngExt::random)).unwrap_or_else(rand::random)
}

/// Does what blocks: on a thread for that, or at once where this one is simulated.
///
/// # Errors
/// As [`tokio::task::spawn_blocking`]'s handle.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    if here() {
        return Ok(work());
    }
    fairlead_task::spawn_blocking(work).await
}

/// The bound of a channel that blocking work fills: none where the work is done before anybody can take from it.
pub(crate) fn room(bound: usize) -> usize {
    if here() { Semaphore::MAX_PERMITS } else { bound }
}

/// Sends from blocking work. Its channel has the bound of [`room`].
///
/// # Errors
/// The message, where nobody takes it any more.
pub(crate) fn send<T>(channel: &mpsc::Sender<T>, message: T) -> Result<(), T> {
    if here() {
        return channel.try_send(message).map_err(TrySendError::into_inner);
    }
    channel.blocking_send(message).map_err(|refused| refused.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn on_a_simulated_thread_work_stays_there_and_chance_repeats() {
        let draw = || {
            std::thread::spawn(|| {
                this_thread(7);
                let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
                let thread = runtime.block_on(blocking(|| std::thread::current().id())).expect("it does not panic");
                assert_eq!(thread, std::thread::current().id());
                (number(), number())
            })
        };
        let draws: Vec<_> = [draw(), draw()].into_iter().map(|thread| thread.join().expect("it ends")).collect();
        assert_eq!(draws[0], draws[1]);
        assert_ne!(draws[0].0, draws[0].1);
        assert!(!here(), "other threads are not");
    }
}
