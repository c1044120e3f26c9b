//! Finds resources through cached discovery.

use std::sync::Arc;
use std::time::Duration;

use fairlead_api::gvk::GroupVersion;
use fairlead_client::rest::discovery::Discovery;
use fairlead_client::rest::{self, Client, Resource};
use tokio::sync::Mutex;
use tokio::time::Instant;

/// How long a discovered resource is trusted.
pub(crate) const FOUND_FOR: Duration = Duration::from_secs(30);
/// How long a resource's absence is trusted.
const ABSENT_FOR: Duration = Duration::from_secs(2);

pub(crate) struct Catalog {
    client: Client,
    cached: Mutex<Option<(Instant, Arc<Discovery>)>>,
}

impl Catalog {
    pub(crate) fn new(client: &Client) -> Catalog {
        Catalog { client: client.clone(), cached: Mutex::default() }
    }

    pub(crate) async fn discovery(&self, max_age: Duration) -> Result<Arc<Discovery>, rest::Error> {
        let mut cached = self.cached.lock().await;
        if let Some((at, discovery)) = &*cached
            && at.elapsed() < max_age
        {
            return Ok(Arc::clone(discovery));
        }
        let discovery = Arc::new(self.client.discover().await?);
        *cached = Some((Instant::now(), Arc::clone(&discovery)));
        Ok(discovery)
    }

    pub(crate) async fn find(
        &self,
        pick: impl Fn(&Discovery) -> Option<Resource>,
    ) -> Result<Option<Resource>, rest::Error> {
        for max_age in [FOUND_FOR, ABSENT_FOR] {
            let discovery = self.discovery(max_age).await?;
            if let Some(resource) = pick(&discovery) {
                return Ok(Some(resource));
            }
        }
        Ok(None)
    }

    /// The resource of a kind, in the server's preferred version: a reference may name one that is not served any more.
    pub(crate) async fn resource(&self, api_version: &str, kind: &str) -> Result<Resource, String> {
        let group = GroupVersion::parse(api_version).map_err(|error| error.to_string())?.group;
        let pick = |discovery: &Discovery| {
            let mut resources = discovery.offers.iter().map(|offer| &offer.resource);
            resources.find(|each| each.group_version.group == group && each.kind == kind).cloned()
        };
        let found = self.find(pick).await.map_err(|error| error.to_string())?;
        found.ok_or_else(|| format!("no matches for kind {kind:?} in group {group:?}"))
    }

    /// The `scale` subresource of a kind in a namespace.
    pub(crate) async fn scales(&self, api_version: &str, kind: &str, namespace: &str) -> Result<rest::Api, String> {
        let resource = self.resource(api_version, kind).await?;
        if !resource.namespaced {
            return Err(format!("{} is not a namespaced resource", resource.group_resource()));
        }
        Ok(self.client.api(&resource).within(namespace).subresource("scale"))
    }
}
