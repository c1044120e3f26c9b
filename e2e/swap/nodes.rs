//! Simulated nodes: they report what a kubelet would, and run nothing.
//!
//! A Node is kept alive while it has the label `simulated=alive`. A pod's image decides what becomes of it:
//!
//! | image | the pod |
//! |---|---|
//! | `stuck` | stays pending |
//! | `unready` | runs and is never ready |
//! | `exit:3` | terminates with this exit code |
//! | `exit:0-3-run` | the same by completion index; `run` keeps running |
//! | any other | runs and is ready |

use std::path::PathBuf;
use std::time::Duration;

use fairlead_api::json::{Unknown, decode_free};
use fairlead_api::object::{Map, Object};
use fairlead_api::time::Precision;
use fairlead_client::clock;
use fairlead_client::rest::{
    Client, Config, DeleteOptions, Error, Event, ListOptions, Options, Patch, Resource, Selection, Watch,
};
use serde_json::{Value, json};

const NODES: Resource = Resource::cluster("", "v1", "nodes", "Node");
const PODS: Resource = Resource::namespaced("", "v1", "pods", "Pod");
const LEASES: Resource = Resource::namespaced("coordination.k8s.io", "v1", "leases", "Lease");
/// Pods with these node names are left alone: unscheduled, on the real node, and on a node that does not exist.
const NOT_SIMULATED: [&str; 3] = ["", "n1", "missing"];
const HEARTBEAT: Duration = Duration::from_secs(4);

/// Runs until it is dropped or the apiserver rejects a request.
pub(crate) async fn simulate(kubeconfig: PathBuf) -> anyhow::Result<()> {
    let client =
        Client::new(Config::of_component(Some(&kubeconfig), None)?, Options { rate: 0.0, ..Options::default() })?;
    tokio::try_join!(heartbeats(&client), pods(&client)).map(drop)
}

pub(crate) fn fields(value: &Value) -> Map {
    decode_free(value.to_string().as_bytes(), Unknown::Ignore).unwrap().fields
}

/// The string at a path; empty if there is none.
fn text<'a>(object: &'a Object, path: &[&str]) -> &'a str {
    let (last, parents) = path.split_last().unwrap();
    let parent = parents.iter().try_fold(&object.fields, |map, key| map.map(key));
    parent.and_then(|map| map.text(last)).unwrap_or_default()
}

fn conditions(states: &[(&str, bool)]) -> Vec<Value> {
    let now = clock::now().format(Precision::Seconds);
    let condition = |&(kind, holds): &(&str, bool)| json!({"type": kind, "status": if holds { "True" } else { "False" }, "lastTransitionTime": now});
    states.iter().map(condition).collect()
}

async fn heartbeats(client: &Client) -> anyhow::Result<()> {
    loop {
        for node in client.api(&NODES).list(&ListOptions::default()).await?.items {
            if text(&node, &["metadata", "labels", "simulated"]) == "alive" {
                let now = clock::now().format(Precision::Micros);
                let lease = json!({
                    "metadata": {"name": node.name(), "namespace": "kube-node-lease"},
                    "spec": {"holderIdentity": node.name(), "leaseDurationSeconds": 40, "renewTime": now},
                });
                let lease = Object { kind: LEASES.gvk(), fields: fields(&lease) };
                client.api(&LEASES).within("kube-node-lease").apply(&lease, "kubelet", true).await?;
            }
        }
        tokio::time::sleep(HEARTBEAT).await;
    }
}

async fn pods(client: &Client) -> anyhow::Result<()> {
    let all = client.api(&PODS).list(&ListOptions::default()).await?;
    let mut watch = Watch::new(client.api(&PODS), Selection::default(), all.resource_version);
    let mut count = 0;
    for pod in &all.items {
        advance(client, pod, &mut count).await?;
    }
    loop {
        if let Event::Added(pod) | Event::Modified(pod) = watch.next().await? {
            advance(client, &pod, &mut count).await?;
        }
    }
}

/// Takes a pod one step further. The write causes the event for the next step.
async fn advance(client: &Client, pod: &Object, count: &mut u32) -> Result<(), Error> {
    if NOT_SIMULATED.contains(&text(pod, &["spec", "nodeName"])) {
        return Ok(());
    }
    let container = pod.fields.map("spec").unwrap().list("containers")[0].as_map().unwrap();
    let image = container.text("image").unwrap_or_default();
    let api = client.api(&PODS).within(pod.namespace());
    let result = match (text(pod, &["status", "phase"]), pod.deletion_timestamp().is_some()) {
        ("Succeeded" | "Failed", true) => {
            let now = DeleteOptions { uid: pod.uid().to_owned(), grace_seconds: Some(0), ..DeleteOptions::default() };
            api.delete(pod.name(), &now).await.map(drop)
        }
        (phase, deleted) if deleted || (phase == "Pending" && image != "stuck") => {
            let mut status = status(container, if deleted { Some(143) } else { exit_code(pod, image) });
            if !deleted {
                *count += 1;
                let address = format!("10.245.{}.{}", *count / 250, *count % 250 + 1);
                (status["podIPs"], status["podIP"]) = (json!([{"ip": address}]), json!(address));
            }
            // On a conflict there is a newer event to act on.
            let metadata = json!({"resourceVersion": text(pod, &["metadata", "resourceVersion"])});
            let patch = Patch::Strategic(fields(&json!({"metadata": metadata, "status": status})));
            api.subresource("status").patch(pod.name(), &patch).await.map(drop)
        }
        _ => Ok(()),
    };
    result.or_else(|error| if error.is_not_found() || error.is_conflict() { Ok(()) } else { Err(error) })
}

fn exit_code(pod: &Object, image: &str) -> Option<i32> {
    let index = text(pod, &["metadata", "annotations", "batch.kubernetes.io/job-completion-index"]);
    let codes: Vec<_> = image.strip_prefix("exit:")?.split('-').collect();
    codes[index.parse().unwrap_or(0) % codes.len()].parse().ok()
}

fn status(container: &Map, exit_code: Option<i32>) -> Value {
    let now = clock::now().format(Precision::Seconds);
    let ready = exit_code.is_none() && container.text("image") != Some("unready");
    let (phase, state) = match exit_code {
        None => ("Running", json!({"running": {"startedAt": now}})),
        Some(code) => {
            let state = json!({"running": null, "terminated": {"exitCode": code, "startedAt": now, "finishedAt": now}});
            (if code == 0 { "Succeeded" } else { "Failed" }, state)
        }
    };
    json!({
        "phase": phase, "startTime": now,
        "conditions": conditions(&[("Initialized", true), ("ContainersReady", ready), ("Ready", ready)]),
        "containerStatuses": [{
            "name": container.text("name"), "image": container.text("image"), "imageID": "", "restartCount": 0,
            "ready": ready, "started": exit_code.is_none(), "state": state,
        }],
    })
}
