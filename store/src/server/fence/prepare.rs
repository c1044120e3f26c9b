//! Keeps `member.for-etcd` in line with the fence: a member writes it while the fence is set, and removes it afterwards.
//!
//! No request starts this, so it also happens on a member that learns of the fence late, and after a restart. Needs no quorum.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fs, io};

use rustix::fs::Access;

use crate::base::config::Config;
use crate::base::config::etcd_settings::EtcdSettings;
use crate::base::config::etcd_settings::RELEASES_MAX;
use crate::base::simulated;
use crate::offline::migration::staged::{self, Manifest};
use crate::offline::migration::{self, EtcdCluster};
use crate::rpc::Context;
use crate::state::data_dir;
use crate::state::data_dir::disks;
use crate::state::fence::{Fence, Prepared, Report};
use crate::storage::engine::Snapshot;

/// Between two checks while the fence is set.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Between two attempts after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Free space that is required beyond the database: etcd allocates two WAL files of 64 MB.
const HEADROOM_BYTES: u64 = 128 << 20;

/// What etcd's database has beside the keys: for each lease, and for the members, users and roles.
const LEASE_BYTES: u64 = 64;
const OTHER_BUCKETS_BYTES: u64 = 128 << 10;

/// A member's directories, and the result of the last attempt.
#[derive(Debug)]
pub(crate) struct Preparer {
    data_dir: PathBuf,
    wal_dir: Option<PathBuf>,
    incarnation: u64,
    /// With the generation of its fence.
    outcome: Mutex<Option<(u64, Result<Prepared, String>)>>,
}

/// Runs until shutdown. Touches no file in a cluster that was never fenced.
pub(crate) async fn run(ctx: Context, preparer: Arc<Preparer>) {
    let mut fences = ctx.members.fence().subscribe();
    let reconciling = async {
        loop {
            let wanted = *fences.borrow_and_update();
            let pause = if wanted.generation == 0 { None } else { attempt(&ctx, &preparer, wanted).await };
            match pause {
                Some(pause) => drop(tokio::time::timeout(pause, fences.changed()).await),
                None if fences.changed().await.is_err() => return,
                None => {}
            }
        }
    };
    ctx.shutdown.run_until_cancelled(reconciling).await;
}

/// Returns the time until the next attempt, if one is needed.
async fn attempt(ctx: &Context, preparer: &Arc<Preparer>, wanted: Fence) -> Option<Duration> {
    let member = ctx.clone();
    let own = Arc::clone(preparer);
    let work = simulated::blocking(move || member.mvcc.read(|view| own.reconcile(&member, view.snapshot(), wanted)));
    match work.await.unwrap_or_else(|error| Err(io::Error::other(error))) {
        Ok(is_final) => (!is_final).then_some(CHECK_INTERVAL),
        Err(error) => {
            tracing::warn!(target: "store", %error, "failed to write or remove etcd's directory; retrying");
            *preparer.outcome() = Some((wanted.generation, Err(error.to_string())));
            Some(RETRY_INTERVAL)
        }
    }
}

fn etcd_settings(ctx: &Context, releases: &str) -> Vec<EtcdSettings> {
    let Some(source) = ctx.config.etcd_settings.as_ref().filter(|_| !releases.is_empty()) else {
        return Vec::new();
    };
    let leases = ctx.leases.ids_by_expiry().len() as u64;
    let rows = u64::try_from(ctx.mvcc.sizes().in_use).unwrap_or(0) + leases * LEASE_BYTES;
    let database = migration::database_bytes(rows) + OTHER_BUCKETS_BYTES;
    releases.split(',').take(RELEASES_MAX).filter_map(|release| (source.0)(release, database)).collect()
}

impl Preparer {
    pub(crate) fn new(config: &Config, incarnation: u64) -> Preparer {
        let absolute = |path: &PathBuf| std::path::absolute(path).unwrap_or_else(|_| path.clone());
        let data_dir = absolute(&config.data_dir);
        let wal_dir = config.wal_dir.as_ref().map(absolute);
        Preparer { data_dir, wal_dir, incarnation, outcome: Mutex::default() }
    }

    fn outcome(&self) -> MutexGuard<'_, Option<(u64, Result<Prepared, String>)>> {
        self.outcome.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// With the settings for each of `releases`, which are separated by commas. Blocks.
    pub(crate) fn report(&self, ctx: &Context, releases: &str) -> Report {
        let fence = ctx.members.fence().get();
        let status = ctx.consensus.status();
        let outcome = self.outcome().clone().filter(|(of, _)| fence.is_set() && *of == fence.generation);
        let (prepared, failure) = match outcome {
            Some((_, Ok(prepared))) => (Some(prepared), None),
            Some((_, Err(failure))) => (None, Some(failure)),
            None if fence.is_set() => (None, None),
            None => (None, self.require_fit(ctx).err().map(|error| error.to_string())),
        };
        let text = |path: &PathBuf| path.to_string_lossy().into_owned();
        Report {
            cluster: status.cluster,
            member: status.member,
            generation: fence.generation,
            is_set: fence.is_set(),
            data_dir: text(&self.data_dir),
            wal_dir: self.wal_dir.as_ref().map(text),
            obstacle: failure,
            prepared,
            etcd_settings: etcd_settings(ctx, releases),
        }
    }

    /// Returns whether nothing is left to do until the fence changes.
    fn reconcile(&self, ctx: &Context, state: &dyn Snapshot, wanted: Fence) -> io::Result<bool> {
        // Apply changes the mirror before it writes the state.
        if Fence::load(state).map_err(io::Error::other)? != wanted {
            return Ok(false);
        }
        // A damaged manifest is written anew with its directory, which has nothing that the state lacks.
        let found = Manifest::read(&self.data_dir.join(staged::NAME)).ok().flatten();
        let found = found.filter(|found| found.incarnation == self.incarnation);
        // After a crash the log is applied again, with its earlier fences.
        if found.as_ref().is_some_and(|found| found.generation > wanted.generation) {
            return Ok(true);
        }
        if !wanted.is_set() {
            return staged::discard(&self.data_dir, staged::NAME).map(|()| true);
        }
        let Some(etcd) = EtcdCluster::of(state, wanted)? else { return Ok(false) };
        let is_current = |found: &Manifest| found.etcd == etcd && found.has_wal_dir == self.wal_dir.is_some();
        let prepared = match found.filter(is_current) {
            Some(found) => found.prepared,
            None => self.write(ctx, state, wanted, etcd)?,
        };
        *self.outcome() = Some((wanted.generation, Ok(prepared)));
        Ok(false)
    }

    fn write(&self, ctx: &Context, state: &dyn Snapshot, fence: Fence, etcd: EtcdCluster) -> io::Result<Prepared> {
        self.outcome().take_if(|(_, outcome)| outcome.is_ok());
        staged::discard(&self.data_dir, staged::NAME)?;
        self.require_fit(ctx)?;
        *self.outcome() = None;
        let part = self.data_dir.join(staged::PART);
        let whole = self.data_dir.join(staged::NAME);
        let written = (|| {
            data_dir::make(&part.join("snap")).map_err(crate::base::files::failed)?;
            let (revision, hash) = migration::export_snap_dir(state, &etcd, &part.join("snap"))?;
            let prepared = Prepared { cluster: etcd.id, revision, hash };
            let member = ctx.consensus.status().member;
            let incarnation = self.incarnation;
            let has_wal_dir = self.wal_dir.is_some();
            Manifest { member, incarnation, generation: fence.generation, has_wal_dir, etcd, prepared }.write(&part)?;
            fs::rename(&part, &whole)?;
            staged::sync(&self.data_dir).map(|()| prepared)
        })();
        // The member needs the space.
        let prepared = written.inspect_err(|_| drop(fs::remove_dir_all(&part)));
        let prepared =
            prepared.map_err(|error| io::Error::other(format!("cannot write {}: {error}", whole.display())))?;
        tracing::info!(target: "store", path = %whole.display(), revision = prepared.revision, "wrote etcd's directory");
        Ok(prepared)
    }

    /// Fails with what would keep the directory from being written, or from being put in place of `member`.
    fn require_fit(&self, ctx: &Context) -> io::Result<()> {
        let member = self.data_dir.join("member");
        let root = self.data_dir.display();
        let resolve = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
        disks::require_movable_member(&self.data_dir, self.wal_dir.as_deref())?;
        for name in [staged::NAME, staged::PART, data_dir::SWITCHED] {
            disks::require_plain(&self.data_dir.join(name))?;
        }
        let device = rustix::fs::statvfs(&self.data_dir)?;
        let free = device.f_bavail * device.f_frsize;
        let size = u64::try_from(ctx.mvcc.sizes().in_use).unwrap_or(0);
        let needed = size + size / 4 + HEADROOM_BYTES;
        let log_device = self.wal_dir.as_ref().map(rustix::fs::statvfs).transpose()?;
        Err(io::Error::other(if ctx.alarms.corrupt() {
            "the CORRUPT alarm is active; repair the member that differs, and disarm it".to_owned()
        } else if self.wal_dir.as_deref().is_some_and(|log| resolve(log).starts_with(resolve(&member))) {
            format!("--wal-dir is inside {}, so that cannot be exchanged for etcd's", member.display())
        } else if let Err(error) = rustix::fs::access(&self.data_dir, Access::WRITE_OK) {
            format!("the member cannot write to {root}: {error}")
        } else if free < needed {
            format!("{root} has {} MiB free, and etcd's directory needs {} MiB", free >> 20, needed >> 20)
        } else if log_device.is_some_and(|it| it.f_bavail * it.f_frsize < HEADROOM_BYTES) {
            format!("--wal-dir has less than {} MiB free, which etcd's WAL needs", HEADROOM_BYTES >> 20)
        } else {
            return Ok(());
        }))
    }
}
