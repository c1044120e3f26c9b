//! Restores the backups of a simulated run: each into a cluster of one on the first machine that is read back, or one in place
//! of the whole cluster.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use anyhow::Context as _;
use fairlead_store::base::config::Config;
use tokio::time::{sleep, timeout};

use super::STATUS_WITHIN;
use super::member::{End, Member, members};
use super::stage::Stage;
use crate::history::{Event, Member as MemberEvent, MemberStep};
use crate::traffic::etcd::Seat;
use crate::traffic::etcd::backup::{Saved, read_back, restored_id};

const READY_WITHIN: Duration = Duration::from_secs(10);
/// More than all timeouts of one reading together.
const STEPS_MAX: u64 = 1_000_000;

/// Restores all backups, after the cluster's members have ended.
pub(super) fn restore_all(stage: &mut Stage, store: &Config, seed: u64, epoch: usize) -> anyhow::Result<()> {
    let backups = std::mem::take(&mut *stage.backups.lock().unwrap_or_else(PoisonError::into_inner));
    for (index, saved) in backups.into_iter().enumerate() {
        let id = restored_id(index);
        let folder = stage.folder.join(format!("restored-{epoch}-{id}"));
        let mut member =
            members(&stage.world, store, (1, 0), &folder, seed ^ id)?.pop().context("one member was made")?;
        stage.record(&Event::Member(MemberEvent { id, step: MemberStep::Started }));
        let failure = match member.restore(&saved.file, 0) {
            Ok(()) => serve(stage, &mut member, id, saved)?,
            Err(error) => Some(format!("snapshot restore failed: {error:#}")),
        };
        member.end(&mut stage.world, End::Kill);
        let expected = failure.is_none();
        let status = failure.map_or("shut down".to_owned(), |why| why.replace(&*stage.folder.to_string_lossy(), "…"));
        stage.record(&Event::Member(MemberEvent { id, step: MemberStep::Ended { expected, status } }));
    }
    Ok(())
}

/// Replaces the cluster, whose members have ended, by one restored from the epoch's backup. Returns whether the run can go on.
pub(super) fn replace_cluster(stage: &mut Stage, epoch: usize, bump: bool) -> anyhow::Result<bool> {
    let operator = Arc::clone(&stage.operator);
    let Some(restore) = stage.until_done(STEPS_MAX, async move { operator.begin_restore(bump).await })? else {
        return Ok(false);
    };
    let started = stage.restore(&restore, &format!("restored-{epoch}"));
    let started = started.map_err(|error| format!("{error:#}").replace(&*stage.folder.to_string_lossy(), "…"));
    stage.until_done(STEPS_MAX, restore.finish(started))
}

/// Starts a restored member and reads it back. Returns why the member failed, if it did.
fn serve(stage: &mut Stage, member: &mut Member, id: u64, saved: Saved) -> anyhow::Result<Option<String>> {
    member.start(&mut stage.world)?;
    let seat = Seat { member: id, ..stage.seats().swap_remove(0) };
    let (client, recorder, mut ended) = (stage.client(0, STATUS_WITHIN)?, Arc::clone(&stage.recorder), member.ending());
    let reading = async move {
        let elected = async {
            while !client.status().await.is_ok_and(|status| status.leader != 0) {
                sleep(STATUS_WITHIN / 10).await;
            }
        };
        if timeout(READY_WITHIN, elected).await.is_err() {
            return Ok(Some("it did not become ready".to_owned()));
        }
        recorder.member(id, MemberStep::Ready);
        read_back(&recorder, &seat, &saved).await.map(|()| None)
    };
    let failure = stage.until_done(STEPS_MAX, async move {
        tokio::select! {
            biased;
            _ = ended.wait_for(Option::is_some) => Ok(None),
            read = reading => read,
        }
    })??;
    Ok(member.has_ended().or(failure))
}
