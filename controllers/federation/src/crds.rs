//! Installs the federation's CustomResourceDefinitions.

use std::time::Duration;

use fairlead_client::rest::{Client, Error, ListOptions, Resource, found};
use fairlead_client::typed::resource;
use fairlead_federation_api::GROUP;
use serde_json::{Value, json};

use crate::MANAGER;
use crate::kinds::{CustomResourceDefinition, named, with};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const POLLS_MAX: usize = 100;

fn definition(table: &Value, served: &Resource) -> CustomResourceDefinition {
    let (row, group) = (&table[&*served.kind], &served.group_version.group);
    let has = |field: &str| row["properties"].get(field).is_some();
    let version = |name: &str| {
        json!({
            "name": name,
            "served": true,
            "storage": name == served.group_version.version,
            "schema": {"openAPIV3Schema": {"type": "object", "properties": row["properties"]}},
            "subresources": if has("spec") && has("status") { json!({"status": {}}) } else { json!({}) },
            "additionalPrinterColumns": row.get("columns").unwrap_or(&json!([])),
        })
    };
    // Most manifests for the Multi-Cluster Services API still have its first version.
    let mut versions = vec![version(&served.group_version.version), version("v1alpha1")];
    versions.dedup();
    let spec = json!({
        "group": group,
        "scope": if served.namespaced { "Namespaced" } else { "Cluster" },
        "names": {"kind": served.kind, "plural": served.name},
        "versions": versions,
    });
    with(named("", &format!("{}.{group}", served.name)), "spec", &spec)
}

/// Returns once the resources are served. An existing definition of another project's kind stays as it is.
pub(crate) async fn install(client: &Client, resources: &[Resource]) -> Result<(), Error> {
    let table = fairlead_api::yaml::to_json(include_bytes!("crds.yaml")).expect("the table is YAML").json;
    let table: Value = serde_json::from_slice(&table).expect("YAML is converted to JSON");
    let api = client.api(&resource::<CustomResourceDefinition>()).keeping_unknown();
    for served in resources {
        let definition = definition(&table, served);
        if served.group_version.group == GROUP || found(api.get(definition.name()).await)?.is_none() {
            api.apply(&definition, MANAGER, true).await?;
        }
    }
    for served in resources {
        let mut polls = 0;
        while let Err(error) = client.api(served).list(&ListOptions { limit: 1, ..ListOptions::default() }).await {
            polls += 1;
            if !error.is_not_found() || polls == POLLS_MAX {
                return Err(error);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}
