//! The NOSPACE alarm that this member raises for its quota, and ends by itself once there is room.
//!
//! An empty file records that the quota was the reason, so that this also holds after a restart. An alarm without that record
//! may be an operator's way to stop writes, and stays.

use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use fairlead_proto::served::etcdserverpb as pb;
use pb::alarm_request::AlarmAction;
use tokio::time::Instant;

use crate::base::flow::Client;
use crate::raft::Trace;
use crate::rpc::Context;
use crate::rpc::disk_alarm::mark;
use crate::state::apply::Proposal;
use crate::state::command::{Command, Unserved};

/// Exists in the member's directory while its alarm may be active because of the quota.
const MARKER: &str = "QUOTA_ALARM";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The alarm ends when the size has been below 90 % of the quota for this long. Tools expect it to outlast a compaction.
const ROOM_FOR: Duration = Duration::from_secs(10);
/// Refusals are logged at most this often.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The status reports a refusal for this long, unless a compaction follows.
const STILL_REFUSING_FOR: Duration = Duration::from_secs(300);
const ADVICE: &str = "see `fairlead top`, `fairlead du` and docs/runbooks/slow-or-full.md";

#[derive(Default)]
pub(in crate::rpc) struct QuotaAlarm {
    /// The size at which the quota became the reason of this member's alarm. Held while the alarm changes.
    raised_at_size: tokio::sync::Mutex<Option<i64>>,
    marker: OnceLock<PathBuf>,
    /// When a refusal was last logged, and the compact revision then.
    logged: std::sync::Mutex<Option<(Instant, i64)>>,
}

impl QuotaAlarm {
    /// Raises this member's alarm, unless it is active. After a failure, the next write tries again.
    pub(super) async fn raise(&self, ctx: &Context) {
        if is_active(ctx) {
            return;
        }
        let _changing = self.adopt(ctx).await;
        match set(ctx, AlarmAction::Activate).await {
            Ok(()) => tracing::warn!(
                member = format_args!("{:x}", ctx.consensus.status().member),
                size = ctx.size(),
                quota = ctx.quota.bytes(),
                largest_writers = ctx.sharing().accounts.largest_writers(),
                "database space quota exceeded; raised the NOSPACE alarm, which ends once deletes and a compaction have made room; {ADVICE}"
            ),
            Err(error) => tracing::warn!(%error, "database space quota exceeded; failed to raise the NOSPACE alarm"),
        }
    }

    /// Records that the quota is the reason of this member's alarm.
    pub(in crate::rpc) async fn adopt(&self, ctx: &Context) -> tokio::sync::MutexGuard<'_, Option<i64>> {
        let mut raised_at_size = self.raised_at_size.lock().await;
        mark(self.marker.get().cloned(), true).await;
        *raised_at_size = Some(ctx.size());
        raised_at_size
    }

    pub(super) fn log_refusal(&self, ctx: &Context, prefix: &bytes::Bytes) {
        let mut logged = self.logged.lock().expect("no holder panics");
        if logged.is_none_or(|(at, _)| at.elapsed() >= LOG_INTERVAL) {
            *logged = Some((Instant::now(), ctx.mvcc.compact_revision()));
            tracing::warn!(
                refused = %ctx.flow(prefix.clone()),
                size = ctx.size(),
                quota = ctx.quota.bytes(),
                largest_writers = ctx.sharing().accounts.largest_writers(),
                "database space quota exceeded; refusing the writes that have taken most of the reserve; {ADVICE}"
            );
        }
    }

    /// Whether this member refuses some writes for its quota while others go on.
    pub(in crate::rpc) fn is_refusing_some(&self, ctx: &Context) -> bool {
        // A large write is refused before the size has reached the quota.
        let logged = *self.logged.lock().expect("no holder panics");
        let has_refused = logged.is_some_and(|(at, compacted)| {
            at.elapsed() < STILL_REFUSING_FOR && compacted == ctx.mvcc.compact_revision()
        });
        !ctx.alarms.no_space() && (has_refused || ctx.quota.exceeded(ctx.size()))
    }

    async fn end(&self, ctx: &Context) -> Result<(), Unserved> {
        let mut raised_at_size = self.raised_at_size.lock().await;
        // A large write raises it well below the quota.
        if raised_at_size.is_none_or(|size| ctx.size() >= size) {
            return Ok(());
        }
        // After a start, this member may not have applied its alarm or the latest writes yet.
        ctx.consensus.read_barrier().await?;
        if ctx.quota.is_near(ctx.size()) || ctx.disk.low() {
            return Ok(());
        }
        if is_active(ctx) {
            set(ctx, AlarmAction::Deactivate).await?;
            tracing::info!("alarm NOSPACE cleared: the database is below its quota again");
        }
        self.disown(&mut raised_at_size).await;
        Ok(())
    }

    /// Somebody has disarmed the alarm, so the next one may be theirs.
    async fn forget(&self, ctx: &Context) {
        let mut raised_at_size = self.raised_at_size.lock().await;
        // A replay of the log passes through earlier states.
        if raised_at_size.is_some() && ctx.consensus.read_barrier().await.is_ok() && !is_active(ctx) {
            self.disown(&mut raised_at_size).await;
        }
    }

    async fn disown(&self, raised_at_size: &mut Option<i64>) {
        if mark(self.marker.get().cloned(), false).await {
            *raised_at_size = None;
        }
    }
}

fn is_active(ctx: &Context) -> bool {
    ctx.alarms.is_active(ctx.consensus.status().member, pb::AlarmType::Nospace)
}

async fn set(ctx: &Context, action: AlarmAction) -> Result<(), Unserved> {
    let member_id = ctx.consensus.status().member;
    let request = pb::AlarmRequest { member_id, action: action.into(), alarm: pb::AlarmType::Nospace.into() };
    let proposal = Proposal::Command(Command::Alarm(request));
    ctx.consensus.replicate(proposal, &Client::Member, &Trace::default()).await.map(drop)
}

/// Never returns.
pub(super) async fn follow(ctx: &Context, directory: PathBuf) {
    let sharing = ctx.sharing();
    let alarm = &sharing.quota_alarm;
    if alarm.marker.get_or_init(|| directory.join(MARKER)).exists() {
        alarm.raised_at_size.lock().await.get_or_insert(i64::MAX);
    }
    let mut near_at = Instant::now();
    let mut was_active = false;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if std::mem::replace(&mut was_active, is_active(ctx)) && !was_active {
            alarm.forget(ctx).await;
        }
        let sizes = ctx.mvcc.sizes();
        if sizes.total > sizes.in_use && ctx.quota.is_near(sizes.total) {
            // Tools and alerts compare the total with the quota.
            ctx.mvcc.forget_peak_size();
        }
        if ctx.quota.is_near(ctx.size()) {
            near_at = Instant::now();
        } else if near_at.elapsed() >= ROOM_FOR {
            sharing.space.charges.lock().await.clear();
            if let Err(error) = alarm.end(ctx).await {
                tracing::warn!(%error, "failed to clear the NOSPACE alarm; retrying");
            }
        }
    }
}
