//! The CRD of the Widgets, its conversion webhook, and the faults of both.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use base64::Engine as _;
use fairlead_client::rest::Resource;
use fairlead_plane_history::WIDGETS;
use fairlead_plane_workload::WIDGET_FIELDS;
use serde_json::{Value, json};

use super::{Active, no_effect};
use crate::error::During as _;
use crate::{Cluster, Error};

const DEFINITIONS: Resource =
    Resource::cluster("apiextensions.k8s.io", "v1", "customresourcedefinitions", "CustomResourceDefinition");

#[derive(Default)]
struct Switch {
    is_failing: AtomicBool,
    failures: AtomicU64,
}

/// The running webhook.
pub(super) struct Conversion {
    url: String,
    switch: Arc<Switch>,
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
        let conversion = Conversion { url: format!("https://{}/", address.during("listen as a webhook")?), switch };
        conversion.define(cluster, WIDGET_FIELDS[0].0).await?;
        Ok(conversion)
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
    let response = json!({ "uid": request["uid"], "result": { "status": "Success" }, "convertedObjects": objects });
    Some(json!({ "apiVersion": review["apiVersion"], "kind": review["kind"], "response": response }).to_string().into())
}

fn of<'a>(active: &Active<'a>) -> Result<&'a Conversion, Error> {
    active.conversion.ok_or_else(|| no_effect("the scenario has no Widgets"))
}

pub(super) async fn fail(active: &Active<'_>) -> Result<String, Error> {
    let switch = &of(active)?.switch;
    switch.failures.store(0, Ordering::Relaxed);
    switch.is_failing.store(true, Ordering::Relaxed);
    let stayed = active.stay(|| switch.failures.load(Ordering::Relaxed)).await;
    switch.is_failing.store(false, Ordering::Relaxed);
    Ok(format!("{} conversions failed", stayed?))
}

pub(super) async fn change_storage_version(active: &Active<'_>) -> Result<String, Error> {
    let (version, _) = WIDGET_FIELDS[1];
    of(active)?.define(active.cluster, version).await?;
    active.stay(|| 1).await?;
    Ok(format!("the apiserver accepted {version} as the storage version"))
}
