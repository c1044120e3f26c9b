//! Reads each member of the store on its own, with requests that need no quorum. It works on etcd too.

pub(crate) mod metrics;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use fairlead_client::etcd::{Client, pb};
use futures::future::join_all;
pub(crate) use metrics::Metrics;
use rustls::ClientConfig;

use crate::lock;
use crate::problem::{Cause, Result, within};

const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);
const SAMPLES_KEPT: Duration = Duration::from_secs(295);
/// More tabs do not take more samples.
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_secs(1);

type Connect = Box<dyn Fn(&str) -> Result<Client, String> + Send + Sync>;

/// An etcd v3 store.
pub struct Store {
    endpoints: Vec<String>,
    connect: Connect,
    https: Option<Arc<ClientConfig>>,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    clients: BTreeMap<String, Client>,
    /// The member that last responded at each URL.
    ids: BTreeMap<String, u64>,
    members: Vec<pb::Member>,
    samples: Vec<Sample>,
}

#[derive(Clone)]
pub(crate) struct Sample {
    pub(crate) at: Instant,
    pub(crate) revision: i64,
    /// By URL.
    pub(crate) metrics: BTreeMap<String, Metrics>,
}

pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) id: Option<u64>,
    pub(crate) url: String,
    pub(crate) status: Result<pb::StatusResponse>,
    pub(crate) metrics: Result<Metrics>,
}

impl Store {
    /// `connect` returns a client of one URL, which is an endpoint or a member's client URL. `https` is for `/metrics`.
    pub fn new(
        endpoints: Vec<String>,
        https: Option<Arc<ClientConfig>>,
        connect: impl Fn(&str) -> Result<Client, String> + Send + Sync + 'static,
    ) -> Store {
        Store { endpoints, connect: Box::new(connect), https, known: Mutex::default() }
    }

    fn client(&self, url: &str) -> Result<Client> {
        // A member's own URL must not take the user's password out of TLS.
        if self.https.is_some() && !url.starts_with("https://") && !self.endpoints.iter().any(|each| each == url) {
            return Err(Cause::Invalid.with(format!("{url} does not use TLS; add it to --endpoints to use it")));
        }
        let clients = &mut lock(&self.known).clients;
        if !clients.contains_key(url) {
            clients.insert(url.to_owned(), (self.connect)(url).map_err(|error| Cause::Invalid.with(error))?);
        }
        Ok(clients[url].clone())
    }

    /// The endpoints, and a URL of each other member.
    fn urls(&self) -> BTreeSet<String> {
        let known = lock(&self.known);
        let is_given = |member: &pb::Member| {
            self.endpoints.iter().any(|url| known.ids.get(url) == Some(&member.id) || member.client_ur_ls.contains(url))
        };
        let others =
            known.members.iter().filter(|member| !is_given(member)).filter_map(|member| member.client_ur_ls.first());
        self.endpoints.iter().chain(others).cloned().collect()
    }

    async fn status(&self, url: &str) -> Result<pb::StatusResponse> {
        let status = within(MEMBER_TIMEOUT, url, self.client(url)?.status()).await?;
        lock(&self.known).ids.extend(status.header.as_ref().map(|header| (url.to_owned(), header.member_id)));
        Ok(status)
    }

    /// A client of a member, and its status: the first to respond that has a leader, or else the one with the newest revision.
    pub(crate) async fn reachable(&self) -> Result<(Client, pb::StatusResponse)> {
        let requests =
            self.urls().into_iter().map(|url| async move { Ok((self.client(&url)?, self.status(&url).await?)) });
        let mut responses: futures::stream::FuturesUnordered<_> = requests.collect();
        let mut best: Result<(Client, pb::StatusResponse)> = Err(Cause::NotConfigured.with("there is no endpoint"));
        while let Some(response) = futures::StreamExt::next(&mut responses).await {
            let rank =
                |each: &Result<(Client, pb::StatusResponse)>| each.as_ref().ok().map(|(_, status)| revision(status));
            match &response {
                Ok((_, status)) if status.leader != 0 && !status.is_learner => return response,
                _ if rank(&response) >= rank(&best) => best = response,
                _ => {}
            }
        }
        best
    }

    /// Every member by name, also those that do not respond, and the number of voters.
    pub(crate) async fn members(&self) -> (Vec<Member>, usize) {
        if let Ok((client, _)) = self.reachable().await
            && let Ok(list) = within(MEMBER_TIMEOUT, "the store", client.member_list(false)).await
        {
            lock(&self.known).members = list.members;
        }
        let mut members = join_all(self.urls().into_iter().map(|url| self.member(url))).await;
        let known = lock(&self.known);
        for member in known.members.iter().filter(|member| member.client_ur_ls.is_empty()) {
            let problem = Cause::Unavailable.with("the member was added, and has not started");
            let (name, url) = (format!("{:x}", member.id), String::new());
            members.push(Member {
                name,
                id: Some(member.id),
                url,
                status: Err(problem.clone()),
                metrics: Err(problem),
            });
        }
        members.sort_by_key(|member| (member.name.clone(), member.status.is_err()));
        members.dedup_by(|a, b| a.id.is_some() && a.id == b.id);
        (members, known.members.iter().filter(|member| !member.is_learner).count())
    }

    /// Records the members' figures, and returns the recent samples.
    pub(crate) fn sample(&self, members: &[Member]) -> Vec<Sample> {
        let samples = &mut lock(&self.known).samples;
        samples.retain(|sample| sample.at.elapsed() < SAMPLES_KEPT);
        if samples.last().is_none_or(|last| last.at.elapsed() >= SAMPLE_INTERVAL_MIN) {
            let newest = members.iter().flat_map(|member| &member.status).map(revision).max();
            let metrics = members
                .iter()
                .filter_map(|member| Some((member.url.clone(), *member.metrics.as_ref().ok()?)))
                .collect();
            samples.extend(newest.map(|revision| Sample { at: Instant::now(), revision, metrics }));
        }
        samples.clone()
    }

    async fn member(&self, url: String) -> Member {
        let (status, metrics) =
            tokio::join!(self.status(&url), within(MEMBER_TIMEOUT, &url, metrics::scrape(&url, self.https.clone())));
        let known = lock(&self.known);
        let seen = known.ids.get(&url).copied();
        let listed = known
            .members
            .iter()
            .find(|member| seen.map_or_else(|| member.client_ur_ls.contains(&url), |id| id == member.id));
        Member {
            name: listed.map_or(&url, |member| &member.name).clone(),
            id: seen.or(listed.map(|member| member.id)),
            url,
            status,
            metrics,
        }
    }
}

pub(crate) fn revision(status: &pb::StatusResponse) -> i64 {
    status.header.as_ref().map_or(0, |header| header.revision)
}
