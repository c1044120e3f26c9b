//! The chain as a whole: order, headers, refusals.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use fairlead_api::status::Status;
use fairlead_api::user::{ANONYMOUS, MASTERS, UNAUTHENTICATED};
use http::StatusCode;
use http::header::{ACCEPT, AUTHORIZATION, CACHE_CONTROL, CONNECTION, CONTENT_TYPE, WARNING};
use http_body_util::BodyExt as _;
use prometheus::Registry;

use super::*;
use crate::audit::{Line, Policy, Sink};
use crate::authn::{Authenticated, Peer, Refused};
use crate::authz::{Attributes, Decision};
use crate::flow_control::InFlight;

/// Tokens are names; `bad` is a false one.
#[derive(Debug)]
struct Tokens;

#[async_trait]
impl Authenticator for Tokens {
    async fn authenticate(&self, head: &http::request::Parts, _: &Peer) -> Result<Option<Authenticated>, Refused> {
        let token = head.headers.get(AUTHORIZATION).and_then(|token| token.to_str().ok()?.strip_prefix("Bearer "));
        if token == Some("late") {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        let user = match token {
            None => User { name: ANONYMOUS.into(), groups: vec![UNAUTHENTICATED.into()], ..User::default() },
            Some(word @ ("bad" | "unchecked")) => {
                return Err(Refused {
                    reason: format!("it is {word}"),
                    is_revoked: false,
                    is_undecided: word != "bad",
                });
            }
            Some(name) => {
                let groups = if name == "admin" { vec![MASTERS.to_owned()] } else { Vec::new() };
                User { name: name.into(), groups, ..User::default() }
            }
        };
        Ok(Some(Authenticated { user, audiences: Vec::new() }))
    }
}

/// Masters may everything, others read pods; of one it cannot be found out.
#[derive(Debug)]
struct Pods;

#[async_trait]
impl Authorizer for Pods {
    async fn authorize(&self, attributes: &Attributes) -> Decision {
        if attributes.user.name == "late" {
            std::future::pending::<()>().await;
        }
        if attributes.user.name == "lost" {
            return Decision::Failed { why: "nobody there".into(), is_final: false };
        }
        let reads_pods = matches!(&attributes.target, crate::authz::Target::Resource(target) if target.resource == "pods")
            && matches!(attributes.verb.as_ref(), "get" | "list" | "watch");
        match attributes.user.is_in(MASTERS) || reads_pods {
            true => Decision::Allow("test".into()),
            false => Decision::NoOpinion(String::new()),
        }
    }
}

/// Says who asks; does what the last part of the path says.
#[derive(Debug, Default)]
struct Echo {
    was_asked: AtomicBool,
}

#[async_trait]
impl Handler for Echo {
    async fn serve(&self, request: Request<Body>) -> Response<Body> {
        self.was_asked.store(true, Ordering::Relaxed);
        let (call, user, headers) = (call(&request), user(&request), request.headers());
        assert!(!headers.contains_key(AUTHORIZATION) && !headers.contains_key("impersonate-user"));
        match request.uri().path().rsplit('/').next().unwrap() {
            "slow" => std::future::pending().await,
            "panic" if crate::recover::is_recovering() => panic!("on purpose"),
            "stream-panic" => {
                // Where the process's hook would abort, the stream ends without an error and the test fails.
                let frames = futures::stream::poll_fn(|_| {
                    assert!(!crate::recover::is_recovering(), "on purpose");
                    std::task::Poll::Ready(None::<Result<bytes::Bytes, axum::Error>>)
                });
                return Response::new(Body::from_stream(frames));
            }
            "warn" => call.warn("careful"),
            "missing" => {
                let pods = fairlead_api::gvk::GroupResource::of("", "pods");
                return answer::refuse(&request, &Status::not_found(&pods, "missing"));
            }
            _ => {}
        }
        if info(&request).verb == "watch" {
            return Response::new(Body::from_stream(futures::stream::pending::<Result<bytes::Bytes, axum::Error>>()));
        }
        let body = request.into_body().collect().await.unwrap().to_bytes();
        Response::new(Body::from(format!("{}: {}", user.name, String::from_utf8_lossy(&body))))
    }
}

#[derive(Clone, Debug, Default)]
struct Lines(Arc<Mutex<Vec<serde_json::Value>>>);

impl Sink for Lines {
    fn name(&self) -> &'static str {
        "test"
    }

    fn take(&self, line: &Line) -> Result<(), String> {
        self.0.lock().unwrap().push(serde_json::from_str(line).unwrap());
        Ok(())
    }
}

struct World {
    chain: Chain,
    handler: Arc<Echo>,
    lifecycle: Lifecycle,
    events: Lines,
    metrics: Metrics,
}

impl World {
    fn new() -> World {
        const POLICY: &[u8] = b"{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: RequestResponse}]}";
        let (metrics, events) = (Metrics::new(&Registry::new()).unwrap(), Lines::default());
        let auditor =
            Auditor::new(Policy::read(POLICY).unwrap(), vec![Arc::new(events.clone())], metrics.audit.clone());
        let (handler, lifecycle) = (Arc::<Echo>::default(), Lifecycle::default());
        let parts = Parts {
            authenticator: Arc::new(Tokens),
            audiences: Vec::new(),
            authorizer: Arc::new(crate::authz::Union(vec![Arc::new(Pods)])),
            auditor: Some(Arc::new(auditor)),
            admission: Admission::Counted(Arc::new(InFlight::new(1, 1))),
            lifecycle: lifecycle.clone(),
            metrics: metrics.clone(),
            headers: Headers::default(),
            cors: Cors::default(),
            request_timeout: Duration::from_secs(60),
        };
        let chain = Chain::new(parts, Arc::clone(&handler) as Arc<dyn Handler>);
        World { chain, handler, lifecycle, events, metrics }
    }

    async fn ask(&self, request: http::request::Builder, body: &'static str) -> Response<Body> {
        self.chain.serve(request.body(Body::from(body)).unwrap()).await
    }

    fn stages(&self) -> Vec<(String, i64)> {
        let events = self.events.0.lock().unwrap();
        let stage = |event: &serde_json::Value| {
            (event["stage"].as_str().unwrap().to_owned(), event["responseStatus"]["code"].as_i64().unwrap_or(0))
        };
        events.iter().map(stage).collect()
    }
}

fn get(path: &str) -> http::request::Builder {
    Request::get(path).header(AUTHORIZATION, "Bearer joe")
}

async fn text(response: Response<Body>) -> String {
    String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_request_passes_with_its_user_and_every_answer_has_its_headers() {
    let world = World::new();
    let response = world.ask(get("/api/v1/namespaces/a/pods/warn").header("Audit-ID", "mine"), "").await;
    assert_eq!(response.status(), StatusCode::OK);
    assert_eq!(
        (&response.headers()["audit-id"], &response.headers()[CACHE_CONTROL]),
        (&"mine".parse().unwrap(), &"no-cache, private".parse().unwrap())
    );
    assert_eq!(response.headers()[WARNING], "299 - \"careful\"");
    assert_eq!(text(response).await, "joe: ");
    let refused = world.ask(Request::get("/api/v1/pods").header(AUTHORIZATION, "Bearer bad"), "").await;
    assert_eq!(refused.status(), StatusCode::UNAUTHORIZED);
    assert_eq!(refused.headers()["audit-id"].len(), 36);
    let refused = world.ask(Request::get("/api/v1/nodes").header(ACCEPT, "application/yaml"), "").await;
    assert_eq!(
        (refused.status(), &refused.headers()[CONTENT_TYPE]),
        (StatusCode::FORBIDDEN, &"application/yaml".parse().unwrap())
    );
    let text = text(refused).await;
    assert!(text.contains("User \"system:anonymous\" cannot list resource \"nodes\""), "{text}");
    assert_eq!(
        world
            .metrics
            .requests
            .total
            .with_label_values(&["GET", "", "", "v1", "pods", "", "resource", "apiserver", "200"])
            .get(),
        1
    );
}

#[tokio::test(start_paused = true)]
async fn phase_that_hangs_until_the_deadline_is_measured() {
    use fairlead_apiserver_base::phases;
    let world = World::new();
    let request = || Request::get("/api/v1/pods?timeout=5s").header(AUTHORIZATION, "Bearer late");
    for request in [request(), request().header("impersonate-user", "joe")] {
        let (status, phases) =
            phases::scope(async { (world.ask(request, "").await.status(), phases::current()) }).await;
        assert_eq!((status.as_u16(), phases.authentication.as_secs(), phases.authorization.as_secs()), (504, 1, 4));
    }
}

#[tokio::test(start_paused = true)]
async fn what_hangs_is_told_so_and_what_panics_costs_one_answer() {
    let world = World::new();
    let response = world.ask(get("/api/v1/namespaces/a/pods/slow?timeout=5s"), "").await;
    assert_eq!(response.status(), StatusCode::GATEWAY_TIMEOUT);
    assert!(text(response).await.contains("Timeout: request did not complete within the allotted timeout"));
    let response = world.ask(get("/api/v1/namespaces/a/pods/panic"), "").await;
    assert_eq!(response.status(), StatusCode::INTERNAL_SERVER_ERROR);
    drop(response);
    assert_eq!(world.stages().last(), Some(&("Panic".to_owned(), 500)));
    assert!(!crate::recover::is_recovering(), "beside a request nobody catches a panic");
    // Both have given back their place: there is one.
    assert_eq!(world.ask(get("/api/v1/pods"), "").await.status(), StatusCode::OK);
    assert_eq!(world.ask(get("/api/v1/pods?timeout=x"), "").await.status(), StatusCode::BAD_REQUEST);
    assert_eq!(world.ask(get("/api/v1/pods/%zz"), "").await.status(), StatusCode::BAD_REQUEST);
}

#[tokio::test(start_paused = true)]
async fn panic_while_streaming_a_watch_aborts_only_that_response() {
    let world = World::new();
    let response = world.ask(get("/api/v1/watch/namespaces/a/pods/stream-panic"), "").await;
    assert_eq!(response.status(), StatusCode::OK);
    assert!(response.into_body().collect().await.is_err());
    assert_eq!(world.ask(get("/api/v1/pods"), "").await.status(), StatusCode::OK);
}

#[tokio::test(start_paused = true)]
async fn a_credential_that_cannot_be_checked_is_to_be_sent_again() {
    let world = World::new();
    let answer = world.ask(Request::get("/api/v1/pods").header(AUTHORIZATION, "Bearer unchecked"), "").await;
    assert_eq!((answer.status().as_u16(), answer.headers()["retry-after"].to_str().unwrap()), (429, "1"));
    assert!(!world.handler.was_asked.load(Ordering::Relaxed));
}

#[tokio::test(start_paused = true)]
async fn whoever_cannot_be_judged_hears_that_the_fault_is_ours() {
    let world = World::new();
    let answer = world.ask(Request::get("/api/v1/pods").header(AUTHORIZATION, "Bearer lost"), "").await;
    assert_eq!(answer.status(), StatusCode::INTERNAL_SERVER_ERROR);
    assert_eq!(text(answer).await, "Internal Server Error: \"/api/v1/pods\": nobody there\n");
    assert!(!world.handler.was_asked.load(Ordering::Relaxed));
}

#[tokio::test(start_paused = true)]
async fn masters_may_act_as_others_and_others_may_not() {
    let world = World::new();
    let admin = || Request::get("/api/v1/pods").header(AUTHORIZATION, "Bearer admin");
    assert_eq!(text(world.ask(admin().header("Impersonate-User", "jane"), "").await).await, "jane: ");
    let event = world.events.0.lock().unwrap().last().unwrap().clone();
    assert_eq!((&event["user"]["username"], &event["impersonatedUser"]["username"]), (&"admin".into(), &"jane".into()));
    assert_eq!(event["authenticationMetadata"]["impersonationConstraint"], "impersonate:user-info");
    let refused = text(world.ask(get("/api/v1/pods").header("Impersonate-User", "jane"), "").await).await;
    assert!(refused.contains(r#"User \"joe\" cannot impersonate-on:user-info:list resource \"pods\""#), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn draining_ends_watches_after_their_first_second_and_serves_other_requests() {
    let (world, start) = (World::new(), tokio::time::Instant::now());
    let watch = world.ask(get("/api/v1/pods?watch=1"), "").await;
    let watching = fairlead_task::spawn(watch.into_body().collect());
    tokio::task::yield_now().await;
    assert!(!watching.is_finished());
    world.lifecycle.draining.cancel();
    assert!(watching.await.unwrap().is_ok(), "it ends as if that had been all");
    assert_eq!(start.elapsed().as_secs(), 1, "client-go would list again");
    assert_eq!(world.ask(get("/api/v1/pods"), "").await.status(), StatusCode::OK);
    let refused = world.ask(get("/api/v1/pods?watch=1"), "").await;
    assert_eq!(
        (refused.status(), &refused.headers()[CONNECTION]),
        (StatusCode::SERVICE_UNAVAILABLE, &"close".parse().unwrap())
    );
    let admin = Request::get("/readyz").header(AUTHORIZATION, "Bearer admin");
    assert_eq!(world.ask(admin, "").await.status(), StatusCode::OK);
}

#[tokio::test(start_paused = true)]
async fn events_tell_the_whole_story_of_a_request() {
    let world = World::new();
    let post = Request::post("/api/v1/namespaces/a/configmaps").header(AUTHORIZATION, "Bearer admin");
    let post = post.header(CONTENT_TYPE, "application/yaml");
    let response = world.ask(post, "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: x}\n").await;
    assert_eq!(world.stages(), [("RequestReceived".to_owned(), 0)]);
    text(response).await;
    assert_eq!(world.stages().last(), Some(&("ResponseComplete".to_owned(), 200)));
    let event = world.events.0.lock().unwrap().pop().unwrap();
    assert_eq!(event["requestObject"]["metadata"]["name"], "x");
    assert_eq!(event["objectRef"]["resource"], "configmaps");
    assert_eq!(event["annotations"]["authorization.k8s.io/decision"], "allow");
    text(world.ask(get("/api/v1/namespaces/a/pods/missing"), "").await).await;
    let event = world.events.0.lock().unwrap().pop().unwrap();
    assert_eq!(
        (&event["responseStatus"]["code"], &event["responseStatus"]["reason"]),
        (&404.into(), &"NotFound".into())
    );
    assert_eq!(event["responseObject"]["kind"], "Status");
    world.ask(Request::get("/api/v1/pods").header(AUTHORIZATION, "Bearer bad"), "").await;
    assert_eq!(world.stages().last(), Some(&("ResponseStarted".to_owned(), 401)));
}

#[tokio::test(start_paused = true)]
async fn who_finds_no_room_is_told_when_to_come_back() {
    let world = World::new();
    let hanging = world.chain.serve(get("/api/v1/namespaces/a/pods/slow").body(Body::empty()).unwrap());
    let mut hanging = std::pin::pin!(hanging);
    assert!(futures::poll!(hanging.as_mut()).is_pending());
    world.handler.was_asked.store(false, Ordering::Relaxed);
    let refused = world.ask(get("/api/v1/pods"), "").await;
    assert_eq!(
        (refused.status(), &refused.headers()["retry-after"]),
        (StatusCode::TOO_MANY_REQUESTS, &"1".parse().unwrap())
    );
    assert_eq!(text(refused).await, "Too many requests, please try again later.\n");
    assert!(!world.handler.was_asked.load(Ordering::Relaxed));
}
