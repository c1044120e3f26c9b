//! F-99: the members archive to a directory, from which the run restores at its end (I-42). F-39: an outage of that directory.
//!
//! Members reach the directory through a symbolic link. An outage points the link at a file, which also stops root.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use futures::future::try_join_all;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, sleep};

use super::{Error, Fault, Ground, figures, witnessed};
use crate::history::{Figures, Put, Request, Txn};

pub(crate) const ARCHIVE: &str = "F-99";
pub(crate) const OUTAGE: &str = "F-39";
/// The unarchived log that members keep.
pub(crate) const UNARCHIVED_MIB_MAX: u32 = 256;

const FLOOD_CLIENTS: u32 = 4;
const LINK: &str = "destination";
const UP: &str = "destination.up";
const DOWN: &str = "destination.down";
const FAILURES: &str = "fairlead_archive_failures_total";
const RESTORABLE: &str = "fairlead_archive_restorable_revision";
const REVISION: &str = "etcd_debugging_mvcc_current_revision";
/// What the scenario plans between its last kill and the overflow.
const CATCH_UP_MAX: Duration = Duration::from_secs(23);

/// The archive of the cluster in `dir`.
pub(crate) fn location(dir: &Path) -> PathBuf {
    dir.join(LINK).join("archive")
}

/// Creates the destination in a cluster's directory.
pub(crate) fn create(dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir.join(UP))?;
    fs::write(dir.join(DOWN), "")?;
    link(dir, UP)
}

/// Replaces the link atomically, or a member would create a directory in its place.
fn link(dir: &Path, to: &str) -> io::Result<()> {
    let new = dir.join(LINK).with_extension("new");
    std::os::unix::fs::symlink(to, &new)?;
    fs::rename(new, dir.join(LINK))
}

fn switch(ground: &Ground, to: &str) -> Result<(), Error> {
    link(ground.cluster.dir(), to).map_err(|source| Error::Io { what: format!("link {LINK} to {to}"), source })
}

/// A metric of each member that responds. It is keyed by pid, because a restart resets a counter.
pub(crate) async fn by_process(ground: &Ground, metric: &str) -> HashMap<u32, u64> {
    let mut values = HashMap::new();
    for member in ground.cluster.members() {
        values.extend(member.pid().zip(ground.metric(member.name(), metric).await.ok()));
    }
    values
}

/// Witnesses that the archive has begun.
pub(super) struct Archive;

#[tonic::async_trait]
impl Fault for Archive {
    async fn apply(&mut self, _: &Ground, _: &[String]) -> Result<Figures, Error> {
        Ok(Figures::new())
    }

    async fn witness(&mut self, ground: &Ground) -> Result<Figures, Error> {
        match by_process(ground, RESTORABLE).await.into_values().max() {
            None | Some(0) => Err(Error::NoEffect("no member reports a restorable revision".to_owned())),
            Some(revision) => Ok(figures([("restorable_revision", revision)])),
        }
    }

    async fn heal(&mut self, _: &Ground) -> Result<Figures, Error> {
        Ok(Figures::new())
    }
}

pub(super) struct Outage {
    flood_mib: u32,
    failures_before: HashMap<u32, u64>,
    turn: Option<OwnedMutexGuard<()>>,
}

impl Outage {
    pub(super) fn new(flood_mib: u32) -> Outage {
        Outage { flood_mib, failures_before: HashMap::new(), turn: None }
    }
}

/// Waits until the archive has the present revision, so that a gap begins with the outage that follows. On a slow machine an
/// earlier kill ends late, and the new leader still waits for the old one. An archive that does not catch up is left to the checker.
async fn await_archived(ground: &Ground) {
    let highest = async |metric| by_process(ground, metric).await.into_values().max();
    let (revision, deadline) = (highest(REVISION).await, Instant::now() + CATCH_UP_MAX);
    while highest(RESTORABLE).await < revision && Instant::now() < deadline {
        sleep(Duration::from_millis(200)).await;
    }
}

/// Fills the log but not the store: each value is in the branch of a transaction that is not taken.
async fn flood(ground: &Ground, mut mib: u32) -> Result<(), Error> {
    let mut session = ground.session(ground.leader().await.map_or(0, |name| ground.index(&name)))?;
    while mib > 0 {
        let put = Put { key: "flood".to_owned(), value: "\0".repeat(1 << 20), ..Put::default() };
        let txn = Txn { failure: vec![Request::Put(put)], ..Txn::default() };
        mib -= u32::from(session.ask(Request::Txn(txn)).await.ok().is_some());
    }
    Ok(())
}

#[tonic::async_trait]
impl Fault for Outage {
    async fn apply(&mut self, ground: &Ground, _: &[String]) -> Result<Figures, Error> {
        self.turn = Some(Arc::clone(&ground.archive_outage).lock_owned().await);
        if self.flood_mib > UNARCHIVED_MIB_MAX {
            await_archived(ground).await;
        }
        self.failures_before = by_process(ground, FAILURES).await;
        let began_ms = ground.recorder.now() / 1_000_000;
        switch(ground, DOWN)?;
        let clients = 0..FLOOD_CLIENTS.min(self.flood_mib);
        try_join_all(clients.map(|_| flood(ground, self.flood_mib.div_ceil(FLOOD_CLIENTS)))).await?;
        Ok(figures([("began_ms", began_ms)]))
    }

    async fn witness(&mut self, ground: &Ground) -> Result<Figures, Error> {
        let new = |(pid, count): (u32, u64)| count.saturating_sub(self.failures_before.get(&pid).copied().unwrap_or(0));
        let failures = by_process(ground, FAILURES).await.into_iter().map(new).sum();
        witnessed([("failures", failures)], "no member counts a failure of the archive")
    }

    async fn heal(&mut self, ground: &Ground) -> Result<Figures, Error> {
        if let Some(_turn) = self.turn.take() {
            switch(ground, UP)?;
        }
        Ok(Figures::new())
    }
}
