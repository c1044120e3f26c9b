//! The archive's health as one member sees it, for `doctor`, the metrics and a server's Events.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;

use super::Time;
use super::agreement::Seen;
use crate::rpc::Context;

/// The page of the client port that has a member's [`Report`], as JSON. With the query `check`, the member looks at the
/// destination first.
pub const REPORT_PATH: &str = "/fairlead/archive";

/// Requests need no login, so they cause a check at most so often.
const CHECK_EVERY: Duration = Duration::from_secs(10);
/// How long a request waits for its check.
const CHECK_WAIT: Duration = Duration::from_secs(4);
/// How long a leader may take for its first look at the archive, and for a timeline's first backup.
const START_MAX: Duration = Duration::from_secs(30);
/// For how long a success shows that the destination is reachable.
const REACHABLE_FOR: Duration = Duration::from_secs(25);
const LOSSES_SHOWN: usize = 5;

/// What a member knows about the archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Report {
    /// The member's id.
    pub member: u64,
    /// Its name.
    pub name: String,
    /// Whether it leads, and so writes the archive.
    pub is_leading: bool,
    /// Its `--archive-to`.
    pub destination: Option<String>,
    /// The timeline that its cluster writes.
    pub timeline: Option<String>,
    /// Whether changes are archived, and not only backups.
    pub has_changes: bool,
    /// Whether new files are encrypted.
    pub is_encrypted: bool,
    /// On the leader, the newest revision that can be restored.
    pub revision: Option<i64>,
    /// On the leader, the age of that point.
    pub age_seconds: Option<u64>,
    /// On the leader, the public keys of that point's files; the secret key of any one restores it. Empty if the files are not
    /// encrypted, while `is_changing_keys`, and from 0.5.0.
    pub keys: Vec<String>,
    /// Whether that point's files may have different keys, which lasts until the next backup is complete.
    pub is_changing_keys: bool,
    /// Why this member cannot use the destination, or the newest point cannot be restored.
    pub problems: Vec<String>,
    /// What else the operator should know.
    pub warnings: Vec<String>,
}

impl Report {
    /// How the warning begins that says that the check has not ended.
    pub const NO_RESPONSE: &str = "the destination has not responded";
}

/// The end of the newest backup's chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Newest {
    pub(super) revision: i64,
    pub(super) time: Time,
    /// Whether all that was archived is in it.
    pub(super) is_whole: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Findings {
    /// All but the lists and the newest point.
    pub(super) report: Report,
    pub(super) timeline: Option<String>,
    pub(super) leading_since: Option<Instant>,
    /// `None` until the leader has looked, and then `Some(None)` if there is no backup.
    pub(super) newest: Option<Option<Newest>>,
    /// Those of the newest point, if they are known.
    pub(super) newest_keys: Option<Vec<String>>,
    pub(super) losses: BTreeSet<String>,
    pub(super) write_error: Option<String>,
    pub(super) backup_error: Option<String>,
    pub(super) expiry_error: Option<String>,
    pub(super) read_error: Option<String>,
    /// When this member last used the destination without an error.
    pub(super) reached: Option<Instant>,
    /// Whether its last probe has succeeded, and what that has found.
    pub(super) is_probed: bool,
    pub(super) seen: Seen,
    /// What it has found as the leader, if another member may have had the real record then. A success clears it.
    pub(super) refused: Option<Seen>,
    /// When its uploads as the leader began to fail, and when they last did. A success clears it.
    pub(super) failed_uploads: Option<(Instant, Instant)>,
    pub(super) probe_error: Option<String>,
    pub(super) probe_warnings: Vec<String>,
    pub(super) vote_warnings: Vec<String>,
    pub(super) key_file_warning: Option<String>,
    /// About the keys in the record.
    pub(super) record_warning: Option<String>,
    /// The checks that were asked for, when the last one was, and those that the probe and the leader have done.
    wanted_check: u64,
    asked: Option<Instant>,
    pub(super) probed_check: u64,
    pub(super) listed_check: u64,
    /// The last check for which the key file was read, if there is one.
    pub(super) key_file_check: Option<u64>,
}

impl Findings {
    /// The newest point should be younger than `age_max`.
    pub(super) fn assess(&self, now: Time, age_max: Duration) -> Report {
        let mut report = Report { timeline: self.timeline.clone(), ..self.report.clone() };
        let said = |start: &str, error: &Option<String>| error.as_ref().map(|error| format!("{start}: {error}"));
        report.problems = Vec::from_iter(said("this member cannot use the destination", &self.probe_error));
        report.warnings = [&self.probe_warnings[..], &self.vote_warnings].concat();
        report.warnings.extend(self.key_file_warning.iter().chain(&self.record_warning).cloned());
        report.is_leading = self.leading_since.is_some();
        let Some(since) = self.leading_since else { return report };
        let newest = self.newest.flatten();
        let age = newest.map(|it| now.distance(it.time));
        (report.revision, report.age_seconds) = (newest.map(|it| it.revision), age.map(|it| it.as_secs()));
        if newest.is_some() {
            report.keys = self.newest_keys.clone().unwrap_or_default();
            report.is_changing_keys = self.newest_keys.is_none();
        }
        let is_late = since.elapsed() >= START_MAX;
        let is_starting = !is_late && self.losses.is_empty() && self.backup_error.is_none();
        match newest {
            None if is_starting => report.warnings.push("the leader is starting to archive".to_owned()),
            None if self.newest.is_none() => report.problems.push("the leader has not listed the archive".to_owned()),
            None => report.problems.push("nothing can be restored, because there is no backup".to_owned()),
            Some(Newest { is_whole: false, revision, .. }) => {
                report.problems.push(format!("the changes after revision {revision} cannot be restored"));
            }
            Some(_) => report.problems.extend(
                age.filter(|age| is_late && *age > age_max)
                    .map(|it| format!("the newest point is {} s old", it.as_secs())),
            ),
        }
        report.problems.extend(said("cannot archive", &self.write_error));
        report.problems.extend(said("cannot archive a backup", &self.backup_error));
        report.problems.extend(said("cannot read an archived file", &self.read_error));
        report.warnings.extend(said("cannot delete expired files", &self.expiry_error));
        report.warnings.extend(self.losses.iter().take(LOSSES_SHOWN).cloned());
        report
    }
}

/// Shared by the archive's task and the page.
#[derive(Debug, Default)]
pub(crate) struct Health {
    findings: watch::Sender<Findings>,
    /// The last assessment, with the checks that it includes.
    assessed: watch::Sender<(Report, u64)>,
}

impl Health {
    pub(super) fn update(&self, change: impl FnOnce(&mut Findings)) {
        self.findings.send_modify(change);
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&Findings) -> T) -> T {
        read(&self.findings.borrow())
    }

    pub(super) fn is_reachable(&self) -> bool {
        self.read(|it| it.is_probed && it.reached.is_some_and(|at| at.elapsed() < REACHABLE_FOR))
    }

    pub(super) fn seen(&self) -> Seen {
        self.read(|it| it.seen)
    }

    pub(super) fn wanted_check(&self) -> u64 {
        self.read(|it| it.wanted_check)
    }

    pub(super) fn assess(&self, now: Time, age_max: Duration) -> Report {
        let (report, done) = self.read(|it| {
            let is_listing = it.leading_since.is_some() && it.write_error.is_none();
            let others = is_listing.then_some(it.listed_check).into_iter().chain(it.key_file_check);
            (it.assess(now, age_max), others.fold(it.probed_check, u64::min))
        });
        self.assessed.send_replace((report.clone(), done));
        report
    }

    pub(super) async fn check(&self) {
        self.update(|it| {
            if it.asked.is_none_or(|at| at.elapsed() >= CHECK_EVERY) {
                (it.wanted_check, it.asked) = (it.wanted_check + 1, Some(Instant::now()));
            }
        });
        let (wanted, mut assessed) = (self.wanted_check(), self.assessed.subscribe());
        if tokio::time::timeout(CHECK_WAIT, assessed.wait_for(|it| it.1 >= wanted)).await.is_err() {
            tracing::debug!(target: "archive", "the destination is too slow for a check");
        }
    }
}

/// This member's report. With `wants_check`, it looks at the destination first.
pub(crate) async fn report(ctx: &Context, health: &Health, wants_check: bool) -> Report {
    let destination = &ctx.config.archive.destination;
    let is_checked = wants_check && destination.is_some();
    if is_checked {
        health.check().await;
    }
    let ((mut report, done), status) = (health.assessed.borrow().clone(), ctx.consensus.status());
    if is_checked && done < health.wanted_check() && report.problems.is_empty() {
        report.warnings.push(format!("{} within {} s", Report::NO_RESPONSE, CHECK_WAIT.as_secs()));
    }
    if let Some(record) = super::record_cache::decode(&ctx.members.archive_record()).filter(|_| destination.is_some()) {
        let advice = "the archive is encrypted to its earlier keys; set --archive-key-file, to an empty file to end the encryption";
        report.warnings.extend(record.has_parent_keys.then(|| advice.to_owned()));
        (report.is_encrypted, report.timeline) = (!record.recipients.is_empty(), Some(record.timeline));
    }
    report.member = status.member;
    report.name = ctx.members.get(status.member).map(|it| it.name).unwrap_or_default();
    report.destination = destination.as_ref().map(ToString::to_string);
    report.is_leading |= destination.is_none() && status.leader == Some(status.member);
    report
}
