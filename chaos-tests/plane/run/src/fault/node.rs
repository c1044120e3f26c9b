//! Faults of nodes: a deleted Node, force-deleted pods, and a changed static pod.

use std::fs;
use std::time::Duration;

use fairlead_client::rest::{self, DeleteOptions};
use fairlead_client::typed::Api;
use fairlead_plane_history::{Event, Facts, Key, Object};
use fairlead_typed::core_v1::{Node, Pod};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{Active, EFFECT_WITHIN, no_effect};
use crate::Error;
use crate::cluster::{MANIFESTS, STATIC_POD, until};
use crate::error::During as _;

const RETRY_AFTER: Duration = Duration::from_millis(250);

/// Repeats a delete that has a UID precondition until that object is gone, since other faults may get in its way.
async fn delete_surely(delete: impl AsyncFn() -> Result<(), rest::Error>) -> Result<(), Error> {
    let deadline = Instant::now() + EFFECT_WITHIN;
    loop {
        match delete().await {
            Err(error) if error.is_not_found() || error.is_conflict() => return Ok(()),
            Err(_) if Instant::now() < deadline => sleep(RETRY_AFTER).await,
            result => return result.during("delete an object"),
        }
    }
}

pub(super) async fn delete(active: &Active<'_>) -> Result<String, Error> {
    let (cluster, name) = (active.cluster, active.target.as_str());
    let uid = || cluster.observer.state().objects.get(&Key::new("nodes", "", name)).map(|node| node.uid.clone());
    let old = uid().ok_or_else(|| no_effect(format!("there is no Node {name}")))?;
    let nodes = Api::<Node>::new(&cluster.operator().await?);
    let options = DeleteOptions { uid: old.clone(), ..DeleteOptions::default() };
    delete_surely(async || nodes.delete(name, &options).await).await?;
    let stayed = active.stay(|| u64::from(uid().as_ref() != Some(&old))).await;
    cluster.kill(name).await?;
    cluster.start_component(name).await?;
    stayed?;
    until(EFFECT_WITHIN, || uid().is_some()).await;
    let new = uid().ok_or_else(|| Error::Harness(format!("{name} has not registered again")))?;
    Ok(format!("the Node's UID changed from {old} to {new}"))
}

pub(super) async fn force_delete_pods(active: &Active<'_>) -> Result<String, Error> {
    let is_there = |object: &&Object| matches!(&object.facts, Facts::Pod(pod) if pod.node == active.target);
    let mut pods: Vec<Object> = Vec::new();
    until(EFFECT_WITHIN, || {
        pods = active.cluster.observer.state().objects.values().filter(is_there).cloned().collect();
        !pods.is_empty()
    })
    .await;
    let api = Api::<Pod>::new(&active.cluster.operator().await?);
    for pod in &pods {
        let options = DeleteOptions { uid: pod.uid.clone(), grace_seconds: Some(0), ..DeleteOptions::default() };
        delete_surely(async || api.within(&pod.key.namespace).delete(&pod.key.name, &options).await).await?;
    }
    Ok(format!("{} pods were deleted without a grace period", active.stay(|| pods.len() as u64).await?))
}

/// Records a failure if the pods of the two manifests ever run together, or the new one does not start.
pub(super) async fn change_static_pod(active: &Active<'_>) -> Result<String, Error> {
    let (cluster, node) = (active.cluster, active.target.as_str());
    let manifest = cluster.dir().join(node).join(MANIFESTS).join("pod.json");
    let write = |version: u32| {
        let pod = json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": STATIC_POD, "namespace": "kube-system"},
            "spec": {
                "terminationGracePeriodSeconds": 1,
                "containers": [{"name": "main", "image": format!("static:{}.{version}", active.id)}],
            },
        });
        fs::write(&manifest, pod.to_string()).during(format_args!("write {}", manifest.display()))
    };
    let running = || cluster.journals().static_pods(node);
    write(1)?;
    until(EFFECT_WITHIN, || !running().is_empty()).await;
    let old = running().pop_first().ok_or_else(|| no_effect("the static pod has not started"))?;

    let overlaps = cluster.journals().static_overlaps(node);
    cluster.kill(node).await?;
    write(2)?;
    active.stay(|| 1).await?;
    cluster.start_component(node).await?;
    let fail = |what: &str| cluster.recorder().record(Event::Failure(format!("{node}: {what}")));
    if !until(EFFECT_WITHIN, || running().iter().any(|uid| *uid != old)).await {
        fail("the static pod of the changed manifest has not started");
    } else if cluster.journals().static_overlaps(node) > overlaps {
        fail("the static pod of the changed manifest started while the old one ran");
    }
    fs::remove_file(&manifest).during(format_args!("remove {}", manifest.display()))?;
    if !until(EFFECT_WITHIN, || running().is_empty()).await {
        fail("a static pod runs although its manifest is gone");
    }
    Ok(format!("the manifest of the running pod {old} was changed while the agent was down"))
}
