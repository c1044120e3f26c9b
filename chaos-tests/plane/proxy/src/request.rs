//! Verb, resource and options of an API request, from its method and URL.
//!
//! Source: apiserver `pkg/endpoints/request/requestinfo.go`.

use fairlead_plane_history::Verb;
use http::{Method, Uri};

/// Subresources whose responses are byte streams rather than objects.
const STREAMS: [&str; 5] = ["attach", "exec", "log", "portforward", "proxy"];

/// A request for a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RequestInfo {
    pub(crate) verb: Verb,
    pub(crate) group: String,
    pub(crate) resource: String,
    pub(crate) subresource: String,
    pub(crate) namespace: String,
    pub(crate) name: String,
    query: Vec<(String, String)>,
}

impl RequestInfo {
    /// `None` for discovery, health checks, byte streams and everything else that is not about objects.
    pub(crate) fn parse(method: &Method, uri: &Uri) -> Option<RequestInfo> {
        let segments: Vec<&str> = uri.path().trim_matches('/').split('/').collect();
        let (group, rest) = match segments.as_slice() {
            ["api", _, rest @ ..] => ("", rest),
            ["apis", group, _, rest @ ..] => (*group, rest),
            _ => return None,
        };
        let (watch_path, rest) = match rest {
            ["watch", rest @ ..] => (true, rest),
            _ => (false, rest),
        };
        let (namespace, rest) = match rest {
            ["namespaces", _, "status" | "finalize"] | ["namespaces", _] => ("", rest),
            ["namespaces", namespace, rest @ ..] => (*namespace, rest),
            _ => ("", rest),
        };
        let segment = |at: usize| rest.get(at).map(|segment| unescape(segment)).unwrap_or_default();
        let mut info = RequestInfo {
            verb: Verb::Get,
            group: group.to_owned(),
            resource: unescape(rest.first()?),
            subresource: segment(2),
            namespace: unescape(namespace),
            name: segment(1),
            query: form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).into_owned().collect(),
        };
        info.verb = match (method, info.name.is_empty()) {
            (&Method::GET, unnamed) if watch_path || unnamed && info.flag("watch") => Verb::Watch,
            (&Method::GET, true) => Verb::List,
            (&Method::GET, false) => Verb::Get,
            (&Method::POST, _) => Verb::Create,
            (&Method::PUT, _) => Verb::Update,
            (&Method::PATCH, _) => Verb::Patch,
            (&Method::DELETE, true) => Verb::DeleteCollection,
            (&Method::DELETE, false) => Verb::Delete,
            _ => return None,
        };
        (!STREAMS.contains(&info.subresource.as_str())).then_some(info)
    }

    /// The resource with its group, as in `replicasets.apps`.
    pub(crate) fn group_resource(&self) -> String {
        if self.group.is_empty() { self.resource.clone() } else { format!("{}.{}", self.resource, self.group) }
    }

    /// A query parameter; empty if absent.
    pub(crate) fn parameter(&self, name: &str) -> &str {
        self.query.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
    }

    pub(crate) fn flag(&self, name: &str) -> bool {
        !matches!(self.parameter(name).to_ascii_lowercase().as_str(), "" | "0" | "false")
    }

    /// The `resourceVersion` parameter, if it is a number.
    pub(crate) fn revision(&self) -> Option<u64> {
        self.parameter("resourceVersion").parse().ok()
    }

    /// Whether this is a list that a watch cache at `revision` would serve from its own state.
    pub(crate) fn accepts_cache_at(&self, revision: u64) -> bool {
        self.verb == Verb::List
            && self.parameter("continue").is_empty()
            && self.parameter("resourceVersionMatch") != "Exact"
            && self.revision().is_some_and(|wanted| wanted <= revision)
    }

    /// Whether this is a get, or a watch with initial events, that a watch cache at `revision` would serve at once.
    pub(crate) fn starts_from_cache_at(&self, revision: u64) -> bool {
        let Some(wanted) = self.revision().filter(|wanted| *wanted <= revision) else { return false };
        match self.verb {
            Verb::Get => self.subresource.is_empty(),
            Verb::Watch if self.parameter("sendInitialEvents").is_empty() => wanted == 0 && self.flag("watch"),
            Verb::Watch => self.flag("sendInitialEvents"),
            _ => false,
        }
    }

    /// The query of the same list at exactly `revision`, in one page as a cache serves it.
    pub(crate) fn query_at(&self, revision: u64) -> String {
        const REPLACED: [&str; 3] = ["resourceVersion", "resourceVersionMatch", "limit"];
        form_urlencoded::Serializer::new(String::new())
            .extend_pairs(self.query.iter().filter(|(key, _)| !REPLACED.contains(&key.as_str())))
            .append_pair("resourceVersion", &revision.to_string())
            .append_pair("resourceVersionMatch", "Exact")
            .finish()
    }
}

/// Decodes percent escapes in a path segment, where `+`, `&` and `=` are literal.
fn unescape(segment: &str) -> String {
    let as_key = segment.replace('+', "%2B").replace('&', "%26").replace('=', "%3D");
    form_urlencoded::parse(as_key.as_bytes()).next().map(|(key, _)| key.into_owned()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Option<RequestInfo> {
        let (method, uri) = line.split_once(' ').unwrap();
        RequestInfo::parse(&method.parse().unwrap(), &uri.parse().unwrap())
    }

    #[test]
    fn parse_finds_verb_resource_and_name() {
        for (line, expected) in [
            ("GET /api/v1/pods?limit=500", "List pods///"),
            ("GET /api/v1/namespaces/a/pods?watch=true", "Watch pods/a//"),
            ("GET /api/v1/watch/namespaces/a/pods/b", "Watch pods/a/b/"),
            ("GET /api/v1/pods?watch=false", "List pods///"),
            ("GET /api/v1/namespaces/a", "Get namespaces//a/"),
            ("PUT /api/v1/namespaces/a/finalize", "Update namespaces//a/finalize"),
            ("POST /api/v1/namespaces/a/pods/b/binding", "Create pods/a/b/binding"),
            ("DELETE /apis/apps/v1/namespaces/a/replicasets", "DeleteCollection replicasets.apps/a//"),
            ("PATCH /apis/x.io/v1/things/a%3Ab+c", "Patch things.x.io//a:b+c/"),
        ] {
            let info = parse(line).unwrap();
            let RequestInfo { verb, namespace, name, subresource, .. } = &info;
            assert_eq!(format!("{verb:?} {}/{namespace}/{name}/{subresource}", info.group_resource()), expected);
        }
        for line in ["GET /healthz", "GET /api/v1", "GET /apis/apps/v1/", "GET /api/v1/namespaces/a/pods/b/log"] {
            assert_eq!(parse(line), None, "{line}");
        }
    }

    #[test]
    fn only_lists_that_allow_old_data_accept_a_stale_cache() {
        let accepts = |query: &str| parse(&format!("GET /api/v1/pods?{query}")).unwrap().accepts_cache_at(10);
        assert!(accepts("resourceVersion=0&limit=500") && accepts("resourceVersion=10"));
        assert!(!accepts("") && !accepts("resourceVersion=11"));
        assert!(!accepts("resourceVersion=5&resourceVersionMatch=Exact"));
        let list = parse("GET /api/v1/pods?labelSelector=a%3Db&limit=500&resourceVersion=0").unwrap();
        assert_eq!(list.query_at(10), "labelSelector=a%3Db&resourceVersion=10&resourceVersionMatch=Exact");
    }
}
