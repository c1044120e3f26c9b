//! The apiserver's part in the [early takeover](fairlead_client::leader_election::takeover) of a Lease.
//!
//! It accepts the writes that must be fenced, and marks a Lease when its leader closes the watch that it holds open.
//! A watch that this server ends marks nothing, and neither does a server that is stopping. A mark may be lost or wrong.

use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use async_trait::async_trait;
use axum::body::Body;
use fairlead_api::gvk::GroupResource;
use fairlead_api::object::Object;
use fairlead_api::status::{Reason, Status};
use fairlead_api::user::User;
use fairlead_client::leader_election::takeover::{TERM_PARAMETER, mark_disconnected};
use fairlead_client::planted::{self, Bug};
use fairlead_client::rest::{FENCE_HEADER, FENCE_HOLDER_HEADER, FENCED_MEDIA_TYPE};
use futures::{StreamExt as _, stream};
use http::header::ACCEPT;
use http::{HeaderValue, Method, Request, Response};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::authz::{Attributes, Authorizer, Decision};
use crate::endpoints::parameters::Parameters;
use crate::filters::answer;
use crate::handler::Handler;
use crate::objects::Objects;
use crate::request::Info;

static LEASES: GroupResource = GroupResource::of("coordination.k8s.io", "leases");
/// Further marks are dropped, and their Leases expire as usual.
const MARKS_WAITING_MAX: usize = 256;
const MARKS_WRITING_MAX: usize = 8;
const MARK_WITHIN: Duration = Duration::from_secs(5);

/// Whether a request must be rejected by a server that would not fence it.
pub(crate) fn requires_fence(request: &Request<Body>) -> bool {
    request.headers().get(ACCEPT).is_some_and(|accept| accept == FENCED_MEDIA_TYPE)
}

/// Stands before the resources that this server stores itself.
#[derive(Debug)]
pub(crate) struct Takeover {
    next: Arc<dyn Handler>,
    authorizer: Arc<dyn Authorizer>,
    disconnected: mpsc::Sender<Leader>,
}

/// The Lease that a watch is about, and the term of its client.
#[derive(Debug)]
struct Leader {
    info: Arc<Info>,
    term: i64,
}

/// Reports its leader when it is dropped.
struct Hold {
    leader: Option<Leader>,
    disconnected: mpsc::Sender<Leader>,
}

impl Hold {
    fn end(&mut self) {
        self.leader = None;
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        if let Some(leader) = self.leader.take().filter(|_| !planted::is(Bug::DisconnectUnmarked)) {
            drop(self.disconnected.try_send(leader));
        }
    }
}

impl Takeover {
    pub(crate) fn new(
        next: Arc<dyn Handler>,
        authorizer: Arc<dyn Authorizer>,
        objects: Arc<dyn Objects>,
    ) -> (Takeover, Marker) {
        let (disconnected, leaders) = mpsc::channel(MARKS_WAITING_MAX);
        (Takeover { next, authorizer, disconnected }, Marker { leaders, objects })
    }

    async fn hold(&self, leader: Leader, user: &Arc<User>, request: Request<Body>) -> Response<Body> {
        // The mark is a write.
        let update =
            Attributes::of_object(user, "update", &LEASES, "").named(&leader.info.namespace, &leader.info.name);
        if !matches!(self.authorizer.authorize(&update).await, Decision::Allow(_)) {
            return answer::refuse(&request, &update.refusal(""));
        }
        let response = self.next.serve(request).await;
        if response.status() != 200 {
            return response;
        }
        let mut hold = Hold { leader: Some(leader), disconnected: self.disconnected.clone() };
        response.map(|body| {
            let mut events = body.into_data_stream();
            Body::from_stream(stream::poll_fn(move |context| {
                let event = ready!(events.poll_next_unpin(context));
                if !matches!(event, Some(Ok(_))) {
                    hold.end();
                }
                Poll::Ready(event)
            }))
        })
    }
}

/// The leader, if the request is the watch that one holds open.
fn leader(request: &Request<Body>) -> Option<Leader> {
    let info = request.extensions().get::<Arc<Info>>()?;
    let is_lease = info.group == *LEASES.group && info.resource == *LEASES.resource && !info.name.is_empty();
    let term = Parameters::read(request.uri().query()?).text(TERM_PARAMETER)?.parse().ok()?;
    (is_lease && info.verb == "watch").then(|| Leader { info: Arc::clone(info), term })
}

#[async_trait]
impl Handler for Takeover {
    async fn serve(&self, mut request: Request<Body>) -> Response<Body> {
        if !requires_fence(&request) {
            return self.next.serve(request).await;
        }
        let leader = leader(&request).zip(request.extensions().get::<Arc<User>>().cloned());
        let has_fence = [FENCE_HEADER, FENCE_HOLDER_HEADER].iter().all(|name| request.headers().contains_key(name));
        // Any other request keeps its media type, and gets 406.
        if leader.is_some() || has_fence && request.method() != Method::GET {
            request.headers_mut().insert(ACCEPT, HeaderValue::from_static("application/json"));
        }
        match leader {
            Some((leader, user)) => self.hold(leader, &user, request).await,
            None => self.next.serve(request).await,
        }
    }
}

/// The task that writes the marks.
pub(crate) struct Marker {
    leaders: mpsc::Receiver<Leader>,
    objects: Arc<dyn Objects>,
}

impl Marker {
    pub(crate) async fn run(self, stopping: CancellationToken) {
        let Marker { mut leaders, objects } = self;
        let objects = &*objects;
        let marking = stream::poll_fn(|context| leaders.poll_recv(context)).for_each_concurrent(
            MARKS_WRITING_MAX,
            |leader| async move {
                let error = match tokio::time::timeout(MARK_WITHIN, mark(objects, &leader)).await {
                    Ok(Ok(())) => return,
                    Ok(Err(status)) => status.message,
                    Err(elapsed) => elapsed.to_string(),
                };
                tracing::warn!(lease = leader.info.name, error, "cannot mark the Lease of a disconnected leader");
            },
        );
        tokio::select! {
            biased;
            () = stopping.cancelled() => {}
            () = marking => {}
        }
    }
}

async fn mark(objects: &dyn Objects, Leader { info, term }: &Leader) -> Result<(), Status> {
    while let Some(stored) = objects.get_live(&LEASES, &info.namespace, &info.name).await? {
        let mut lease = Object::clone(&stored);
        if !mark_disconnected(&mut lease, *term) {
            break;
        }
        match objects.update(&LEASES, "", lease).await {
            Err(status) if status.reason == Some(Reason::Conflict) => {}
            written => return written.map(drop),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use fairlead_client::leader_election::takeover::DISCONNECTED_LABEL;

    use super::*;
    use crate::endpoints::testing::Server;

    const URL: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";

    #[derive(Debug)]
    struct Only(&'static str);

    #[async_trait]
    impl Authorizer for Only {
        async fn authorize(&self, attributes: &Attributes) -> Decision {
            if attributes.verb == self.0 { Decision::Allow(String::new()) } else { Decision::Deny(String::new()) }
        }
    }

    async fn start(allowed: &'static str) -> (Server, Takeover, CancellationToken) {
        let (server, stopping) = (Server::new(), CancellationToken::new());
        let lease =
            "{metadata: {name: a, labels: {fairlead.io/fenced-term: '3'}, annotations: {fairlead.io/fenced-holder: x}},
            spec: {holderIdentity: x, leaseTransitions: 3}}";
        assert_eq!(server.yaml(&format!("POST {URL}"), lease).await.code, 201);
        let objects = Arc::clone(&server.stores);
        let (takeover, marker) = Takeover::new(Arc::new(server.api.clone()), Arc::new(Only(allowed)), objects);
        fairlead_task::spawn(marker.run(stopping.clone()));
        (server, takeover, stopping)
    }

    fn strict(method: Method, query: &str, body: &'static str) -> Request<Body> {
        let info = Arc::new(Info::read(&method, URL, query).unwrap());
        let request = Request::builder().method(method).uri(format!("{URL}?{query}")).header(ACCEPT, FENCED_MEDIA_TYPE);
        request.extension(info).extension(Arc::new(User::default())).body(Body::from(body)).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_leader_that_closes_its_watch_has_its_lease_marked() {
        for (allowed, term, end, code, is_marked) in [
            ("update", "3", "client", 200, true),
            ("update", "3", "timeout", 200, false),
            ("update", "3", "stopping", 200, false),
            ("update", "2", "client", 200, false),
            ("update", "x", "client", 406, false),
            ("watch", "3", "client", 403, false),
        ] {
            let (server, takeover, stopping) = start(allowed).await;
            let query = format!("watch=1&timeoutSeconds=5&fieldSelector=metadata.name%3Da&fairleadTerm={term}");
            let response = takeover.serve(strict(Method::GET, &query, "")).await;
            assert_eq!(response.status(), code, "{allowed} {term} {end}");
            if end == "stopping" {
                stopping.cancel();
            }
            match end {
                "timeout" => drop(axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap()),
                _ => drop(response),
            }
            tokio::time::sleep(MARK_WITHIN).await;
            let lease = server.send(&format!("GET {URL}/a"), &[], "").await;
            assert_eq!(lease.text.contains(DISCONNECTED_LABEL), is_marked, "{allowed} {term} {end}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_that_requires_the_fence_is_fenced_or_rejected() {
        for (holder, code) in [(None, 406), (Some("y"), 409), (Some("x"), 201)] {
            let (server, takeover, _) = start("").await;
            let mut request = strict(Method::POST, "", r#"{"metadata":{"name":"b"}}"#);
            request.headers_mut().insert(FENCE_HEADER, HeaderValue::from_static("default/a/3"));
            request.headers_mut().extend(holder.map(|holder| (FENCE_HOLDER_HEADER, HeaderValue::from_static(holder))));
            assert_eq!(takeover.serve(request).await.status(), code);
            assert_eq!(server.send(&format!("GET {URL}/b"), &[], "").await.code == 200, code == 201);
        }
    }
}
