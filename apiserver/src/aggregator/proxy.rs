//! Leads requests on to another server, and its answers back, as streams; with them connections that change their protocol.
//!
//! Promises: nothing is kept in memory beyond what flows; a tunnel ends with either end, or with this server.
//! Source: kube-aggregator `pkg/apiserver/handler_proxy.go`, apimachinery `pkg/util/proxy/upgradeaware.go`.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use fairlead_api::user::User;
use fairlead_task::SpawnBoxed as _;
use http::header::{AUTHORIZATION, CONNECTION, LOCATION, TE, TRAILER, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::backend::{Backend, Error};
use crate::call::Call;
use crate::endpoints::respond::words;
use crate::filters::permit::Upgrade;

/// For documents of discovery, which clients ask many servers for at a time.
const DISCOVERY_MAX: Duration = Duration::from_secs(5);
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const AUDIT_ID: HeaderName = HeaderName::from_static("audit-id");
/// What two neighbours agree on, and nobody behind them.
const OF_CONNECTIONS: [HeaderName; 7] = [
    CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    TE,
    TRAILER,
    TRANSFER_ENCODING,
    UPGRADE,
];
/// We say ourselves whose pages may read answers.
const OF_BROWSERS: [HeaderName; 4] = [
    HeaderName::from_static("access-control-allow-credentials"),
    HeaderName::from_static("access-control-allow-headers"),
    HeaderName::from_static("access-control-allow-methods"),
    HeaderName::from_static("access-control-allow-origin"),
];

/// Connections that have changed their protocol.
#[derive(Debug, Default)]
pub(super) struct Tunnels {
    tasks: TaskTracker,
    end: CancellationToken,
}

impl Tunnels {
    /// Carries bytes both ways from now on.
    fn open(&self, ours: Upgrade, theirs: OnUpgrade) {
        let (end, Upgrade { pending: ours, permit }) = (self.end.clone(), ours);
        self.tasks.spawn_boxed(async move {
            let carried = async {
                let (ours, theirs) = tokio::try_join!(ours, theirs).map_err(std::io::Error::other)?;
                tokio::io::copy_bidirectional(&mut TokioIo::new(ours), &mut TokioIo::new(theirs)).await
            };
            tokio::select! {
                biased;
                () = end.cancelled() => {}
                carried = permit.run(carried) => if let Some(Err(error)) = carried {
                    tracing::debug!(error = %error, "upgraded connection to an aggregated API server failed");
                }
            }
        });
    }

    /// Ends all, and waits for that.
    pub(super) async fn close(&self) {
        self.end.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// What a request wants its connection to become.
fn upgrade(headers: &HeaderMap) -> Option<HeaderValue> {
    let mut values = headers.get_all(CONNECTION).iter().filter_map(|value| value.to_str().ok());
    let is_meant = values.any(|value| value.to_ascii_lowercase().contains("upgrade"));
    is_meant.then(|| headers.get(UPGRADE).cloned()).flatten()
}

fn clear(headers: &mut HeaderMap, names: &[HeaderName]) {
    names.iter().for_each(|name| drop(headers.remove(name)));
}

/// Answers a request with what the other server says.
pub(super) async fn forward(backend: &Backend, tunnels: &Tunnels, mut request: Request<Body>) -> Response<Body> {
    let Some(user) = request.extensions().get::<Arc<User>>().cloned() else {
        return words(StatusCode::INTERNAL_SERVER_ERROR, "missing user");
    };
    let is_discovery = request.uri().path().trim_matches('/').split('/').count() == 3;
    let becomes = upgrade(request.headers());
    let ours = becomes.is_some().then(|| Upgrade::take(&mut request));
    let call = request.extensions().get::<Arc<Call>>().cloned();
    prepare(request.headers_mut(), becomes, call.as_deref());

    let place = match backend.place().await {
        Ok(place) => place,
        Err(error) => {
            let target = &backend.target;
            tracing::warn!(namespace = target.namespace, service = target.name, %error, "failed to reach an aggregated API server");
            return words(StatusCode::SERVICE_UNAVAILABLE, "service unavailable");
        }
    };
    let answer = backend.send(&place, &user, request);
    let answer = match is_discovery {
        true => tokio::time::timeout(DISCOVERY_MAX, answer).await,
        false => Ok(answer.await),
    };
    let mut answer = match answer {
        Ok(Ok(answer)) => answer,
        Ok(Err(Error::Unusable(why))) => return words(StatusCode::INTERNAL_SERVER_ERROR, &why),
        Ok(Err(error)) => return words(StatusCode::SERVICE_UNAVAILABLE, &error.to_string()),
        Err(_) => return words(StatusCode::SERVICE_UNAVAILABLE, "context deadline exceeded"),
    };
    clear(answer.headers_mut(), &OF_BROWSERS);
    match (answer.status(), ours) {
        (StatusCode::SWITCHING_PROTOCOLS, Some(ours)) => tunnels.open(ours, hyper::upgrade::on(&mut answer)),
        _ => clear(answer.headers_mut(), &OF_CONNECTIONS),
    }
    answer.map(Body::new)
}

/// Does not let another server send our clients anywhere.
pub(super) fn without_redirect(answer: Response<Body>) -> Response<Body> {
    const WHY: &str = "the backend attempted to redirect this request, which is not permitted";
    if !answer.status().is_redirection() || !answer.headers().contains_key(LOCATION) {
        return answer;
    }
    let mut refusal = Response::new(Body::from(WHY));
    *refusal.status_mut() = StatusCode::BAD_GATEWAY;
    refusal
}

/// Headers as the next server should have them.
fn prepare(headers: &mut HeaderMap, becomes: Option<HeaderValue>, call: Option<&Call>) {
    clear(headers, &OF_CONNECTIONS);
    headers.remove(AUTHORIZATION);
    if let Some(protocol) = becomes {
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(UPGRADE, protocol);
    }
    let Some(call) = call else { return };
    if let Ok(id) = HeaderValue::from_str(&call.id) {
        headers.insert(AUDIT_ID, id);
    }
    let (address, _) = call.peer.address.rsplit_once(':').unwrap_or_default();
    let before = headers.get(FORWARDED_FOR).and_then(|value| value.to_str().ok()).map(|value| format!("{value}, "));
    let all = format!("{}{}", before.unwrap_or_default(), address.trim_start_matches('[').trim_end_matches(']'));
    if let Ok(all) = HeaderValue::from_str(&all) {
        headers.insert(FORWARDED_FOR, all);
    }
}
