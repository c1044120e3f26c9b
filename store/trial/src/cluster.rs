//! etcd's client API: a client for each member, found through the user's endpoints and the advertised URLs.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use fairlead_errors::chain;
use fairlead_etcd_client::{Client, pb};
use serde::{Deserialize, Serialize};

use crate::Settings;
use crate::directory::Record;

/// The members of a cluster. etcd recommends at most 7.
pub(crate) const MEMBERS_MAX: usize = 32;
/// The client URLs of one member that are tried.
pub(crate) const CLIENT_URLS_MAX: usize = 4;

/// A release of etcd, without a pre-release suffix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Version(u16, u16, u16);

impl Version {
    pub(crate) fn parse(text: &str) -> Option<Version> {
        let mut numbers = text.split(['.', '-', '+']).map(|number| number.parse().ok());
        Some(Version(numbers.next()??, numbers.next()??, numbers.next()??))
    }

    pub(crate) fn minor(self) -> u16 {
        self.1
    }

    pub(crate) fn is_supported(self) -> bool {
        self.0 == 3 && (4..=7).contains(&self.1)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.0, self.1, self.2)
    }
}

/// A voter of etcd that has just responded.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) id: u64,
    /// Its name in quotes.
    pub(crate) label: String,
    pub(crate) url: String,
    pub(crate) client: Client,
    pub(crate) status: pb::StatusResponse,
}

impl Member {
    pub(crate) fn failed(&self, operation: &str, error: &fairlead_etcd_client::Error) -> String {
        format!("{operation} on member {} failed: {}", self.label, chain(error))
    }

    /// Fails if another member has responded, as happens behind a load balancer.
    pub(crate) fn check(&self, header: Option<&pb::ResponseHeader>) -> Result<(), String> {
        let is_own = header.is_some_and(|header| header.member_id == self.id);
        is_own.ok_or_else(|| format!("{} does not always lead to member {}", self.url, self.label))
    }

    pub(crate) async fn current_status(&self) -> Result<pb::StatusResponse, String> {
        let status = self.client.status().await.map_err(|error| self.failed("Status", &error))?;
        self.check(status.header.as_ref()).map(|()| status)
    }
}

pub(crate) struct Etcd<'a> {
    settings: &'a Settings,
    /// By URL. Each new client costs a login.
    clients: Mutex<BTreeMap<String, Client>>,
}

impl<'a> Etcd<'a> {
    pub(crate) fn new(settings: &'a Settings) -> Etcd<'a> {
        Etcd { settings, clients: Mutex::default() }
    }

    fn clients(&self) -> MutexGuard<'_, BTreeMap<String, Client>> {
        self.clients.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn client(&self, url: &str) -> Result<Client, String> {
        if let Some(client) = self.clients().get(url) {
            return Ok(client.clone());
        }
        let client = (self.settings.connect)(url)?;
        self.clients().insert(url.to_owned(), client.clone());
        Ok(client)
    }

    /// The password must not go out in plain text if the user has asked for TLS.
    fn may_use(&self, advertised: &str) -> bool {
        let is_tls = |url: &str| url.starts_with("https://");
        is_tls(advertised) || !self.settings.endpoints.iter().all(|url| is_tls(url))
    }

    /// Adds the record's client URLs to [`Etcd::urls`], but for those that no client can use.
    pub(crate) fn learn(&self, record: &Record) {
        for url in record.client_urls.iter().filter(|url| self.may_use(url)) {
            self.client(url).ok();
        }
    }

    /// The user's endpoints, and then the other URLs that have been used.
    pub(crate) fn urls(&self) -> Vec<String> {
        let given = &self.settings.endpoints;
        given.iter().chain(self.clients().keys().filter(|url| !given.contains(url))).cloned().collect()
    }

    /// The cluster's ID and members as the member at `url` has applied them, and its client.
    pub(crate) async fn list_at(&self, url: &str) -> Result<(u64, Vec<pb::Member>, Client), String> {
        let client = self.client(url)?;
        let list = client.member_list(false).await.map_err(|error| chain(&error))?;
        if list.members.len() > MEMBERS_MAX {
            return Err(format!("{url} lists more than {MEMBERS_MAX} members"));
        }
        Ok((list.header.map_or(0, |header| header.cluster_id), list.members, client))
    }

    /// The current members of `cluster`, and a client that has a quorum.
    pub(crate) async fn list(&self, cluster: u64) -> Result<(Vec<pb::Member>, Client), String> {
        let mut last = String::new();
        for url in self.urls() {
            // etcd 3.4 has no linearizable MemberList.
            let listed = async {
                count(&self.client(&url)?, fairlead_etcd_client::kv::key("health")).await?;
                self.list_at(&url).await
            };
            match listed.await {
                Ok((id, members, client)) if id == cluster => return Ok((members, client)),
                Ok((id, ..)) => last = format!("{url} belongs to cluster {id:x}, not to {cluster:x}"),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Every voter of `listed` but `except`. Fails unless all respond.
    pub(crate) async fn voters(&self, listed: &[pb::Member], except: u64) -> Result<Vec<Member>, String> {
        let voters = listed.iter().filter(|member| !member.is_learner && member.id != except);
        futures::future::try_join_all(voters.map(|member| self.find(member))).await
    }

    async fn find(&self, member: &pb::Member) -> Result<Member, String> {
        let (given, label) = (&self.settings.endpoints, format!("{:?}", member.name));
        let advertised = member.client_ur_ls.iter().filter(|url| self.may_use(url));
        let (known, unknown): (Vec<_>, Vec<_>) = advertised.take(CLIENT_URLS_MAX).partition(|url| given.contains(url));
        let mut last = "it has no client URL that can be used".to_owned();
        for url in known.into_iter().chain(given.iter().filter(|url| !member.client_ur_ls.contains(url))).chain(unknown)
        {
            let responded = async {
                let client = self.client(url)?;
                // A Range renews a token that a restart has lost. HashKV of etcd 3.4 reports that in a form that does not.
                count(&client, pb::RangeRequest { serializable: true, ..fairlead_etcd_client::kv::key("health") })
                    .await?;
                Ok::<_, String>((client.status().await.map_err(|error| chain(&error))?, client))
            };
            match responded.await {
                Ok((status, client)) if status.header.is_some_and(|header| header.member_id == member.id) => {
                    return Ok(Member { id: member.id, label, url: url.clone(), client, status });
                }
                Err(error) if member.client_ur_ls.contains(url) => last = error,
                _ => {}
            }
        }
        Err(format!("member {label} ({:x}) responds neither at --endpoints nor at its client URLs: {last}", member.id))
    }
}

/// The number of keys in a range, by a linearizable read.
pub(crate) async fn count(client: &Client, range: pb::RangeRequest) -> Result<i64, String> {
    let counted = client.range(pb::RangeRequest { count_only: true, ..range }).await;
    counted.map(|response| response.count).map_err(|error| chain(&error))
}
