//! Checks which members can connect to each other's peer URLs, as each running member reports it.

use fairlead_store::base::config::Url;
use fairlead_store::server::http::{LINKS_PATH, Links};
use futures::future::join_all;

use super::report::{Check, Level};
use super::sampling;
use crate::etcd_flags::Connection;
use crate::role::member::survey::{Survey, label};

/// Members that do not report their links, as etcd's, get no check.
pub(super) async fn check(survey: &Survey, connection: &Connection) -> Vec<Check> {
    let fetch = async |url: &str| {
        let page = sampling::get(&Url::parse(url.trim_end_matches('/')).ok()?, LINKS_PATH, connection).await.ok()?;
        serde_json::from_slice::<Links>(&page).ok()
    };
    let urls = survey.members.iter().filter_map(|each| Some(each.status.as_ref().ok()?.0.as_str()));
    let reported = join_all(urls.map(fetch).collect::<Vec<_>>()).await;
    let members: Vec<_> = survey.members.iter().map(|each| (each.member.id, label(&each.member))).collect();
    reported.iter().flatten().flat_map(|links| grade(links, &members)).collect()
}

fn grade(links: &Links, members: &[(u64, String)]) -> Vec<Check> {
    let own = members.iter().find(|(id, _)| *id == links.member).filter(|_| members.len() > 1);
    let Some((_, subject)) = own else { return Vec::new() };
    let broken = members.iter().filter(|(id, _)| links.unreachable.contains(id)).map(|(id, peer)| {
        if links.only_dialling.contains(id) {
            Check::new("link", subject, format!("cannot connect to {peer}, whose own connections arrive")).raise(
                Level::Fail,
                format!(
                    "opening the peer port in the firewall of {peer}, or correcting its peer URLs; if it logs `rejected \
                     connection`, a peer certificate for {subject} with the address that {subject} connects from"
                ),
            )
        } else {
            Check::new("link", subject, format!("cannot connect to {peer}")).raise(
                Level::Warn,
                format!("checking the network and the peer certificates, unless {peer} is down: while one leads, the other fails writes"),
            )
        }
    });
    let broken: Vec<_> = broken.collect();
    if broken.is_empty() { vec![Check::new("link", subject, "connects to every other member")] } else { broken }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broken_link_warns_and_a_member_that_can_only_dial_out_fails() {
        let members = [1, 2, 3].map(|id| (id, format!("n{id}")));
        let checks = |unreachable: &[u64], only_dialling: &[u64]| {
            let mut links = Links::default();
            links.member = 1;
            links.unreachable = unreachable.iter().copied().collect();
            links.only_dialling = only_dialling.iter().copied().collect();
            grade(&links, &members)
        };
        let levels = |checks: &[Check]| checks.iter().map(|check| check.level).collect::<Vec<_>>();
        assert_eq!(levels(&checks(&[], &[])), [Level::Ok]);
        let broken = checks(&[2, 3], &[3]);
        assert_eq!(levels(&broken), [Level::Warn, Level::Fail]);
        assert!(broken[1].advice.as_ref().unwrap().contains("the address that n1 connects from"), "{broken:?}");
    }
}
