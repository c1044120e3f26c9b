//! Reads each member of the store on its own, with requests that need no quorum. It works on etcd too.
//!
//! A status may need a login, which needs a quorum, or the role `root`. `/metrics` needs neither, and stands in for it.

pub(crate) mod metrics;
pub(crate) mod observer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use fairlead_etcd_client::{Client, kv, pb};
use fairlead_store_usage::Flows;
pub(crate) use metrics::Metrics;
pub(crate) use observer::{Observation, Observer, STATUS_INTERVAL};
use rustls::ClientConfig;

use crate::lock;
use crate::problem::{Cause, Problem, Result, within};

const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);
const SAMPLES_KEPT: Duration = Duration::from_secs(295);
/// More tabs do not take more samples.
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_secs(2);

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

impl Member {
    /// `None` if neither its status nor its metrics can be read.
    pub(crate) fn state(&self) -> Option<State> {
        self.status.as_ref().ok().map(State::from).or_else(|| self.metrics.as_ref().ok()?.state)
    }

    /// A refusal is a response too.
    pub(crate) fn responds(&self) -> bool {
        self.state().is_some() || self.status.as_ref().is_err_and(|problem| problem.cause == Cause::Forbidden)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Leaderless,
    Leader,
    Follower,
    Learner,
}

impl Role {
    fn of(has_leader: bool, is_leader: bool, is_learner: bool) -> Role {
        match (has_leader, is_leader, is_learner) {
            (false, ..) => Role::Leaderless,
            (_, true, _) => Role::Leader,
            (.., true) => Role::Learner,
            _ => Role::Follower,
        }
    }
}

/// What both a member's status and its metrics tell.
#[derive(Clone, Copy)]
pub(crate) struct State {
    id: u64,
    pub(crate) role: Role,
    pub(crate) committed: u64,
    pub(crate) applied: u64,
    pub(crate) revision: i64,
    pub(crate) size: f64,
}

impl From<&pb::StatusResponse> for State {
    fn from(status: &pb::StatusResponse) -> State {
        let (id, revision) = status.header.as_ref().map_or((0, 0), |header| (header.member_id, header.revision));
        let role = Role::of(status.leader != 0, status.leader == id, status.is_learner);
        State {
            id,
            role,
            committed: status.raft_index,
            applied: status.raft_applied_index,
            revision,
            size: status.db_size as f64,
        }
    }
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

    async fn metrics(&self, url: &str) -> Result<Metrics> {
        let metrics = within(MEMBER_TIMEOUT, url, metrics::scrape(url, self.https.clone())).await?;
        lock(&self.known).ids.extend(metrics.state.map(|state| (url.to_owned(), state.id)));
        Ok(metrics)
    }

    async fn contact(&self, url: String) -> Result<(Client, Option<State>)> {
        let state = match self.status(&url).await {
            Err(problem) if problem.cause == Cause::Forbidden => {
                self.metrics(&url).await.ok().and_then(|metrics| metrics.state)
            }
            status => Some(State::from(&status?)),
        };
        Ok((self.client(&url)?, state))
    }

    /// A client of a member, and its state: the first voter to respond that has a leader, or else the one with the newest revision.
    pub(crate) async fn reachable(&self) -> Result<(Client, Option<State>)> {
        let mut responses: futures::stream::FuturesUnordered<_> =
            self.urls().into_iter().map(|url| self.contact(url)).collect();
        let mut best = Err(Cause::NotConfigured.with("there is no endpoint"));
        while let Some(response) = futures::StreamExt::next(&mut responses).await {
            let rank = |each: &Result<(Client, Option<State>)>| {
                each.as_ref().ok().map(|(_, state)| state.map(|state| state.revision))
            };
            match &response {
                Ok((_, Some(State { role: Role::Leader | Role::Follower, .. }))) => return response,
                _ if rank(&response) >= rank(&best) => best = response,
                _ => {}
            }
        }
        best
    }

    /// The flows of all members, and the URL of each that did not report them, with the reason.
    pub(crate) async fn flows(&self) -> (Flows, Vec<(String, Problem)>) {
        self.list_members().await;
        let ask = async |url: &String| {
            let member = self.status(url).await?.header.map(|header| header.member_id);
            Ok((member, within(MEMBER_TIMEOUT, url, self.client(url)?.flows()).await?))
        };
        let urls = self.urls();
        let responses: Vec<Result<_>> = futures::future::join_all(urls.iter().map(ask).collect::<Vec<_>>()).await;
        let mut flows = Flows::default();
        let mut missing = Vec::new();
        // Two URLs may lead to one member.
        let mut counted = BTreeSet::new();
        for (url, response) in urls.into_iter().zip(responses) {
            match response {
                Ok((member, response)) if counted.insert(member) => flows.add(response),
                Ok(_) => {}
                Err(problem) => missing.push((url, problem)),
            }
        }
        (flows, missing)
    }

    /// A linearizable read, as by `etcdctl endpoint health`. It proves a quorum of members that cannot be reached from here.
    async fn check_quorum(&self) -> Result<()> {
        let (client, _) = self.reachable().await?;
        match within(MEMBER_TIMEOUT, "the store", client.range(kv::key("health"))).await {
            // Permissions are checked after the quorum.
            Err(problem) if problem.cause != Cause::Forbidden => Err(problem),
            _ => Ok(()),
        }
    }

    /// A failure leaves the last list.
    async fn list_members(&self) {
        if let Ok((client, _)) = self.reachable().await
            && let Ok(list) = within(MEMBER_TIMEOUT, "the store", client.member_list(false)).await
        {
            lock(&self.known).members = list.members;
        }
    }

    fn voters(&self) -> usize {
        lock(&self.known).members.iter().filter(|member| !member.is_learner).count()
    }

    /// Every member by name, also those that have no URL of their own.
    fn complete(&self, mut members: Vec<Member>) -> Vec<Member> {
        let known = lock(&self.known);
        for member in &known.members {
            if members.iter().any(|each| each.id == Some(member.id)) {
                continue;
            }
            let (name, reason) = match member.client_ur_ls.is_empty() {
                true => (format!("{:x}", member.id), "the member was added, and has not started"),
                false => (member.name.clone(), "its client URL is also another member's"),
            };
            let (url, problem) =
                (member.client_ur_ls.first().cloned().unwrap_or_default(), Cause::Unavailable.with(reason));
            members.push(Member {
                name,
                id: Some(member.id),
                url,
                status: Err(problem.clone()),
                metrics: Err(problem),
            });
        }
        members.sort_by_key(|member| (member.name.clone(), member.status.is_err(), !member.responds()));
        members.dedup_by(|a, b| a.id.is_some() && a.id == b.id);
        members
    }

    /// Records the members' figures, and returns the recent samples.
    pub(crate) fn sample(&self, members: &[Member]) -> Vec<Sample> {
        let samples = &mut lock(&self.known).samples;
        samples.retain(|sample| sample.at.elapsed() < SAMPLES_KEPT);
        if samples.last().is_none_or(|last| last.at.elapsed() >= SAMPLE_INTERVAL_MIN) {
            let newest = members.iter().filter_map(Member::state).map(|state| state.revision).max();
            let metrics = members
                .iter()
                .filter_map(|member| Some((member.url.clone(), *member.metrics.as_ref().ok()?)))
                .collect();
            samples.extend(newest.map(|revision| Sample { at: Instant::now(), revision, metrics }));
        }
        samples.clone()
    }

    fn member(&self, url: String, status: Result<pb::StatusResponse>, metrics: Result<Metrics>) -> Member {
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
