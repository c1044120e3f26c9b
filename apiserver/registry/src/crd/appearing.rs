//! Resources that another apiserver has told a client of before they are served here.
//!
//! Whoever reads that a definition is established may use its resource at once, at whichever apiserver a load balancer picks. Each
//! follows definitions by itself, so one that does not know a resource asks the store before it says so.
//! Upstream lets `Established` wait for five seconds instead (apiextensions-apiserver `pkg/controller/establish`).

use std::time::Duration;

use fairlead_api::gvk::GroupVersion;
use fairlead_api::object::{Object, Value};
use fairlead_crd::is_true;
use tokio::time::timeout;

use super::DEFINITIONS;
use crate::objects::Objects as _;
use crate::registry::Stores;

/// How long a definition may take to be served here.
const SERVED_WITHIN: Duration = Duration::from_secs(3);

fn serves(definition: &Object, version: &str) -> bool {
    let versions = definition.fields.map("spec").map_or(&[][..], |spec| spec.list("versions"));
    let is_it = |each: &Value| {
        each.as_map().is_some_and(|each| {
            each.text("name") == Some(version) && each.get("served").and_then(Value::as_bool) == Some(true)
        })
    };
    is_true(definition, "Established") && versions.iter().any(is_it)
}

/// Whether a resource that is not served here is about to be; returns when it is.
pub async fn appears(stores: &Stores, version: &GroupVersion, resource: &str) -> bool {
    // A definition's group has a dot.
    if !version.group.contains('.') {
        return false;
    }
    let name = format!("{resource}.{}", version.group);
    match stores.get_live(&DEFINITIONS, "", &name).await {
        Ok(Some(definition)) if serves(&definition, &version.version) => {
            fairlead_apiserver_base::pacing::release();
            timeout(SERVED_WITHIN, stores.served(version, resource)).await.is_ok()
        }
        _ => false,
    }
}
