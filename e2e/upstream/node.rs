//! Nodes without machines: objects that are kept alive, and pods that run there as soon as they are bound.
//!
//! What a kubelet would tell the apiserver is told, and nothing runs: a pod that is to be restarted is ready at once, any other
//! has ended well, and one that is being deleted is gone. kwok does the same.

use std::time::Duration;

use anyhow::Context as _;
use fairlead_api::json::{Unknown, decode_free};
use fairlead_api::object::{Map, Object};
use fairlead_api::time::Precision;
use fairlead_client::clock;
use fairlead_client::rest::{Client, DeleteOptions, Error, Event, ListOptions, Patch, Resource, Selection, Watch};
use serde_json::{Value, json};

const NODES: Resource = Resource::cluster("", "v1", "nodes", "Node");
const PODS: Resource = Resource::namespaced("", "v1", "pods", "Pod");
const LEASES: Resource = Resource::namespaced("coordination.k8s.io", "v1", "leases", "Lease");
const LEASES_OF_NODES: &str = "kube-node-lease";

/// As a kubelet's.
const RENEWED_EACH: Duration = Duration::from_secs(10);

/// Makes nodes of these names and plays them until it is dropped.
///
/// # Errors
/// When the apiserver refuses what a node says, or loses changes.
pub(crate) async fn play(client: &Client, names: &[&str]) -> anyhow::Result<()> {
    for (number, name) in names.iter().enumerate() {
        register(client, name, number).await.with_context(|| format!("register {name}"))?;
    }
    tokio::try_join!(stay(client, names), work(client, names)).map(|_| ())
}

fn fields(value: &Value) -> Map {
    decode_free(value.to_string().as_bytes(), Unknown::Ignore).expect("it was JSON before").fields
}

fn object(resource: &Resource, value: &Value) -> Object {
    Object { kind: resource.gvk(), fields: fields(value) }
}

fn now(precision: Precision) -> String {
    clock::now().format(precision)
}

async fn register(client: &Client, name: &str, number: usize) -> Result<(), Error> {
    let node = json!({"metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}}});
    client.api(&NODES).create(&object(&NODES, &node)).await?;
    let (room, now) = (json!({"cpu": "4", "memory": "8Gi", "pods": "110"}), now(Precision::Seconds));
    let condition = |(kind, status): (&str, &str)| json!({"type": kind, "status": status, "reason": "Played", "lastHeartbeatTime": now, "lastTransitionTime": now});
    let conditions =
        [("Ready", "True"), ("MemoryPressure", "False"), ("DiskPressure", "False"), ("PIDPressure", "False")];
    let status = json!({"status": {
        "capacity": room, "allocatable": room, "conditions": conditions.map(condition),
        "addresses": [{"type": "InternalIP", "address": format!("192.0.2.{}", 10 + number)}],
    }});
    client.api(&NODES).subresource("status").patch(name, &Patch::Strategic(fields(&status))).await.map(drop)
}

/// Renews the nodes' leases for ever.
async fn stay(client: &Client, names: &[&str]) -> anyhow::Result<()> {
    let leases = client.api(&LEASES).within(LEASES_OF_NODES);
    let mut turns = tokio::time::interval(RENEWED_EACH);
    loop {
        turns.tick().await;
        for name in names {
            let lease = json!({
                "metadata": {"name": name, "namespace": LEASES_OF_NODES},
                "spec": {"holderIdentity": name, "leaseDurationSeconds": 40, "renewTime": now(Precision::Micros)},
            });
            leases.apply(&object(&LEASES, &lease), "kubelet", true).await.context("renew a node's lease")?;
        }
    }
}

/// Runs, ends and removes the pods of these nodes for ever.
async fn work(client: &Client, names: &[&str]) -> anyhow::Result<()> {
    let pods = client.api(&PODS);
    let all = pods.list(&ListOptions::default()).await?;
    let mut changes = Watch::new(pods, Selection::default(), all.resource_version);
    let mut addresses = (0..).map(|number| format!("10.244.{}.{}", number / 250, number % 250 + 1));
    for pod in &all.items {
        tend(client, names, pod, &mut addresses).await?;
    }
    loop {
        if let Event::Added(pod) | Event::Modified(pod) = changes.next().await? {
            tend(client, names, &pod, &mut addresses).await?;
        }
    }
}

/// Does what is to be done about a pod now.
async fn tend(
    client: &Client,
    names: &[&str],
    pod: &Object,
    addresses: &mut impl Iterator<Item = String>,
) -> anyhow::Result<()> {
    let text = |path: &[&str]| pod.fields.map(path[0]).and_then(|map| map.text(path[1])).unwrap_or_default();
    if !names.contains(&text(&["spec", "nodeName"])) {
        return Ok(());
    }
    let pods = client.api(&PODS).within(pod.namespace());
    let done = if pod.deletion_timestamp().is_some() {
        let now = DeleteOptions { uid: pod.uid().to_owned(), grace_seconds: Some(0), ..DeleteOptions::default() };
        pods.delete(pod.name(), &now).await.map(drop)
    } else if matches!(text(&["status", "phase"]), "" | "Pending") {
        let status = status(pod, text(&["spec", "restartPolicy"]) == "Always", &addresses.next().unwrap_or_default());
        pods.subresource("status").patch(pod.name(), &Patch::Strategic(fields(&status))).await.map(drop)
    } else {
        Ok(())
    };
    match done {
        // Gone meanwhile, or another of that name.
        Err(error) if error.is_not_found() || error.is_conflict() => Ok(()),
        done => done.with_context(|| format!("tend pod {}", pod.name())),
    }
}

/// Of a pod that runs, or of one that has ended well.
fn status(pod: &Object, runs: bool, address: &str) -> Value {
    let (now, ready) = (now(Precision::Seconds), if runs { "True" } else { "False" });
    let state = match runs {
        true => json!({"running": {"startedAt": now}}),
        false => json!({"terminated": {"exitCode": 0, "reason": "Completed", "startedAt": now, "finishedAt": now}}),
    };
    let containers = pod.fields.map("spec").map(|spec| spec.list("containers")).unwrap_or_default();
    let containers = containers.iter().filter_map(|container| container.as_map()).map(|container| {
        json!({
            "name": container.text("name"), "image": container.text("image"), "imageID": "", "restartCount": 0,
            "ready": runs, "started": runs, "state": state,
        })
    });
    let condition = |(kind, status): (&str, &str)| json!({"type": kind, "status": status, "lastTransitionTime": now});
    let conditions = [("Initialized", "True"), ("ContainersReady", ready), ("Ready", ready)].map(condition);
    json!({"status": {
        "phase": if runs { "Running" } else { "Succeeded" }, "startTime": now,
        "podIP": address, "podIPs": [{"ip": address}],
        "conditions": conditions,
        "containerStatuses": containers.collect::<Vec<_>>(),
    }})
}
