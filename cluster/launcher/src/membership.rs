//! A server's way into the store: it is added as a learner, and promoted once it has caught up.
//!
//! Each step follows from the current list of members, so a call with an unknown outcome is settled by the next list.
//! No member is ever removed here; `fairlead member replace` leaves a learner that a joining server takes over.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use fairlead_etcd_client::{self as etcd, Client, Identity, Tls, kv, pb};
use fairlead_pki::{DAY, Subject};
use fairlead_tls::client::Trust;
use futures::future::join_all;
use tokio::time::timeout;

use crate::error::{During as _, Error, Result, retry};
use crate::host::{PEER_PORT, STORE_PORT, https};
use crate::secrets::{Ca, Secrets};
use crate::state::Learner;

const RESPOND_WITHIN: Duration = Duration::from_secs(3);

pub(crate) fn connect(secrets: &Secrets, servers: &[IpAddr]) -> Result<Client> {
    connect_to(secrets, &Vec::from_iter(servers.iter().map(|server| https(*server, STORE_PORT))))
}

fn connect_to(secrets: &Secrets, urls: &[String]) -> Result<Client> {
    let authority = secrets.authority(Ca::Store)?;
    let pair = authority.issue(&Subject::client("fairlead-server", None), DAY * 365)?;
    let identity = Identity { certificate: pair.certificate.into_bytes(), key: pair.key.into_bytes() };
    let tls = Tls::trusting(Trust::Authorities(secrets.trusted(Ca::Store).as_bytes()), Some(&identity));
    let options = etcd::Options { tls: Some(tls.during("prepare TLS for the store")?), ..etcd::Options::default() };
    Client::connect(urls, options).during("create a client of the store")
}

pub(crate) async fn list(client: &Client) -> Result<Vec<pb::Member>> {
    Ok(client.member_list(true).await.during("list the store's members")?.members)
}

/// The address of a member's server.
pub(crate) fn address(member: &pb::Member) -> Option<IpAddr> {
    member.peer_ur_ls.iter().find_map(|url| Some(url.strip_prefix("https://")?.parse::<SocketAddr>().ok()?.ip()))
}

/// The id of a learner at `url` that has never started, or `None` if one has to be added.
fn find_place(members: &[pb::Member], name: &str, url: &str) -> Result<Option<u64>> {
    let is_at_url = |member: &pb::Member| member.peer_ur_ls.iter().any(|other| other == url);
    let is_waiting = |member: &pb::Member| member.is_learner && member.name.is_empty() && is_at_url(member);
    if let Some(other) = members.iter().find(|it| !is_waiting(it) && (it.name == name || is_at_url(it))) {
        return Err(Error::permanent(format_args!(
            "the store already has a member {:?} (id {:x}) at {}; set another --node-name and --node-ip, or if this machine \
             replaces it, run `fairlead member replace {:x} --name {name} --peer-urls {url} --no-wait` on a server",
            other.name,
            other.id,
            other.peer_ur_ls.join(","),
            other.id,
        )));
    }
    Ok(members.iter().find(|member| is_waiting(member)).map(|member| member.id))
}

fn initial_cluster(members: &[pb::Member], id: u64, name: &str) -> String {
    let entries = members.iter().flat_map(|member| {
        let name = match member.name.as_str() {
            _ if member.id == id => name.to_owned(),
            "" => format!("{:x}", member.id),
            published => published.to_owned(),
        };
        member.peer_ur_ls.iter().map(move |url| format!("{name}={url}"))
    });
    entries.collect::<Vec<_>>().join(",")
}

fn dead_member(member: &pb::Member) -> Error {
    let (name, urls) = (&member.name, member.peer_ur_ls.join(","));
    Error::transient(format_args!(
        "cannot add a member while the server {name} at {urls} does not respond; start it, or if it is gone for good, \
         run `fairlead remove-server {name}` on another server"
    ))
}

/// Fails with the name of a voting member that is down, because the store then rejects a new member.
async fn check_members_respond(secrets: &Secrets, members: &[pb::Member]) -> Result<()> {
    let check = async |member: &pb::Member| {
        let client = connect_to(secrets, &member.client_ur_ls)?;
        let status = timeout(RESPOND_WITHIN, client.status()).await;
        if matches!(status, Ok(Ok(_))) { Ok(()) } else { Err(dead_member(member)) }
    };
    let voters = members.iter().filter(|member| !member.is_learner && !member.client_ur_ls.is_empty());
    join_all(voters.map(check)).await.into_iter().collect()
}

pub(crate) async fn add_learner(
    secrets: &Secrets,
    servers: &[IpAddr],
    (name, address): (&str, IpAddr),
    limit: Duration,
) -> Result<Learner> {
    let (client, url) = (connect(secrets, servers)?, https(address, PEER_PORT));
    retry("the store to accept a new member", limit, async || {
        let mut members = list(&client).await?;
        if find_place(&members, name, &url)?.is_none() {
            let added = client.member_add(vec![url.clone()], true).await;
            if added.is_err() {
                check_members_respond(secrets, &members).await?;
            }
            if added.is_err()
                && let Some(other) = members.iter().find(|member| member.is_learner)
            {
                return Err(Error::transient(format_args!(
                    "the server at {} is still joining; start it, or run `etcdctl member remove {:x}`",
                    other.peer_ur_ls.join(","),
                    other.id
                )));
            }
            members = added.during("add a learner, which needs all members to be up")?.members;
        }
        let id = find_place(&members, name, &url)?.ok_or_else(|| Error::transient("the new learner is not listed"))?;
        tracing::info!(id = format!("{id:x}"), "added this server to the store as a learner");
        Ok(Learner { id, initial_cluster: initial_cluster(&members, id, name), servers: servers.to_vec() })
    })
    .await
}

/// The store's current members as `--initial-cluster`, if the other servers respond.
pub(crate) async fn current_cluster(secrets: &Secrets, learner: &Learner, name: &str) -> Result<Option<String>> {
    let Ok(members) = list(&connect(secrets, &learner.servers)?).await else { return Ok(None) };
    own(&members, learner)?;
    Ok(Some(initial_cluster(&members, learner.id, name)))
}

fn own<'a>(members: &'a [pb::Member], learner: &Learner) -> Result<&'a pb::Member> {
    let removed = "this server was removed from the store while it joined; to join again, move its data directory away";
    members.iter().find(|member| member.id == learner.id).ok_or_else(|| Error::permanent(removed))
}

/// Waits without a limit, because the time to catch up depends on the size of the store.
pub(crate) async fn promote(secrets: &Secrets, learner: &Learner) -> Result<()> {
    let client = connect(secrets, &learner.servers)?;
    retry("this server's store to catch up", Duration::MAX, async || match own(&list(&client).await?, learner)? {
        member if !member.is_learner => Ok(()),
        // A member publishes its name through the log, so this also covers the transfer of a snapshot.
        member if member.name.is_empty() => Err(Error::transient(format_args!(
            "it has not received the data; the servers must reach its port {PEER_PORT}"
        ))),
        _ => client.member_promote(learner.id).await.map(drop).during("promote the learner"),
    })
    .await?;
    tracing::info!("this server is a voting member of the store");
    Ok(())
}

/// Makes `address` the peer address of the member that has started there. Other members must be told first, or they never reach it.
pub(crate) async fn move_member(secrets: &Secrets, address: IpAddr) -> Result<()> {
    let (client, url) = (connect(secrets, &[address])?, https(address, PEER_PORT));
    let goal = format!(
        "the store at its new address; if there are other servers, run `etcdctl member update ID --peer-urls {url}` on one"
    );
    retry(&goal, Duration::MAX, async || {
        let listed = client.member_list(true).await.during("list the store's members")?;
        let id = listed.header.unwrap_or_default().member_id;
        if !listed.members.iter().any(|member| member.id == id && member.peer_ur_ls.contains(&url)) {
            client.member_update(id, vec![url.clone()]).await.during("change the member's peer URL")?;
        }
        Ok(())
    })
    .await
}

/// Waits until the member at `address` serves a linearizable read.
pub(crate) async fn wait_for_quorum(secrets: &Secrets, address: IpAddr) -> Result<()> {
    let client = connect(secrets, &[address])?;
    let read = async || client.range(kv::key("health")).await.map(drop).during("read from the store");
    retry("a majority of the servers", Duration::MAX, read).await
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Members as `name@url`, with ids from 1. A final `?` marks a learner.
    fn members(text: &str) -> Vec<pb::Member> {
        let member = |(id, text): (u64, &str)| {
            let (name, url) = text.trim_end_matches('?').split_once('@').unwrap();
            let is_learner = text.ends_with('?');
            pb::Member { id, name: name.into(), peer_ur_ls: vec![url.into()], is_learner, ..Default::default() }
        };
        (1..).zip(text.split(' ')).map(member).collect()
    }

    #[test]
    fn a_server_takes_over_only_a_learner_at_its_address_that_never_started() {
        for (cluster, expected) in [
            ("a@x", Some(None)),
            ("a@x @z?", Some(None)),
            ("a@x @y?", Some(Some(2))),
            ("a@x b@y?", None),
            ("a@x @y", None),
            ("a@x c@y", None),
            ("b@x @y?", None),
        ] {
            assert_eq!(find_place(&members(cluster), "b", "y").ok(), expected, "{cluster}");
        }
        assert_eq!(initial_cluster(&members("a@x @z @y?"), 3, "b"), "a=x,2=z,b=y");
    }
}
