//! A query as URL parameters, and a node's response as lines of JSON.

use std::time::Duration;

use fairlead_api::selector::Labels;
use regex::bytes::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};

/// The greatest [`Query::tail`].
pub const TAIL_MAX: usize = 100_000;
/// A node that has nothing to send sends a frame this often.
pub const HEARTBEAT: Duration = Duration::from_secs(2);
const PATTERN_BYTES_MAX: usize = 1024;
const COMPILED_PATTERN_BYTES_MAX: usize = 1 << 20;

/// Which lines to read. All conditions must hold; an empty string sets none. Times are nanoseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Query {
    /// The pods' namespace.
    pub namespace: String,
    /// The pod's name.
    pub pod: String,
    /// The workload as `Kind/name`: the pods' controller, or its Deployment or CronJob. It need not exist any more.
    pub owner: String,
    /// A label selector, for the labels that a pod had when the container started.
    pub selector: String,
    /// The container's name.
    pub container: String,
    /// A regular expression that the line must contain.
    pub grep: String,
    /// The earliest time.
    pub since: Option<i64>,
    /// The latest time.
    pub until: Option<i64>,
    /// Of the lines that exist at the start, only so many of the latest.
    pub tail: Option<usize>,
    /// Go on with new lines, also of new pods and nodes.
    pub follow: bool,
    /// When the namespace was created, in seconds since 1970. The apiserver sets it.
    pub namespace_created: Option<i64>,
    /// The store's revision of that creation. The apiserver sets it too.
    pub namespace_revision: u64,
}

impl Query {
    /// All lines of a namespace.
    pub fn new(namespace: &str) -> Query {
        Query { namespace: namespace.to_owned(), ..Query::default() }
    }

    /// Validates the query, and returns its selector and its expression.
    ///
    /// # Errors
    /// What is invalid.
    pub fn compile(&self) -> Result<(Labels, Option<Regex>), String> {
        if self.tail.is_some_and(|tail| tail > TAIL_MAX) {
            return Err(format!("the tail is limited to {TAIL_MAX} lines"));
        }
        if self.since.zip(self.until).is_some_and(|(since, until)| since > until) {
            return Err("the time range ends before it begins".to_owned());
        }
        if self.grep.len() > PATTERN_BYTES_MAX {
            return Err(format!("the regular expression is limited to {PATTERN_BYTES_MAX} bytes"));
        }
        let labels = Labels::parse(&self.selector).map_err(|error| format!("invalid label selector: {error}"))?;
        let build = || RegexBuilder::new(&self.grep).size_limit(COMPILED_PATTERN_BYTES_MAX).build();
        let pattern = (!self.grep.is_empty()).then(build).transpose();
        Ok((labels, pattern.map_err(|error| format!("invalid regular expression: {error}"))?))
    }

    pub(crate) fn path(&self) -> String {
        let escape = |part: &str| form_urlencoded::byte_serialize(part.as_bytes()).collect::<String>();
        let pod = if self.pod.is_empty() { "*" } else { &self.pod };
        format!("/api/v1/namespaces/{}/pods/{}/log", escape(&self.namespace), escape(pod))
    }

    pub(crate) fn parameters(&self, node: &str) -> String {
        let pairs = [
            ("retained", "true".to_owned()),
            ("node", node.to_owned()),
            ("owner", self.owner.clone()),
            ("labelSelector", self.selector.clone()),
            ("container", self.container.clone()),
            ("grep", self.grep.clone()),
            ("since", self.since.map(|time| time.to_string()).unwrap_or_default()),
            ("until", self.until.map(|time| time.to_string()).unwrap_or_default()),
            ("tailLines", self.tail.map(|lines| lines.to_string()).unwrap_or_default()),
            ("follow", self.follow.to_string()),
        ];
        let given = pairs.iter().filter(|(_, value)| !value.is_empty());
        form_urlencoded::Serializer::new(String::new()).extend_pairs(given).finish()
    }

    /// The query of a request. `namespace` and `pod` come from its path, where `*` is any pod.
    ///
    /// # Errors
    /// If a number is malformed.
    pub fn from_request(namespace: &str, pod: &str, parameters: &str) -> Result<Query, String> {
        let mut query = Query {
            pod: if matches!(pod, "*" | "%2A") { String::new() } else { pod.to_owned() },
            ..Query::new(namespace)
        };
        for (name, value) in form_urlencoded::parse(parameters.as_bytes()).into_owned() {
            let invalid = |error: std::num::ParseIntError| format!("invalid parameter {name}: {error}");
            match name.as_str() {
                "owner" => query.owner = value,
                "labelSelector" => query.selector = value,
                "container" => query.container = value,
                "grep" => query.grep = value,
                "since" => query.since = Some(value.parse().map_err(invalid)?),
                "until" => query.until = Some(value.parse().map_err(invalid)?),
                "tailLines" => query.tail = Some(value.parse().map_err(invalid)?),
                "follow" => query.follow = value == "true",
                // A client that repeats the parameter cannot lower it.
                "namespaceCreated" => {
                    query.namespace_created = query.namespace_created.max(Some(value.parse().map_err(invalid)?));
                }
                "namespaceRevision" => {
                    query.namespace_revision = query.namespace_revision.max(value.parse().map_err(invalid)?);
                }
                _ => {}
            }
        }
        Ok(query)
    }
}

/// One line of a container. Its strings may hold control characters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Line {
    /// Nanoseconds since 1970, by the node's clock.
    pub time: i64,
    /// The node that returned it.
    #[serde(skip)]
    pub node: String,
    /// The pod's name.
    pub pod: String,
    /// The pod's UID.
    pub pod_uid: String,
    /// The container's name.
    pub container: String,
    /// The container's restart count.
    pub attempt: u32,
    /// Identifies this run of the container.
    pub stream_id: String,
    /// The line's position in that run, from zero.
    pub number: u64,
    /// Whether it was written to standard error.
    pub is_stderr: bool,
    /// Whether its end was cut off.
    pub is_truncated: bool,
    /// The line without its line feed. Invalid UTF-8 is replaced by U+FFFD.
    pub text: String,
}

impl Line {
    /// The time in RFC 3339, with nanoseconds.
    pub fn timestamp(&self) -> String {
        format!("{:.9}", jiff::Timestamp::from_nanosecond(self.time.into()).unwrap_or_default())
    }
}

/// One line of a node's response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Frame {
    /// A matching line.
    Line(Line),
    /// Lines that may have matched cannot be read.
    Warning(String),
    /// The node is still searching.
    Searching,
    /// All lines before this time have been sent. A response without this frame is incomplete.
    CaughtUp(i64),
    /// The last frame of a response that follows. The client resumes with a new request, which is authorized again.
    Expired,
}
