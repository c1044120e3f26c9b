//! Checks the data of a stopped member as its start would, and every table block too. Writes nothing.

use std::io::ErrorKind;

use fairlead_store::offline::integrity::{Kind, Part, Problem};
use fairlead_store::state::data_dir::{UNUSED_WAL_DISK_ADVICE, unused_wal_disk};

use super::advice::{self, Advice};
use super::report::{Check, Level};
use crate::program;
use crate::role::member::location::{Location, is_blank};
use crate::role::runbook;

/// The error says why there is no stopped member to check.
pub(super) fn check(location: &Location) -> Result<Vec<Check>, Check> {
    let directory = location.data_dir.display();
    let unchecked = |why: String, advice: &str| {
        Check::new("data", &directory, format!("not checked: {why}")).raise(Level::Unchecked, advice)
    };
    let stopped = match location.open() {
        Ok(stopped) => stopped,
        Err(error) if error.kind() == ErrorKind::WouldBlock => {
            return Err(unchecked(error.to_string(), "stopping the member"));
        }
        Err(error) if error.kind() == ErrorKind::Unsupported => {
            return Err(unchecked(error.to_string(), "`snapshot status` on its member/snap/db"));
        }
        Err(error) => {
            let is_shared = error.kind() == ErrorKind::ResourceBusy;
            let advice =
                if is_shared { "a separate --wal-dir for each member" } else { "running as the member's user" };
            return Ok(vec![Check::new("data", directory, error).raise(Level::Fail, advice)]);
        }
    };
    let report = &stopped.report;
    if report.identity.is_none() && report.problems.is_empty() {
        // Every start leaves this file beside `member`.
        if location.data_dir.join("proxy").is_file() {
            let repair = advice::repair_lost_disk(&location.flags(), "");
            let advice =
                Advice::new(format!("putting it back, or {repair}; without peers, a backup"), runbook::LOST_DISK);
            return Ok(vec![Check::new("data", directory, "`member` is missing or empty").raise(Level::Fail, advice)]);
        }
        return Err(unchecked(
            "it holds no member".to_owned(),
            "checking the path and the mount, unless the member is new",
        ));
    }
    // Entries are counted from 1, as in etcd's API.
    let entry = |id: Option<fairlead_store::storage::log::LogId>| {
        id.map_or("empty".to_owned(), |id| format!("intact up to entry {} of term {}", id.index + 1, id.term))
    };
    let identity =
        report.identity.as_ref().map(|it| format!("member {} ({:x}) of cluster {:x}", it.name, it.member, it.cluster));
    let last = report.log.as_ref().and_then(|log| log.last);
    let database = match (report.applied, last) {
        (None, Some(_)) => "not flushed yet; the data is in the Raft log".to_owned(),
        (applied, _) => entry(applied),
    };
    let parts = [
        ("identity", Part::Identity, identity.unwrap_or_default()),
        ("raft-log", Part::Log, entry(last)),
        ("database", Part::State, database),
    ];
    let checks = parts.map(|(name, part, finding)| match report.problems.iter().find(|problem| problem.part == part) {
        Some(problem) => failure(name, problem, location),
        None => Check::new(name, &directory, finding),
    });
    // Only its peers know whether it is new.
    let blank = report.identity.as_ref().filter(|_| is_blank(&stopped)).map(|own| {
        let repair = advice::repair_lost_disk(&location.flags(), &own.name);
        let advice = format!(
            "starting it only if it is new; if it was started on an empty disk in place of a lost one, {repair}"
        );
        Check::new("data", &directory, "this member has never received data")
            .raise(Level::Warn, Advice::new(advice, runbook::LOST_DISK))
    });
    let unused = unused_wal_disk(&location.data_dir).filter(|_| location.wal_dir.is_none()).map(|path| {
        Check::new("raft-log", path.display(), "the Raft log is not on this disk, which had etcd's WAL")
            .raise(Level::Warn, UNUSED_WAL_DISK_ADVICE)
    });
    Ok(checks.into_iter().chain(blank).chain(unused).collect())
}

fn failure(name: &'static str, problem: &Problem, location: &Location) -> Check {
    let repair = format!("`{} member repair {}`", program::name(), location.flags());
    let advice = match problem.kind {
        Kind::NewerFormat => "the newer binary that wrote it".to_owned(),
        Kind::Foreign => "correcting --data-dir or --wal-dir".to_owned(),
        Kind::Unreadable => format!("checking the permissions and the mount; if the disk is failing, {repair}"),
        _ => format!("putting the original back, or {repair}"),
    };
    let advice = Advice::new(advice, runbook::DAMAGED_MEMBER);
    let offset = problem.offset.map(|offset| format!("at offset {offset}: ")).unwrap_or_default();
    Check::new(name, problem.path.display(), format!("{offset}{}", problem.reason)).raise(Level::Fail, advice)
}
