//! A custom resource by the dynamic API: defined, pruned, validated, watched; and discovery.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::TryStreamExt as _;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, ApiResource, DynamicObject, Patch, PatchParams, PostParams, WatchEvent, WatchParams};
use kube::core::GroupVersionKind;
use kube::runtime::wait::{await_condition, conditions::is_crd_established};
use kube::{Client, ResourceExt as _, discovery};
use serde_json::json;
use tokio::time::timeout;

use super::NAMESPACE;
use super::objects::refused;

/// How long what must come may take.
const WITHIN: Duration = Duration::from_secs(20);

pub(super) async fn play(client: &Client) -> anyhow::Result<()> {
    let definitions: Api<CustomResourceDefinition> = Api::all(client.clone());
    let definition = serde_json::from_value(json!({
        "metadata": {"name": "ships.kube-rs.example.com"},
        "spec": {
            "group": "kube-rs.example.com",
            "scope": "Namespaced",
            "names": {"plural": "ships", "singular": "ship", "kind": "Ship"},
            "versions": [{
                "name": "v1", "served": true, "storage": true,
                "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": {
                    "type": "object",
                    "properties": {"masts": {"type": "integer", "minimum": 1}, "name": {"type": "string", "default": "Argo"}},
                }}}},
            }],
        },
    }))?;
    definitions.create(&PostParams::default(), &definition).await?;
    let established = await_condition(definitions, "ships.kube-rs.example.com", is_crd_established());
    timeout(WITHIN, established).await.context("the definition is not established")??;

    let (deployments, _) = discovery::pinned_kind(client, &GroupVersionKind::gvk("apps", "v1", "Deployment")).await?;
    ensure!(deployments.plural == "deployments", "{deployments:?}");
    // What is new may be told by discovery a little later.
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("kube-rs.example.com", "v1", "Ship"));
    let ships: Api<DynamicObject> = Api::namespaced_with(client.clone(), NAMESPACE, &resource);
    let ship = |masts: i64| DynamicObject::new("one", &resource).data(json!({"spec": {"masts": masts, "sails": 7}}));
    let refused = refused(ships.create(&PostParams::default(), &ship(0)).await)?;
    ensure!(refused.code == 422 && refused.message.contains("spec.masts"), "{refused:?}");
    let made = ships.create(&PostParams::default(), &ship(3)).await?;
    ensure!(made.data["spec"] == json!({"masts": 3, "name": "Argo"}), "{}", made.data);

    let version = made.resource_version().context("it has one")?;
    let patch = Patch::Merge(json!({"spec": {"masts": 4}}));
    ships.patch("one", &PatchParams::default(), &patch).await?;
    let events = ships.watch(&WatchParams::default(), &version).await?;
    let mut events = std::pin::pin!(events);
    let event = timeout(WITHIN, events.try_next()).await.context("no event came")??;
    ensure!(matches!(&event, Some(WatchEvent::Modified(ship)) if ship.data["spec"]["masts"] == 4), "{event:?}");
    Ok(())
}
