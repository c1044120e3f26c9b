//! Lists a cluster's members and asks each for its status. Contacts only the given endpoints and the client URLs that they list.

use anyhow::Context as _;
use fairlead_etcd_client::{Client, pb};
use futures::future::join_all;

use crate::etcd_flags::Connection;

/// Why an endpoint that lists no voter is passed over.
pub(crate) const NO_DATA: &str = "has not received its cluster's data";

/// A cluster as one of its members lists it.
pub(crate) struct Survey {
    pub(crate) cluster_id: u64,
    pub(crate) members: Vec<Surveyed>,
    pub(crate) outsiders: Vec<Outsider>,
    /// The endpoints that do not respond and that no member advertises, each with its error.
    pub(crate) silent: Vec<(String, String)>,
    /// The URL of the voter that has listed them.
    pub(crate) voter: String,
}

/// A member that responds at one of the URLs, and is not among the listed ones.
pub(crate) struct Outsider {
    pub(crate) url: String,
    pub(crate) header: pb::ResponseHeader,
    pub(crate) has_leader: bool,
}

pub(crate) struct Surveyed {
    pub(crate) member: pb::Member,
    /// The URL at which the member responded and its response, or why it did not.
    pub(crate) status: Result<(String, pb::StatusResponse), String>,
}

impl Surveyed {
    /// The member's URL, if it responds and has a leader.
    pub(crate) fn healthy_url(&self) -> Option<&String> {
        self.status.as_ref().ok().filter(|(_, status)| status.leader != 0).map(|(url, _)| url)
    }
}

/// A member's name and id, for messages.
pub(crate) fn label(member: &pb::Member) -> String {
    if member.name.is_empty() {
        format!("{:x}", member.id)
    } else {
        format!("{} ({:x})", member.name.escape_debug(), member.id)
    }
}

pub(crate) async fn status(connection: &Connection, url: &str) -> anyhow::Result<pb::StatusResponse> {
    Ok(connection.client(&[url.to_owned()])?.status().await?)
}

/// A client of `url` alone. A learner takes no login, so the client of one logs in at `voter`.
pub(crate) fn client_of(connection: &Connection, url: &str, voter: Option<&str>) -> anyhow::Result<Client> {
    let client = connection.client(&Vec::from_iter(voter.into_iter().chain([url]).map(str::to_owned)))?;
    client.endpoints().last().and_then(|own| client.only(own)).with_context(|| format!("{url} is no endpoint"))
}

pub(crate) async fn survey(connection: &Connection) -> anyhow::Result<Survey> {
    let mut urls = connection.urls();
    let (list, voter) = list(connection, &urls).await.context("cannot list the members")?;
    let cluster_id = list.header.map_or(0, |header| header.cluster_id);
    for url in list.members.iter().flat_map(|member| &member.client_ur_ls) {
        if !urls.contains(url) {
            urls.push(url.clone());
        }
    }
    let ask = async |url: &String| {
        let is_learner = list.members.iter().any(|it| it.is_learner && it.client_ur_ls.contains(url));
        anyhow::Ok(client_of(connection, url, is_learner.then_some(voter.as_str()))?.status().await?)
    };
    let responses = join_all(urls.iter().map(ask).collect::<Vec<_>>()).await;
    let status_of = |member: &pb::Member| {
        let mut failure = format!("it has not started at {}", member.peer_ur_ls.join(","));
        for (url, response) in urls.iter().zip(&responses) {
            let is_own = |header: pb::ResponseHeader| (header.cluster_id, header.member_id) == (cluster_id, member.id);
            match response {
                Ok(status) if status.header.is_some_and(is_own) => return Ok((url.clone(), status.clone())),
                _ if !member.client_ur_ls.contains(url) => {}
                Ok(_) => failure = format!("another member responds at {url}"),
                Err(error) => failure = format!("{error:#}"),
            }
        }
        Err(failure)
    };
    let members = list.members.iter().map(|member| Surveyed { status: status_of(member), member: member.clone() });
    let responding = urls.iter().zip(&responses).filter_map(|(url, response)| {
        let status = response.as_ref().ok()?;
        Some(Outsider { url: url.clone(), header: status.header?, has_leader: status.leader != 0 })
    });
    let is_listed = |id| list.members.iter().any(|member| member.id == id);
    let outsiders =
        responding.filter(|it| it.header.cluster_id != cluster_id || !is_listed(it.header.member_id)).collect();
    let is_advertised = |url| list.members.iter().any(|member| member.client_ur_ls.contains(url));
    let unknown = urls.iter().zip(&responses).filter(|(url, _)| !is_advertised(url));
    let silent = unknown.filter_map(|(url, it)| Some((url.clone(), format!("{:#}", it.as_ref().err()?)))).collect();
    Ok(Survey { cluster_id, members: members.collect(), outsiders, silent, voter })
}

/// Asks one endpoint after the other, since a learner rejects the call. Needs no quorum.
async fn list(connection: &Connection, urls: &[String]) -> anyhow::Result<(pb::MemberListResponse, String)> {
    let mut failures = Vec::new();
    for url in urls {
        match connection.client(std::slice::from_ref(url))?.member_list(false).await {
            Ok(list) if list.members.iter().any(|member| !member.is_learner) => return Ok((list, url.clone())),
            Ok(_) => failures.push(format!("the member at {url} {NO_DATA}")),
            Err(error) => failures.push(format!("{:#}", anyhow::Error::from(error))),
        }
    }
    anyhow::bail!(failures.join("; "))
}
