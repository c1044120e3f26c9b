//! Decides at a start whether the cluster may have lost revisions that clients have seen, and holds the clients until the
//! revision has jumped over them.
//!
//! | finding | the revision jumps |
//! |---|---|
//! | the mark of a restore or of a forced new cluster | always |
//! | a backup or the archive has a higher revision than the cluster | always |
//! | the data directory is a copy, or the backups or the archive cannot be read | unless another voter serves, and none has a doubt of its own beside a copy |
//!
//! A needless jump harms no client, so a doubt never stops a member.

use std::io;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use crate::archive;
use crate::base::simulated;
use crate::base::time::Time;
use crate::offline::backup::directory::highest_revision;
use crate::raft::{Handle, Jumped};
use crate::rpc::Context;
use crate::state::command::Unserved;
use crate::state::data_dir::{Past, birth};
use crate::state::jump::{Jump, Mark};

/// How long a start waits for the backups' directory and for the archive.
const LOOKUP_MAX: Duration = Duration::from_secs(2);
/// The same after a restore, when they may be all that shows the revisions that were lost.
const MARKED_LOOKUP_MAX: Duration = Duration::from_secs(30);

const RETRY: Duration = Duration::from_millis(50);

const BIRTH_EVERY: Duration = Duration::from_secs(10);
/// How often a member says why it holds its clients.
const REPORT_EVERY: Duration = Duration::from_secs(5);

/// Call before Raft runs. The future ends when the member stops.
pub(crate) fn begin(ctx: Context, node: Handle, past: Past) -> impl Future<Output = ()> {
    let config = &ctx.config;
    let has_outside = config.backup.directory.is_some() || config.archive.destination.is_some();
    let is_sure = past.mark.is_none() && !past.is_copy && (past.is_fresh || !has_outside);
    if is_sure {
        node.settle();
    }
    if past.is_copy {
        node.abstain();
    }
    async move {
        if !is_sure && ctx.shutdown.run_until_cancelled(settle(&ctx, &node, &past)).await == Some(Ok(())) {
            node.settle();
        }
        if !simulated::here() {
            renew_birth(&ctx, &node, &past).await;
        }
    }
}

/// Makes a copy from earlier in this run show too, when it is written over the original.
async fn renew_birth(ctx: &Context, node: &Handle, past: &Past) {
    let mut is_last = false;
    while !is_last && node.is_settled() {
        is_last = ctx.shutdown.run_until_cancelled(sleep(BIRTH_EVERY)).await.is_none();
        let member = past.member.clone();
        // The old file stays valid.
        simulated::blocking(move || birth::record(&member)).await.ok();
    }
}

async fn settle(ctx: &Context, node: &Handle, past: &Past) -> Result<(), Unserved> {
    // Read first, so that nothing in them is ahead of this member unless the cluster has lost it.
    let (outside, caught_up) =
        tokio::join!(biased; outside_revisions(ctx, node, past.mark.is_some()), catch_up(node, past));
    caught_up?;
    node.catch_up().await?;
    let revision = ctx.mvcc.revision();
    // Above the mark, a jump has done its work.
    let marked = past.mark.map(|mark| mark.known.unwrap_or(revision)).filter(|known| *known >= revision);
    let ahead = outside.iter().flatten().copied().max().filter(|outside| *outside > revision);
    let unread = outside.into_iter().find_map(Result::err);
    if let Some(error) = unread.as_ref().filter(|_| past.mark.is_some()) {
        tracing::warn!(target: "store", %error, "cannot read the backups or the archive, which may show a higher revision; the next start reads them again");
    }
    let reason = match (marked, ahead, &unread) {
        (Some(_), ..) => "it was restored, or forced into a new cluster".to_owned(),
        (None, Some(ahead), _) => format!("its backups or its archive have revision {ahead}"),
        _ if past.is_copy => "its data directory is a copy".to_owned(),
        (None, None, Some(error)) => format!("its backups or its archive cannot be read: {error}"),
        (None, None, None) => {
            forget(past, None).await;
            return Ok(());
        }
    };
    let known = marked.max(ahead);
    let is_doubt = known.is_none();
    let mut report_at = Instant::now() + REPORT_EVERY;
    loop {
        // A simulation has no wall clock.
        let now = if simulated::here() { Time::default() } else { Time::now() };
        let jump = match known {
            Some(known) => Jump::above(known, now, simulated::number()),
            None => Jump::in_doubt(revision, now, simulated::number()),
        };
        if jump.target(ctx.mvcc.revision()).is_none() {
            break;
        }
        if is_doubt {
            // Copies that have elected a leader together may all be old.
            let others = node.others_settle().await;
            if others.contains(&false) && !(past.is_copy && others.contains(&true)) {
                break;
            }
        }
        match node.jump(jump).await {
            Ok(Jumped::Applied) if ctx.members.fence().is_set() => {
                tracing::warn!(target: "store", "the revision will be raised when the fence is cancelled, because {reason}");
                break;
            }
            Ok(Jumped::Applied) => {
                let to = ctx.mvcc.revision();
                tracing::warn!(target: "store", from = revision, to, "raised the revision above any that clients may have seen, because {reason}");
                break;
            }
            Ok(Jumped::NeedsVersion) if is_doubt => {
                tracing::warn!(target: "store", "cannot raise the revision until every member runs this release, although {reason}");
                break;
            }
            Ok(Jumped::NeedsVersion) if marked.is_none() && node.has_settled_peer().await => break,
            Ok(Jumped::NeedsVersion) if Instant::now() >= report_at => {
                report_at += REPORT_EVERY;
                tracing::error!(target: "store", "this member must raise the revision, because {reason}; it serves no client until every member runs this release");
            }
            Err(Unserved::Stopped) => return Err(Unserved::Stopped),
            Ok(Jumped::NeedsVersion) | Err(_) => {}
        }
        sleep(RETRY).await;
    }
    forget(past, unread.map(|_| Mark { known: Some(marked.unwrap_or(0)) })).await;
    Ok(())
}

/// Removes the reasons for a jump from the data directory. A mark that it has is replaced by `kept`.
async fn forget(past: &Past, kept: Option<Mark>) {
    let (member, is_marked, is_copy) = (past.member.clone(), past.mark.is_some(), past.is_copy);
    let update = move || {
        is_marked.then(|| kept.map_or_else(|| Mark::remove(&member), |mark| mark.write(&member))).transpose()?;
        is_copy.then(|| birth::record(&member)).transpose()
    };
    if (is_marked || is_copy)
        && let Ok(Err(error)) = simulated::blocking(update).await
    {
        tracing::warn!(target: "store", %error, "cannot update the data directory; the next start may raise the revision again");
    }
}

async fn catch_up(node: &Handle, past: &Past) -> Result<(), Unserved> {
    let mut caught_up = std::pin::pin!(node.catch_up());
    loop {
        match timeout(REPORT_EVERY, &mut caught_up).await {
            Ok(result) => return result,
            Err(_) if past.is_copy => tracing::warn!(
                target: "store",
                "the data directory is a copy, and may lack writes that this member acknowledged; it does not vote until a leader \
                 has caught it up, or all other voters have responded. If it was copied after the member last ran, delete {} and \
                 restart the member",
                birth::path(&past.member).display()
            ),
            Err(_) => {}
        }
    }
}

/// The highest revisions of this cluster in the scheduled backups and in the archive. A part that cannot be read hides no other.
async fn outside_revisions(ctx: &Context, node: &Handle, is_marked: bool) -> Vec<io::Result<i64>> {
    let config = &ctx.config;
    let ids: Vec<u64> = ctx.members.roster().seats.into_keys().chain([node.status().member]).collect();
    let backups = config.backup.directory.clone().map(|path| archive::detached(move || highest_revision(&path, &ids)));
    let backed_up = async {
        let Some(backups) = backups else { return Ok(0) };
        backups.await.map(|found| found.map_or(0, |(revision, _)| revision))
    };
    let archived = async {
        let Some(destination) = config.archive.destination.clone() else { return Ok(Vec::new()) };
        // A member that was killed may have its epoch only in the log.
        let epoch = ctx.members.request_epoch();
        let cluster = node.status().cluster;
        let read = move || match epoch {
            _ if is_marked => archive::revisions_before_restore(&destination, cluster),
            Some(epoch) => Ok(vec![archive::highest_revision(&destination, epoch)]),
            None => {
                Ok(Vec::from_iter(archive::newest_of_cluster(&destination, cluster, None)?.map(|end| Ok(end.revision))))
            }
        };
        let served_meanwhile = async {
            if is_marked || !node.has_settled_peer().await {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            biased;
            () = served_meanwhile => Ok(Vec::new()),
            revisions = archive::detached(read) => revisions,
        }
    };
    let limit = if is_marked { MARKED_LOOKUP_MAX } else { LOOKUP_MAX };
    let (backed_up, archived) = tokio::join!(biased; timeout(limit, backed_up), timeout(limit, archived));
    let late = |_| io::Error::other("no response in time");
    let mut revisions = archived.map_err(late).flatten().unwrap_or_else(|error| vec![Err(error)]);
    revisions.push(backed_up.map_err(late).flatten());
    revisions
}
