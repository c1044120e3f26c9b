//! Ends a request that stays open, such as a watch, a log or a terminal, when the right to make it ends.
//!
//! It is authorized again after each change of RBAC, before anything more passes, and otherwise every few seconds. A denial holds
//! it at once, but ends it only later, because a binding is deleted and created to change its role. An authorizer that cannot be
//! reached denies nothing, and neither does a credential that has merely expired.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use async_trait::async_trait;
use axum::body::Body;
use bytes::Bytes;
use fairlead_api::user::{MASTERS, User};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::Request;
use http::header::UPGRADE;
use http_body::Frame;
use hyper::upgrade::OnUpgrade;
use tokio::time::{Instant, Sleep, sleep};

use super::body::Stop;
use super::impersonate::Impersonate;
use super::is_long_running;
use crate::authn::{Authenticator, Peer};
use crate::authz::{Attributes, Authorizer, Decision, Target};
use crate::request::Info;

const CHECK_EVERY: Duration = Duration::from_secs(5);
/// How long a check may hold a request.
const CHECK_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long a request is held before it ends, and how often it is checked meanwhile.
const DENIED_MAX: Duration = Duration::from_secs(5);
const DENIED_CHECK_EVERY: Duration = Duration::from_millis(250);

pub(crate) const ENDED: &str = "the request is no longer authorized";

/// Whether a request lasts for as long as its client wants.
pub(super) fn stays_open(info: &Info, headers: &http::HeaderMap) -> bool {
    is_long_running(info) || headers.contains_key(UPGRADE)
}

/// The further right that a request into a pod needs. A WebSocket begins with GET, but who may only look at a pod must not get in.
///
/// Source: `pkg/registry/core/pod/rest/subresources.go` (`ensureAuthorizedForVerb`), on by default since 1.35.
pub(crate) fn entering(request: &Attributes) -> Option<Attributes> {
    let Target::Resource(target) = &request.target else { return None };
    let is_inside = target.group.is_empty() && matches!(&*target.subresource, "exec" | "attach" | "portforward");
    (is_inside && request.verb != "create").then(|| Attributes { verb: "create".into(), ..request.clone() })
}

/// What a service account or a node has authenticated with. Of no other credential is a revocation told from an expiry.
#[derive(Clone)]
pub(super) struct Credential {
    pub(super) authenticator: Arc<dyn Authenticator>,
    pub(super) head: Arc<http::request::Parts>,
    pub(super) peer: Arc<Peer>,
}

/// The request of the user who acts as `wanted`.
#[derive(Clone)]
pub(super) struct Impersonation {
    pub(super) wanted: User,
    pub(super) attributes: Attributes,
}

/// Takes a failure for a permission.
#[derive(Debug)]
struct Lenient(Arc<dyn Authorizer>);

#[async_trait]
impl Authorizer for Lenient {
    async fn authorize(&self, attributes: &Attributes) -> Decision {
        match self.0.authorize(attributes).await {
            Decision::Failed { why, .. } => Decision::Allow(why),
            decided => decided,
        }
    }
}

/// All that a request was admitted on.
struct Grounds {
    authorizer: Arc<dyn Authorizer>,
    changes: Option<Arc<AtomicU64>>,
    attributes: Attributes,
    impersonation: Option<Impersonation>,
    credential: Option<Credential>,
}

impl Grounds {
    async fn still_hold(self: Arc<Self>) -> bool {
        let entering = entering(&self.attributes);
        for attributes in [&self.attributes].into_iter().chain(&entering) {
            if !matches!(self.authorizer.authorize(attributes).await, Decision::Allow(_)) {
                return false;
            }
        }
        if let Some(Impersonation { wanted, attributes }) = &self.impersonation {
            let impersonate = Impersonate { authorizer: Arc::clone(&self.authorizer) };
            if impersonate.allowed(wanted, attributes).await.is_err() {
                return false;
            }
        }
        let Some(Credential { authenticator, head, peer }) = &self.credential else { return true };
        !authenticator.authenticate(head, peer).await.is_err_and(|refused| refused.is_revoked)
    }
}

/// The right to go on with a request. The default one never ends.
#[derive(Clone, Default)]
pub(crate) struct Permit(Option<Arc<Grounds>>);

impl std::fmt::Debug for Permit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Permit").finish_non_exhaustive()
    }
}

impl Permit {
    /// Takes what the earlier filters have left in a request that `attributes` were allowed for.
    pub(super) fn grant(
        authorizer: &Arc<dyn Authorizer>,
        attributes: Attributes,
        request: &mut Request<Body>,
    ) -> Permit {
        let (credential, impersonation) = (request.extensions_mut().remove(), request.extensions_mut().remove());
        if credential.is_none() && impersonation.is_none() && attributes.user.is_in(MASTERS) {
            return Permit::default();
        }
        let (changes, authorizer) = (authorizer.changes(), Arc::new(Lenient(Arc::clone(authorizer))));
        let permit = Permit(Some(Arc::new(Grounds { authorizer, changes, attributes, impersonation, credential })));
        request.extensions_mut().insert(permit.clone());
        permit
    }

    pub(crate) fn of(extensions: &http::Extensions) -> Permit {
        extensions.get().cloned().unwrap_or_default()
    }

    /// Runs `work` while the permit holds. `None` if it has ended.
    pub(crate) async fn run<T>(self, work: impl Future<Output = T>) -> Option<T> {
        let Some(grounds) = self.0 else { return Some(work.await) };
        let (mut guard, mut work) = (Guard::new(grounds), pin!(work));
        std::future::poll_fn(
            |cx| if ready!(guard.poll(cx)) { work.as_mut().poll(cx).map(Some) } else { Poll::Ready(None) },
        )
        .await
    }

    /// Sends `body` while the permit holds.
    pub(super) fn send(self, body: Body, how: Stop) -> Body {
        match self.0.filter(|_| http_body::Body::size_hint(&body).exact().is_none()) {
            Some(grounds) => Body::new(Guarded { body, guard: Guard::new(grounds), how }),
            None => body,
        }
    }
}

/// A client's connection that is about to switch protocols.
pub(crate) struct Upgrade {
    pub(crate) pending: OnUpgrade,
    pub(crate) permit: Permit,
}

impl Upgrade {
    pub(crate) fn take(request: &mut Request<Body>) -> Upgrade {
        Upgrade { permit: Permit::of(request.extensions()), pending: hyper::upgrade::on(request) }
    }
}

struct Guard {
    grounds: Arc<Grounds>,
    /// The count of changes at the last check. There is none at first, since the rules may have changed after the admission.
    checked: Option<u64>,
    checking: Option<BoxFuture<'static, bool>>,
    /// Ends the wait for that check, or for the next one.
    timer: Pin<Box<Sleep>>,
    denied_since: Option<Instant>,
}

impl Guard {
    fn new(grounds: Arc<Grounds>) -> Guard {
        Guard { grounds, checked: None, checking: None, timer: Box::pin(sleep(CHECK_EVERY)), denied_since: None }
    }

    /// Whether the request may go on now, or has to end.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        loop {
            if let Some(Poll::Ready(holds)) = self.checking.as_mut().map(|check| check.poll_unpin(cx)) {
                let now = Instant::now();
                (self.checking, self.denied_since) = (None, (!holds).then(|| self.denied_since.unwrap_or(now)));
                if self.denied_since.is_some_and(|since| now - since >= DENIED_MAX) {
                    return Poll::Ready(false);
                }
                self.timer.as_mut().reset(now + if holds { CHECK_EVERY } else { DENIED_CHECK_EVERY });
            }
            let is_due = self.timer.poll_unpin(cx).is_ready();
            let changes = self.grounds.changes.as_ref().map(|changes| changes.load(Ordering::Acquire));
            // A change replaces a slow check, whose first steps it may have outdated.
            if changes == self.checked && (!is_due || self.checking.is_some()) {
                let is_held = self.denied_since.is_some() || (self.checking.is_some() && !is_due);
                return if is_held { Poll::Pending } else { Poll::Ready(true) };
            }
            if self.checking.is_none() {
                self.timer.as_mut().reset(Instant::now() + CHECK_WAIT_MAX);
            }
            (self.checked, self.checking) = (changes, Some(Arc::clone(&self.grounds).still_hold().boxed()));
        }
    }
}

struct Guarded {
    body: Body,
    guard: Guard,
    how: Stop,
}

impl http_body::Body for Guarded {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        if this.body.is_end_stream() || ready!(this.guard.poll(cx)) {
            return Pin::new(&mut this.body).poll_frame(cx);
        }
        this.body = Body::empty();
        Poll::Ready((this.how == Stop::Cut).then(|| Err(axum::Error::new(ENDED))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use futures::StreamExt as _;

    use super::*;

    /// Decides as it is told, or never.
    #[derive(Debug, Default)]
    struct Told {
        decision: Mutex<Option<Decision>>,
        changes: Arc<AtomicU64>,
    }

    #[async_trait]
    impl Authorizer for Told {
        async fn authorize(&self, _: &Attributes) -> Decision {
            let decision = self.decision.lock().unwrap().clone();
            match decision {
                Some(decision) => decision,
                None => std::future::pending().await,
            }
        }

        fn changes(&self) -> Option<Arc<AtomicU64>> {
            Some(Arc::clone(&self.changes))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_denial_holds_at_once_and_ends_later_and_an_outage_does_neither() {
        let told = Arc::new(Told::default());
        let tell = |decision| {
            *told.decision.lock().unwrap() = decision;
            told.changes.fetch_add(1, Ordering::Release);
        };
        let attributes = Attributes { user: Arc::default(), verb: "get".into(), target: Target::Path("/".into()) };
        let permit = Permit::grant(&(told.clone() as _), attributes, &mut Request::default());
        let frames = futures::stream::repeat_with(|| Ok::<_, axum::Error>(Bytes::from_static(b"x")));
        let mut sent = permit.send(Body::from_stream(frames), Stop::Cut).into_data_stream();
        let (allow, deny) = (Decision::Allow(String::new()), Decision::NoOpinion(String::new()));
        let failure = Decision::Failed { why: String::new(), is_final: false };
        for (decision, wait) in
            [(Some(allow.clone()), Duration::ZERO), (Some(failure), Duration::ZERO), (None, CHECK_WAIT_MAX)]
        {
            let began = Instant::now();
            tell(decision);
            assert!(sent.next().await.unwrap().is_ok() && began.elapsed() == wait);
        }
        tell(Some(deny.clone()));
        assert!(tokio::time::timeout(DENIED_MAX / 2, sent.next()).await.is_err());
        tell(Some(allow));
        assert!(sent.next().await.unwrap().is_ok());
        tell(Some(deny));
        let began = Instant::now();
        assert!(sent.next().await.unwrap().is_err() && began.elapsed() >= DENIED_MAX);
    }
}
