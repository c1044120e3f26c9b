//! Checks of a running cluster: quorum, each member's status and ports, and round trips and clocks as seen from this machine.

use fairlead_http::resolve;
use fairlead_store::base::config::{Config, Url};
use fairlead_store::state::{fence, quota};
use futures::future::join_all;

use super::advice::{self, Advice};
use super::release::{self, Release};
use super::report::{Check, Level};
use super::{alarms, archive, certificates, clients, links, network, replicas, sampling};
use crate::etcd_flags::Connection;
use crate::role::member::survey::{Outsider, Surveyed, label, survey};
use crate::role::runbook;

pub(super) async fn check(connection: &Connection, config: &Config) -> Vec<Check> {
    let own = certificates::check_client(connection, jiff::Timestamp::now().as_second());
    let survey = match survey(connection).await {
        Ok(survey) => survey,
        Err(error) => {
            let check = Check::new("cluster", connection.urls().join(","), format!("{error:#}"));
            let advice = match &own {
                Some(Check { level: Level::Fail, advice: Some(text), runbook, .. }) => {
                    Advice { text: text.clone(), runbook: *runbook }
                }
                _ => advice::no_member_list(&format!("{error:#}"), &connection.urls()),
            };
            return own.into_iter().chain([check.raise(Level::Fail, advice)]).collect();
        }
    };
    let voters: Vec<_> = survey.members.iter().filter(|each| !each.member.is_learner).collect();
    let (healthy, all) = (voters.iter().filter(|each| each.healthy_url().is_some()).count(), voters.len());
    let has_quorum = healthy > all / 2;
    // Members that reject new connections may still have their quorum.
    let has_expired = voters.iter().any(|each| each.status.as_ref().is_err_and(|error| advice::is_about_expiry(error)));
    let without_quorum = if has_expired {
        advice::renew_certificate()
    } else if survey.outsiders.iter().any(|it| it.has_leader) {
        advice::two_clusters()
    } else {
        advice::no_quorum()
    };
    let odd_number = if survey.members.len() > all {
        "an odd number of voting members; to promote a learner, run its `member repair` or `member replace` again"
    } else {
        "an odd number of voting members: one fewer tolerates as many failures"
    };
    let quorum = Check::new(
        "cluster",
        format!("{:x}", survey.cluster_id),
        format!("{healthy} of {all} voting members have a leader"),
    )
    .raise_if(!has_quorum, Level::Fail, without_quorum.clone())
    .raise_if(all % 2 == 0, Level::Warn, odd_number);
    // Before the hashes, which would be the largest load.
    let clients = clients::describe(&survey, connection).await;
    let releases = join_all(survey.members.iter().map(|each| Release::fetch(each, connection))).await;
    let labelled: Vec<_> = survey.members.iter().map(|each| label(&each.member)).zip(&releases).collect();
    let mixed = release::compare(survey.cluster_id, &labelled);
    let members = survey.members.iter().zip(&releases);
    let members = join_all(members.map(|(each, release)| check_member(each, release, connection, config))).await;
    let (links, replicas) = tokio::join!(links::check(&survey, connection), replicas::check(&survey, connection));
    let alarms = alarms::check(&survey, &replicas);
    let archive = archive::check(&survey, connection).await;
    let outsiders = survey.outsiders.iter().map(|Outsider { url, header, has_leader }| {
        let (member, cluster, leader) = (header.member_id, header.cluster_id, if *has_leader { "a" } else { "no" });
        let finding = format!("not in this cluster: member {member:x} of cluster {cluster:x}, with {leader} leader");
        Check::new("cluster", url, finding).raise(Level::Fail, advice::two_clusters())
    });
    let silent = survey.silent.iter().map(|(url, error)| {
        Check::new("cluster", url, format!("no member advertises this endpoint, and it does not respond: {error}"))
            .raise(Level::Unchecked, "bringing its member back, or correcting the URL's scheme, host or port")
    });
    let checks =
        std::iter::once(quorum).chain(mixed).chain(outsiders).chain(silent).chain(members.into_iter().flatten());
    let checks = checks.chain(alarms).chain(links).chain(replicas).chain(archive).chain(clients).chain(own);
    // The remedies for one member need a quorum.
    let needs_quorum = |check: &Check| matches!(check.runbook, Some(runbook::LOST_DISK | runbook::NO_LEADER));
    checks.map(|it| if !has_quorum && needs_quorum(&it) { it.advised(without_quorum.clone()) } else { it }).collect()
}

async fn check_member(each: &Surveyed, release: &Release, connection: &Connection, config: &Config) -> Vec<Check> {
    let mut checks = vec![status(each, release)];
    for url in each.member.peer_ur_ls.iter().filter_map(|url| Url::parse(url).ok()).filter(|url| !url.is_unix()) {
        let connected =
            tokio::time::timeout(connection.connect.timeout, resolve::connect(url.host(), url.port())).await;
        checks.push(match connected.unwrap_or_else(|late| Err(late.into())) {
            Ok(_) => Check::new("port", &url, "accepts connections"),
            Err(error) => Check::new("port", &url, error)
                .raise(Level::Warn, "running this on a member's machine, if a firewall shields the peer ports"),
        });
    }
    if let Some(url) = each.status.as_ref().ok().and_then(|(url, _)| Url::parse(url.trim_end_matches('/')).ok()) {
        match sampling::sample(&url, connection).await {
            Ok(sample) => checks.extend(network::grade(&url, &sample, config)),
            Err(error) => checks.push(
                Check::new("round-trip", &url, format!("not measured: {error:#}"))
                    .raise(Level::Unchecked, "running this with a member's own flags, which measures the peer URLs"),
            ),
        }
    }
    checks
}

fn status(each: &Surveyed, release: &Release) -> Check {
    let subject = label(&each.member);
    let status = match &each.status {
        Ok((_, status)) => status,
        Err(error) if error.contains("permission denied") => {
            return Check::new("member", subject, error).raise(Level::Fail, "--user=root");
        }
        Err(error) => {
            return Check::new("member", subject, error).raise(Level::Fail, advice::member_down(&each.member.name));
        }
    };
    let role = match status.leader {
        _ if each.member.is_learner => "learner (a standby, or not promoted yet)",
        leader if leader == each.member.id => "leader",
        _ => "follower",
    };
    let facts = format!("{role}, {}, {} MiB", release.describe(&status.version), status.db_size >> 20);
    let errors = status.errors.iter().filter(|error| alarms::parse(error).is_none()).cloned();
    let (fenced, errors): (Vec<_>, Vec<_>) = errors.partition(|it| it == fence::MESSAGE);
    let is_fenced = !fenced.is_empty();
    let facts = if is_fenced { facts + ", fenced for the move back to etcd" } else { facts };
    Check::new("member", subject, [&[facts], &errors[..]].concat().join(", "))
        .raise_if(is_fenced, Level::Fail, advice::fenced())
        .raise_if(status.leader == 0, Level::Fail, advice::no_leader())
        .raise_if(
            errors.iter().any(|error| error == quota::ABOVE_QUOTA),
            Level::Fail,
            Advice::new("`top --written` and `du`, which name the writer and its keys", runbook::SLOW_OR_FULL),
        )
        .raise_if(!errors.is_empty(), Level::Fail, "reading this member's log")
        .raise_if(
            alarms::is_near_quota(status, status.db_size_in_use),
            Level::Warn,
            Advice::new("compacting, or a higher --quota-backend-bytes: over 80% is used", runbook::FULL_QUOTA),
        )
}
