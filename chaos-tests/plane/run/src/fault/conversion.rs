//! The CRD of the Widgets, its conversion webhook, and the faults of both.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use base64::Engine as _;
use fairlead_chaos_tests::cluster::proxy::Proxy as Link;
use fairlead_client::rest::Resource;
use fairlead_plane_history::WIDGETS;
use fairlead_plane_proxy::WEBHOOK;
use fairlead_plane_workload::WIDGET_FIELDS;
use serde_json::{Value, json};

use super::{Active, no_effect};
use crate::error::During as _;
use crate::{Cluster, Error};

const DEFINITIONS: Resource =
    Resource::cluster("apiextensions.k8s.io", "v1", "customresourcedefinitions", "CustomResourceDefinition");

/// The name of the Widget that the webhook rejects.
pub(super) const UNCONVERTIBLE: &str = "unconvertible";

#[derive(Default)]
struct Switch {
    is_failing: AtomicBool,
    failures: AtomicU64,
}

/// The running webhook.
pub(super) struct Conversion {
    url: String,
    switch: Arc<Switch>,
    _link: Link,
}

impl Conversion {
    /// Starts the webhook, and creates the CRD.
    pub(super) async fn start(cluster: &Cluster) -> Result<Conversion, Error> {
        let (switch, pki) = (Arc::<Switch>::default(), cluster.pki());
        let shared = Arc::clone(&switch);
        let review = Arc::new(move |review: &[u8]| {
            let is_failing = shared.is_failing.load(Ordering::Relaxed);
            shared.failures.fetch_add(is_failing.into(), Ordering::Relaxed);
            convert(review).filter(|_| !is_failing)
        });
        let address = cluster.proxy().webhook(pki.serving.clone(), pki.ca.clone(), review).await;
        let address = SocketAddrV4::new(Ipv4Addr::LOCALHOST, address.during("listen as a webhook")?.port());
        let link = cluster.store().link_to(WEBHOOK, address).await.during("listen for the webhook")?;
        let conversion = Conversion { url: format!("https://{}/", link.address()), switch, _link: link };
        conversion.define(cluster, WIDGET_FIELDS[0].0).await?;
        Ok(conversion)
    }

    /// Makes the webhook respond with 500, or work again.
    pub(super) fn set_failing(&self, is_failing: bool) {
        self.switch.is_failing.store(is_failing, Ordering::Relaxed);
    }

    /// How often it has responded with 500.
    pub(super) fn failures(&self) -> u64 {
        self.switch.failures.load(Ordering::Relaxed)
    }

    async fn define(&self, cluster: &Cluster, stored: &str) -> Result<(), Error> {
        let versions = WIDGET_FIELDS.map(|(version, field)| {
            let spec = json!({ "type": "object", "properties": { field: { "type": "string" } } });
            json!({
                "name": version,
                "served": true,
                "storage": version == stored,
                "selectableFields": [{ "jsonPath": format!(".spec.{field}") }],
                "schema": { "openAPIV3Schema": { "type": "object", "properties": { "spec": spec } } },
            })
        });
        let ca = base64::engine::general_purpose::STANDARD.encode(&cluster.pki().ca);
        let webhook =
            json!({ "conversionReviewVersions": ["v1"], "clientConfig": { "url": self.url, "caBundle": ca } });
        let (plural, group) = WIDGETS.split_once('.').unwrap_or_default();
        let definition = json!({
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": { "name": WIDGETS },
            "spec": {
                "group": group,
                "scope": "Namespaced",
                "names": { "plural": plural, "kind": "Widget" },
                "versions": versions,
                "conversion": { "strategy": "Webhook", "webhook": webhook },
            },
        });
        let definition = fairlead_plane_proxy::decode(definition.to_string().as_bytes()).during("encode the CRD")?;
        cluster.admin().api(&DEFINITIONS).apply(&definition, "chaos", true).await.map(drop).during("apply the CRD")
    }
}

/// Renames the field of each object in a ConversionReview.
fn convert(review: &[u8]) -> Option<Vec<u8>> {
    let field = |api_version: &Value| {
        let (_, version) = api_version.as_str()?.split_once('/')?;
        Some(WIDGET_FIELDS.iter().find(|(known, _)| *known == version)?.1)
    };
    let review: Value = serde_json::from_slice(review).ok()?;
    let request = &review["request"];
    let (desired, mut objects) = (&request["desiredAPIVersion"], request["objects"].as_array()?.clone());
    for object in &mut objects {
        let (from, to) = (field(&object["apiVersion"])?, field(desired)?);
        object["apiVersion"] = desired.clone();
        if let Some(spec) = object.get_mut("spec").and_then(Value::as_object_mut)
            && let Some(value) = spec.remove(from)
        {
            spec.insert(to.to_owned(), value);
        }
    }
    let response = match objects.iter().any(|object| object["metadata"]["name"] == UNCONVERTIBLE) {
        true => json!({ "uid": request["uid"], "result": { "status": "Failure", "message": "injected rejection" } }),
        false => json!({ "uid": request["uid"], "result": { "status": "Success" }, "convertedObjects": objects }),
    };
    Some(json!({ "apiVersion": review["apiVersion"], "kind": review["kind"], "response": response }).to_string().into())
}

pub(super) fn of<'a>(active: &Active<'a>) -> Result<&'a Conversion, Error> {
    active.conversion.ok_or_else(|| no_effect("the scenario has no Widgets"))
}

pub(super) async fn fail(active: &Active<'_>) -> Result<String, Error> {
    let conversion = of(active)?;
    let before = conversion.failures();
    conversion.set_failing(true);
    let stayed = active.stay(|| conversion.failures() - before).await;
    conversion.set_failing(false);
    Ok(format!("{} conversions failed", stayed?))
}

pub(super) async fn change_storage_version(active: &Active<'_>) -> Result<String, Error> {
    let (version, _) = WIDGET_FIELDS[1];
    of(active)?.define(active.cluster, version).await?;
    active.stay(|| 1).await?;
    Ok(format!("the apiserver accepted {version} as the storage version"))
}
