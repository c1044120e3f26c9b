//! What a server offers: every resource in every version, and what could not be found out.
//!
//! Two requests where the server has aggregated discovery (since 1.26), else one a group version. Promises: the resources of a
//! group whose own server is down are missing and its failure is told; the others are there.
//! Source: client-go `discovery/{discovery_client,aggregated_discovery}.go`.

use fairlead_api::body::{self, Form};
use fairlead_api::gvk::{GroupVersion, GroupVersionKind};
use fairlead_api::json::{self, Unknown};
use fairlead_api::object::{Map, Object, Value};
use http::Method;

use super::client::{Call, Client};
use super::error::Error;
use super::resource::{Resource, version_path};

const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json;q=0.9";

/// A resource and what can be done with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offer {
    /// The resource.
    pub resource: Resource,
    /// Its verbs.
    pub verbs: Vec<String>,
}

impl Offer {
    /// Whether it has all these verbs.
    pub fn offers(&self, verbs: &[&str]) -> bool {
        verbs.iter().all(|verb| self.verbs.iter().any(|each| each == verb))
    }
}

/// What a server offers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Discovery {
    /// Every resource, versions that the server prefers first.
    pub offers: Vec<Offer>,
    /// Versions whose resources are not known, and why.
    pub failures: Vec<(GroupVersion, String)>,
}

impl Discovery {
    /// Each resource once, in the first version that has it.
    pub fn preferred(&self) -> impl Iterator<Item = &Offer> {
        let mut seen = std::collections::HashSet::new();
        self.offers.iter().filter(move |offer| seen.insert((&offer.resource.group_version.group, &offer.resource.name)))
    }

    /// What went wrong, in upstream's words; `None` when nothing did.
    pub fn failure(&self) -> Option<String> {
        let mut each: Vec<_> = self.failures.iter().map(|(version, why)| format!("{version}: {why}")).collect();
        each.sort();
        let all = format!("unable to retrieve the complete list of server APIs: {}", each.join(", "));
        Some(all).filter(|_| !each.is_empty())
    }
}

impl Client {
    /// Asks the server what it offers.
    ///
    /// # Errors
    /// When it does not answer; what only some groups do not answer is in [`Discovery::failures`].
    #[fairlead_task::compiled_once]
    pub async fn discover(&self) -> Result<Discovery, Error> {
        let mut found = Discovery::default();
        for root in ["/api", "/apis"] {
            let answer = self.document(root.to_owned(), AGGREGATED).await?;
            match answer.kind.kind.as_ref() {
                "APIGroupDiscoveryList" => list(&answer.fields, "items").for_each(|group| found.add_group(group)),
                "APIVersions" => {
                    let versions = answer.fields.get("versions").and_then(Value::as_list).unwrap_or_default();
                    for version in versions.iter().filter_map(Value::as_str) {
                        self.add_version(&mut found, version).await;
                    }
                }
                _ => {
                    for group in list(&answer.fields, "groups") {
                        for version in list(group, "versions").filter_map(|version| version.text("groupVersion")) {
                            self.add_version(&mut found, version).await;
                        }
                    }
                }
            }
        }
        Ok(found)
    }

    /// The hash of the version in which the server stores a resource, if it shows one. Aggregated discovery lacks it.
    ///
    /// # Errors
    /// [`Error::is_not_found`] when the resource's version is not served, among others.
    pub async fn storage_version_hash(&self, resource: &Resource) -> Result<Option<String>, Error> {
        let document = self.document(version_path(&resource.group_version), "application/json").await?;
        let entry = list(&document.fields, "resources").find(|entry| entry.text("name") == Some(&*resource.name));
        Ok(entry.and_then(|entry| entry.text("storageVersionHash")).map(str::to_owned))
    }

    /// The OpenAPI document, version 3, of a version that is served.
    ///
    /// # Errors
    /// [`Error::is_not_found`] when there is none, among others.
    pub async fn openapi(&self, version: &GroupVersion) -> Result<Value, Error> {
        let path = format!("/openapi/v3{}", version_path(version));
        let (query, accept) = (String::new(), "application/json");
        let call = Call { method: Method::GET, path, query, accept, body: None, repeat: true };
        let bytes = self.call(&call).await?;
        json::decode_value(&bytes).map_err(|error| Error::Unreadable {
            method: call.method,
            path: call.path,
            source: error.into(),
        })
    }

    async fn document(&self, path: String, accept: &'static str) -> Result<Object, Error> {
        let call = Call { method: Method::GET, path, query: String::new(), accept, body: None, repeat: true };
        let bytes = self.call(&call).await?;
        let nothing = GroupVersionKind::of("", "v1", "APIVersions");
        let decoded = body::decode(&bytes, Form::Json, Some(&nothing), Unknown::Ignore);
        let unreadable = |error: body::Error| Error::Unreadable {
            method: call.method.clone(),
            path: call.path.clone(),
            source: error.into(),
        };
        Ok(decoded.map_err(unreadable)?.object)
    }

    /// The resources of a version, from a server without aggregated discovery.
    async fn add_version(&self, found: &mut Discovery, version: &str) {
        let Ok(version) = GroupVersion::parse(version) else { return };
        match self.document(version_path(&version), "application/json").await {
            Err(error) => found.failures.push((version, error.to_string())),
            Ok(answer) => {
                let whole = list(&answer.fields, "resources")
                    .filter(|resource| resource.text("name").is_some_and(|name| !name.contains('/')));
                for resource in whole {
                    let namespaced = resource.get("namespaced").and_then(Value::as_bool).unwrap_or_default();
                    found.add(&version, resource, "name", resource.text("kind"), namespaced);
                }
            }
        }
    }
}

fn list<'m>(map: &'m Map, field: &str) -> impl Iterator<Item = &'m Map> {
    map.get(field).and_then(Value::as_list).unwrap_or_default().iter().filter_map(Value::as_map)
}

impl Discovery {
    /// An `APIGroupDiscovery`.
    fn add_group(&mut self, group: &Map) {
        let name = group.get("metadata").and_then(|metadata| metadata.as_map()?.text("name")).unwrap_or_default();
        for each in list(group, "versions") {
            let version = GroupVersion {
                group: name.to_owned().into(),
                version: each.text("version").unwrap_or_default().to_owned().into(),
            };
            if each.text("freshness") == Some("Stale") {
                let why = format!("stale GroupVersion discovery: {version}");
                self.failures.push((version, why));
                continue;
            }
            for resource in list(each, "resources") {
                let kind = resource.get("responseKind").and_then(|kind| kind.as_map()?.text("kind"));
                self.add(&version, resource, "resource", kind, resource.text("scope") == Some("Namespaced"));
            }
        }
    }

    fn add(&mut self, version: &GroupVersion, said: &Map, name: &str, kind: Option<&str>, namespaced: bool) {
        let (Some(name), Some(kind)) = (said.text(name), kind) else { return };
        let verbs = said.get("verbs").and_then(Value::as_list).unwrap_or_default();
        self.offers.push(Offer {
            resource: Resource {
                group_version: version.clone(),
                name: name.to_owned().into(),
                kind: kind.to_owned().into(),
                namespaced,
            },
            verbs: verbs.iter().filter_map(Value::as_str).map(str::to_owned).collect(),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUPS: &str = r#"{"kind":"APIGroupDiscoveryList","apiVersion":"apidiscovery.k8s.io/v2","metadata":{},"items":[
      {"metadata":{"name":"apps"},"versions":[
        {"version":"v1","freshness":"Current","resources":[
          {"resource":"deployments","scope":"Namespaced","responseKind":{"group":"apps","version":"v1","kind":"Deployment"},"singularResource":"deployment","verbs":["delete","list","watch"]}]},
        {"version":"v1beta1","freshness":"Current","resources":[
          {"resource":"deployments","scope":"Namespaced","responseKind":{"group":"apps","version":"v1beta1","kind":"Deployment"},"singularResource":"deployment","verbs":["list"]},
          {"resource":"olds","scope":"Cluster","responseKind":{"group":"apps","version":"v1beta1","kind":"Old"},"singularResource":"old","verbs":["list"]}]}]},
      {"metadata":{"name":"metrics.k8s.io"},"versions":[{"version":"v1beta1","freshness":"Stale"}]}]}"#;

    #[test]
    fn a_resource_is_preferred_in_the_first_version_that_has_it() {
        let mut found = Discovery::default();
        let answer = body::decode(GROUPS.as_bytes(), Form::Json, None, Unknown::Ignore).unwrap().object;
        list(&answer.fields, "items").for_each(|group| found.add_group(group));
        let preferred: Vec<_> = found.preferred().map(|offer| offer.resource.clone()).collect();
        let olds = Resource::cluster("apps", "v1beta1", "olds", "Old");
        assert_eq!(preferred, [Resource::namespaced("apps", "v1", "deployments", "Deployment"), olds]);
        assert!(found.offers[0].offers(&["list", "watch"]) && !found.offers[1].offers(&["list", "watch"]));
        assert_eq!(
            found.failure().unwrap(),
            "unable to retrieve the complete list of server APIs: metrics.k8s.io/v1beta1: stale GroupVersion discovery: metrics.k8s.io/v1beta1"
        );
    }
}
