//! Which resource a request is about, and the path it has.

use fairlead_api::gvk::{GroupResource, GroupVersion, GroupVersionKind, Name};
use fairlead_api::schema::resources;
use fairlead_api::text::percent_encode;

/// A resource in a version of its group: as much of discovery as a request needs.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Resource {
    /// Where it is served.
    pub group_version: GroupVersion,
    /// The plural, as in URLs.
    pub name: Name,
    /// The kind of its objects.
    pub kind: Name,
    /// Whether its objects live in namespaces.
    pub namespaced: bool,
}

impl Resource {
    /// One whose objects live in namespaces.
    pub const fn namespaced(
        group: &'static str,
        version: &'static str,
        name: &'static str,
        kind: &'static str,
    ) -> Self {
        let group_version = GroupVersion::of(group, version);
        Resource { group_version, name: Name::Borrowed(name), kind: Name::Borrowed(kind), namespaced: true }
    }

    /// One whose objects belong to the cluster.
    pub const fn cluster(group: &'static str, version: &'static str, name: &'static str, kind: &'static str) -> Self {
        let group_version = GroupVersion::of(group, version);
        Resource { group_version, name: Name::Borrowed(name), kind: Name::Borrowed(kind), namespaced: false }
    }

    /// The kind of its objects, in full.
    pub fn gvk(&self) -> GroupVersionKind {
        self.group_version.kind(self.kind.clone())
    }

    /// Without the version.
    pub fn group_resource(&self) -> GroupResource {
        GroupResource { group: self.group_version.group.clone(), resource: self.name.clone() }
    }

    /// The path of the resource, of an object, or of something below it; empty words are left out.
    pub fn path(&self, namespace: &str, name: &str, subresource: &str) -> String {
        let mut path = version_path(&self.group_version);
        let scope = if namespace.is_empty() { "" } else { "namespaces" };
        for word in [scope, namespace, &self.name, name, subresource] {
            if !word.is_empty() {
                path.push('/');
                // Roles may have almost any name.
                path.push_str(&percent_encode(word, b":@!$&'()*+,;="));
            }
        }
        path
    }
}

/// The path of a group's version.
pub(crate) fn version_path(version: &GroupVersion) -> String {
    match version.group.is_empty() {
        true => format!("/api/{}", version.version),
        false => format!("/apis/{}/{}", version.group, version.version),
    }
}

impl From<&resources::Resource> for Resource {
    fn from(known: &resources::Resource) -> Resource {
        Resource {
            group_version: known.group_version.clone(),
            name: known.name.clone().into(),
            kind: known.kind.kind.clone(),
            namespaced: known.namespaced,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_those_of_the_api() {
        let pods = Resource::namespaced("", "v1", "pods", "Pod");
        let roles = Resource::cluster("rbac.authorization.k8s.io", "v1", "clusterroles", "ClusterRole");
        assert_eq!(pods.path("", "", ""), "/api/v1/pods");
        assert_eq!(pods.path("a", "b", "status"), "/api/v1/namespaces/a/pods/b/status");
        assert_eq!(roles.path("", "x:y", ""), "/apis/rbac.authorization.k8s.io/v1/clusterroles/x:y");
        assert_eq!(roles.path("", "a b/é", ""), "/apis/rbac.authorization.k8s.io/v1/clusterroles/a%20b%2F%C3%A9");
    }
}
