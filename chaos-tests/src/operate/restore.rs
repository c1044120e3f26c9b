//! F-79: a backup is saved, the cluster goes on, and then a cluster restored from that backup replaces it.
//!
//! A restore divides a run into epochs. Each goes through all phases, so that the cluster that is given up is audited too.

use std::ops::Range as Span;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use tokio::time::{sleep, timeout};

use super::Operator;
use super::call::{RETRY_AFTER, barrier, connect, failed, succeeded, until_serving};
use crate::fault::{Spec, figures};
use crate::history::admin::{self, ADMIN_FROM};
use crate::history::{Answer, Compact, Figures, Range, Request};
use crate::record::Recorder;
use crate::traffic::etcd::backup::{Saved, save};
use crate::traffic::etcd::{Seat, Session, Told};

/// The value of `--bump-revision`: more than any run writes after its backup.
const BUMP: u64 = 100_000;
/// How long a restored cluster may take until all members serve, and for each request of its audit.
const SERVING_WITHIN: Duration = Duration::from_secs(30);

/// A part of a schedule that runs on one cluster.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Epoch<T> {
    /// Its part of the safety phase, milliseconds.
    pub(crate) span: Span<u64>,
    pub(crate) faults: Vec<T>,
    /// If a restore ends it, whether that bumps the revision.
    pub(crate) restore: Option<bool>,
}

/// Divides a schedule of `length_ms` where the time of each restore ends. `describe` gives a fault's start, time and operation.
pub(crate) fn epochs<T: Clone>(
    schedule: &[T],
    length_ms: u64,
    describe: impl Fn(&T) -> (u64, u64, Option<Spec>),
) -> Vec<Epoch<T>> {
    let (mut epochs, mut rest, mut from) = (Vec::new(), schedule.to_vec(), 0);
    loop {
        let restores = rest.iter().filter_map(|fault| match describe(fault) {
            (at_ms, for_ms, Some(Spec::Restore { bump })) => Some((at_ms + for_ms.max(1), bump)),
            _ => None,
        });
        let Some((to, bump)) = restores.min() else {
            epochs.push(Epoch { span: from..length_ms.max(from), faults: rest, restore: None });
            return epochs;
        };
        let faults = rest.extract_if(.., |fault| describe(fault).0 < to).collect();
        epochs.push(Epoch { span: from..to, faults, restore: Some(bump) });
        from = to;
    }
}

/// Saves the backup that the end of the epoch restores. It has to hold everything that was acknowledged before.
pub(super) async fn save_backup(operator: &Operator, fault: u64) -> anyhow::Result<Figures> {
    let (recorder, mut turn) = (&operator.recorder, (operator.seed ^ fault) as usize % 60);
    loop {
        turn += 1;
        let seat = operator.voter(turn)?;
        let request = admin::change([(admin::BACKUP.to_owned(), Some(admin::SET))]);
        let op = recorder.invoke(recorder.client(), ADMIN_FROM + seat.member, request);
        let saving = async {
            barrier(&connect(seat)?).await?;
            save(recorder, seat, operator.directory.join(format!("restore-{fault}.snap"))).await
        };
        match saving.await {
            Ok(saved) => {
                let revision = saved.revision();
                recorder.returned(op, succeeded(revision, Answer::Done));
                *operator.backup.lock().await = Some(saved);
                return Ok(figures([("member", seat.member), ("revision", revision.unsigned_abs())]));
            }
            Err(error) => recorder.returned(op, failed(&error.to_string())),
        }
        sleep(RETRY_AFTER).await;
    }
}

/// A restore in progress.
pub(crate) struct Restore {
    recorder: Arc<Recorder>,
    op: u64,
    saved: Saved,
    /// The value of `--bump-revision`, or 0.
    pub(crate) bump: u64,
    /// The members of the new cluster: the voters of the old one.
    pub(crate) seats: Vec<Seat>,
}

impl Operator {
    /// Begins the next epoch, after all members have stopped. `None` if no backup was saved.
    pub(crate) async fn begin_restore(&self, bump: bool) -> Option<Restore> {
        let saved = self.backup.lock().await.take()?;
        let (bump, seats) = (if bump { BUMP } else { 0 }, self.voters().into_iter().cloned().collect::<Vec<_>>());
        let (members, amount) = (admin::member_list(seats.iter().map(|seat| seat.member)), bump.to_string());
        let request = admin::change([
            (admin::RESTORE_MEMBERS.to_owned(), Some(members.as_str())),
            (admin::RESTORE_BUMP.to_owned(), Some(amount.as_str())),
        ]);
        let op = self.recorder.invoke(self.recorder.client(), ADMIN_FROM, request);
        Some(Restore { recorder: Arc::clone(&self.recorder), op, saved, bump, seats })
    }
}

impl Restore {
    pub(crate) fn file(&self) -> &Path {
        &self.saved.file
    }

    /// Records how restoring and starting the members went, and what each holds. Returns whether the run can go on.
    pub(crate) async fn finish(self, started: Result<(), String>) -> bool {
        let audited = match started {
            Ok(()) => self.audit().await.map_err(|error| format!("{error:#}")),
            Err(why) => Err(why),
        };
        self.recorder
            .returned(self.op, audited.as_ref().map_or_else(|why| failed(why), |()| succeeded(0, Answer::Done)));
        audited.is_ok()
    }

    async fn audit(&self) -> anyhow::Result<()> {
        let (saved, bump) = (self.saved.revision(), i64::try_from(self.bump)?);
        let read = |revision| {
            Request::Range(Range { key: "\0".to_owned(), end: Some("\0".to_owned()), revision, ..Range::default() })
        };
        let mut newest = saved + bump;
        for seat in &self.seats {
            let serving = timeout(SERVING_WITHIN, until_serving(seat)).await;
            serving.with_context(|| format!("member {} does not serve", seat.member))?;
            let mut session = Session::open(&self.recorder, std::slice::from_ref(seat), 0, true, SERVING_WITHIN)?;
            newest = newest.max(session.ask(read(saved + bump)).await.revision().unwrap_or(0));
            // A client that remembers a revision of the old cluster has to find it compacted.
            if bump > 0 {
                session.ask(read(saved)).await;
            }
        }
        // The history does not show which of the compactions beside the backup are in it. After this one that makes no difference.
        let mut session = Session::open(&self.recorder, &self.seats, 0, false, SERVING_WITHIN)?;
        let compact = Request::Compact(Compact { revision: newest, physical: false });
        anyhow::ensure!(session.ask(compact).await != Told::Unknown, "a compaction got no response");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_is_divided_where_each_restore_ends() {
        let restore = |bump| Some(Spec::Restore { bump });
        let schedule = [(0, 9, None), (10, 5, restore(true)), (14, 9, None), (15, 1, None), (20, 0, restore(false))];
        let divided = epochs(&schedule, 30, Clone::clone);
        let shape: Vec<_> = divided.iter().map(|it| (it.span.clone(), it.faults.len(), it.restore)).collect();
        assert_eq!(shape, [(0..15, 3, Some(true)), (15..21, 2, Some(false)), (21..30, 0, None)]);
        assert_eq!(epochs(&schedule[..1], 30, Clone::clone).len(), 1);
    }
}
