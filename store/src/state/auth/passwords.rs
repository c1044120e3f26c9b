//! bcrypt on blocking threads, with a bounded number of hashes running and waiting.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Semaphore;

use super::Error;
use crate::base::simulated;

pub(super) const COSTS: RangeInclusive<u32> = 4..=31;

/// bcrypt ignores further bytes, so a longer new password is rejected.
const PASSWORD_BYTES_MAX: usize = 72;

/// Hashes that run or wait. A further request is rejected at once.
pub(super) const PENDING_MAX: usize = 1024;

pub(super) struct Hasher {
    cost: u32,
    pending: Semaphore,
    running: Arc<Semaphore>,
}

/// The hash in the `$2a$` form that etcd writes. `cost` is within [`COSTS`].
pub(super) fn hash(password: &str, cost: u32, salt: [u8; 16]) -> String {
    let parts = bcrypt::hash_with_salt(password, cost, salt).expect("only the cost can be invalid");
    parts.format_for_version(bcrypt::Version::TwoA)
}

impl Hasher {
    pub(super) fn new(cost: u32) -> Hasher {
        // Half of the cores, so that a flood of logins leaves the rest to raft and to other requests.
        let cores = if simulated::here() { 1 } else { std::thread::available_parallelism().map_or(1, usize::from) };
        Hasher { cost, pending: Semaphore::new(PENDING_MAX), running: Arc::new(Semaphore::new(cores.div_ceil(2))) }
    }

    pub(super) async fn hash(&self, password: String, salt: [u8; 16]) -> Result<String, Error> {
        if password.len() > PASSWORD_BYTES_MAX {
            return Err(Error::PasswordTooLong);
        }
        let cost = self.cost;
        self.run(move || hash(&password, cost, salt)).await
    }

    pub(super) async fn verify(&self, password: String, hash: Bytes) -> Result<(), Error> {
        // A waiting login holds no more of its password than bcrypt reads.
        let significant: Vec<u8> = password.bytes().take(PASSWORD_BYTES_MAX).collect();
        drop(password);
        let matches =
            move || str::from_utf8(&hash).is_ok_and(|hash| bcrypt::verify(significant, hash).unwrap_or(false));
        if self.run(matches).await? { Ok(()) } else { Err(Error::AuthFailed) }
    }

    async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
        let _pending = self.pending.try_acquire().map_err(|_| Error::Busy)?;
        let running = Arc::clone(&self.running).acquire_owned().await.map_err(|_| Error::Busy)?;
        let done = simulated::blocking(move || {
            // Held here, since the work goes on after its client has left.
            let _running = running;
            work()
        });
        done.await.map_err(|_| Error::Busy)
    }
}
