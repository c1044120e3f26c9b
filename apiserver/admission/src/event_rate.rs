//! EventRateLimit: not more events than the cluster can take, from all, each namespace, each user, or about each object.
//!
//! Promises: as many counters as the settings say; the ones that were not used for longest make room.
//! Source: k8s.io/kubernetes `plugin/pkg/admission/eventratelimit`.

use std::time::Duration;

use async_trait::async_trait;
use fairlead_api::field::{Error, Path, join};
use fairlead_api::object::Value;
use fairlead_api::status::{Reason, Status};
use fairlead_client::rate::Bucket;
use fairlead_client::recent::Recent;
use fairlead_sync::Mutex;
use serde::Deserialize;

use super::parts::{map, text};
use super::{Operation, Plugin, Review};

/// The settings' versions and kinds.
pub(super) const KINDS: [(&str, &str); 1] = [("eventratelimit.admission.k8s.io/v1alpha1", "Configuration")];
/// Counters, if the settings do not say.
const COUNTERS: usize = 4_096;
const TYPES: [&str; 4] = ["Namespace", "Server", "SourceAndObject", "User"];

/// What the settings say.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Settings {
    limits: Vec<LimitSettings>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct LimitSettings {
    r#type: String,
    qps: i32,
    burst: i32,
    cache_size: i32,
}

/// One limit.
#[derive(Debug)]
struct Limit {
    kind: String,
    /// Between two events.
    interval: Duration,
    burst: u32,
    counters: Mutex<Recent<String, Bucket>>,
}

/// Refuses events beyond their limits.
#[derive(Debug)]
pub(super) struct EventRateLimit(Vec<Limit>);

impl EventRateLimit {
    /// As settings say; without any there is nothing to limit, which is refused.
    ///
    /// # Errors
    /// What is wrong with them.
    pub(super) fn new(settings: Settings) -> Result<EventRateLimit, String> {
        let (path, mut errors) = (Path::new("limits"), Vec::new());
        if settings.limits.is_empty() {
            errors.push(Error::invalid(&path, Value::List(Vec::new()), "must not be empty"));
        }
        for (at, limit) in settings.limits.iter().enumerate() {
            let path = path.index(at);
            if !TYPES.contains(&limit.r#type.as_str()) {
                errors.push(Error::not_supported(&path.child("type"), limit.r#type.as_str(), &TYPES));
            }
            for (name, number) in [("burst", limit.burst), ("qps", limit.qps)] {
                if number <= 0 {
                    errors.push(Error::invalid(&path.child(name), i64::from(number), "must be positive"));
                }
            }
            if limit.r#type != "Server" && limit.cache_size < 0 {
                let size = i64::from(limit.cache_size);
                errors.push(Error::invalid(&path.child("cacheSize"), size, "must not be negative"));
            }
        }
        if !errors.is_empty() {
            return Err(join(errors.iter().map(ToString::to_string)));
        }
        let limit = |limit: LimitSettings| {
            let counters_max = usize::try_from(limit.cache_size).ok().filter(|size| *size > 0).unwrap_or(COUNTERS);
            Limit {
                kind: limit.r#type,
                interval: Duration::from_secs(1) / limit.qps.unsigned_abs(),
                burst: limit.burst.unsigned_abs(),
                counters: Mutex::new(Recent::new(counters_max)),
            }
        };
        Ok(EventRateLimit(settings.limits.into_iter().map(limit).collect()))
    }
}

impl Limit {
    fn key(&self, review: &Review) -> String {
        match self.kind.as_str() {
            "Namespace" => review.namespace.clone(),
            "User" => review.user.name.clone(),
            "SourceAndObject" => {
                let Some(event) = &review.object else { return String::new() };
                let (source, about) = (map(&event.fields, "source"), map(&event.fields, "involvedObject"));
                let source = ["component", "host"].map(|field| text(source, field)).concat();
                source + &["kind", "namespace", "name", "uid", "apiVersion"].map(|field| text(about, field)).concat()
            }
            _ => String::new(),
        }
    }

    /// Why an event is too much, if it is.
    fn judge(&self, review: &Review) -> Option<String> {
        let key = self.key(review);
        let mut counters = self.counters.lock();
        let is_taken = counters.entry(key.clone(), || Bucket::every(self.interval, self.burst)).try_take();
        (!is_taken).then(|| format!("Too many requests: limit reached on type {} for key {key}", self.kind))
    }
}

#[async_trait]
impl Plugin for EventRateLimit {
    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        let is_written = matches!(review.operation, Operation::Create | Operation::Update);
        let is_event = review.kind.kind == "Event" && review.kind.group.is_empty();
        if !is_written || !is_event || review.dry_run {
            return Ok(());
        }
        let refused: Vec<String> = self.0.iter().filter_map(|limit| limit.judge(review)).collect();
        match refused.is_empty() {
            true => Ok(()),
            false => {
                Err(Status::failure(Reason::TooManyRequests, format!("Too many requests: {}", join(refused)), None))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{review, said};
    use super::*;

    fn limits(text: &str) -> Result<EventRateLimit, String> {
        EventRateLimit::new(serde_json::from_str(text).unwrap())
    }

    fn event(namespace: &str, about: &str) -> Review {
        let event = format!(
            "{{apiVersion: v1, kind: Event, metadata: {{name: e, namespace: {namespace}}}, involvedObject: {{kind: Pod, name: {about}}}, \
             source: {{component: kubelet}}}}"
        );
        review(&event, None)
    }

    #[tokio::test(start_paused = true)]
    async fn events_beyond_the_limit_are_refused_until_time_has_passed() {
        let plugin = limits(r#"{"limits":[{"type":"Namespace","qps":2,"burst":2}]}"#).unwrap();
        const REFUSED: &str = "Too many requests: Too many requests: limit reached on type Namespace for key a";
        for expected in ["", "", REFUSED] {
            assert_eq!(said(&plugin, &mut event("a", "p")).await, expected);
        }
        assert_eq!(said(&plugin, &mut event("b", "p")).await, "");
        tokio::time::advance(Duration::from_millis(500)).await;
        assert_eq!(said(&plugin, &mut event("a", "p")).await, "");
        assert_eq!(said(&plugin, &mut event("a", "p")).await, REFUSED);
        let mut dry = event("a", "p");
        dry.dry_run = true;
        assert_eq!(said(&plugin, &mut dry).await, "");
    }

    #[tokio::test(start_paused = true)]
    async fn what_was_not_seen_for_longest_is_forgotten() {
        let plugin = limits(r#"{"limits":[{"type":"SourceAndObject","qps":1,"burst":1,"cacheSize":2}]}"#).unwrap();
        let mut refused = Vec::new();
        for about in ["a", "b", "a", "c", "b", "b"] {
            refused.push(!said(&plugin, &mut event("x", about)).await.is_empty());
        }
        assert_eq!(refused, [false, false, true, false, false, true]);
    }

    #[test]
    fn settings_have_to_make_sense() {
        for (text, expected) in [
            ("{}", "limits: Invalid value: []: must not be empty"),
            (
                r#"{"limits":[{"type":"Pod","qps":1,"burst":0}]}"#,
                r#"[limits[0].type: Unsupported value: "Pod": supported values: "Namespace", "Server", "SourceAndObject", "User", limits[0].burst: Invalid value: 0: must be positive]"#,
            ),
        ] {
            assert_eq!(limits(text).unwrap_err(), expected);
        }
    }
}
