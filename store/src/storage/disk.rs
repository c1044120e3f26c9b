//! The reserve of the device: growth is refused before the disk is full, while reads, deletes and compaction still work.
//!
//! Promises: [`Reserve::low`] costs next to nothing; it turns true when less than the reserve is left and false again only
//! when half as much again is, so that it does not flap. Nobody tells a program about free space, so [`run`] asks.
//! Does not: refuse anything (`rpc::admission` does).

mod ballast;
mod space;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub use self::space::require_space;
use crate::base::simulated;

/// How often the device is asked.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Bytes kept free where the configuration says nothing: two log segments, a flush of the state and room to compact.
pub(crate) const RESERVE_BYTES_DEFAULT: u64 = 256 * 1024 * 1024;

/// A small device keeps a twentieth, but this much up to a quarter: a compaction frees whole files, and first copies from them.
const SMALL_RESERVE_BYTES: u64 = 64 << 20;
/// Space is also tight below this, or below a quarter of a small device, whose reserve can fill between two samples.
const TIGHT_BYTES: u64 = 256 << 20;

#[derive(Debug)]
struct Shared {
    folders: Vec<PathBuf>,
    bytes: u64,
    low: watch::Sender<bool>,
    /// Somebody waits for space now, whatever the device says.
    starving: AtomicBool,
    is_tight: AtomicBool,
    ballast: OnceLock<PathBuf>,
}

/// The reserve on a member's devices, shared. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Reserve {
    shared: Arc<Shared>,
}

impl Reserve {
    /// Keeps `bytes` free on the device of `folder`, or less on a small one. 0 keeps nothing.
    #[must_use]
    pub fn new(folder: &Path, bytes: u64) -> Reserve {
        Reserve::on_each(vec![folder.into()], bytes)
    }

    /// Like [`Reserve::new`], for the data's folder and then the log's. It is low if either device is.
    pub(crate) fn on_each(folders: Vec<PathBuf>, bytes: u64) -> Reserve {
        Reserve {
            shared: Arc::new(Shared {
                folders,
                bytes,
                low: watch::Sender::new(false),
                starving: AtomicBool::new(false),
                is_tight: AtomicBool::new(false),
                ballast: OnceLock::new(),
            }),
        }
    }

    /// Frees the ballast in `member` for a start. What does not fit afterwards is taken back when the device has room again.
    pub(crate) fn release_ballast(&self, member: &Path) -> ballast::Released {
        let path = || self.shared.ballast.get_or_init(|| member.join(ballast::NAME)).clone();
        ballast::Released::new((!simulated::here()).then(path))
    }

    /// Whether less than the reserve was free when the device was last asked.
    #[must_use]
    pub(crate) fn low(&self) -> bool {
        *self.shared.low.borrow()
    }

    /// Whether little more than the reserve was free when the device was last asked: space that can be given back should be.
    pub(crate) fn is_tight(&self) -> bool {
        self.low() || self.shared.is_tight.load(Ordering::Relaxed)
    }

    /// A write waits for space (`true`), or goes on: the log knows before the device is asked again.
    pub(crate) fn starving(&self, starving: bool) {
        self.shared.starving.store(starving, Ordering::Release);
        if starving {
            self.shared.low.send_if_modified(|was| !std::mem::replace(was, true));
        }
    }

    /// Follows [`Reserve::low`].
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<bool> {
        self.shared.low.subscribe()
    }

    /// Asks the device. Blocks. Whether it is low, and whether that is news.
    ///
    /// # Errors
    /// Where the device cannot be asked; nothing has changed then.
    pub fn check(&self) -> io::Result<(bool, bool)> {
        let mut devices = Vec::new();
        for folder in &self.shared.folders {
            let stat = rustix::fs::statvfs(folder)?;
            devices.push((simulated::free_bytes(stat.f_bavail * stat.f_frsize), stat.f_blocks * stat.f_frsize));
        }
        let (is_low, is_news) = self.judge_all(&devices);
        if let Some(path) = self.shared.ballast.get().filter(|_| is_news && !is_low) {
            ballast::fill(path);
        }
        Ok((is_low, is_news))
    }

    /// Whether the data's device would still have twice its reserve with `bytes` more on it. Blocks.
    pub(crate) fn can_spare(&self, bytes: u64) -> bool {
        self.require_spare(bytes, "").is_ok()
    }

    /// Whether the log's device has twice its reserve. Blocks.
    pub(crate) fn log_has_room(&self) -> bool {
        self.shared.folders.last().is_some_and(|log| self.require_spare_in(log, 0, "").is_ok())
    }

    /// Like [`Reserve::can_spare`], with an error like that of [`require_space`]. The needed size includes the reserve.
    pub(crate) fn require_spare(&self, bytes: u64, purpose: &str) -> io::Result<()> {
        self.require_spare_in(&self.shared.folders[0], bytes, purpose)
    }

    fn require_spare_in(&self, folder: &Path, bytes: u64, purpose: &str) -> io::Result<()> {
        let (free, reserve) = self.free_and_reserve(folder)?;
        space::require_within(free, bytes.saturating_add(2 * reserve), purpose)
    }

    /// The free bytes of the data's device, and its reserve. Blocks.
    pub(crate) fn for_data(&self) -> Option<(u64, u64)> {
        self.free_and_reserve(&self.shared.folders[0])
            .ok()
            .map(|(free, reserve)| (simulated::free_bytes(free), reserve))
    }

    fn of_device(&self, size: u64) -> u64 {
        self.shared.bytes.min((size / 20).max(SMALL_RESERVE_BYTES.min(size / 4)))
    }

    fn free_and_reserve(&self, folder: &Path) -> io::Result<(u64, u64)> {
        let stat = rustix::fs::statvfs(folder)?;
        Ok((stat.f_bavail * stat.f_frsize, self.of_device(stat.f_blocks * stat.f_frsize)))
    }

    #[cfg(test)]
    pub(crate) fn judge(&self, free: u64, size: u64) -> (bool, bool) {
        self.judge_all(&[(free, size)])
    }

    /// Takes the free bytes and the size of each device.
    fn judge_all(&self, devices: &[(u64, u64)]) -> (bool, bool) {
        let is_tight = |&(free, size): &(u64, u64)| free < (2 * self.of_device(size)).max(TIGHT_BYTES.min(size / 4));
        self.shared.is_tight.store(devices.iter().any(is_tight), Ordering::Relaxed);
        let was_low = self.low();
        let is_low = |&(free, size): &(u64, u64)| {
            let reserve = self.of_device(size);
            free < if was_low { reserve + reserve / 2 } else { reserve }
        };
        let low = self.shared.starving.load(Ordering::Acquire) || devices.iter().any(is_low);
        self.shared.low.send_if_modified(|was| std::mem::replace(was, low) != low);
        (low, low != was_low)
    }
}

/// Asks the device again and again until `shutdown`, and logs what changes.
pub async fn run(reserve: Reserve, shutdown: CancellationToken) {
    let mut ticks = tokio::time::interval(CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            _ = ticks.tick() => {}
        }
        let asked = reserve.clone();
        match simulated::blocking(move || asked.check()).await {
            Ok(Ok((true, true))) => {
                tracing::error!(folders = ?reserve.shared.folders, "the disk is nearly full: writes that need more space are rejected unless a majority has it; see docs/runbooks/full-disk.md");
            }
            Ok(Ok((false, true))) => {
                tracing::info!(folders = ?reserve.shared.folders, "the disk has free space again: accepting writes")
            }
            Ok(Ok(_)) => {}
            Ok(Err(error)) => {
                tracing::warn!(%error, folders = ?reserve.shared.folders, "failed to query the free disk space")
            }
            Err(error) => tracing::warn!(%error, "the query for free disk space was aborted"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn low_comes_below_the_reserve_and_goes_well_above_it() {
        let reserve = Reserve::new(Path::new("/"), 100);
        let judged: Vec<bool> = [150, 100, 99, 100, 149, 150].map(|free| reserve.judge(free, 10_000).0).into();
        assert_eq!(judged, [false, false, true, true, true, false]);
        assert!(!reserve.judge(51, 200).0, "a small device keeps a quarter");
        assert!(reserve.judge(49, 200).1, "news");
    }

    #[test]
    fn space_is_tight_before_it_is_low() {
        let reserve = Reserve::new(Path::new("/"), 100);
        let judged = [2_500, 2_499, 99, 2_500].map(|free| (reserve.judge(free, 10_000).0, reserve.is_tight()));
        assert_eq!(judged, [(false, false), (false, true), (true, true), (false, false)]);
    }

    #[test]
    fn a_real_device_can_be_asked() {
        let (low, _) = Reserve::new(Path::new("/"), 0).check().unwrap();
        assert!(!low);
    }

    #[test]
    fn require_spare_names_the_needed_size_with_the_reserve() {
        let reserve = Reserve::new(&std::env::temp_dir(), 1 << 20);
        let error = reserve.require_spare(1 << 60, "a copy").unwrap_err().to_string();
        assert!(error.contains(&format!("a copy: it needs {} MiB", (1_u64 << 40) + 2)), "{error}");
        assert!(reserve.can_spare(0));
    }

    #[test]
    fn the_ballast_is_taken_back_when_there_is_room_again() {
        let directory = tempfile::tempdir().unwrap();
        let (reserve, path) = (Reserve::new(directory.path(), 100), directory.path().join(ballast::NAME));
        drop(reserve.release_ballast(directory.path()));
        let whole = path.metadata().unwrap().len();
        std::fs::write(&path, "").unwrap();
        reserve.judge(0, 10_000);
        reserve.check().unwrap();
        assert_eq!(path.metadata().unwrap().len(), whole);
    }

    #[test]
    fn each_device_keeps_its_own_reserve() {
        let reserve = Reserve::new(Path::new("/"), 100);
        let low = [(100, 50), (900, 49), (149, 900), (150, 75)]
            .map(|(data, log)| reserve.judge_all(&[(data, 10_000), (log, 200)]).0);
        assert_eq!(low, [false, true, true, false]);
    }
}
