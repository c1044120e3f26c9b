//! What a request is counted under.
//!
//! Source: apiserver `pkg/endpoints/metrics/metrics.go` (`CleanVerb`, `CleanScope`, `cleanDryRun`).

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use http::Method;

use crate::request::{Info, is_set, parameters};

/// The labels of a request, in the order verb, dry run, group, version, resource, subresource, scope. They are read off the
/// request itself, so that nothing is copied to count it.
#[derive(Clone, Debug)]
pub(crate) struct Labels {
    /// `GET`, `LIST`, `WATCH`, `APPLY`, `CONNECT`, …
    pub verb: &'static str,
    /// `All`, `invalid`, or nothing.
    pub dry_run: &'static str,
    /// `resource`, `namespace`, `cluster`, or nothing.
    pub scope: &'static str,
    /// Of what is no resource, the path, if it is one of ours.
    path: &'static str,
    /// What the rest is read off; `None` for nothing.
    of: Option<Arc<Info>>,
}

/// Which part of the house answers; upstream's word for itself.
pub(super) const COMPONENT: &str = "apiserver";

const CONNECTIONS: [&str; 5] = ["log", "exec", "portforward", "attach", "proxy"];

/// Paths that are no resource's and yet counted by name.
const PATHS: [&str; 10] = [
    "/healthz",
    "/livez",
    "/readyz",
    "/metrics",
    "/metrics/slis",
    "/version",
    "/api",
    "/apis",
    "/openapi/v2",
    "/openapi/v3",
];

impl Labels {
    /// Of a request; `content_type` is the request's own.
    pub(crate) fn of(method: &Method, info: &Arc<Info>, content_type: &str) -> Labels {
        let path = PATHS.into_iter().find(|path| !info.is_resource && *path == info.path);
        Labels {
            verb: verb(method, info, content_type),
            dry_run: dry_run(&info.query),
            scope: scope(info),
            path: path.unwrap_or_default(),
            of: info.is_resource.then(|| Arc::clone(info)),
        }
    }

    /// Keeps no word of the client's.
    pub(crate) fn forget(&mut self) {
        (self.path, self.of) = ("", None);
    }

    /// The same for longer than the request: without what else it says.
    pub(super) fn kept(&self) -> Labels {
        let of = self.of.as_ref().map(|info| {
            let Info { group, version, resource, subresource, .. } = &**info;
            let (group, version) = (group.clone(), version.clone());
            let (resource, subresource) = (resource.clone(), subresource.clone());
            Arc::new(Info { group, version, resource, subresource, ..Info::default() })
        });
        Labels { of, ..self.clone() }
    }

    /// Group, version, resource and subresource.
    pub(crate) fn resource(&self) -> [&str; 4] {
        match &self.of {
            Some(info) => [&info.group, &info.version, &info.resource, &info.subresource],
            None => ["", "", "", self.path],
        }
    }

    /// Without dry run, with the component: what most families take.
    pub(crate) fn about(&self) -> [&str; 7] {
        let [group, version, resource, subresource] = self.resource();
        [self.verb, group, version, resource, subresource, self.scope, COMPONENT]
    }

    /// Without dry run, with a status behind.
    pub(crate) fn ended<'l>(&'l self, code: &'l str) -> [&'l str; 8] {
        let [verb, group, version, resource, subresource, scope, component] = self.about();
        [verb, group, version, resource, subresource, scope, component, code]
    }

    /// With dry run.
    pub(crate) fn all(&self) -> [&str; 8] {
        let [verb, group, version, resource, subresource, scope, component] = self.about();
        [verb, self.dry_run, group, version, resource, subresource, scope, component]
    }

    /// The same with a status behind.
    pub(crate) fn with_code<'l>(&'l self, code: &'l str) -> [&'l str; 9] {
        let [verb, dry_run, group, version, resource, subresource, scope, component] = self.all();
        [verb, dry_run, group, version, resource, subresource, scope, component, code]
    }
}

/// Labels are alike if they read alike.
impl PartialEq for Labels {
    fn eq(&self, other: &Labels) -> bool {
        self.all() == other.all()
    }
}

impl Eq for Labels {}

impl Hash for Labels {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.all().hash(hasher);
    }
}

fn scope(info: &Info) -> &'static str {
    match info {
        _ if !info.name.is_empty() || info.verb == "create" => "resource",
        _ if !info.namespace.is_empty() => "namespace",
        _ if info.is_resource => "cluster",
        _ => "",
    }
}

fn verb(method: &Method, info: &Info, content_type: &str) -> &'static str {
    if info.is_resource && CONNECTIONS.contains(&info.subresource.as_str()) {
        return "CONNECT";
    }
    match *method {
        Method::GET | Method::HEAD if is_set(&info.query, "watch") => "WATCH",
        Method::GET | Method::HEAD if matches!(scope(info), "namespace" | "cluster") => "LIST",
        Method::GET | Method::HEAD => "GET",
        Method::PATCH if content_type == "application/apply-patch+yaml" => "APPLY",
        Method::PATCH => "PATCH",
        Method::POST => "POST",
        Method::PUT => "PUT",
        Method::DELETE => "DELETE",
        _ => "other",
    }
}

fn dry_run(query: &str) -> &'static str {
    if !query.contains("dryRun") {
        return "";
    }
    let values: Vec<String> = parameters(query).filter(|(name, _)| name == "dryRun").map(|(_, value)| value).collect();
    match values.as_slice() {
        [] => "",
        values if values.iter().all(|value| value == "All") => "All",
        _ => "invalid",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_as_upstream_counts_them() {
        let counted = |method: Method, url: &str, kind: &str| {
            let (path, query) = url.split_once('?').unwrap_or((url, ""));
            Labels::of(&method, &Arc::new(Info::read(&method, path, query).unwrap()), kind).with_code("200").join(",")
        };
        for (method, url, kind, expected) in [
            (Method::GET, "/api/v1/pods", "", "LIST,,,v1,pods,,cluster,apiserver,200"),
            (Method::GET, "/api/v1/namespaces/a/pods?watch=1", "", "WATCH,,,v1,pods,,namespace,apiserver,200"),
            (Method::GET, "/api/v1/namespaces/a/pods/b/log", "", "CONNECT,,,v1,pods,log,resource,apiserver,200"),
            (
                Method::POST,
                "/apis/apps/v1/namespaces/a/deployments?dryRun=All",
                "",
                "POST,All,apps,v1,deployments,,resource,apiserver,200",
            ),
            (
                Method::PATCH,
                "/api/v1/namespaces/a/pods/b?dryRun=x",
                "application/apply-patch+yaml",
                "APPLY,invalid,,v1,pods,,resource,apiserver,200",
            ),
            (Method::GET, "/livez", "", "GET,,,,,/livez,,apiserver,200"),
            (Method::GET, "/made/up", "", "GET,,,,,,,apiserver,200"),
            (Method::TRACE, "/livez", "", "other,,,,,/livez,,apiserver,200"),
        ] {
            assert_eq!(counted(method, url, kind), expected, "{url}");
        }
    }
}
