//! Changes of a CRD: its storage version, schema and served versions, and its deletion.

use std::ops::RangeInclusive;
use std::sync::Arc;

use anyhow::{Result, ensure};
use fairlead_apiserver_base::remote::mock::{self, Call, Mock};
use serde_json::{Map, Value, json};
use tokio::sync::Semaphore;

use super::admission::{self, CONFIGURATIONS};
use super::server::{Apiserver, Files};
use super::{race, rounds, until};

const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
pub(super) const CRD: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/foos.a.b";
/// The cheapest request that needs the resource's store.
const EMPTY_LIST: &str = "/apis/a.b/v1/namespaces/empty/foos?resourceVersion=0";

pub(super) fn foos(version: usize) -> String {
    format!("/apis/a.b/v{version}/namespaces/default/foos")
}

/// Version `v<number>`, whose `spec` has the strings `f<n>` for each n of `fields`.
pub(super) fn version(number: usize, is_stored: bool, fields: RangeInclusive<usize>) -> Value {
    let fields: Map<String, Value> = fields.map(|field| (format!("f{field}"), json!({"type": "string"}))).collect();
    let schema = json!({"type": "object", "properties": {"spec": {"type": "object", "properties": fields}}});
    json!({"name": format!("v{number}"), "served": true, "storage": is_stored, "schema": {"openAPIV3Schema": schema}})
}

/// Versions that each have the one field of their number.
fn versions(numbers: &[usize], stored: usize) -> Vec<Value> {
    numbers.iter().map(|number| version(*number, *number == stored, *number..=*number)).collect()
}

pub(super) fn object(version: usize, name: &str, spec: &Value) -> Value {
    json!({"apiVersion": format!("a.b/v{version}"), "kind": "Foo", "metadata": {"name": name}, "spec": spec})
}

/// Creates the CRD, and waits until it accepts objects.
pub(super) async fn define(server: &Apiserver, versions: &[Value]) -> Result<()> {
    let spec = json!({"group": "a.b", "scope": "Namespaced", "names": {"plural": "foos", "kind": "Foo"}, "versions": versions});
    server.create(CRDS, &json!({"metadata": {"name": "foos.a.b"}, "spec": spec})).await?;
    let (request, probe) = (format!("POST {}?dryRun=All", foos(1)), object(1, "probe", &json!({})));
    until("the CRD", async || Ok(server.send(&request, &probe).await?.code == 201)).await
}

async fn storage_version_hash(server: &Apiserver) -> Result<Value> {
    Ok(server.get("/apis/a.b/v1").await?.require(&[200])?.json()["resources"][0]["storageVersionHash"].clone())
}

/// Patches the CRD's spec, and waits until discovery shows another storage version.
async fn change_storage_version(server: &Apiserver, spec: &Value) -> Result<()> {
    let before = storage_version_hash(server).await?;
    server.patch(CRD, &json!({"spec": spec})).await?;
    until("another storageVersionHash", async || Ok(storage_version_hash(server).await? != before)).await
}

/// Patches the CRD's spec, and waits until a version is no longer served.
async fn drop_version(server: &Apiserver, number: usize, spec: &Value) -> Result<()> {
    server.patch(CRD, &json!({"spec": spec})).await?;
    until("a version to go", async || Ok(server.get(&format!("/apis/a.b/v{number}")).await?.code == 404)).await
}

/// A conversion webhook that moves the one field of `spec` to the name that it has in the desired version.
async fn convert(call: Call) -> mock::Reply {
    let review: Value = serde_json::from_str(&call.body).ok()?;
    let to = review["request"]["desiredAPIVersion"].as_str()?;
    let mut objects = review["request"]["objects"].as_array()?.clone();
    for object in &mut objects {
        let value = object["spec"].as_object().and_then(|spec| spec.values().next()).cloned();
        object["spec"] = json!({to.replace("a.b/v", "f"): value});
        object["apiVersion"] = to.into();
    }
    let response =
        json!({"uid": review["request"]["uid"], "result": {"status": "Success"}, "convertedObjects": objects});
    mock::json(json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "ConversionReview", "response": response}))
}

#[tokio::test]
async fn objects_keep_their_fields_through_migrations_of_the_storage_version() -> Result<()> {
    let files = Files::new()?;
    let (server, webhook) = (Apiserver::start(&files, "").await?, Mock::https(&files.ca, convert).await);
    let client = json!({"url": webhook.url, "caBundle": files.ca_bundle()});
    let converted =
        json!({"strategy": "Webhook", "webhook": {"conversionReviewVersions": ["v1"], "clientConfig": client}});
    // The clients read v1, which is always served.
    define(&server, &versions(&[1, 2], 2)).await?;
    server.create(&foos(2), &object(2, "a", &json!({"f2": "kept"}))).await?;
    let migrations = async {
        for old in 2..2 + rounds(60) {
            let (new, path) = (old + 1, format!("{}/a", foos(old + 1)));
            let both = json!({"versions": versions(&[1, old, new], new), "conversion": converted});
            change_storage_version(&server, &both).await?;
            server.patch(&path, &json!({})).await?;
            server.patch(&format!("{CRD}/status"), &json!({"status": {"storedVersions": [format!("v{new}")]}})).await?;
            let last =
                json!({"versions": versions(&[1, new], new), "conversion": {"strategy": "None", "webhook": null}});
            drop_version(&server, old, &last).await?;
            let spec = server.get(&path).await?.require(&[200])?.json()["spec"].clone();
            let stored = server.stored("a.b/foos/default/a").await?;
            ensure!(
                spec == json!({format!("f{new}"): "kept"}),
                "the spec in v{new} is {spec}; the store has {stored:?}"
            );
        }
        anyhow::Ok(())
    };
    race(async |_| server.get(EMPTY_LIST).await?.require(&[200]).map(drop), migrations).await
}

/// Watches the object `a` until the CRD changes. Its `f0` names a field that it has, which an earlier schema would prune.
async fn watch_for_pruned_fields(server: &Apiserver) -> Result<()> {
    let response = server.get(&format!("{}?watch=1&timeoutSeconds=2&fieldSelector=metadata.name%3Da", foos(1))).await?;
    // A watch that meets a closing store is told to try again.
    if response.json()["reason"] == "ServerTimeout" {
        return Ok(());
    }
    for line in response.require(&[200, 429])?.text.lines() {
        let event: Value = serde_json::from_str(line)?;
        let spec = &event["object"]["spec"];
        ensure!(spec["f0"].as_str().is_none_or(|field| spec[field] == "set"), "a field was pruned: {line}");
    }
    Ok(())
}

#[tokio::test]
async fn schema_changes_fail_no_write_and_no_watch_keeps_the_old_schema() -> Result<()> {
    let files = Files::new()?;
    let server = Apiserver::start(&files, "").await?;
    define(&server, &[version(1, true, 0..=0)]).await?;
    server.create(&foos(1), &object(1, "a", &json!({}))).await?;
    let request = async |client| match client {
        0 => {
            let created = json!({"apiVersion": "a.b/v1", "kind": "Foo", "metadata": {"name": "b"}});
            server.create(&foos(1), &created).await?;
            server.send(&format!("DELETE {}/b", foos(1)), &Value::Null).await?.require(&[200]).map(drop)
        }
        1 => {
            storage_version_hash(&server).await?;
            server.get("/openapi/v3/apis/a.b/v1").await?.require(&[200]).map(drop)
        }
        _ => watch_for_pruned_fields(&server).await,
    };
    let changes = async {
        let (path, dry_run) = (format!("{}/a", foos(1)), format!("{}/a?dryRun=All", foos(1)));
        for round in 1..=rounds(10) {
            let field = format!("f{round}");
            let patch = json!({"spec": {"f0": field, &field: "set"}});
            server.patch(CRD, &json!({"spec": {"versions": [version(1, true, 0..=round)]}})).await?;
            until(&field, async || Ok(server.patch(&dry_run, &patch).await?.json()["spec"][&field] == "set")).await?;
            ensure!(server.patch(&path, &patch).await?.json()["spec"][&field] == "set", "{field} was pruned");
            let document = server.get("/openapi/v3/apis/a.b/v1").await?;
            ensure!(document.text.contains(&format!("\"{field}\"")), "the OpenAPI document lacks {field}");
        }
        anyhow::Ok(())
    };
    race(request, changes).await
}

#[tokio::test]
async fn a_crd_that_is_created_again_starts_empty_and_stores_its_own_version() -> Result<()> {
    let files = Files::new()?;
    let server = Apiserver::start(&files, "").await?;
    let lives = async {
        for round in 0..rounds(10) {
            let stored = 1 + round % 2;
            define(&server, &versions(&[1, 2], stored)).await?;
            server.create(&foos(1), &object(1, "a", &json!({}))).await?;
            let value: Value = serde_json::from_str(&server.stored("a.b/foos/default/a").await?.unwrap_or_default())?;
            ensure!(value["apiVersion"] == format!("a.b/v{stored}"), "not stored as v{stored}: {value}");
            server.send(&format!("DELETE {CRD}"), &Value::Null).await?.require(&[200])?;
            until("the CRD's deletion", async || Ok(server.get(CRD).await?.code == 404)).await?;
        }
        anyhow::Ok(())
    };
    race(async |_| server.get(EMPTY_LIST).await?.require(&[200, 404]).map(drop), lives).await
}

#[tokio::test]
async fn a_create_that_outlasts_its_storage_version_or_its_served_version_is_not_stored() -> Result<()> {
    let (files, gate) = (Files::new()?, Arc::new(Semaphore::new(0)));
    let (server, waiting) = (Apiserver::start(&files, "").await?, Arc::clone(&gate));
    let webhook = Mock::https(&files.ca, move |call: Call| {
        let gate = Arc::clone(&waiting);
        async move {
            if call.path == "/hold" && call.body.contains("-held") {
                gate.acquire().await.ok()?.forget();
            }
            admission::verdict(&call, |name| call.path == "/deny" && name.starts_with("forbidden"))
        }
    })
    .await;
    define(&server, &versions(&[1, 2, 3], 1)).await?;
    // Both name v1, and get the other versions as its equivalents.
    let rule = json!({"apiGroups": ["a.b"], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["foos"]});
    for (collection, path) in CONFIGURATIONS.into_iter().zip(["/hold", "/deny"]) {
        let configuration = admission::configuration(&files, &format!("{}{path}", webhook.url), &rule);
        server.create(collection, &configuration).await?;
        until(path, async || {
            server.create(&format!("{}?dryRun=All", foos(3)), &object(3, "probe", &json!({}))).await?;
            Ok(webhook.calls().iter().any(|call| call.path == path))
        })
        .await?;
    }
    for (name, version) in [("forbidden-held", 3), ("allowed-held", 2)] {
        let change = async {
            until(name, async || Ok(webhook.calls().iter().any(|call| call.body.contains(name)))).await?;
            match name {
                "allowed-held" => change_storage_version(&server, &json!({"versions": versions(&[1, 2], 2)})).await?,
                _ => drop_version(&server, 3, &json!({"versions": versions(&[1, 2], 1)})).await?,
            }
            gate.add_permits(1);
            anyhow::Ok(())
        };
        let (request, held) = (format!("POST {}", foos(version)), object(version, name, &json!({})));
        let (response, ()) = tokio::try_join!(server.send(&request, &held), change)?;
        let stored = server.stored(&format!("a.b/foos/default/{name}")).await?;
        ensure!((response.code, &stored) == (429, &None), "{name}: {response:?}; the store has {stored:?}");
    }
    Ok(())
}
