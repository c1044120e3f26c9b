//! Cordons a node and evicts its pods within their disruption budgets, as `kubectl drain --ignore-daemonsets` does.

use std::collections::BTreeSet;

use fairlead_api::object::Object;
use fairlead_client::rest::{self, ListOptions};
use fairlead_client::typed::Api;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Pod;
use fairlead_typed::policy_v1::Eviction;
use maud::{Html, html};

use crate::cluster::pods_of;
use crate::problem::{Cause, Problem, Result};
use crate::ui::{self, Tone};
use crate::view::{REFRESH, View};

pub(super) fn options() -> Html {
    html! {
        p {
            "The node is cordoned, and its pods are evicted within their disruption budgets. DaemonSets' pods and static pods stay. Cancel stops the drain."
        }
        label { input type="checkbox" name="unmanaged"; "Evict pods that no controller will replace" }
        label { input type="checkbox" name="emptydir"; "Evict pods with emptyDir volumes, and lose that data" }
    }
}

fn obstacle(view: &View, pod: &Pod) -> Option<String> {
    let reason = if pod.is_finished() {
        return None;
    } else if pod.controller().is_none() && !view.has("unmanaged") {
        "has no controller"
    } else if pod.spec().volumes().iter().any(|volume| volume.empty_dir().is_some()) && !view.has("emptydir") {
        "has an emptyDir volume"
    } else {
        return None;
    };
    Some(format!("{}/{} {reason}", pod.namespace(), pod.name()))
}

/// Tries each pod once, and returns why some must wait. As in kubectl, a 429 or a terminating namespace is worth waiting for, and
/// so is an apiserver that is away: an eviction names its pod's UID, so it can be sent again.
async fn evict(api: &Api<Pod>, pods: &[Pod]) -> Result<Vec<Html>> {
    let (mut waiting, mut failures, mut cause) = (Vec::new(), Vec::new(), None);
    for pod in pods {
        let mut eviction = Eviction::named(pod.namespace(), pod.name());
        eviction.delete_options_mut().preconditions_mut().set_uid(pod.uid());
        let Err(error) = api.within(pod.namespace()).submit(pod.name(), "eviction", &eviction).await else { continue };
        if error.status().is_none_or(|status| matches!(status.code, 429 | 502..=504))
            || error.is_namespace_terminating()
        {
            waiting.push(ui::notice(Tone::Warn, pod.name(), &fairlead_errors::chain(&error)));
        } else if !error.is_not_found() && !error.is_conflict() {
            let problem = Problem::from(error);
            failures.push(format!("{}/{}: {}", pod.namespace(), pod.name(), problem.message));
            cause = Some(problem.cause);
        }
    }
    cause.map_or(Ok(waiting), |cause| {
        Err(cause
            .with(format!("The drain has stopped, and the node stays cordoned. Cannot evict {}", failures.join("; "))))
    })
}

/// Waits for an apiserver that is away, for as long as the dialog is open.
async fn list(view: &View, api: &Api<Pod>, options: &ListOptions) -> Result<Vec<Pod>> {
    loop {
        match api.list(options).await.map_err(Problem::from) {
            Ok(pods) => return Ok(pods),
            Err(problem) if problem.cause == Cause::Unavailable => {
                let text = format!("The drain goes on once the apiserver responds: {}", problem.message);
                view.set("result", Ok(ui::notice(Tone::Warn, "Waiting", &text))).await;
                tokio::time::sleep(REFRESH).await;
            }
            Err(Problem { cause, message }) => {
                return Err(cause.with(format!("The drain has stopped, and the node stays cordoned: {message}")));
            }
        }
    }
}

pub(super) async fn run(view: &View, nodes: &rest::Api, node: &Object) -> Result<()> {
    let api = Api::<Pod>::new(nodes.client());
    let options = ListOptions { selection: pods_of(node).unwrap_or_default(), ..ListOptions::default() };
    nodes.patch(node.name(), &super::cordon(node.uid(), true)).await?;
    let mut pods = list(view, &api, &options).await?;
    pods.retain(|pod| !pod.is_mirror() && pod.controller().is_none_or(|owner| owner.kind() != "DaemonSet"));
    let obstacles: Vec<_> = pods.iter().filter_map(|pod| obstacle(view, pod)).collect();
    if !obstacles.is_empty() {
        return Err(
            Cause::Invalid.with(format!("The node is cordoned, but no pod was evicted: {}.", obstacles.join("; ")))
        );
    }
    let uids: BTreeSet<_> = pods.iter().map(|pod| pod.uid().to_owned()).collect();
    while !pods.is_empty() {
        let progress = ui::notice(Tone::Lead, "Draining", &format!("{} of {} pods remain.", pods.len(), uids.len()));
        pods.retain(|pod| !pod.is_terminating());
        let waiting = evict(&api, &pods).await?;
        view.set("result", Ok(html! { (progress) @for notice in waiting { (notice) } })).await;
        tokio::time::sleep(REFRESH).await;
        pods = list(view, &api, &options).await?;
        pods.retain(|pod| uids.contains(pod.uid()));
    }
    Ok(())
}
