//! The store's health as the apiserver sees it, for users without the store's own credentials, and its place in a report of `why`.
//!
//! It takes two checks of `/readyz`. Upstream's apiserver lacks the one for alarms, so its store is at best not checked.

use std::time::Duration;

use fairlead_errors::chain;
use fairlead_explain::why::{Report, Verdict};
use fairlead_store_health::{Health, Quorum};

use crate::Session;

/// Longer than the apiserver waits for the store.
const CHECK_TIMEOUT: Duration = Duration::from_secs(8);
/// In the response of `etcd-alarms`, it precedes the errors of a member's status, each on its own line.
const ERRORS_FOLLOW: &str = "the store reports:\n";

enum Check {
    Passed,
    Failed(String),
    NotRun(String),
}

async fn check(session: &Session, name: &str) -> Check {
    let request = session.client.get_raw(format!("/readyz/{name}"), String::new(), "*/*");
    match tokio::time::timeout(CHECK_TIMEOUT, request).await {
        Ok(Ok(_)) => Check::Passed,
        Ok(Err(error)) => match error.status() {
            Some(status) if status.code == 500 => Check::Failed(status.message.clone()),
            Some(status) if status.code == 403 => Check::NotRun(format!("you may not get /readyz/{name}")),
            Some(status) if status.code == 404 => Check::NotRun(format!("the apiserver has no check /readyz/{name}")),
            _ => Check::NotRun(chain(&error)),
        },
        Err(_) => Check::NotRun(format!("no response from /readyz/{name} within {CHECK_TIMEOUT:?}")),
    }
}

fn health_of(read: Check, alarms: &Check) -> Health {
    let quorum = match read {
        Check::Passed => Quorum::Present,
        Check::Failed(_) => Quorum::Lost("the apiserver responds, but cannot read from the store".to_owned()),
        Check::NotRun(reason) => Quorum::Unknown(reason),
    };
    let errors = match alarms {
        Check::Passed => Ok(Vec::new()),
        Check::Failed(text) => match text.split_once(ERRORS_FOLLOW) {
            Some((_, errors)) => Ok(errors.lines().collect()),
            None => Err(text.clone()),
        },
        Check::NotRun(reason) => Err(reason.clone()),
    };
    Health::of(quorum, errors, &|_| None)
}

/// Asks the apiserver about its store.
#[fairlead_task::compiled_once]
pub async fn health(session: &Session) -> Health {
    let (read, alarms) = futures::join!(check(session, "etcd"), check(session, "etcd-alarms"));
    health_of(read, &alarms)
}

/// The report on a store whose writes fail.
pub fn report(health: &Health) -> Option<Report> {
    let remedy = health.remedy()?;
    let reason = if matches!(health, Health::NoQuorum(_)) { "StoreWithoutQuorum" } else { "StoreRefusesWrites" };
    let mut report = Report::new(Verdict::Problem, reason, format!("{}: {}", health.title(), health.cause()));
    report.remarks.push(format!("{} See {}.", remedy.advice, remedy.runbook));
    Some(report.sanitized())
}

/// A failing store comes before any other cause, since no status is current and no fix can be applied.
pub fn qualify(mut report: Report, health: &Health) -> Report {
    // Reads that have all succeeded show that the store was only slow.
    let is_refuted = matches!(health, Health::NoQuorum(_)) && report.notes.is_empty();
    if let Some(mut store) = self::report(health).filter(|_| !is_refuted) {
        store.evidence.push(format!("by the last statuses that were stored, {}", report.summary));
        (store.findings, store.notes) = (report.findings, report.notes);
        return store;
    }
    if let (Health::Unchecked(reason), Verdict::Healthy) = (health, report.verdict) {
        let reason = fairlead_explain::text::printable(reason);
        report.remarks.push(format!("not checked: whether the store accepts writes, since {reason}"));
    }
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_object_is_healthy_while_the_store_refuses_writes() {
        let failed = |text: &str| Check::Failed(format!("500 Internal Server Error: internal server error: {text}"));
        let of = |read, alarms| {
            qualify(Report::new(Verdict::Healthy, "Healthy", "all is well".to_owned()), &health_of(read, &alarms))
        };
        let full = of(Check::Passed, failed("the store reports:\nmemberID:161 alarm:NOSPACE"));
        assert_eq!((full.verdict, full.reason.as_str()), (Verdict::Problem, "StoreRefusesWrites"));
        assert!(
            full.to_string().contains("member a1 has the alarm NOSPACE") && full.remarks[0].contains("full-disk.md")
        );
        for (report, remarks) in [
            (of(Check::Passed, Check::Passed), 0),
            (of(failed("timed out"), Check::Passed), 0),
            (of(Check::Passed, failed("permission denied")), 1),
            (of(Check::Passed, Check::NotRun("it is upstream's".to_owned())), 1),
        ] {
            assert_eq!((report.verdict, report.remarks.len()), (Verdict::Healthy, remarks), "{report}");
        }
    }
}
