//! The apiserver's door: requests in, answers out, whatever carries them.
//!
//! [`Api`] expects to know what a request is about and who asks: `Arc<request::Info>` and `Arc<User>` in its extensions, and
//! beside them the `Arc<Call>` through which it warns the client and annotates the audit log.
//! Does not: listen, authenticate, authorize, or limit anybody.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use axum::body::Body;
use fairlead_api::gvk::{GroupResource, GroupVersion};
use fairlead_api::schema::Definition;
use fairlead_api::status::Status;
use fairlead_api::user::User;
use http::header::{CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, Request, Response, StatusCode};

use crate::answer::Answer;
use crate::call::Call;
use crate::discovery::{self, Discovery};
use crate::endpoints::parameters::Parameters;
use crate::endpoints::{self, Ask, respond};
use crate::handler::Handler;
use crate::health::Check;
use crate::metrics;
use crate::openapi::OpenApi;
use crate::registry::Stores;
use crate::registry::budget::Budget;
use crate::registry::terms::Gate;
use crate::request::Info;

pub use crate::endpoints::parts::connect::Connect;

/// Who answers what is not stored, by resource and subresource (empty for the resource itself).
pub type Answers = HashMap<(GroupResource, String), Arc<dyn Answer>>;

/// What an [`Api`] is made from.
#[derive(Debug)]
pub struct Parts {
    /// Where objects are; also the `objects::Objects` that admission and authorization are made with.
    pub stores: Arc<Stores>,
    /// Who has a say in writes.
    pub gate: Arc<Gate>,
    /// Who answers what is not stored.
    pub answers: Answers,
    /// Who leads requests on to nodes, pods and services; without it there is no way there.
    pub connect: Option<Arc<dyn Connect>>,
    /// Of whom `componentstatuses` tells.
    pub components: Vec<Arc<dyn Check>>,
    /// What discovery says of the server itself.
    pub discovery: discovery::Config,
    /// How long a watch lives whose client does not say it: between this and twice this. Upstream's `--min-request-timeout`.
    pub watch_life_min: Duration,
    /// Where events of watches and the use of what is going away are counted.
    pub metrics: metrics::Requests,
}

/// Everything under `/api`, `/apis` and `/openapi`, and `/version`. Clones share it.
#[derive(Clone, Debug)]
pub struct Api {
    parts: Arc<Parts>,
    discovery: Arc<Discovery>,
    openapi: Arc<OpenApi>,
    budget: Budget,
}

impl Api {
    /// Starts with nothing read: caches begin at first use.
    pub fn new(parts: Parts) -> Api {
        let discovery = Discovery::new(parts.discovery.clone(), parts.stores.resources().clone());
        let openapi = OpenApi::new(Arc::clone(&parts.stores), parts.discovery.others.clone());
        Api {
            parts: Arc::new(parts),
            discovery: Arc::new(discovery),
            openapi: Arc::new(openapi),
            budget: Budget::default(),
        }
    }

    async fn answer(&self, ask: &Ask, body: Body) -> Result<Response<Body>, Status> {
        if ask.info.is_resource {
            let answer = endpoints::serve(ask, body).await;
            let is_lost = answer.as_ref().is_err_and(|status| status.code == 404) && self.is_nowhere(&ask.info);
            return if is_lost { Ok(nothing_there()) } else { answer };
        }
        let (path, headers, parameters) = (&ask.info.path, &ask.headers, &ask.parameters);
        let answer = match self.openapi.answer(path, headers, parameters).await {
            None => self.discovery.answer(path, headers, parameters),
            answer => answer,
        };
        match answer {
            Some(_) if ask.info.verb != "get" => Err(endpoints::not_allowed()),
            Some(answer) => answer,
            None => Ok(nothing_there()),
        }
    }

    /// Whether a resource is neither defined nor of a group that every server has: its path is like any other that nobody serves.
    fn is_nowhere(&self, info: &Info) -> bool {
        let tables = self.parts.stores.resources().tables();
        let version = GroupVersion { group: info.group.clone().into(), version: info.version.clone().into() };
        let is_builtin =
            |each: &Arc<Definition>| each.ty.is_some() && each.resource.group_version.group == version.group;
        tables.resource(&version, &info.resource).is_none() && !tables.iter().any(is_builtin)
    }
}

/// Go's answer for a path that nobody serves.
fn nothing_there() -> Response<Body> {
    let mut response = Response::new(Body::from("404 page not found\n"));
    *response.status_mut() = StatusCode::NOT_FOUND;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// What the filters have put beside a request.
fn given<T: Send + Sync + 'static>(head: &http::request::Parts) -> Option<Arc<T>> {
    head.extensions.get::<Arc<T>>().cloned()
}

#[async_trait]
impl Handler for Api {
    async fn serve(&self, request: Request<Body>) -> Response<Body> {
        let (head, body) = request.into_parts();
        let parameters = Parameters::read(head.uri.query().unwrap_or_default());
        let (Some(info), Some(user)) = (given::<Info>(&head), given::<User>(&head)) else {
            let status = Status::internal("the request has no authenticated user or no RequestInfo");
            return respond::status(&head.headers, &parameters, &status);
        };
        let call = given::<Call>(&head).unwrap_or_else(|| Arc::new(Call::new(String::new(), Arc::default())));
        let upgrade = head.extensions.get::<hyper::upgrade::OnUpgrade>().cloned();
        let permit = crate::filters::permit::Permit::of(&head.extensions);
        let (api, method, uri, headers) = (Arc::clone(&self.parts), head.method, head.uri, head.headers);
        let (custom_store, share) = (std::sync::OnceLock::new(), Arc::new(self.budget.share()));
        let ask = Ask { api, info, user, call, method, uri, headers, parameters, upgrade, permit, custom_store, share };
        let answer = self.answer(&ask, body).await;
        answer.unwrap_or_else(|status| respond::status(&ask.headers, &ask.parameters, &status))
    }
}
