//! The binding task of one pod: permit, pre-bind, bind.
//!
//! It reports a failure only if the pod is known not to be bound by it. A request with an unknown outcome is repeated until
//! there is a response, and an error response after that is checked against a live read.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use fairlead_cause as cause;
use fairlead_client::chance::Backoff;
use fairlead_client::planted::{self, Bug};
use fairlead_client::rest::{self, Client};
use fairlead_client::typed::Api;
use fairlead_errors::chain;
use fairlead_typed::core_v1::{Binding, ObjectReference, Pod};
use tokio_util::sync::CancellationToken;

use crate::cache::{PendingPod, PodInfo};
use crate::plugin::{Placement, Plugin, Point};
use crate::profile::{Member, Profile};

const PERMIT_TIME_MAX: Duration = Duration::from_secs(15 * 60);

/// How often a write is repeated after a 5xx response. It may have happened, but a broken webhook fails the same way.
const SERVER_ERRORS_MAX: u32 = 2;

/// Stops a binding that has not been sent yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct Abort(Arc<(AtomicBool, CancellationToken)>);

impl Abort {
    /// Returns false if it is too late.
    pub(crate) fn try_abort(&self) -> bool {
        if self.claim() {
            self.0.1.cancel();
        }
        self.0.1.is_cancelled()
    }

    /// True for the first of the two who race: the sender of the binding, or the one who aborts it.
    fn claim(&self) -> bool {
        !self.0.0.swap(true, Ordering::SeqCst)
    }
}

/// Why a pod was not bound.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) message: String,
    /// False if a plugin denied the binding.
    pub(crate) is_error: bool,
}

impl Failure {
    pub(crate) fn of(point: Point, member: &Member, error: &str) -> Failure {
        Failure { message: format!("running {point:?} plugin {:?}: {error}", member.name), is_error: true }
    }
}

pub(crate) fn unreserve(profile: &Profile, pod: &PendingPod, node: &str) {
    profile.at(Point::Reserve).iter().rev().for_each(|member| member.plugin.unreserve(pod, node));
}

pub(crate) async fn run(profile: &Profile, placement: &Placement, abort: &Abort) -> Result<(), Failure> {
    let result = match abort.0.1.run_until_cancelled(prepare(profile, placement)).await {
        Some(Err(failure)) => Err(failure),
        Some(Ok(())) if abort.claim() => bind(profile, placement).await,
        _ => Err(Failure { message: "preempted".to_owned(), is_error: false }),
    };
    match &result {
        Ok(()) => profile.at(Point::PostBind).iter().for_each(|member| member.plugin.post_bind(placement)),
        Err(_) => unreserve(profile, &placement.pod, &placement.node),
    }
    result
}

async fn prepare(profile: &Profile, placement: &Placement) -> Result<(), Failure> {
    if !profile.at(Point::Permit).is_empty() {
        let _step = cause::timed("permit", "");
        let permits: Vec<_> = profile.at(Point::Permit).iter().map(|member| member.plugin.permit(placement)).collect();
        let permitted = tokio::time::timeout(PERMIT_TIME_MAX, futures::future::try_join_all(permits)).await;
        let permitted =
            permitted.unwrap_or_else(|_| Err("rejected due to timeout after waiting 15m0s for a permit".to_owned()));
        permitted.map_err(|message| Failure { message, is_error: false })?;
    }
    let _step = (!placement.pod.info.claims.is_empty()).then(|| cause::timed("volume binding", ""));
    for member in profile.at(Point::PreBind) {
        member.plugin.pre_bind(placement).await.map_err(|error| Failure::of(Point::PreBind, member, &error))?;
    }
    Ok(())
}

async fn bind(profile: &Profile, placement: &Placement) -> Result<(), Failure> {
    for member in profile.at(Point::Bind) {
        if member.plugin.bind(placement).await.map_err(|error| Failure::of(Point::Bind, member, &error))? {
            return Ok(());
        }
    }
    Err(Failure { message: "no bind plugin has bound the pod".to_owned(), is_error: true })
}

fn backoff(client: &Client) -> Backoff {
    Backoff::new(Duration::from_millis(100), Duration::from_secs(5), Duration::MAX, client.chance().clone())
}

/// Repeats an idempotent write until it has a definite response. Also returns whether a try had an unknown outcome.
pub(crate) async fn until_answered<T, F>(client: &Client, send: impl Fn() -> F) -> (Result<T, rest::Error>, bool)
where
    F: Future<Output = Result<T, rest::Error>>,
{
    let (mut backoff, mut is_uncertain, mut server_errors) = (backoff(client), false, 0);
    loop {
        match send().await {
            Err(rest::Error::Unanswered { .. }) => {}
            Err(rest::Error::Unreachable { .. }) if is_uncertain => {}
            // After a timeout the server may still be working on the request.
            Err(rest::Error::Refused(status)) if status.code == 504 => {}
            Err(rest::Error::Refused(status)) if status.code >= 500 && server_errors < SERVER_ERRORS_MAX => {
                server_errors += 1
            }
            result @ Err(rest::Error::Unreadable { .. }) => return (result, true),
            result => return (result, is_uncertain),
        }
        is_uncertain = true;
        tokio::time::sleep(backoff.failed()).await;
    }
}

/// The node of a pod by a live read, however long that takes: empty if it is unbound, `None` if it is gone.
pub(crate) async fn live_node(client: &Client, pod: &PodInfo) -> Option<String> {
    let (pods, mut backoff) = (Api::<Pod>::new(client).within(pod.namespace()), backoff(client));
    loop {
        match pods.get(pod.name()).await {
            Ok(live) => {
                return live.filter(|live| live.uid() == &*pod.uid).map(|live| live.spec().node_name().to_owned());
            }
            Err(error) => {
                tracing::warn!(pod = %pod.key, error = chain(&error), "cannot read a pod to check its binding")
            }
        }
        tokio::time::sleep(backoff.failed()).await;
    }
}

pub(crate) struct DefaultBinder;

#[async_trait]
impl Plugin for DefaultBinder {
    fn points(&self) -> &[Point] {
        &[Point::Bind]
    }

    async fn bind(&self, placement: &Placement) -> Result<bool, String> {
        let (pod, node, client) = (&placement.pod.info, placement.node.as_str(), &placement.client);
        let mut binding = Binding::named(pod.namespace(), pod.name())
            .with_target(ObjectReference::default().with_kind("Node").with_name(node));
        binding.set_uid(&pod.uid);
        let pods = Api::<Pod>::new(client);
        let (result, was_uncertain) = until_answered(client, || pods.submit(pod.name(), "binding", &binding)).await;
        let Err(error) = result else { return Ok(true) };
        if was_uncertain && !planted::is(Bug::BindNotRechecked) && live_node(client, pod).await.as_deref() == Some(node)
        {
            return Ok(true);
        }
        Err(chain(&error))
    }
}
