//! Finds out who asks, and takes the credentials out of the request.
//!
//! Source: apiserver `pkg/endpoints/filters/{authentication,authn_audit,metrics}.go`.

use std::sync::Arc;

use async_trait::async_trait;
use axum::body::Body;
use fairlead_api::status::Status;
use fairlead_api::user::{ANONYMOUS, UNAUTHENTICATED, User};
use fairlead_apiserver_base::phases::Phase;
use http::header::{AUTHORIZATION, CONNECTION, SEC_WEBSOCKET_PROTOCOL};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, Version};
use tokio::time::Instant;

use super::permit::{Credential, stays_open};
use super::{Filter, Next, answer, call, info};
use crate::audit::Auditor;
use crate::authn::Authenticator;
use crate::call::Call;
use crate::metrics::Metrics;
use crate::request::Info;

/// See above.
#[derive(Debug)]
pub(super) struct Authenticate {
    pub(super) authenticator: Arc<dyn Authenticator>,
    pub(super) audiences: Vec<String>,
    pub(super) auditor: Option<Arc<Auditor>>,
    pub(super) metrics: Metrics,
}

#[async_trait]
impl Filter for Authenticate {
    async fn pass(&self, request: Request<Body>, next: Next<'_>) -> Response<Body> {
        let (head, body) = request.into_parts();
        let (user, mut head) = self.user(head).await;
        let user = match user {
            Ok(user) => user,
            Err(status) => return self.refuse(Request::from_parts(head, body), &status),
        };
        let is_machine = ["system:bootstrap:", "system:node:"].iter().any(|prefix| user.name.starts_with(prefix));
        if user.service_account().is_some() || is_machine {
            self.keep_credential(&mut head);
        }
        conceal(&mut head.headers);
        // A client that has proved nothing keeps no HTTP/2 connection: it could make and cancel requests at will.
        let must_leave = head.version == Version::HTTP_2 && (user.name == ANONYMOUS || user.is_in(UNAUTHENTICATED));
        let user = Arc::new(user);
        crate::timeline::with(|timeline| timeline.authenticated = Some(Arc::clone(&user)));
        head.extensions.insert(user);
        let mut response = next.serve(Request::from_parts(head, body)).await;
        if must_leave {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

impl Authenticate {
    async fn user(&self, head: http::request::Parts) -> (Result<User, Box<Status>>, http::request::Parts) {
        let call = head.extensions.get::<Arc<Call>>().expect("the first filter puts it there");
        let peer = Arc::clone(&call.peer);
        let begun = Instant::now();
        let timer = Phase::Authentication.begin();
        let found = self.authenticator.authenticate(&head, &peer).await;
        drop(timer);
        let took = crate::timeline::step("authentication", begun);
        let is_undecided = found.as_ref().is_err_and(|refused| refused.is_undecided);
        let (result, user) = match found {
            Ok(None) => ("failure", None),
            Ok(Some(found)) if !self.accepts(&found.audiences) => {
                let (found, accepted) = (found.audiences, &self.audiences);
                tracing::warn!(?found, ?accepted, "unable to match the audience");
                ("error", None)
            }
            Ok(Some(found)) => {
                self.metrics.access.users.with_label_values(&[kind_of_name(&found.user.name)]).inc();
                ("success", Some(found.user))
            }
            Err(refused) => {
                tracing::warn!(error = %refused, "unable to authenticate the request");
                ("error", None)
            }
        };
        let (access, seconds) = (&self.metrics.access, took.as_secs_f64());
        access.authentications.of(result).inc();
        access.authentication_seconds.of(result).observe(seconds);
        self.metrics.requests.filter_seconds.of("authentication").observe(seconds);
        let status = || match is_undecided {
            true => Status::too_many_requests("the credential cannot be checked now, please try again later", 1),
            false => Status::unauthorized(),
        };
        (user.ok_or_else(|| Box::new(status())), head)
    }

    /// Lets a request that stays open be authenticated again.
    fn keep_credential(&self, head: &mut http::request::Parts) {
        let is_open = head.extensions.get::<Arc<Info>>().is_some_and(|info| stays_open(info, &head.headers));
        let Some(call) = head.extensions.get::<Arc<Call>>().filter(|_| is_open) else { return };
        let (authenticator, peer, mut kept) = (Arc::clone(&self.authenticator), Arc::clone(&call.peer), head.clone());
        kept.extensions = http::Extensions::new();
        head.extensions.insert(Credential { authenticator, head: Arc::new(kept), peer });
    }

    fn accepts(&self, audiences: &[String]) -> bool {
        self.audiences.is_empty() || audiences.is_empty() || audiences.iter().any(|each| self.audiences.contains(each))
    }

    fn refuse(&self, request: Request<Body>, status: &Status) -> Response<Body> {
        if let Some(auditor) = &self.auditor {
            auditor.refused(&request, &call(&request), &info(&request), status);
        }
        let mut response = answer::refuse(&request, status);
        if request.version() == Version::HTTP_2 && status.code == 401 {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

/// Nothing behind here is to see credentials: the token, a front proxy's word, a browser's token among the subprotocols.
fn conceal(headers: &mut HeaderMap) {
    const TOKEN: &str = "base64url.bearer.authorization.k8s.io.";
    let is_credential = |name: &&HeaderName| name.as_str().starts_with("x-remote-") || *name == AUTHORIZATION;
    let names: Vec<HeaderName> = headers.keys().filter(is_credential).cloned().collect();
    names.iter().for_each(|name| drop(headers.remove(name)));
    let said = headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|value| value.to_str().ok());
    let protocols: Vec<String> = said.flat_map(|value| value.split(',')).map(|each| each.trim().to_owned()).collect();
    if protocols.iter().any(|each| each.starts_with(TOKEN)) {
        headers.remove(SEC_WEBSOCKET_PROTOCOL);
        for protocol in protocols.iter().filter(|each| !each.starts_with(TOKEN)) {
            headers.extend(HeaderValue::from_str(protocol).ok().map(|value| (SEC_WEBSOCKET_PROTOCOL, value)));
        }
    }
}

/// Few enough kinds for a metric, and no names of people.
fn kind_of_name(name: &str) -> &str {
    match name {
        "admin" | "client" | "kube_proxy" | "kubelet" | "system:serviceaccount:kube-system:default" => name,
        name if name.contains('@') => "email_id",
        _ => "other",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_go_and_all_else_stays() {
        let all = [
            ("authorization", "Bearer x"),
            ("x-remote-extra-a", "b"),
            ("sec-websocket-protocol", "base64url.bearer.authorization.k8s.io.eA, v5.channel.k8s.io"),
            ("accept", "*/*"),
        ];
        let mut headers: HeaderMap =
            all.iter().map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value))).collect();
        conceal(&mut headers);
        assert_eq!(
            (headers.len(), &headers[SEC_WEBSOCKET_PROTOCOL]),
            (2, &HeaderValue::from_static("v5.channel.k8s.io"))
        );
    }
}
