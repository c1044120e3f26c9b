//! Reports each alarm once, under the name of the member that it is about. Every member's status lists all alarms.

use std::collections::BTreeSet;

use fairlead_etcd_client::pb;

use super::advice::{self, Advice};
use super::report::{Check, Level};
use crate::role::member::survey::{Survey, label};
use crate::role::runbook;

/// The member id and the kind in an error of a status, such as `memberID:161 alarm:NOSPACE`. etcd leaves out an id of 0.
pub(super) fn parse(error: &str) -> Option<(u64, &str)> {
    let field = |name: &str| error.split_whitespace().find_map(|word| word.strip_prefix(name));
    Some((field("memberID:").map_or(Some(0), |id| id.parse().ok())?, field("alarm:")?))
}

pub(super) fn is_near_quota(status: &pb::StatusResponse, bytes: i64) -> bool {
    status.db_size_quota > 0 && bytes > status.db_size_quota / 5 * 4
}

/// `readiness` has the members' `ready` checks, which tell a full disk from a reached quota.
pub(super) fn check(survey: &Survey, readiness: &[Check]) -> Vec<Check> {
    let statuses = survey.members.iter().filter_map(|each| each.status.as_ref().ok());
    let alarms: BTreeSet<_> = statuses.flat_map(|(_, it)| &it.errors).filter_map(|error| parse(error)).collect();
    let grade = |(id, kind): (u64, &str)| {
        let member = survey.members.iter().find(|each| each.member.id == id);
        let subject = member.map_or_else(|| format!("{id:x}"), |each| label(&each.member));
        let has_full_disk = readiness.iter().any(|it| it.subject == subject && it.runbook == Some(runbook::FULL_DISK));
        let is_large =
            member.and_then(|each| each.status.as_ref().ok()).is_some_and(|(_, it)| is_near_quota(it, it.db_size));
        let (cause, advice) = match kind {
            "NOSPACE" if has_full_disk => (", because its disk is nearly full", advice::full_disk()),
            "NOSPACE" if is_large => (
                ", because its database has reached the quota",
                Advice::new(
                    "deleting keys and compacting, and with 0.6.0 or etcd defragmenting; `top --written` and `du` name the writer and its keys",
                    runbook::FULL_QUOTA,
                ),
            ),
            "NOSPACE" => (
                "",
                Advice::new(
                    "checking its disk and its quota; then `etcdctl alarm disarm` if it is stopped, or if 0.6.0, etcd or a person raised this",
                    runbook::NO_SPACE,
                ),
            ),
            _ => ("", advice::other_data()),
        };
        Check::new("alarm", subject, format!("{kind}{cause}")).raise(Level::Fail, advice)
    };
    alarms.into_iter().map(grade).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::role::member::survey::Surveyed;

    #[test]
    fn an_alarm_is_reported_once_with_its_member_and_its_cause() {
        let errors =
            ["memberID:1 alarm:NOSPACE", "memberID:2 alarm:NOSPACE ", "memberID:3 alarm:NOSPACE", "alarm:CORRUPT"];
        let member = |(id, db_size): (u64, i64)| {
            let errors = errors.map(String::from).to_vec();
            let status = pb::StatusResponse { errors, db_size, db_size_quota: 100, ..Default::default() };
            let member = pb::Member { id, name: format!("n{id}"), ..Default::default() };
            Surveyed { member, status: Ok((String::new(), status)) }
        };
        let members = [(1, 10), (2, 99), (3, 10), (4, 10)].map(member).into();
        let survey = Survey { cluster_id: 9, members, outsiders: Vec::new(), silent: Vec::new(), voter: String::new() };
        let checks = check(&survey, &[Check::new("ready", "n1 (1)", "").raise(Level::Fail, advice::full_disk())]);
        assert_eq!(
            checks.iter().map(|it| (it.subject.as_str(), it.runbook.unwrap())).collect::<Vec<_>>(),
            [
                ("0", runbook::ALARM),
                ("n1 (1)", runbook::FULL_DISK),
                ("n2 (2)", runbook::FULL_QUOTA),
                ("n3 (3)", runbook::NO_SPACE),
            ]
        );
    }
}
