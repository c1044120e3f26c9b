//! Bugs that tests switch on, one at a time, to show that they are found: only in builds with the feature, and in no release.
//!
//! Each is a mistake that a store has made, or that openraft leaves to us to make; the catalogue's number is what switches it
//! on. The code asks `is` at the place where it would be made, which without the feature is a constant.
//!
//! A process is given its bug by [`from_environment`]; a simulated cluster by [`on_this_thread`], which others do not see.

/// A bug. The first go by their numbers in the catalogue, and the others by a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// M-01: the log is written and never synced.
    SyncSkipped,
    /// M-02: a sync that fails is taken for one that succeeded.
    SyncErrorIgnored,
    /// M-03: reads are served by whoever takes itself for the leader.
    ReadUnconfirmed,
    /// M-04: progress is told past what was delivered.
    ProgressTooFar,
    /// M-05: watchers miss an event now and then.
    EventDropped,
    /// M-06: watchers are not told of what a snapshot has brought.
    WatchersNotRebased,
    /// M-07: leases are ended by whoever once led.
    ExpiryUnconfirmed,
    /// M-11: a crash can come between what is applied and how far that is.
    AppliedApart,
    /// M-12: nobody is asked before an election.
    PreVoteOff,
    /// M-13: a vote is given before it is durable.
    VoteNotSynced,
    /// M-17: an append that no follower answered counts as stored there.
    AppendAssumed,
    /// M-18: a compaction takes its own revision's events along.
    CompactedTooFar,
    /// M-19: the events of a revision are delivered one by one.
    RevisionSplit,
    /// stale-read-ack: a ReadIndex round accepts the acknowledgement of an earlier round.
    StaleReadAck,
    /// backup-without-hold: a compaction drops files that an open snapshot, such as a backup's, has yet to read.
    BackupWithoutHold,
    /// learner-counted: a ReadIndex round counts a learner's acknowledgement toward the quorum.
    LearnerCounted,
    /// auth-not-reloaded: a member that installs a snapshot keeps the users and permissions that it had before.
    AuthNotReloaded,
    /// leases-age-unserved: leases age while their leader cannot renew them.
    LeasesAgeUnserved,
    /// sick-leader-stays: a leader never hands over because of its disk or its apply.
    SickLeaderStays,
    /// one-disk-alarms: any member with a full disk raises the NOSPACE alarm.
    OneDiskAlarms,
    /// resend-unproven: a batch whose outcome is unknown is sent again as soon as another member leads.
    ResendUnproven,
    /// resend-unbound: a leader appends a batch in another term than the one that it was sent for.
    ResendUnbound,
    /// resend-over-snapshot: a batch is sent again although a snapshot may have contained it.
    ResendOverSnapshot,
    /// request-id-forgotten: a write that comes again with its request ID is applied again.
    RequestIdForgotten,
    /// lone-witness: one member's evidence of the leader's death starts an election.
    LoneWitness,
    /// stop-without-drain: a member that is told to stop drops the requests that it has accepted.
    StopWithoutDrain,
    /// priority-without-delay: leadership moves to a preferred member as soon as it responds.
    PriorityWithoutDelay,
    /// append-out-of-order: a leader appends a member's batches as they arrive.
    AppendOutOfOrder,
    /// resend-out-of-order: a batch goes to a new leader before the earlier ones that were lost with the old one.
    ResendOutOfOrder,
    /// only-last-batch-remembered: a leader appends a repeated batch again unless it is the member's last.
    OnlyLastBatchRemembered,
    /// archive-skips-entry: a leader that takes over the archive writes its first entries as blank ones.
    ArchiveSkipsEntry,
    /// restore-whole-batch: a restore to a revision also applies the later requests of that log entry.
    RestoreWholeBatch,
    /// refusal-means-unsent: a batch whose established connection fails with `ECONNREFUSED` counts as never sent.
    RefusalMeansUnsent,
    /// batch-applied-again: apply does not skip a batch that it has applied.
    BatchAppliedAgain,
    /// restart-checkpoints-leases: a leader that has seen a short term checkpoints leases that are not overdue.
    RestartCheckpointsLeases,
    /// renewal-keeps-checkpoint: a renewal is acknowledged although the lease has a checkpoint.
    RenewalKeepsCheckpoint,
    /// priority-ignores-links: leadership moves to a preferred member that reaches only the leader.
    PriorityIgnoresLinks,
    /// bump-overtakes-clock: a jump of the revision takes the higher of the clock and a fixed step.
    BumpOvertakesClock,
    /// archive-trusts-itself: a leader never notices that files which it has uploaded are gone.
    ArchiveTrustsItself,
    /// time-orders-files: a restore to a time begins with the last backup whose clock was not later.
    TimeOrdersFiles,
    /// copy-continues-timeline: a leader continues a timeline without asking whether its writer is alive.
    CopyContinuesTimeline,
    /// version-not-counted: a put of an existing key leaves its version as it was.
    VersionNotCounted,
    /// appends-at-peers-pace: the transport polls openraft's request stream, and stops when the follower stops reading.
    AppendsAtPeersPace,
    /// turns-by-arrival: waiting writes are served in the order of their arrival, whoever sent them.
    TurnsByArrival,
    /// new-flows-first: a flow that begins to wait comes before all that have waited.
    NewFlowsFirst,
    /// charges-forgotten: a compaction forgets who has taken the reserve above the quota.
    ChargesForgotten,
    /// tombstones-charged: deletes use up the reserve above the quota.
    TombstonesCharged,
}

impl Bug {
    /// All of them, with what switches each on.
    pub const ALL: &[(&str, Bug)] = &[
        ("M-01", Bug::SyncSkipped),
        ("M-02", Bug::SyncErrorIgnored),
        ("M-03", Bug::ReadUnconfirmed),
        ("M-04", Bug::ProgressTooFar),
        ("M-05", Bug::EventDropped),
        ("M-06", Bug::WatchersNotRebased),
        ("M-07", Bug::ExpiryUnconfirmed),
        ("M-11", Bug::AppliedApart),
        ("M-12", Bug::PreVoteOff),
        ("M-13", Bug::VoteNotSynced),
        ("M-17", Bug::AppendAssumed),
        ("M-18", Bug::CompactedTooFar),
        ("M-19", Bug::RevisionSplit),
        ("stale-read-ack", Bug::StaleReadAck),
        ("backup-without-hold", Bug::BackupWithoutHold),
        ("learner-counted", Bug::LearnerCounted),
        ("auth-not-reloaded", Bug::AuthNotReloaded),
        ("leases-age-unserved", Bug::LeasesAgeUnserved),
        ("sick-leader-stays", Bug::SickLeaderStays),
        ("one-disk-alarms", Bug::OneDiskAlarms),
        ("resend-unproven", Bug::ResendUnproven),
        ("resend-unbound", Bug::ResendUnbound),
        ("resend-over-snapshot", Bug::ResendOverSnapshot),
        ("request-id-forgotten", Bug::RequestIdForgotten),
        ("lone-witness", Bug::LoneWitness),
        ("stop-without-drain", Bug::StopWithoutDrain),
        ("priority-without-delay", Bug::PriorityWithoutDelay),
        ("append-out-of-order", Bug::AppendOutOfOrder),
        ("resend-out-of-order", Bug::ResendOutOfOrder),
        ("only-last-batch-remembered", Bug::OnlyLastBatchRemembered),
        ("archive-skips-entry", Bug::ArchiveSkipsEntry),
        ("restore-whole-batch", Bug::RestoreWholeBatch),
        ("refusal-means-unsent", Bug::RefusalMeansUnsent),
        ("batch-applied-again", Bug::BatchAppliedAgain),
        ("restart-checkpoints-leases", Bug::RestartCheckpointsLeases),
        ("renewal-keeps-checkpoint", Bug::RenewalKeepsCheckpoint),
        ("priority-ignores-links", Bug::PriorityIgnoresLinks),
        ("bump-overtakes-clock", Bug::BumpOvertakesClock),
        ("archive-trusts-itself", Bug::ArchiveTrustsItself),
        ("time-orders-files", Bug::TimeOrdersFiles),
        ("copy-continues-timeline", Bug::CopyContinuesTimeline),
        ("version-not-counted", Bug::VersionNotCounted),
        ("appends-at-peers-pace", Bug::AppendsAtPeersPace),
        ("turns-by-arrival", Bug::TurnsByArrival),
        ("new-flows-first", Bug::NewFlowsFirst),
        ("charges-forgotten", Bug::ChargesForgotten),
        ("tombstones-charged", Bug::TombstonesCharged),
    ];
}

#[cfg(not(feature = "planted"))]
pub(crate) const fn is(_: Bug) -> bool {
    false
}

#[cfg(feature = "planted")]
pub(crate) use on::is;
#[cfg(feature = "planted")]
pub use on::{Unknown, from_environment, on_this_thread};

#[cfg(feature = "planted")]
mod on {
    use std::cell::Cell;
    use std::sync::OnceLock;

    use crate::base::planted::Bug;

    /// The variable with the number or name of the bug of a process.
    pub(crate) const ENVIRONMENT: &str = "FAIRLEAD_PLANTED";

    static OF_PROCESS: OnceLock<Bug> = OnceLock::new();

    thread_local! {
        static OF_THREAD: Cell<Option<Bug>> = const { Cell::new(None) };
    }

    /// The environment names a bug that there is not.
    #[derive(Debug, thiserror::Error)]
    #[error("{ENVIRONMENT}: unknown planted bug {0:?}; known bugs are {names:?}", names = Bug::ALL.iter().copied().map(|(name, _)| name).collect::<Vec<_>>())]
    pub struct Unknown(String);

    /// Switches on the bug that the environment names, for the whole process and for good; which.
    ///
    /// # Errors
    /// [`Unknown`].
    pub fn from_environment() -> Result<Option<&'static str>, Unknown> {
        let Ok(wanted) = std::env::var(ENVIRONMENT) else { return Ok(None) };
        let (name, bug) = Bug::ALL.iter().copied().find(|(name, _)| *name == wanted).ok_or(Unknown(wanted))?;
        OF_PROCESS.get_or_init(|| bug);
        Ok(Some(name))
    }

    /// Switches on a bug for what runs on this thread, or none.
    pub fn on_this_thread(bug: Option<Bug>) {
        OF_THREAD.set(bug);
    }

    /// Whether this bug is switched on here.
    pub(crate) fn is(bug: Bug) -> bool {
        OF_THREAD.get() == Some(bug) || OF_PROCESS.get() == Some(&bug)
    }
}
