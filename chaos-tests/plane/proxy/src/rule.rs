//! Fault rules as data: which requests or watch events are selected, and what happens to them.

use std::collections::BTreeMap;
use std::time::Duration;

use fairlead_api::gvk::GroupResource;
use fairlead_api::status::Status;
use fairlead_plane_history::Verb;
use serde::{Deserialize, Serialize};

use crate::request::RequestInfo;

/// The type of a watch event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EventType {
    /// `ADDED`.
    Added,
    /// `MODIFIED`.
    Modified,
    /// `DELETED`.
    Deleted,
    /// `BOOKMARK`.
    Bookmark,
    /// `ERROR`.
    Error,
}

/// An error that the proxy returns in the apiserver's place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Failure {
    /// 410 with reason `Expired`.
    Gone,
    /// 504 with cause `ResourceVersionTooLarge`.
    TooLargeResourceVersion,
    /// 409 with reason `Conflict`.
    Conflict,
    /// 429 with a `Retry-After` header.
    TooManyRequests {
        /// The value of the header.
        retry_after_seconds: u32,
    },
    /// 500.
    Internal,
    /// 503.
    Unavailable,
}

impl Failure {
    pub(crate) fn status(self, request: &RequestInfo) -> Status {
        match self {
            Failure::Gone => Status::expired("too old resource version (injected)"),
            Failure::TooLargeResourceVersion => {
                let wanted = request.revision().unwrap_or(1);
                Status::too_large_resource_version(wanted, wanted.saturating_sub(1), 1)
            }
            Failure::Conflict => {
                let resource =
                    GroupResource { group: request.group.clone().into(), resource: request.resource.clone().into() };
                Status::stale(&resource, &request.name)
            }
            Failure::TooManyRequests { retry_after_seconds } => {
                Status::too_many_requests("Too many requests, please try again later.", retry_after_seconds)
            }
            Failure::Internal => Status::internal("injected failure"),
            Failure::Unavailable => Status::service_unavailable("injected failure"),
        }
    }
}

/// What a rule does. Whatever it holds back is delivered when the rule is released.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// Responds with an error; the request is not forwarded.
    Fail(Failure),
    /// Neither forwards nor responds. On release the response is a 504.
    Hang,
    /// Forwards the request after a delay.
    Delay(Duration),
    /// Forwards the request on release, even if its client has died.
    Hold,
    /// Replaces a successful response by a 504.
    TimeoutAfterEffect,
    /// Closes the connection instead of passing on a successful response.
    ResetAfterEffect,
    /// Holds back a successful response.
    HangAfterEffect,
    /// Acts as an apiserver whose watch cache has stopped at a revision: lists that accept cached data get the state of that
    /// revision, and later events are withheld. Streaming lists are rejected, as without the `WatchList` feature.
    StaleCache {
        /// The last revision that the cache has seen. It must not be compacted.
        revision: u64,
    },
    /// Stops all bytes between a client and the proxy, without closing anything. Only the client selector applies.
    /// With a server selector, it stops instead what that server's connections send to any client, the proxy's own pings included.
    Partition,
    /// Drops events; the watch continues.
    DropEvents,
    /// Holds back an event, and so all that follow it on its watch.
    WithholdEvents,
    /// Delivers events late, in order.
    DelayEvents(Duration),
    /// Delivers events twice.
    DuplicateEvents,
    /// Delivers an event after the next one on its watch.
    ReorderEvents,
    /// Replaces an event's object by one that cannot be decoded.
    CorruptEvents,
    /// Replaces an event by an `ERROR` event and ends the watch.
    ErrorEvent(Failure),
    /// Drops bookmarks, except the one that ends the initial events.
    DropBookmarks,
    /// Holds back the bookmark that ends the initial events, and all that follows it.
    WithholdInitialEventsEnd,
    /// Silences a watch from an event on and keeps it open beyond its timeout. On release the stream is reset.
    HalfOpenWatch,
    /// Resets a watch instead of delivering an event.
    CloseWatch,
}

/// An action and what it applies to. An empty selector matches everything.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[must_use]
pub struct Rule {
    /// What happens to the selected requests or events.
    pub action: Action,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    client: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    server: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    verbs: Vec<Verb>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    resources: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    except_resources: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    subresource: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    namespace: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    /// Query parameters, each with its value, or `None` for any value. An absent parameter has the empty value.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    parameters: BTreeMap<String, Option<String>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    events: Vec<EventType>,
    #[serde(default)]
    skip: u64,
    #[serde(default)]
    every: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    limit: Option<u64>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) all_cached_reads: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    unfenced: bool,
}

/// What a rule is matched against: a request, or an event of a watch request.
#[derive(Clone, Copy)]
pub(crate) struct Candidate<'a> {
    pub(crate) client: &'a str,
    pub(crate) server: &'a str,
    pub(crate) request: &'a RequestInfo,
    pub(crate) namespace: &'a str,
    pub(crate) name: &'a str,
    pub(crate) event: Option<EventType>,
}

impl<'a> Candidate<'a> {
    pub(crate) fn request(client: &'a str, server: &'a str, request: &'a RequestInfo) -> Candidate<'a> {
        Candidate { client, server, request, namespace: &request.namespace, name: &request.name, event: None }
    }
}

fn glob(pattern: Option<&str>, text: &str) -> bool {
    pattern.is_none_or(|pattern| pattern.strip_suffix('*').map_or(pattern == text, |prefix| text.starts_with(prefix)))
}

impl Rule {
    /// A rule for all requests for resources, or all events, of all clients.
    pub fn new(action: Action) -> Rule {
        Rule {
            action,
            client: None,
            server: None,
            verbs: Vec::new(),
            resources: Vec::new(),
            except_resources: Vec::new(),
            subresource: None,
            namespace: None,
            name: None,
            parameters: BTreeMap::new(),
            events: Vec::new(),
            skip: 0,
            every: 1,
            limit: None,
            all_cached_reads: false,
            unfenced: false,
        }
    }

    /// Selects a client by name, or by prefix if the pattern ends in `*`.
    pub fn client(self, pattern: impl Into<String>) -> Rule {
        Rule { client: Some(pattern.into()), ..self }
    }

    /// Selects the server that a connection has reached by name, or by prefix if the pattern ends in `*`.
    pub fn server(self, pattern: impl Into<String>) -> Rule {
        Rule { server: Some(pattern.into()), ..self }
    }

    /// Selects verbs.
    pub fn verbs(self, verbs: &[Verb]) -> Rule {
        Rule { verbs: verbs.to_vec(), ..self }
    }

    /// Selects the verbs that write.
    pub fn writes(self) -> Rule {
        self.verbs(&[Verb::Create, Verb::Update, Verb::Patch, Verb::Delete, Verb::DeleteCollection])
    }

    /// Adds a resource to the selection, by its plural with or without the group: `replicasets` or `replicasets.apps`.
    pub fn resource(mut self, resource: impl Into<String>) -> Rule {
        self.resources.push(resource.into());
        self
    }

    /// Excludes a resource.
    pub fn except_resource(mut self, resource: impl Into<String>) -> Rule {
        self.except_resources.push(resource.into());
        self
    }

    /// Selects a subresource; the empty string selects the main resource only.
    pub fn subresource(self, subresource: impl Into<String>) -> Rule {
        Rule { subresource: Some(subresource.into()), ..self }
    }

    /// Selects a namespace, or a prefix if the pattern ends in `*`.
    pub fn namespace(self, pattern: impl Into<String>) -> Rule {
        Rule { namespace: Some(pattern.into()), ..self }
    }

    /// Selects an object by name, or by prefix if the pattern ends in `*`.
    pub fn name(self, pattern: impl Into<String>) -> Rule {
        Rule { name: Some(pattern.into()), ..self }
    }

    /// Selects event types.
    pub fn events(self, events: &[EventType]) -> Rule {
        Rule { events: events.to_vec(), ..self }
    }

    /// Lets the first `count` matches pass.
    pub fn skip(self, count: u64) -> Rule {
        Rule { skip: count, ..self }
    }

    /// Applies to every `nth` match only.
    pub fn every(self, nth: u64) -> Rule {
        Rule { every: nth, ..self }
    }

    /// Applies at most `count` times.
    pub fn limit(self, count: u64) -> Rule {
        Rule { limit: Some(count), ..self }
    }

    /// Extends [`Action::StaleCache`] to the gets, watches and streaming lists that accept cached data.
    pub fn all_cached_reads(self) -> Rule {
        Rule { all_cached_reads: true, ..self }
    }

    /// Treats the requests that [`Action::Delay`] selects as upstream's apiserver would: it rejects those that require fencing,
    /// and fences no other.
    pub fn unfenced(self) -> Rule {
        Rule { unfenced: true, ..self }
    }

    /// Whether it is [`Rule::unfenced`].
    pub fn is_unfenced(&self) -> bool {
        self.unfenced
    }

    pub(crate) fn partitions_client(&self, client: &str) -> bool {
        self.action == Action::Partition && self.server.is_none() && glob(self.client.as_deref(), client)
    }

    pub(crate) fn partitions_server(&self, server: &str) -> bool {
        self.action == Action::Partition && self.server.is_some() && glob(self.server.as_deref(), server)
    }

    pub(crate) fn selects(&self, candidate: Candidate<'_>) -> bool {
        let request = candidate.request;
        let names = |resource: &String| *resource == request.resource || *resource == request.group_resource();
        glob(self.client.as_deref(), candidate.client)
            && glob(self.server.as_deref(), candidate.server)
            && (self.verbs.is_empty() || self.verbs.contains(&request.verb))
            && (self.resources.is_empty() || self.resources.iter().any(names))
            && !self.except_resources.iter().any(names)
            && self.subresource.as_ref().is_none_or(|wanted| *wanted == request.subresource)
            && glob(self.namespace.as_deref(), candidate.namespace)
            && glob(self.name.as_deref(), candidate.name)
            && self.parameters.iter().all(|(name, wanted)| match wanted {
                Some(wanted) => request.parameter(name) == wanted,
                None => !request.parameter(name).is_empty(),
            })
            && (self.events.is_empty() || candidate.event.is_some_and(|event| self.events.contains(&event)))
    }

    /// Whether the rule applies to its `nth` match, counted from 1.
    pub(crate) fn applies_to(&self, nth: u64) -> bool {
        let (counted, every) = (nth.saturating_sub(self.skip), self.every.max(1));
        counted > 0 && counted.is_multiple_of(every) && self.limit.is_none_or(|limit| counted / every <= limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skip_every_and_limit_count_matches() {
        let applied = |rule: Rule| (1..=10).filter(|nth| rule.applies_to(*nth)).collect::<Vec<u64>>();
        let rule = || Rule::new(Action::Hang);
        assert_eq!(applied(rule().every(2)), [2, 4, 6, 8, 10]);
        assert_eq!(applied(rule().skip(3).limit(1)), [4]);
        assert_eq!(applied(rule().skip(1).every(3).limit(2)), [4, 7]);
        assert_eq!(applied(rule().limit(0)), [0; 0]);
    }

    #[test]
    fn every_selector_must_match() {
        let uri = "/apis/apps/v1/namespaces/web/replicasets/front-1/status".parse().unwrap();
        let request = RequestInfo::parse(&http::Method::PUT, &uri).unwrap();
        let selects = |rule: Rule| rule.selects(Candidate::request("controllers-2", "apiserver-1", &request));
        let rule = || Rule::new(Action::Hang);
        assert!(selects(rule().client("controllers-*").writes().resource("replicasets.apps").name("front-*")));
        assert!(selects(rule().resource("pods").resource("replicasets").subresource("status").namespace("web")));
        for other in [
            rule().client("controllers"),
            rule().server("apiserver-2"),
            rule().verbs(&[Verb::Get]),
            rule().resource("pods"),
            rule().except_resource("replicasets"),
            rule().subresource(""),
            rule().namespace("default"),
            rule().name("front"),
            rule().events(&[EventType::Added]),
        ] {
            assert!(!selects(other.clone()), "{other:?}");
        }
    }
}
