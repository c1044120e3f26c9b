//! The store's health as the apiserver sees it, for users without the store's own credentials, and its place in a report of `why`.
//!
//! It takes two checks of `/readyz`. Upstream's apiserver lacks the one for alarms, so its store is at best not checked.

use std::time::Duration;

use fairlead_errors::chain;
use fairlead_explain::why::{Report, Verdict};
use fairlead_store_health::{Health, Quorum, Refusal};

use crate::Session;

/// Longer than the apiserver waits for the store.
const CHECK_TIMEOUT: Duration = Duration::from_secs(8);
/// In the response of `etcd-alarms`, it precedes the errors of a member's status, each on its own line.
const ERRORS_FOLLOW: &str = "the store reports:\n";
/// In the message of a write that was refused for lack of space.
const NO_SPACE: &str = "database space exceeded";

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

/// How sure it is that a failing store is the cause of what `report` describes. `None` if it cannot be.
fn blame(report: &Report, health: &Health) -> Option<Verdict> {
    let refuses_only_some = matches!(health, Health::Refusing(all) if all.iter().all(|it| *it == Refusal::AboveQuota));
    let shows_refusal = report.evidence.iter().chain([&report.summary]).any(|line| line.contains(NO_SPACE));
    match report.verdict {
        // Reads that have all succeeded show that the store was only slow.
        _ if matches!(health, Health::NoQuorum(_)) && report.notes.is_empty() => None,
        _ if !refuses_only_some || shows_refusal || report.is_survey => Some(Verdict::Problem),
        Verdict::Progressing | Verdict::Symptom | Verdict::Unknown => Some(Verdict::Suspect),
        Verdict::Problem | Verdict::Suspect | Verdict::Gone | Verdict::Healthy | Verdict::Unchecked => None,
    }
}

/// A store that refuses all writes comes before any other cause, since no status is current and no fix can be applied. One that
/// refuses only its largest writers does not displace an object's own cause or its health.
pub fn qualify(mut report: Report, health: &Health) -> Report {
    if let (Some(mut store), Some(verdict)) = (self::report(health), blame(&report, health)) {
        store.evidence.push(format!("by the last statuses that were stored, {}", report.summary));
        (store.verdict, store.findings, store.notes) = (verdict, report.findings, report.notes);
        return store;
    }
    if let (Health::Refusing(_), Some(remedy)) = (health, health.remedy()) {
        report.remarks.push(format!("the store refuses some writes: {}. See {}.", health.cause(), remedy.runbook));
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
    fn a_store_above_its_quota_is_blamed_only_if_it_can_be_the_cause() {
        let of =
            |errors: &[&str], report| qualify(report, &Health::of(Quorum::Present, Ok(errors.to_vec()), &|_| None));
        let own = |verdict| Report::new(verdict, "Own", "its state".to_owned());
        let refused = Report { evidence: vec![format!("FailedCreate: mvcc: {NO_SPACE}")], ..own(Verdict::Symptom) };
        let above = "fairlead: the quota is reached, and the largest writers are refused";
        for (report, verdict, reason) in [
            (own(Verdict::Healthy), Verdict::Healthy, "Own"),
            (own(Verdict::Problem), Verdict::Problem, "Own"),
            (own(Verdict::Progressing), Verdict::Suspect, "StoreRefusesWrites"),
            (refused, Verdict::Problem, "StoreRefusesWrites"),
            (Report { is_survey: true, ..own(Verdict::Healthy) }, Verdict::Problem, "StoreRefusesWrites"),
        ] {
            let report = of(&[above], report);
            assert_eq!((report.verdict, report.reason.as_str()), (verdict, reason));
            assert!(report.remarks[0].contains("slow-or-full.md"), "{report}");
        }
        assert_eq!(of(&[above, "alarm:NOSPACE"], own(Verdict::Problem)).reason, "StoreRefusesWrites");
    }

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
