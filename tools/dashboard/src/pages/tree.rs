//! An object's owners and dependents, with their health. Its size and its number of requests are bounded.

use fairlead_api::object::Object;
use fairlead_client::rest::{Resource, Selection};
use fairlead_client::typed::resource;
use fairlead_inspect::Target;
use fairlead_task::BoxFuture;
use fairlead_typed::{Kind as _, apps_v1, batch_v1, core_v1, discovery_v1, metadata};
use maud::{Html, html};

use crate::cluster::{by_labels, kind, pods_of};
use crate::problem::Result;
use crate::{Cluster, health, ui};

const OWNERS_MAX: usize = 6;
const LISTS_MAX: usize = 30;
const LIST_OBJECTS_MAX: u32 = 300;
const SIBLINGS_SHOWN_MAX: usize = 15;

pub(super) async fn render(cluster: &Cluster, target: &Target) -> Result<Html> {
    let mut object = cluster.get(target).await?;
    let mut lists_left = LISTS_MAX;
    let dependents = ui::non_empty(dependents(cluster, &object, &mut lists_left).await);
    if dependents.is_none() && object.owner_references().is_empty() {
        return Ok(ui::empty("No owner, and no known dependents."));
    }
    let mut tree = html! { li.current { (label(&target.resource, &object)) ul { (dependents.unwrap_or_default()) } } };
    for _ in 0..OWNERS_MAX {
        match owner(cluster, &object).await {
            Ok(Some((resource, owner))) => {
                (tree, object) = (html! { li { (label(&resource, &owner)) ul { (tree) } } }, owner)
            }
            Ok(None) => break,
            Err(problem) => {
                tree = html! { li { div.soft { (problem.message) } ul { (tree) } } };
                break;
            }
        }
    }
    Ok(html! { ul.tree { (tree) } })
}

fn label(resource: &Resource, object: &Object) -> Html {
    html! { div { (ui::link(&ui::target(resource, object))) " " @if let Some(health) = health::of(object) { (health) } } }
}

async fn owner(cluster: &Cluster, object: &Object) -> Result<Option<(Resource, Object)>> {
    let Some(owner) = metadata(object).controller().or(metadata(object).owner_references().first()) else {
        return Ok(None);
    };
    let target =
        Target::new(cluster.resource_of(owner.api_version(), owner.kind()).await?, object.namespace(), owner.name());
    let found = cluster.get(&target).await?;
    Ok((found.uid() == owner.uid()).then_some((target.resource, found)))
}

/// Where an object's dependents may be. For a custom resource: the kinds that operators usually create, and those of its group.
async fn candidates(cluster: &Cluster, object: &Object) -> (Vec<Resource>, Selection) {
    let resources = match kind(object) {
        ("apps", "Deployment") => vec![resource::<apps_v1::ReplicaSet>()],
        ("apps", "ReplicaSet") if apps_v1::ReplicaSet::from_ref(object).status().replicas() == 0 => Vec::new(),
        ("apps", "ReplicaSet" | "StatefulSet" | "DaemonSet") | ("batch", "Job") | ("", "ReplicationController") => {
            vec![resource::<core_v1::Pod>()]
        }
        ("batch", "CronJob") => vec![resource::<batch_v1::Job>()],
        ("", "Service") => {
            return (
                vec![resource::<discovery_v1::EndpointSlice>()],
                by_labels(format!("kubernetes.io/service-name={}", object.name())),
            );
        }
        (group, _) if group.contains('.') && !group.ends_with(".k8s.io") => {
            let usual = [
                "Deployment",
                "StatefulSet",
                "DaemonSet",
                "Job",
                "Pod",
                "Service",
                "ConfigMap",
                "Secret",
                "PersistentVolumeClaim",
            ];
            let kinds = cluster.session.kinds().await.unwrap_or_default();
            let preferred = kinds.iter().filter(|each| each.preferred).map(|each| &each.resource);
            preferred
                .filter(|each| each.group_version.group == group || usual.contains(&&*each.kind))
                .cloned()
                .collect()
        }
        _ => Vec::new(),
    };
    (resources, pods_of(object).unwrap_or_default())
}

fn dependents<'a>(cluster: &'a Cluster, owner: &'a Object, lists_left: &'a mut usize) -> BoxFuture<'a, Html> {
    Box::pin(async move {
        let note = |text: &str| html! { li { div.soft { (text) } } };
        let ((resources, selection), mut items) = (candidates(cluster, owner).await, Vec::new());
        for resource in resources {
            if *lists_left == 0 {
                items.push(note("The tree is cut off here."));
                break;
            }
            *lists_left -= 1;
            let listed = cluster.first(&resource, owner.namespace(), selection.clone(), LIST_OBJECTS_MAX).await;
            let Ok(mut list) = listed.inspect_err(|problem| items.push(note(&problem.message))) else { continue };
            list.items.retain(|each| {
                metadata(each).owner_references().iter().any(|reference| reference.uid() == owner.uid())
            });
            list.items.sort_by_cached_key(|each| health::of(each).map(|health| health.tone));
            let hidden = list.items.len().saturating_sub(SIBLINGS_SHOWN_MAX);
            list.items.truncate(SIBLINGS_SHOWN_MAX);
            for each in &list.items {
                let below = dependents(cluster, each, lists_left).await;
                items.push(html! { li { (label(&resource, each)) ul { (below) } } });
            }
            if !list.continued.is_empty() {
                items.push(note(&format!("Only the first {LIST_OBJECTS_MAX} {} were read.", ui::plural(&resource))));
            } else if hidden > 0 {
                items.push(note(&format!("and {hidden} more")));
            }
        }
        html! { @for item in items { (item) } }
    })
}
