//! Keeps one mirror pod in the API for each static pod, and none for any other.

use std::time::Duration;

use fairlead_client::rest::DeleteOptions;
use fairlead_client::typed::{Api, Cached, Informer};
use fairlead_errors::chain;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Node, Pod};
use fairlead_typed::meta_v1::OwnerReference;
use tokio::sync::{Notify, watch};

use crate::manifest::HASH;
use crate::shared::{Shared, back_off};

const MIRROR: &str = "kubernetes.io/config.mirror";

fn mirror_of(pod: &Pod, node: &Node) -> Pod {
    let mut mirror = pod.clone();
    mirror.set_uid("");
    mirror.meta_mut().annotations_mut().insert(MIRROR, pod.annotation(HASH).unwrap_or_default());
    let owner = OwnerReference::default().with_api_version("v1").with_kind("Node").with_name(node.name());
    mirror.meta_mut().set_owner_references([owner.with_uid(node.uid()).with_controller(true)]);
    mirror
}

/// Returns whether everything is as it should be, or will be without a retry.
async fn reconcile(shared: &Shared, static_pods: &[Cached<Pod>], mut mirrors: Vec<Cached<Pod>>) -> bool {
    let api = Api::<Pod>::new(&shared.client);
    let is_for = |mirror: &Pod, pod: &Pod| mirror.annotation(MIRROR) == Some(pod.uid()) && mirror.name() == pod.name();
    let mut is_done = true;
    mirrors.retain(|pod| pod.is_mirror());
    for mirror in &mirrors {
        if mirror.is_terminating() || !static_pods.iter().any(|pod| is_for(mirror, pod)) {
            let options =
                DeleteOptions { uid: mirror.uid().into(), grace_seconds: Some(0), ..DeleteOptions::default() };
            if let Err(error) = api.within(mirror.namespace()).delete(mirror.name(), &options).await {
                tracing::warn!(pod = mirror.name(), error = chain(&error), "cannot delete a mirror pod");
                is_done = false;
            }
        }
    }
    for pod in static_pods {
        let mirror = mirrors.iter().find(|mirror| is_for(mirror, pod)).cloned();
        if let Some(slot) = shared.slot(pod.uid()) {
            slot.desired.send_if_modified(|desired| std::mem::replace(&mut desired.mirror, mirror.clone()) != mirror);
        }
        match (mirror, shared.node()) {
            (Some(_), _) => {}
            (None, None) => is_done = false,
            (None, Some(node)) => {
                if let Err(error) = api.create(&mirror_of(pod, &node)).await {
                    tracing::warn!(pod = pod.name(), error = chain(&error), "cannot create a mirror pod");
                    is_done = false;
                }
            }
        }
    }
    is_done
}

/// Runs for ever. `due` is notified when a static or a mirror pod changes.
pub(crate) async fn run(
    shared: &Shared,
    informer: &Informer<Pod>,
    static_pods: watch::Receiver<Option<Vec<Cached<Pod>>>>,
    due: &Notify,
) {
    informer.synced().await;
    let mut failures = 0;
    loop {
        let pods = static_pods.borrow().clone();
        let is_done = match pods {
            Some(pods) => reconcile(shared, &pods, informer.lister().list()).await,
            None => true,
        };
        if is_done {
            failures = 0;
            due.notified().await;
        } else {
            let delay = back_off(Duration::from_millis(200), failures, Duration::from_secs(30));
            let _ = tokio::time::timeout(delay, due.notified()).await;
            failures += 1;
        }
    }
}
