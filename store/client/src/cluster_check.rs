//! Keeps requests away from an endpoint that belongs to another cluster than the rest, such as a wrongly rebuilt member.
//!
//! A client uses one cluster id, and changes it only when most of its endpoints report another, as after a restore. Whether the
//! others serve does not matter, so an outage never turns a stray member into the store.

use std::sync::{Arc, Mutex};

use fairlead_proto::etcd::etcdserverpb::cluster_client::ClusterClient;
use fairlead_proto::etcd::etcdserverpb::watch_client::WatchClient;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::{OnceCell, mpsc};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request};

use super::error::{Effect, Error};
use super::health::{Endpoint, Health};
use super::{Channel, kv, pb, probe};

const FOREIGN: &str =
    "its cluster is not that of most endpoints; if the store has shrunk to it, restart with its endpoints only";

/// Which cluster a client starts with, if most endpoints do not respond.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FirstCluster {
    /// The largest one that responds.
    Any,
    /// Only one with enough members to account for most endpoints.
    Majority,
}

/// The cluster that an endpoint last reported.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reported {
    id: u64,
    /// 0 if the client may not list them.
    members: usize,
}

#[derive(Debug)]
pub(super) struct ClusterCheck {
    all: Vec<Arc<Endpoint>>,
    first: FirstCluster,
    accepted: Mutex<Option<u64>>,
    surveyed: OnceCell<()>,
}

/// Records the endpoint's cluster, if it tells. The list of members needs no leader.
async fn identify(endpoint: &Endpoint) -> Result<(), Error> {
    let (generation, mut stub) = (endpoint.generation(), ClusterClient::<Channel>::new(endpoint.channel.clone()));
    let (header, members) = match stub.member_list(pb::MemberListRequest::default()).await {
        Ok(list) => (list.get_ref().header, list.get_ref().members.len()),
        Err(status) => match Error::from_status(Effect::Read, &endpoint.name, status) {
            Error::Refused { .. } => {
                let range = pb::RangeRequest { serializable: true, count_only: true, ..kv::key(probe::KEY) };
                match kv::stub(endpoint.channel.clone()).range(range).await {
                    Ok(response) => (response.get_ref().header, 0),
                    Err(status) if status.code() == Code::Unavailable => (None, 0),
                    Err(_) => (watch_header(endpoint).await, 0),
                }
            }
            error => {
                endpoint.set_identified(None);
                return Err(error);
            }
        },
    };
    *endpoint.cluster() = header.map(|header| Reported { id: header.cluster_id, members });
    endpoint.set_identified(Some(generation));
    Ok(())
}

/// A member that requires a login denies a watch in a response that has its header.
async fn watch_header(endpoint: &Endpoint) -> Option<pb::ResponseHeader> {
    let create = pb::WatchCreateRequest { key: probe::KEY.into(), ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
    let (requests, outgoing) = mpsc::channel(1);
    requests.try_send(create).ok()?;
    let mut stub = WatchClient::<Channel>::new(endpoint.channel.clone());
    let mut responses = stub.watch(Request::new(ReceiverStream::new(outgoing))).await.ok()?.into_inner();
    responses.message().await.ok()??.header
}

impl ClusterCheck {
    pub(super) fn new(all: Vec<Arc<Endpoint>>, first: FirstCluster) -> ClusterCheck {
        ClusterCheck { all, first, accepted: Mutex::default(), surveyed: OnceCell::new() }
    }

    /// Brings the accepted cluster id up to date with the endpoints' reports, and returns it.
    fn accepted(&self) -> Option<u64> {
        let reports: Vec<Reported> = self.all.iter().filter_map(|endpoint| *endpoint.cluster()).collect();
        let is_most = |count: usize| 2 * count > self.all.len();
        let agreed = reports.iter().find(|one| is_most(reports.iter().filter(|it| it.id == one.id).count()));
        let may_be_first = |it: &&Reported| self.first == FirstCluster::Any || is_most(it.members);
        let first =
            reports.iter().filter(may_be_first).max_by_key(|it| it.members).filter(|_| self.surveyed.initialized());
        let mut accepted = self.accepted.lock().expect("nothing panics under this lock");
        *accepted = agreed.map(|it| it.id).or(*accepted).or(first.map(|it| it.id));
        *accepted
    }

    /// Marks the endpoint if it is foreign, and returns whether it is.
    fn exclude_if_foreign(&self, endpoint: &Endpoint) -> bool {
        let reported = *endpoint.cluster();
        let is_foreign = reported.is_some_and(|it| Some(it.id) != self.accepted());
        if is_foreign && endpoint.health() != Health::Foreign {
            tracing::error!(endpoint = endpoint.name, "etcd endpoint is not used: {FOREIGN}");
            endpoint.set_health(Health::Foreign);
        }
        is_foreign
    }

    /// For the probes: asks the endpoint, and returns whether it may be used. `None`: it did not respond.
    pub(super) async fn admits(&self, endpoint: &Endpoint) -> Option<bool> {
        if let Some(survey) = self.first_survey() {
            survey.await;
        }
        let has_responded = matches!(timeout(probe::TIMEOUT, identify(endpoint)).await, Ok(Ok(())));
        if self.exclude_if_foreign(endpoint) { Some(false) } else { has_responded.then_some(true) }
    }

    /// Asks all endpoints until most agree, unless that is done.
    pub(super) fn first_survey(&self) -> Option<BoxFuture<'_, ()>> {
        if self.surveyed.initialized() {
            return None;
        }
        let survey = async {
            let mut asking: FuturesUnordered<_> = self.all.iter().map(|endpoint| identify(endpoint)).collect();
            let deadline = Instant::now() + probe::TIMEOUT;
            while self.accepted().is_none() && matches!(timeout_at(deadline, asking.next()).await, Ok(Some(_))) {}
            let accepted = self.accepted();
            let unconfirmed = self.all.iter().filter(|it| it.cluster().is_none_or(|it| Some(it.id) != accepted));
            unconfirmed.for_each(|endpoint| endpoint.failed());
        };
        Some(Box::pin(async move { *self.surveyed.get_or_init(|| survey).await }))
    }

    /// Whether a request has to [`ClusterCheck::confirm`] first. After a failure, another process may have the endpoint's address.
    pub(super) fn needs_confirmation(&self, endpoint: &Endpoint) -> bool {
        !endpoint.is_identified() || (endpoint.health() != Health::Serving && self.exclude_if_foreign(endpoint))
    }

    /// Asks for the endpoint's cluster, until `given_up`.
    pub(super) fn confirm<'a>(
        &'a self,
        endpoint: &'a Endpoint,
        given_up: BoxFuture<'a, ()>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let unreachable =
                |reason: String| Error::Unreachable { endpoint: endpoint.name.clone(), source: reason.into() };
            tokio::select! {
                biased;
                identified = identify(endpoint) => match identified {
                    Ok(()) if self.exclude_if_foreign(endpoint) => Err(unreachable(FOREIGN.to_owned())),
                    Err(Error::Unanswered { message, .. }) => Err(unreachable(message)),
                    result => result,
                },
                () = given_up => Err(unreachable("timed out waiting for its cluster id".to_owned())),
            }
        })
    }
}
