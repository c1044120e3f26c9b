//! Checks the archive: each running member tries the destination, and the leader lists its newest files.

use fairlead_store::archive::{REPORT_PATH, Report};
use fairlead_store::base::config::Url;
use futures::future::join_all;

use super::advice::Advice;
use super::report::{Check, Level};
use super::sampling;
use crate::etcd_flags::Connection;
use crate::role::member::survey::Survey;
use crate::role::runbook;

/// A cluster without an archive gets no check, and neither do members that do not report, as etcd's.
pub(super) async fn check(survey: &Survey, connection: &Connection) -> Vec<Check> {
    let path = format!("{REPORT_PATH}?check");
    let fetch = async |url: &str| {
        let page = sampling::get(&Url::parse(url.trim_end_matches('/')).ok()?, &path, connection).await.ok()?;
        serde_json::from_slice::<Report>(&page).ok().filter(|it| it.member != 0)
    };
    let urls = survey.members.iter().filter_map(|each| Some(each.status.as_ref().ok()?.0.as_str()));
    let reports: Vec<Report> = join_all(urls.map(fetch).collect::<Vec<_>>()).await.into_iter().flatten().collect();
    if reports.iter().all(|it| it.destination.is_none()) {
        Vec::new()
    } else {
        reports.iter().flat_map(grade).collect()
    }
}

fn grade(report: &Report) -> Vec<Check> {
    let check = |finding: &str| Check::new("archive", &report.name, finding);
    let Some(destination) = &report.destination else {
        let finding =
            if report.is_leading { "leads, and archives nothing" } else { "would archive nothing as the leader" };
        let advice = Advice::new("giving every member the same --archive-to", runbook::FAILING_ARCHIVE);
        return vec![check(finding).raise(Level::Fail, advice)];
    };
    let repair = Advice::new("saving a backup by hand, then removing this cause", runbook::FAILING_ARCHIVE);
    let problems = report.problems.iter().map(|it| check(it).raise(Level::Fail, repair.clone()));
    let attend = Advice::new("looking up this finding in the runbook's table", runbook::ARCHIVE_WARNING);
    let level = |warning: &str| if warning.starts_with(Report::NO_RESPONSE) { Level::Unchecked } else { Level::Warn };
    let warnings = report.warnings.iter().map(|it| check(it).raise(level(it), attend.clone()));
    let summary = match (report.revision.zip(report.age_seconds), &report.timeline) {
        (Some((revision, age)), Some(timeline)) => {
            let form = if report.is_encrypted { "encrypted" } else { "not encrypted" };
            format!("{destination} has revision {revision} of {timeline}, {age} s old and {form}")
        }
        _ => format!("reaches {destination}"),
    };
    let summary = report.problems.is_empty().then(|| check(&summary));
    summary.into_iter().chain(needed_keys(report)).chain(problems).chain(warnings).collect()
}

/// Only the leader knows the newest point, and a plain one needs no key.
fn needed_keys(report: &Report) -> Option<Check> {
    let check = |finding: &str| Check::new("archive", &report.name, finding);
    let unknown = |why: &str, advice: &str| {
        check(&format!("cannot tell which keys the newest point needs, because {why}"))
            .raise(Level::Warn, format!("keeping the old and the new secret keys, and {advice}"))
    };
    report.revision?;
    match &report.keys[..] {
        _ if report.is_changing_keys => {
            Some(unknown("no backup has followed their last change", "running this again after the next backup"))
        }
        [] => report.is_encrypted.then(|| unknown("this member does not report them", "upgrading it")),
        keys => {
            let keys: Vec<String> = keys.iter().map(|key| shortened(key)).collect();
            Some(check(&format!("the newest point needs the secret key of {}", keys.join(" or "))))
        }
    }
}

/// A post-quantum key has about 2,000 characters, and an ordinary one 62.
fn shortened(key: &str) -> String {
    match key.get(..30).zip(key.get(key.len().saturating_sub(30)..)).filter(|_| key.len() > 62) {
        Some((start, end)) => format!("{start}…{end}"),
        None => key.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_of_the_newest_point_are_named_or_said_to_be_unknown() {
        let graded = |fields: &str| {
            let report = serde_json::from_str(&format!(r#"{{"revision": 5, {fields}}}"#)).unwrap();
            needed_keys(&report).map(|it| (it.level, it.finding))
        };
        assert_eq!(graded(r#""isEncrypted": false"#), None);
        let (level, finding) = graded(&format!(r#""keys": ["age1a", "{}"]"#, "b".repeat(2000))).unwrap();
        assert!(level == Level::Ok && finding.contains("of age1a or bbb") && finding.len() < 200, "{finding}");
        // The first is the report of 0.5.0.
        for fields in [r#""isEncrypted": true"#, r#""isChangingKeys": true"#] {
            assert!(graded(fields).is_some_and(|it| it.0 == Level::Warn && it.1.starts_with("cannot tell")));
        }
    }
}
