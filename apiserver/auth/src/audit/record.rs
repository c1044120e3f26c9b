//! What is written down about one request, while it is under way.

use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use fairlead_api::status::Status;
use fairlead_api::time::Precision;
use fairlead_api::user::User;
use fairlead_sync::Mutex;
use http::Request;
use http::header::USER_AGENT;

use super::event::{Constraint, Event, Reference, Who, response_status};
use super::policy::{Level, Stage, Wish};
use super::{Auditor, objects, source};
use crate::call::Call;
use crate::request::Info;
use crate::world::{Real, World as _};

/// Characters of a user agent that are kept.
const USER_AGENT_MAX: usize = 1_024;

/// What becomes known later.
#[derive(Debug, Default)]
struct Later {
    impersonated: Option<(Arc<User>, String)>,
    request_object: Option<String>,
    response_object: Option<String>,
    status: Option<(Option<Arc<Status>>, u16)>,
    /// The last event is written; more would be of a request that is over.
    is_over: bool,
}

/// See above.
#[derive(Debug)]
pub struct Record {
    auditor: Arc<Auditor>,
    wish: Wish,
    call: Arc<Call>,
    uri: String,
    verb: String,
    user: Arc<User>,
    sources: Vec<String>,
    agent: String,
    reference: Option<Reference>,
    later: Mutex<Later>,
}

impl Record {
    pub(super) fn new(
        auditor: Arc<Auditor>,
        wish: Wish,
        request: &Request<Body>,
        call: Arc<Call>,
        info: &Info,
        user: Arc<User>,
    ) -> Record {
        let agent = request.headers().get(USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default();
        let agent = match agent.get(..USER_AGENT_MAX) {
            Some(start) if start.len() < agent.len() => format!("{start}...TRUNCATED"),
            _ => agent.to_owned(),
        };
        let uri = request.uri().path_and_query().map_or("", |uri| uri.as_str()).to_owned();
        let sources = source::addresses(request.headers(), &call.peer.address);
        let reference = info.is_resource.then(|| Reference {
            resource: info.resource.clone(),
            namespace: info.namespace.clone(),
            name: info.name.clone(),
            api_group: info.group.clone(),
            api_version: info.version.clone(),
            subresource: info.subresource.clone(),
            ..Reference::default()
        });
        let (verb, later) = (info.verb.to_string(), Mutex::default());
        Record { auditor, wish, call, uri, verb, user, sources, agent, reference, later }
    }

    /// Whether the request's body is wanted.
    pub fn wants_request(&self) -> bool {
        self.wish.level >= Level::Request
    }

    /// Whether the answer's body is wanted.
    pub fn wants_response(&self) -> bool {
        self.wish.level >= Level::RequestResponse
    }

    /// The request's body.
    pub fn requested(&self, body: &Bytes, content_type: &str) {
        self.later.lock().request_object = objects::to_json(body, content_type, self.wish.omits_managed_fields);
    }

    /// The answer's body.
    pub fn responded(&self, body: &[u8], content_type: &str) {
        self.later.lock().response_object = objects::to_json(body, content_type, self.wish.omits_managed_fields);
    }

    /// How the answer begins.
    pub fn answered(&self, status: Option<Arc<Status>>, code: u16) {
        self.later.lock().status = Some((status, code));
    }

    /// As whom the user acts, and by which verb it may; an empty one is the old way.
    pub fn impersonated(&self, user: Arc<User>, constraint: &str) {
        self.later.lock().impersonated = Some((user, constraint.to_owned()));
    }

    /// Writes the last event: the request is over, and so it may never have been answered.
    pub fn close(&self) {
        let mut later = self.later.lock();
        if later.status.is_none() {
            let message = "Connection closed early".to_owned();
            later.status = Some((Some(Arc::new(Status { message, ..Status::success(None) })), 200));
        }
        drop(later);
        self.write(Stage::ResponseComplete);
    }

    /// Writes the last event of a request that ran into a bug.
    pub fn panicked(&self) {
        self.answered(Some(Arc::new(Status::internal("APIServer panic'd"))), 500);
        self.write(Stage::Panic);
    }

    /// Writes the event of a stage; `false` if the request must not go on for that.
    pub fn write(&self, stage: Stage) -> bool {
        let mut later = self.later.lock();
        if self.wish.omitted.contains(&stage) || later.is_over {
            return true;
        }
        later.is_over = matches!(stage, Stage::ResponseComplete | Stage::Panic);
        let received = self.call.received.format(Precision::Micros);
        let constraint = later.impersonated.as_ref().map(|(_, constraint)| constraint.as_str());
        let event = Event {
            kind: "Event",
            api_version: "audit.k8s.io/v1",
            level: self.wish.level,
            audit_id: &self.call.id,
            stage,
            request_uri: &self.uri,
            verb: &self.verb,
            user: Who::from(&*self.user),
            impersonated_user: later.impersonated.as_ref().map(|(user, _)| Who::from(&**user)),
            authentication_metadata: constraint
                .filter(|constraint| !constraint.is_empty())
                .map(|impersonation_constraint| Constraint { impersonation_constraint }),
            source_ips: &self.sources,
            user_agent: &self.agent,
            object_ref: self.reference.as_ref(),
            response_status: later.status.as_ref().map(|(status, code)| response_status(status.as_deref(), *code)),
            request_object: later.request_object.as_deref(),
            response_object: later.response_object.as_deref(),
            stage_timestamp: match stage {
                Stage::RequestReceived => received.clone(),
                _ => Real.now().format(Precision::Micros),
            },
            request_received_timestamp: received,
            annotations: self.call.annotations().into_iter().collect(),
        };
        let is_written = self.auditor.write(&event);
        if !is_written && stage == Stage::RequestReceived {
            self.auditor.count_rejected();
        }
        is_written
    }
}
