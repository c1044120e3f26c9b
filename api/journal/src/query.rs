//! The parameters of a request for entries.

/// The URL path. The default role `system:discovery` lets every authenticated user get it; each entry is authorized apart.
pub const PATH: &str = "/apis/journal.fairlead.io/v1";
/// The most entries that one apiserver contributes to a page.
pub const ENTRIES_MAX: usize = 500;

/// Whether a resource is written so often that its entries are kept apart, and returned only to a query that names it.
pub fn is_routine(resource: &str) -> bool {
    matches!(resource, "events" | "leases.coordination.k8s.io")
}

/// Which entries to return, newest first. An empty string or 0 sets no condition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Query {
    /// The plural and the group, such as `pods` or `deployments.apps`.
    pub resource: String,
    /// The objects' namespace.
    pub namespace: String,
    /// Also match cluster-scoped objects, although `namespace` is set.
    pub cluster_scoped: bool,
    /// The object's name. It needs `resource`.
    pub name: String,
    /// Only the writes of this user, also as an impersonator. It must be the user that sends the query.
    pub user: String,
    /// The lowest position.
    pub since: u64,
    /// Only lower positions. [`crate::Page::next`] continues a listing.
    pub before: u64,
    /// The most entries in the page.
    pub limit: u64,
    /// Include the steps of each write.
    pub steps: bool,
}

impl Query {
    /// Reads a URL's query.
    ///
    /// # Errors
    /// If a parameter is invalid. Unknown parameters are ignored, as elsewhere in the API.
    pub fn parse(text: &str) -> Result<Query, String> {
        let mut query = Query::default();
        for (name, value) in form_urlencoded::parse(text.as_bytes()) {
            let number = || value.parse().map_err(|_| format!("{name} must be a whole number, not {value:?}"));
            let switch = || value.parse().map_err(|_| format!("{name} must be true or false, not {value:?}"));
            match &*name {
                // Both groups serve the same objects.
                "resource" if value == "events.events.k8s.io" => query.resource = "events".to_owned(),
                "resource" => query.resource = value.to_string(),
                "namespace" => query.namespace = value.to_string(),
                "name" => query.name = value.to_string(),
                "user" => query.user = value.to_string(),
                "clusterScoped" => query.cluster_scoped = switch()?,
                "steps" => query.steps = switch()?,
                "since" => query.since = number()?,
                "before" => query.before = number()?,
                "limit" => query.limit = number()?,
                _ => {}
            }
        }
        if query.resource.is_empty() && !query.name.is_empty() {
            return Err("name needs resource".to_owned());
        }
        Ok(query)
    }

    /// The URL's query.
    pub fn encode(&self) -> String {
        let Query { resource, namespace, cluster_scoped, name, user, since, before, limit, steps } = self;
        let numbers =
            format!("since={since}&before={before}&limit={limit}&steps={steps}&clusterScoped={cluster_scoped}");
        let texts = [("resource", resource), ("namespace", namespace), ("name", name), ("user", user)];
        form_urlencoded::Serializer::new(numbers).extend_pairs(texts).finish()
    }

    /// The positions that match.
    pub fn positions(&self) -> std::ops::Range<u64> {
        self.since..if self.before == 0 { u64::MAX } else { self.before }
    }

    /// Whether an object matches.
    pub fn matches(&self, resource: &str, namespace: &str, name: &str) -> bool {
        let is = |wanted: &str, found| wanted.is_empty() || wanted == found;
        let is_in_scope = is(&self.namespace, namespace) || self.cluster_scoped && namespace.is_empty();
        is_in_scope && is(&self.resource, resource) && is(&self.name, name)
    }
}
