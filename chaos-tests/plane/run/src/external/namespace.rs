//! The run's namespace: the rights that it needs, its creation and its removal.

use std::time::Duration;

use fairlead_chaos_tests::external::Probe;
use fairlead_client::chance::Chance;
use fairlead_client::rest::{self, Client, DeleteOptions};
use fairlead_client::typed::Api;
use fairlead_errors::chain;
use fairlead_typed::coordination_v1::Lease;
use fairlead_typed::core_v1::{ConfigMap, Namespace};
use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::context::{Context, PROBE};

pub(super) const PREFIX: &str = "fairlead-chaos-";
const POLL_EVERY: Duration = Duration::from_millis(250);
const JSON: &str = "application/json";
/// Group, resource and verbs.
const RIGHTS: [(&str, &str, &[&str]); 3] = [
    ("", "namespaces", &["create", "get", "delete"]),
    ("", "configmaps", &["get", "list", "watch", "create", "update", "patch", "delete"]),
    ("coordination.k8s.io", "leases", &["get", "list", "watch", "create", "update", "patch"]),
];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Version {
    git_version: String,
}

#[derive(Deserialize)]
struct Review {
    status: Decision,
}

#[derive(Deserialize)]
struct Decision {
    allowed: bool,
}

/// It does not come from the seed, so that two runs never share a namespace.
pub(super) fn new_name() -> String {
    format!("{PREFIX}{:012x}", (Chance::default().fraction() * (1_u64 << 48) as f64) as u64)
}

/// Returns the apiserver's version, or names all missing rights. Stores nothing.
pub(super) async fn preflight(client: &Client, server: &str, namespace: &str) -> Result<String, String> {
    let version = client.get_raw("/version".to_owned(), String::new(), JSON).await;
    let version = version.map_err(|error| format!("cannot read the version of {server}: {}", chain(&error)))?;
    let version: Version =
        serde_json::from_slice(&version).map_err(|error| format!("{server} is no Kubernetes apiserver: {error}"))?;
    let mut missing = Vec::new();
    for (group, resource, verbs) in RIGHTS {
        let mut denied = Vec::new();
        for &verb in verbs {
            let attributes = json!({ "namespace": namespace, "group": group, "resource": resource, "verb": verb });
            let allowed = is_allowed(client, &attributes).await;
            if !allowed.map_err(|error| format!("cannot check the user's rights at {server}: {}", chain(&*error)))? {
                denied.push(verb);
            }
        }
        missing.extend((!denied.is_empty()).then(|| format!("{} {resource}", denied.join(", "))));
    }
    match missing.is_empty() {
        true => Ok(version.git_version),
        false => Err(format!("the user needs a ClusterRoleBinding that allows it to {}", missing.join("; "))),
    }
}

async fn is_allowed(client: &Client, attributes: &serde_json::Value) -> Result<bool, rest::BoxError> {
    let (version, kind) = ("authorization.k8s.io/v1", "SelfSubjectAccessReview");
    let review = json!({ "apiVersion": version, "kind": kind, "spec": { "resourceAttributes": attributes } });
    let path = format!("/apis/{version}/selfsubjectaccessreviews");
    let response = client.write_raw("POST".parse()?, path, String::new(), (JSON, review.to_string().into())).await?;
    Ok(serde_json::from_slice::<Review>(&response)?.status.allowed)
}

/// Creates the namespace and the probes' objects, which shows what admission rejects.
pub(super) async fn create(context: &Context) -> Result<(), String> {
    let (name, client) = (&context.namespace, &context.client);
    let revisions = async {
        Api::new(&context.client).create(&Namespace::named("", name)).await?;
        context.api(client, Probe::Write).create(&ConfigMap::named(name, PROBE)).await?;
        context.api(client, Probe::Renewal).create(&Lease::named(name, PROBE)).await?;
        Ok([
            context.touch(client, Probe::Write).await?,
            context.touch(client, Probe::Renewal).await?,
            context.touch(client, Probe::Write).await?,
        ])
    };
    let revisions = revisions
        .await
        .map_err(|error: rest::Error| format!("cannot set up the namespace {name}: {}", chain(&error)))?;
    match revisions.is_sorted_by(|a, b| a < b) {
        true => Ok(()),
        false => Err("the resource versions of ConfigMaps and Leases are not the revisions of one store".to_owned()),
    }
}

/// Deletes the namespace if it exists, and waits until it is gone. An error says what is left.
pub(super) async fn remove(context: &Context) -> Result<(), String> {
    let (api, name) = (Api::<Namespace>::new(&context.client), &context.namespace);
    let deadline = Instant::now() + context.schedule.recovery_timeout;
    loop {
        let deleted = match api.get(name).await {
            Ok(None) => return Ok(()),
            Ok(Some(namespace)) if namespace.deletion_timestamp().is_some() => Ok(()),
            Ok(Some(_)) => api.delete(name, &DeleteOptions::default()).await,
            Err(error) => Err(error),
        };
        if Instant::now() > deadline {
            return Err(match deleted {
                Ok(()) => format!("the namespace {name} is still terminating; does a controller manager run?"),
                Err(error) => format!("cannot remove the namespace {name}, so delete it yourself: {}", chain(&error)),
            });
        }
        if deleted.is_err() {
            context.client.reconnect();
        }
        sleep(POLL_EVERY).await;
    }
}
