//! What a request is about, read off its method and URL before anybody looks at its body.
//!
//! ```text
//! /api/v1/namespaces/default/pods/web/status           resource pods, name web, subresource status
//! /apis/apps/v1/deployments?watch=1                    verb watch, all namespaces
//! /healthz                                             no resource: the path is all there is
//! ```
//!
//! Put into the request's extensions as `Arc<Info>`, beside the `Arc<User>` who asks.
//! Promises: splits as upstream does, so that authorization decides about what is then served.
//! Does not: know which resources there are. Source: apiserver `pkg/endpoints/request/requestinfo.go`.

use std::sync::Arc;

use fairlead_api::gvk::Name;
use fairlead_api::selector::{Fields, Labels};
use fairlead_api::text::percent_decode;
use fairlead_api::user::User;
use http::Method;

use crate::attributes::{Attributes, ResourceTarget, Target};

/// A request, without its body.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Info {
    /// The URL's path, decoded.
    pub path: String,
    /// The URL's query, undecoded; empty for none.
    pub query: String,
    /// `get`, `list`, `watch`, `create`, `update`, `patch`, `delete`, `deletecollection`; the HTTP method in lower case when it is
    /// about no resource.
    pub verb: Name,
    /// Whether it is about a resource.
    pub is_resource: bool,
    /// The API group; empty for the legacy one.
    pub group: String,
    /// The version.
    pub version: String,
    /// The plural.
    pub resource: String,
    /// What follows the name, as in `status`.
    pub subresource: String,
    /// What follows the subresource, as for `proxy`; without a slash before it.
    pub rest: String,
    /// The namespace; for namespaces themselves their name.
    pub namespace: String,
    /// Whether the URL leads through that namespace to something in it, and not to the namespace itself.
    pub is_inside: bool,
    /// The object's name; of a list or watch, the one that its field selector asks for.
    pub name: String,
    /// Whether the URL itself has a name.
    pub is_named: bool,
}

/// A URL that says nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadUrl {
    /// It names neither a resource nor anything else.
    #[error("unable to determine kind and namespace from url, {0}")]
    Vague(String),
    /// It has a `%` that no byte follows.
    #[error("invalid URL escape in {0}")]
    Escape(String),
}

/// A path without its escapes, as in `system%3Anode`; `None` for a `%` that no byte follows. What is no UTF-8 becomes a letter that no
/// name has.
fn unescaped(path: &str) -> Option<String> {
    Some(String::from_utf8_lossy(&percent_decode(path)?).into_owned())
}

/// The first value of a query parameter, decoded.
pub fn parameter(query: &str, name: &str) -> Option<String> {
    parameters(query).find(|(key, _)| key == name).map(|(_, value)| value)
}

/// All parameters of a query, decoded, in order.
pub fn parameters(query: &str) -> impl Iterator<Item = (String, String)> {
    form_urlencoded::parse(query.as_bytes()).into_owned()
}

/// Whether a truth-valued parameter is set, as upstream reads them: anything but `false` and `0`.
pub fn is_set(query: &str, name: &str) -> bool {
    parameter(query, name).is_some_and(|value| !matches!(value.to_lowercase().as_str(), "false" | "0"))
}

impl Info {
    /// Of a method and a URL, undecoded.
    ///
    /// # Errors
    /// [`BadUrl`] for `/api/v1/watch` and the like.
    pub fn read(method: &Method, path: &str, query: &str) -> Result<Info, BadUrl> {
        // Before it is split: an escaped slash is one, here as for whoever the request is led on to.
        let path = &unescaped(path).ok_or_else(|| BadUrl::Escape(path.to_owned()))?;
        let verb = method.as_str().to_lowercase().into();
        let mut info = Info { path: path.clone(), query: query.to_owned(), verb, ..Info::default() };
        let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
        let parts = match parts.as_slice() {
            ["api", version, parts @ ..] if !parts.is_empty() => {
                info.version = (*version).to_owned();
                parts
            }
            ["apis", group, version, parts @ ..] if !parts.is_empty() => {
                info.group = (*group).to_owned();
                info.version = (*version).to_owned();
                parts
            }
            _ => return Ok(info),
        };
        info.is_resource = true;
        info.verb = verb_of(method).into();
        let parts = match parts {
            [special @ ("watch" | "proxy"), rest @ ..] => {
                if rest.is_empty() {
                    return Err(BadUrl::Vague(path.clone()));
                }
                info.verb = (*special).to_owned().into();
                rest
            }
            parts => parts,
        };
        info.split(parts);
        info.refine();
        Ok(info)
    }

    fn split(&mut self, parts: &[&str]) {
        let parts = match parts {
            ["namespaces", namespace, rest @ ..] => {
                self.namespace = (*namespace).to_owned();
                self.is_inside = !matches!(rest, [] | ["status" | "finalize", ..]);
                if self.is_inside { rest } else { parts }
            }
            parts => parts,
        };
        let word = |at: usize| parts.get(at).copied().unwrap_or_default().to_owned();
        (self.resource, self.name, self.is_named) = (word(0), word(1), parts.len() > 1);
        if self.verb != "proxy" {
            self.subresource = word(2);
            self.rest = parts.get(3..).unwrap_or_default().join("/");
        }
    }

    /// What has no name is about many.
    fn refine(&mut self) {
        match (self.name.is_empty(), self.verb.as_ref()) {
            (true, "get") => {
                self.verb = if is_set(&self.query, "watch") { "watch" } else { "list" }.into();
                let name = self.fields().and_then(|fields| fields.exact("metadata.name").map(str::to_owned));
                self.name =
                    name.filter(|name| !name.contains(['/', '%']) && name != "." && name != "..").unwrap_or_default();
            }
            (true, "delete") => self.verb = "deletecollection".into(),
            _ => {}
        }
    }

    fn fields(&self) -> Option<Fields> {
        Fields::parse(&parameter(&self.query, "fieldSelector")?).ok()
    }

    fn labels(&self) -> Option<Labels> {
        Labels::parse(&parameter(&self.query, "labelSelector")?).ok()
    }

    /// What authorization has to decide.
    pub fn attributes(&self, user: Arc<User>) -> Attributes {
        if !self.is_resource {
            return Attributes { user, verb: self.verb.clone(), target: Target::Path(self.path.clone()) };
        }
        let selects = matches!(self.verb.as_ref(), "list" | "watch" | "deletecollection");
        // The retained logs of `*` are those of every pod, which a role that lists names does not grant.
        let is_every_pod = self.subresource == "log" && self.name == "*";
        let target = ResourceTarget {
            group: self.group.clone().into(),
            version: self.version.clone().into(),
            resource: self.resource.clone().into(),
            subresource: self.subresource.clone().into(),
            namespace: self.namespace.clone(),
            name: if is_every_pod { String::new() } else { self.name.clone() },
            fields: if selects { self.fields() } else { None },
            labels: if selects { self.labels() } else { None },
        };
        Attributes { user, verb: self.verb.clone(), target: Target::Resource(target) }
    }
}

fn verb_of(method: &Method) -> &'static str {
    match *method {
        Method::POST => "create",
        Method::GET | Method::HEAD => "get",
        Method::PUT => "update",
        Method::PATCH => "patch",
        Method::DELETE => "delete",
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_split_as_upstream_splits_them() {
        // Method, URL; verb, group, version, namespace, resource, name, subresource.
        for (method, url, expected) in [
            (Method::GET, "/api/v1/namespaces", ["list", "", "v1", "", "namespaces", "", ""]),
            (Method::GET, "/api/v1/namespaces/a", ["get", "", "v1", "a", "namespaces", "a", ""]),
            (Method::PUT, "/api/v1/namespaces/a/finalize", ["update", "", "v1", "a", "namespaces", "a", "finalize"]),
            (Method::GET, "/api/v1/namespaces/a/pods", ["list", "", "v1", "a", "pods", "", ""]),
            (Method::GET, "/api/v1/pods?watch=1", ["watch", "", "v1", "", "pods", "", ""]),
            (Method::GET, "/api/v1/pods?watch=false", ["list", "", "v1", "", "pods", "", ""]),
            (Method::GET, "/api/v1/pods?fieldSelector=metadata.name%3Dx", ["list", "", "v1", "", "pods", "x", ""]),
            (Method::POST, "/api/v1/namespaces/a/pods/b/binding", ["create", "", "v1", "a", "pods", "b", "binding"]),
            (
                Method::DELETE,
                "/apis/apps/v1/namespaces/a/deployments",
                ["deletecollection", "apps", "v1", "a", "deployments", "", ""],
            ),
            (
                Method::PATCH,
                "/apis/apps/v1/namespaces/a/deployments/b/scale",
                ["patch", "apps", "v1", "a", "deployments", "b", "scale"],
            ),
            (Method::GET, "/api/v1/watch/namespaces/a/pods", ["watch", "", "v1", "a", "pods", "", ""]),
            (Method::GET, "/apis/apps/v1", ["get", "", "", "", "", "", ""]),
            (Method::POST, "/healthz", ["post", "", "", "", "", "", ""]),
        ] {
            let (path, query) = url.split_once('?').unwrap_or((url, ""));
            let info = Info::read(&method, path, query).unwrap();
            let Info { verb, group, version, namespace, resource, name, subresource, .. } = &info;
            let found: [&str; 7] = [verb, group, version, namespace, resource, name, subresource];
            assert_eq!(found, expected, "{method} {url}");
            assert_eq!(info.is_resource, !info.resource.is_empty(), "{url}");
        }
        assert!(Info::read(&Method::GET, "/api/v1/watch", "").is_err());
    }

    #[test]
    fn escapes_are_read_before_a_path_is_split() {
        for (url, expected) in [
            ("/apis/rbac.authorization.k8s.io/v1/clusterroles/system%3anode", ["", "clusterroles", "system:node"]),
            ("/api/v1/namespaces/a%2Fsecrets%2Fb", ["a", "secrets", "b"]),
            ("/api/v1/namespaces/a/secrets/%C3%A9%FF", ["a", "secrets", "é\u{fffd}"]),
            ("/api/v1/namespaces/a/secrets/b%2570", ["a", "secrets", "b%70"]),
        ] {
            let info = Info::read(&Method::GET, url, "").unwrap();
            assert_eq!([&info.namespace, &info.resource, &info.name], expected, "{url}");
        }
        for url in ["/api/v1/pods/%", "/api/v1/pods/%7", "/api/v1/pods/%+7", "/api/v1/pods/%zz", "/%é"] {
            assert_eq!(Info::read(&Method::GET, url, ""), Err(BadUrl::Escape(url.to_owned())));
        }
    }

    #[test]
    fn the_logs_of_every_pod_are_authorized_without_a_name() {
        for (path, name) in [("*/log", ""), ("%2A/log", ""), ("web/log", "web"), ("*", "*")] {
            let info = Info::read(&Method::GET, &format!("/api/v1/namespaces/a/pods/{path}"), "retained=true").unwrap();
            let Target::Resource(target) = info.attributes(Arc::default()).target else { panic!("{path}") };
            assert_eq!(target.name, name, "{path}");
        }
    }

    #[test]
    fn proxies_keep_the_rest_of_the_path() {
        let info = Info::read(&Method::GET, "/api/v1/namespaces/a/services/b:http/proxy/x/y", "").unwrap();
        assert_eq!((info.subresource.as_str(), info.rest.as_str(), info.verb.as_ref()), ("proxy", "x/y", "get"));
    }
}
