//! Checks that each member of a running cluster is ready, and that all have the same keys.
//!
//! Hashes are taken at the highest revision that any member has reported. `/readyz` includes a linearizable read, so a member that
//! passes it afterwards has that revision, unless its history is another.

use std::time::Duration;

use fairlead_etcd_client::pb::HashKvResponse;
use fairlead_store::base::config::Url;
use futures::future::join_all;

use super::report::{Check, Level};
use super::{advice, sampling};
use crate::etcd_flags::Connection;
use crate::role::member::survey::{Survey, client_of, label};

/// With default flags, a member without a quorum gives its reason after 7 s.
const READY_TIMEOUT_MIN: Duration = Duration::from_secs(8);

struct Replica {
    ready: Check,
    hash: Result<HashKvResponse, String>,
}

pub(super) async fn check(survey: &Survey, connection: &Connection) -> Vec<Check> {
    let running = survey.members.iter().filter_map(|each| Some((&each.member, each.status.as_ref().ok()?)));
    let revision = running.clone().filter_map(|(_, (_, status))| Some(status.header?.revision)).max().unwrap_or(0);
    let asked = running.map(|(member, (url, _))| {
        ask(label(member), url, member.is_learner.then_some(survey.voter.as_str()), revision, connection)
    });
    let replicas = join_all(asked).await;
    let hashes: Vec<_> = replicas.iter().map(|each| compare(each, &replicas, revision)).collect();
    replicas.into_iter().map(|each| each.ready).chain(hashes).collect()
}

async fn ask(subject: String, url: &str, voter: Option<&str>, revision: i64, connection: &Connection) -> Replica {
    let patient =
        Connection { request_timeout: connection.request_timeout.max(READY_TIMEOUT_MIN), ..connection.clone() };
    let page =
        async { sampling::get(&Url::parse(url.trim_end_matches('/'))?, "/readyz?exclude=non_learner", &patient).await };
    let hash = async { anyhow::Ok(client_of(connection, url, voter)?.hash_kv(revision).await?) };
    Replica { ready: readiness(&subject, page.await), hash: hash.await.map_err(|error| format!("{error:#}")) }
}

fn readiness(subject: &str, page: anyhow::Result<Vec<u8>>) -> Check {
    let failed = |why: &str| Check::new("ready", subject, why).raise(Level::Fail, advice::not_ready(why));
    let unchecked = |why: &str| {
        Check::new("ready", subject, format!("not checked: {why}"))
            .raise(Level::Unchecked, "/readyz or /health at its HTTP URL")
    };
    let page = match &page {
        Ok(page) => String::from_utf8_lossy(page),
        Err(error) if error.is::<tokio::time::error::Elapsed>() => return failed("/readyz does not respond"),
        Err(error) => return unchecked(&format!("{error:#}")),
    };
    let reasons: Vec<_> = page.lines().filter_map(|line| line.strip_prefix("[-]")).collect();
    match page.trim() {
        "ok" => Check::new("ready", subject, "/readyz passes"),
        _ if reasons.is_empty() => unchecked("it has no /readyz at this URL"),
        _ => failed(&reasons.join("; ")),
    }
}

fn compare(replica: &Replica, all: &[Replica], revision: i64) -> Check {
    let check = |finding: String| Check::new("hash", &replica.ready.subject, finding);
    let repair = advice::other_data();
    let again = "running this again once all members are ready; a large store needs a higher --command-timeout";
    let own = match &replica.hash {
        Ok(own) => own,
        Err(error) if replica.ready.level == Level::Ok && error.contains("future revision") => {
            return check(format!("it is ready, but lacks revision {revision} of another member"))
                .raise(Level::Fail, repair);
        }
        Err(error) if error.contains("not supported for learner") => {
            return check("not compared: a learner of etcd, or of Fairlead up to 0.5.0, serves no hash".to_owned())
                .raise(Level::Unchecked, "upgrading this member, or `etcdctl member promote`");
        }
        Err(error) => {
            let advice = if error.contains("permission denied") { "--user=root" } else { again };
            return check(format!("not compared: {error}")).raise(Level::Unchecked, advice);
        }
    };
    let hashes = all.iter().filter_map(|each| each.hash.as_ref().ok());
    let comparable = hashes.filter(|other| other.compact_revision == own.compact_revision);
    let (compared, equal) = (comparable.clone().count(), comparable.filter(|other| other.hash == own.hash).count());
    check(format!("{} at revision {revision}, on {equal} of {compared} comparable members", own.hash))
        .raise_if(equal <= compared / 2, Level::Fail, repair)
        .raise_if(compared == 1 && all.len() > 1, Level::Unchecked, again)
}

#[cfg(test)]
mod tests {
    use super::Level::{Fail, Ok as Pass, Unchecked};
    use super::*;

    #[test]
    fn only_a_member_outside_the_majority_of_comparable_hashes_fails() {
        let hash = |hash, compact_revision| Ok(HashKvResponse { hash, compact_revision, ..Default::default() });
        let behind = || Err("required revision is a future revision".to_owned());
        for (page, hashes, expected) in [
            ("ok", [hash(1, 5), hash(1, 5), hash(2, 5)], [Pass, Pass, Fail]),
            ("ok", [hash(1, 5), hash(2, 5), hash(3, 6)], [Fail, Fail, Unchecked]),
            ("ok", [hash(1, 5), hash(1, 5), behind()], [Pass, Pass, Fail]),
            ("404 page not found", [hash(1, 5), hash(1, 5), behind()], [Pass, Pass, Unchecked]),
        ] {
            let all = hashes.map(|hash| Replica { ready: readiness("m", Ok(page.into())), hash });
            assert_eq!(all.each_ref().map(|each| compare(each, &all, 9).level), expected);
        }
    }
}
