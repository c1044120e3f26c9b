//! The alarm that follows the disk of a cluster's only voter. With several, their leader decides (`raft::leadership`).
//!
//! Promises: while that disk is low, the NOSPACE alarm of this member is active. It is taken back when there is room again
//! or another voter, but only if it was raised here for the disk. If the quota is exceeded too, it becomes the
//! quota's alarm (`sharing`).
//! An empty file records that the disk was the reason, so that this also holds after a restart. The leader clears the NOSPACE
//! alarms of removed members; if the quota was their reason, the next write raises another.
//! Does not: ask the disk (`disk` does), or refuse anything (`admission` and apply do).

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_proto::served::etcdserverpb as pb;
use pb::alarm_request::AlarmAction;
use tokio::sync::watch;

use super::Context;
use crate::base::planted::{self, Bug};
use crate::base::simulated;
use crate::raft::Trace;
use crate::state::command::Command;
use crate::storage::disk;

/// Exists in the member's directory while its alarm may be active because of the disk. Empty, so it needs no free block.
const MARKER: &str = "DISK_ALARM";

/// How long a proposal that failed waits for another leader before it is tried again.
const RETRY: Duration = Duration::from_secs(5);

/// Runs until the context's shutdown. Somebody else asks the disk ([`crate::storage::disk::run`]).
/// Records the alarm's reason in the member's `directory`.
pub(crate) async fn run(ctx: Context, directory: Option<PathBuf>) {
    let both = futures::future::join(follow_disk(&ctx, directory.as_deref()), clear_for_removed(&ctx));
    ctx.shutdown.run_until_cancelled(both).await;
}

async fn follow_disk(ctx: &Context, directory: Option<&Path>) {
    let mut low = ctx.disk.subscribe();
    let mut leader = ctx.consensus.watch_leader();
    // `None` is unknown: after a restart with the marker, and after a proposal that failed.
    let mut raised = (!directory.is_some_and(|directory| directory.join(MARKER).exists())).then_some(false);
    loop {
        let is_low = *low.borrow_and_update();
        let wanted = is_low && is_only_voter(ctx);
        let settled =
            raised == Some(wanted) || if wanted { raise(ctx, directory).await } else { clear(ctx, directory).await };
        raised = settled.then_some(wanted);
        let retry = async {
            if settled && is_low {
                // The voters may change.
                tokio::time::sleep(disk::CHECK_INTERVAL).await;
            } else if settled {
                std::future::pending().await
            } else {
                changed_or_timeout(&mut leader).await;
            }
        };
        tokio::select! {
            biased;
            changed = low.changed() => if changed.is_err() { return },
            () = retry => {}
        }
    }
}

fn is_only_voter(ctx: &Context) -> bool {
    let (me, seats) = (ctx.consensus.status().member, ctx.members.roster().seats);
    let voters = seats.iter().filter(|(_, seat)| !seat.learner).map(|(id, _)| *id);
    voters.eq([me]) || planted::is(Bug::OneDiskAlarms)
}

/// Raises the alarm even if the marker cannot be written yet. Returns whether both are done.
async fn raise(ctx: &Context, directory: Option<&Path>) -> bool {
    let marked = mark(directory.map(|it| it.join(MARKER)), true).await;
    set(ctx, true).await && marked
}

/// Returns whether the alarm is settled and the marker is gone.
async fn clear(ctx: &Context, directory: Option<&Path>) -> bool {
    // After a start, this member may not have applied its alarm or measured its disk yet.
    if ctx.consensus.read_barrier().await.is_err() {
        return false;
    }
    let reserve = ctx.disk.clone();
    let has_space =
        directory.is_none() || matches!(simulated::blocking(move || reserve.check()).await, Ok(Ok((false, _))));
    (has_space || !is_only_voter(ctx))
        && set(ctx, false).await
        && mark(directory.map(|it| it.join(MARKER)), false).await
}

/// Creates or removes a marker durably, and returns whether that succeeded.
pub(super) async fn mark(path: Option<PathBuf>, exists: bool) -> bool {
    let Some(path) = path else { return true };
    let marked = simulated::blocking(move || {
        let directory = path.parent().expect("a marker is in a directory");
        let changed = match if exists { fs::write(&path, "") } else { fs::remove_file(&path) } {
            Err(error) if exists || error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => File::open(directory).and_then(|directory| directory.sync_all()),
        };
        changed.inspect_err(|error| {
            tracing::warn!(path = %path.display(), %error, "failed to record the reason of the NOSPACE alarm; retrying");
        })
    });
    matches!(marked.await, Ok(Ok(())))
}

/// While this member leads, clears the NOSPACE alarms of removed members. Never returns.
async fn clear_for_removed(ctx: &Context) {
    loop {
        tokio::time::sleep(disk::CHECK_INTERVAL).await;
        let status = ctx.consensus.status();
        if status.leader != Some(status.member) {
            continue;
        }
        for pb::AlarmMember { member_id, alarm } in ctx.alarms.list() {
            if alarm != pb::AlarmType::Nospace as i32 || !ctx.members.is_removed(member_id) {
                continue;
            }
            let request = pb::AlarmRequest { member_id, action: AlarmAction::Deactivate as i32, alarm };
            let member = format!("{member_id:x}");
            match ctx.propose(Command::Alarm(request), &Trace::default()).await {
                Ok(_) => tracing::info!(member, "alarm NOSPACE cleared: its member was removed"),
                Err(status) => tracing::warn!(member, %status, "failed to clear a removed member's alarm; retrying"),
            }
        }
    }
}

async fn changed_or_timeout<T>(watched: &mut watch::Receiver<T>) {
    if let Ok(Err(_)) = tokio::time::timeout(RETRY, watched.changed()).await {
        // The raft room is gone: the member is stopping, and so will this.
        std::future::pending::<()>().await;
    }
}

/// Raises or clears this member's alarm; whether that is settled.
async fn set(ctx: &Context, raise: bool) -> bool {
    let member_id = ctx.consensus.status().member;
    let alarm = pb::AlarmType::Nospace;
    if raise == ctx.alarms.is_active(member_id, alarm) {
        return true;
    }
    if !raise && ctx.quota.exceeded(ctx.size()) {
        drop(ctx.sharing().quota_alarm.adopt(ctx).await);
        return true;
    }
    let action = if raise { AlarmAction::Activate } else { AlarmAction::Deactivate };
    let request = pb::AlarmRequest { member_id, action: action as i32, alarm: alarm as i32 };
    match ctx.propose(Command::Alarm(request), &Trace::default()).await {
        Ok(_) if raise => tracing::warn!("alarm NOSPACE raised: this member's disk is nearly full"),
        Ok(_) => tracing::info!("alarm NOSPACE cleared: this member's disk has free space again"),
        Err(status) => {
            tracing::warn!(%status, raise, "failed to raise or clear the NOSPACE alarm; retrying");
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::Parts;
    use crate::rpc::testing::{self, MEMBER, Single, settle};
    use crate::state::command::Unserved;
    use crate::state::quota::Quota;
    use crate::storage::disk::Reserve;

    const NOSPACE: pb::AlarmType = pb::AlarmType::Nospace;

    /// Of a cluster's only voter.
    fn context_with(change: impl FnOnce(&mut Parts)) -> (Context, std::sync::Arc<Single>) {
        let (ctx, single) = testing::context_with(change);
        ctx.members.change_roster(|roster| roster.seats.insert(MEMBER, Default::default()).is_none());
        (ctx, single)
    }

    #[tokio::test]
    async fn the_alarm_follows_the_disk_also_when_the_first_try_fails() {
        let (ctx, single) = context_with(|parts| parts.disk = Reserve::new(Path::new("/"), 100));
        let service = fairlead_task::spawn(run(ctx.clone(), None));
        single.refuse(Some(Unserved::Timeout));
        ctx.disk.judge(50, 10_000);
        settle().await;
        assert!(!ctx.alarms.is_active(MEMBER, NOSPACE));
        single.refuse(None);
        single.set_status(|status| status.leader = Some(9));
        settle().await;
        assert!(ctx.alarms.is_active(MEMBER, NOSPACE));
        ctx.disk.judge(500, 10_000);
        settle().await;
        assert!(!ctx.alarms.is_active(MEMBER, NOSPACE));
        ctx.shutdown.cancel();
        service.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_restart_clears_only_an_alarm_that_the_disk_raised() {
        let directory = tempfile::tempdir().unwrap();
        let (ctx, _) = context_with(|parts| parts.disk = Reserve::new(directory.path(), 100));
        let is_active_after_run = async || {
            tokio::time::timeout(RETRY, run(ctx.clone(), Some(directory.path().into()))).await.unwrap_err();
            ctx.alarms.is_active(MEMBER, NOSPACE)
        };
        ctx.disk.judge(50, 10_000);
        assert!(is_active_after_run().await);
        ctx.disk.judge(500, 10_000);
        assert!(!is_active_after_run().await);
        ctx.alarms.activate(MEMBER, NOSPACE);
        assert!(is_active_after_run().await, "an operator has raised this one");
    }

    #[tokio::test]
    async fn an_alarm_that_the_quota_needs_too_stays() {
        let (ctx, _) = context_with(|parts| {
            parts.disk = Reserve::new(Path::new("/"), 100);
            parts.quota = Quota::from_flag(1);
        });
        fairlead_task::spawn(run(ctx.clone(), None));
        ctx.disk.judge(50, 10_000);
        settle().await;
        assert!(ctx.alarms.is_active(MEMBER, NOSPACE));
        ctx.disk.judge(500, 10_000);
        settle().await;
        assert!(ctx.alarms.is_active(MEMBER, NOSPACE));
        ctx.shutdown.cancel();
    }
}
