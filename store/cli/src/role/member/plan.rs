//! Decides from the list of members what is left of a replacement, and whether it is safe. No I/O.

use anyhow::{bail, ensure};
use fairlead_etcd_client::pb;

use super::survey::{Surveyed, label};

/// What a run has to do.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Plan {
    /// Remove this member first.
    Remove(u64),
    /// The old member is gone and the new one has not been added; or the old member's name was mistyped.
    Add,
    /// The new member is a learner.
    Promote,
    /// The new member votes.
    Nothing,
}

pub(super) fn has_urls(member: &pb::Member, urls: &[String]) -> bool {
    member.peer_ur_ls.len() == urls.len() && urls.iter().all(|url| member.peer_ur_ls.contains(url))
}

/// `old` is a name or a hexadecimal id; `name` and `urls` are the new member's.
pub(super) fn plan(members: &[Surveyed], old: &str, name: &str, urls: &[String]) -> anyhow::Result<Plan> {
    let by_id = members.iter().find(|each| u64::from_str_radix(old, 16) == Ok(each.member.id));
    // A name can pass to the new member, which a second run must not remove again.
    let is_new = |each: &Surveyed| {
        each.member.name == name
            && has_urls(&each.member, urls)
            && (each.member.is_learner || each.healthy_url().is_some())
    };
    let by_name: Vec<_> = members.iter().filter(|each| each.member.name == old && !is_new(each)).collect();
    ensure!(by_id.is_some() || by_name.len() <= 1, "several members are named {old:?}; give the id of one");
    let old = by_id.or(by_name.first().copied()).map(|each| each.member.id);

    let mut new = None;
    for Surveyed { member, .. } in members.iter().filter(|each| Some(each.member.id) != old) {
        let is_named = member.name == name || member.name.is_empty();
        if has_urls(member, urls) && is_named && (member.is_learner || old.is_none()) {
            new = Some(member);
        } else if member.peer_ur_ls.iter().any(|url| urls.contains(url)) {
            bail!("--peer-urls is in use by member {}", label(member));
        } else if member.name == name {
            bail!("the new member's name is in use by member {}; set --name", label(member));
        }
    }
    Ok(match (old, new) {
        (Some(old), _) => Plan::Remove(old),
        (None, None) => Plan::Add,
        (None, Some(new)) if new.is_learner => Plan::Promote,
        (None, Some(_)) => Plan::Nothing,
    })
}

/// Fails unless the cluster can remove `old`, keep its quorum, and then accept a new member.
pub(super) fn check_removal(members: &[Surveyed], old: u64) -> anyhow::Result<()> {
    let voters: Vec<_> = members.iter().filter(|each| !each.member.is_learner).collect();
    let remaining: Vec<_> = voters.iter().copied().filter(|each| each.member.id != old).collect();
    ensure!(
        !remaining.is_empty(),
        "this is the only voting member; add and promote its successor first, then remove it"
    );
    let responding = |members: &[&Surveyed]| members.iter().filter(|each| each.status.is_ok()).count();
    let describe = |each: &&Surveyed| {
        format!("{}: {}", label(&each.member), each.status.as_ref().err().map_or("it has no leader", String::as_str))
    };
    let unhealthy: Vec<_> = remaining.iter().filter(|each| each.healthy_url().is_none()).map(describe).collect();
    let unhealthy = unhealthy.join("; ");
    ensure!(
        responding(&voters) > voters.len() / 2,
        "the cluster has no quorum: {} of {} voting members respond. Start those that still have their data, or run \
         `member recover`; see {}. {unhealthy}",
        responding(&voters),
        voters.len(),
        crate::role::runbook::LOST_QUORUM
    );
    ensure!(
        responding(&remaining) > remaining.len() / 2,
        "the cluster would lose its quorum: only {} of the {} remaining voting members respond. {unhealthy}",
        responding(&remaining),
        remaining.len()
    );
    let healthy = remaining.iter().filter(|each| each.healthy_url().is_some()).count();
    ensure!(
        unhealthy.is_empty() || 2 * healthy > remaining.len() + 1,
        "the cluster accepts no new member while another is unhealthy; start or remove that one first. {unhealthy}"
    );
    Ok(())
}

/// Fails if the successor of the voter `old` would exceed the limit on learners. The cluster does not report its limit.
pub(super) fn check_learners(members: &[Surveyed], old: u64, learners_max: usize) -> anyhow::Result<()> {
    let learners: Vec<_> = members.iter().map(|each| &each.member).filter(|member| member.is_learner).collect();
    ensure!(
        learners.len() < learners_max || learners.iter().any(|learner| learner.id == old),
        "the successor begins as a learner, and the cluster already has {}. Promote or remove a learner, or pass the \
         members' --max-learners if it is higher than {learners_max}",
        learners.into_iter().map(label).collect::<Vec<_>>().join(", ")
    );
    Ok(())
}

/// The new member's settings as lines for a shell or a systemd `EnvironmentFile`.
pub(super) fn environment(members: &[pb::Member], new: &pb::Member, name: &str) -> String {
    let entries = members.iter().flat_map(|member| {
        let name = match member.name.as_str() {
            _ if member.id == new.id => name.to_owned(),
            "" => format!("{:x}", member.id),
            published => published.to_owned(),
        };
        member.peer_ur_ls.iter().map(move |url| format!("{name}={url}"))
    });
    let variables = [
        ("ETCD_NAME", name.to_owned()),
        ("ETCD_INITIAL_CLUSTER", entries.collect::<Vec<_>>().join(",")),
        ("ETCD_INITIAL_ADVERTISE_PEER_URLS", new.peer_ur_ls.join(",")),
        ("ETCD_INITIAL_CLUSTER_STATE", "existing".to_owned()),
    ];
    let escaped =
        |value: String| ['\\', '"', '$', '`'].iter().fold(value, |value, c| value.replace(*c, &format!("\\{c}")));
    variables.map(|(variable, value)| format!("{variable}=\"{}\"\n", escaped(value))).concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Members as `name@url`, with ids from 1. A final `-` marks one that is down, and `?` a learner.
    fn cluster(text: &str) -> Vec<Surveyed> {
        let member = |(id, text): (u64, &str)| {
            let (name, url) = text.trim_end_matches(['-', '?']).split_once('@').unwrap();
            let member = pb::Member {
                id,
                name: name.into(),
                peer_ur_ls: vec![url.into()],
                is_learner: text.ends_with('?'),
                ..Default::default()
            };
            let up = (String::new(), pb::StatusResponse { leader: 1, ..Default::default() });
            Surveyed { member, status: if text.ends_with('-') { Err("down".into()) } else { Ok(up) } }
        };
        (1..).zip(text.split(' ')).map(member).collect()
    }

    #[test]
    fn a_second_run_continues_where_the_first_stopped() {
        for (members, old, url, expected) in [
            ("n@a o@b-", "o", "b", Ok(Plan::Remove(2))),
            ("n@a", "o", "b", Ok(Plan::Add)),
            ("n@a @b?", "o", "b", Ok(Plan::Promote)),
            ("n@a o@b?", "o", "b", Ok(Plan::Promote)),
            ("n@a o@b", "o", "b", Ok(Plan::Nothing)),
            ("n@a o@b", "2", "b", Ok(Plan::Remove(2))),
            ("n@a o@b", "o", "c", Ok(Plan::Remove(2))),
            ("n@a o@b o@c?", "o", "c", Ok(Plan::Remove(2))),
            ("n@a o@b", "o", "a", Err("--peer-urls is in use")),
            ("n@a o@b", "n", "c", Err("name is in use")),
            ("o@a o@b", "o", "c", Err("several members")),
        ] {
            match (plan(&cluster(members), old, "o", &[url.into()]), expected) {
                (Err(error), Err(expected)) => assert!(error.to_string().contains(expected), "{members}: {error}"),
                (found, expected) => assert_eq!(found.ok(), expected.ok(), "{members} {old} {url}"),
            }
        }
    }

    #[test]
    fn a_removal_needs_a_quorum_before_and_after() {
        for (members, expected) in [
            ("a@a- b@b c@c", ""),
            ("a@a b@b", ""),
            ("a@a b@b?", "only voting member"),
            ("a@a- b@b c@c?", "has no quorum"),
            ("a@a b@b- c@c", "would lose its quorum"),
            ("a@a- b@b- c@c d@d e@e", ""),
            ("a@a b@b- c@c d@d", "another is unhealthy"),
        ] {
            let error = check_removal(&cluster(members), 1).err().map(|error| error.to_string()).unwrap_or_default();
            assert!(error.contains(expected) && error.is_empty() == expected.is_empty(), "{members}: {error}");
        }
    }

    #[test]
    fn a_voter_s_successor_needs_a_free_place_for_a_learner() {
        let members = cluster("a@a- b@b c@c d@d?");
        assert!(check_learners(&members, 1, 1).unwrap_err().to_string().contains("Promote or remove"));
        check_learners(&members, 1, 2).unwrap();
        check_learners(&members, 4, 1).unwrap();
        check_learners(&members[..3], 1, 1).unwrap();
    }

    #[test]
    fn names_stay_text_in_the_environment_file() {
        let members: Vec<_> = cluster("$(x)\"@a @b @c?").into_iter().map(|each| each.member).collect();
        assert!(environment(&members, &members[2], "n").contains(r#"ETCD_INITIAL_CLUSTER="\$(x)\"=a,2=b,n=c""#));
    }
}
