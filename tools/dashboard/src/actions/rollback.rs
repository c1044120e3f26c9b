//! Restores an earlier pod template of a Deployment, StatefulSet or DaemonSet, as `kubectl rollout undo` does.

use fairlead_api::json;
use fairlead_api::object::{Object, Value};
use fairlead_client::rest::{ListOptions, Patch};
use fairlead_client::typed::resource;
use fairlead_typed::apps_v1::{ControllerRevision, Deployment, ReplicaSet};
use fairlead_typed::core_v1::PodTemplateSpec;
use fairlead_typed::meta_v1::ObjectMeta;
use fairlead_typed::{Kind as _, Struct as _, metadata};
use maud::{Html, html};

use crate::cluster::pods_of;
use crate::problem::{Cause, Result};
use crate::{Cluster, manifest, ui};

const CHANGE_CAUSE: &str = "kubernetes.io/change-cause";
/// Annotations that belong to the Deployment or the ReplicaSet itself, not to a revision.
const NOT_RESTORED: [&str; 6] = [
    "kubectl.kubernetes.io/last-applied-configuration",
    "deployment.kubernetes.io/revision",
    "deployment.kubernetes.io/revision-history",
    "deployment.kubernetes.io/desired-replicas",
    "deployment.kubernetes.io/max-replicas",
    "deprecated.deployment.rollback.to",
];

struct Revision {
    number: i64,
    metadata: ObjectMeta,
    template: PodTemplateSpec,
}

fn revision(object: &Object) -> Option<Revision> {
    let (number, template) = if object.kind.kind == "ReplicaSet" {
        let set = ReplicaSet::from_ref(object);
        let mut template = set.spec().template().clone();
        template.metadata_mut().labels_mut().remove("pod-template-hash");
        (set.annotation("deployment.kubernetes.io/revision")?.parse().ok()?, template)
    } else {
        let (revision, mut data) = (ControllerRevision::from_ref(object), Vec::new());
        json::encode_value(&mut data, revision.data()?);
        let mut workload = Deployment::default();
        workload.fields = json::decode_value(&data).ok()?.as_map()?.clone();
        (revision.revision(), workload.spec().template().clone())
    };
    Some(Revision { number, metadata: metadata(object).clone(), template })
}

/// The revisions before the current one, the newest first.
async fn earlier(cluster: &Cluster, workload: &Object) -> Result<Vec<Revision>> {
    let history =
        if workload.kind.kind == "Deployment" { resource::<ReplicaSet>() } else { resource::<ControllerRevision>() };
    let options = ListOptions { selection: pods_of(workload).unwrap_or_default(), ..ListOptions::default() };
    let list = cluster.api(&history, workload.namespace()).keeping_unknown().list_all(&options).await?;
    let owned =
        list.items.iter().filter(|each| metadata(each).controller().is_some_and(|owner| owner.uid() == workload.uid()));
    let mut revisions: Vec<_> = owned.filter_map(revision).collect();
    revisions.sort_by_key(|revision| revision.number);
    Ok(revisions.into_iter().rev().skip(1).collect())
}

/// A template as YAML, with Secrets masked.
fn yaml(template: &PodTemplateSpec) -> Result<String> {
    let mut holder = Deployment::default();
    holder.spec_mut().set_template(template.clone());
    let mut template = manifest::json(&holder.into_object())?["spec"]["template"].take();
    // A ControllerRevision holds a patch.
    template.as_object_mut().map(|fields| fields.remove("$patch"));
    Ok(manifest::yaml(template, false))
}

pub(super) async fn choices(cluster: &Cluster, workload: &Object) -> Result<Html> {
    let revisions = earlier(cluster, workload).await?;
    if revisions.is_empty() {
        return Err(Cause::NotFound.with("There is no earlier revision."));
    }
    let current = crate::cluster::workload(workload).map(|(_, template)| yaml(template)).transpose()?;
    let diff =
        |revision: &Revision| Ok(manifest::diff(current.as_deref().unwrap_or_default(), &yaml(&revision.template)?));
    let diffs: Vec<Html> = revisions.iter().map(diff).collect::<Result<_>>()?;
    Ok(html! {
        @for (index, (revision, diff)) in revisions.iter().zip(diffs).enumerate() {
            label {
                input type="radio" name="revision" value=(revision.number) checked[index == 0];
                b { "Revision " (revision.number) }
                span.soft {
                    (ui::ago(revision.metadata.creation_timestamp()))
                    @for each in revision.template.spec().containers() { " · " (each.image()) }
                    @if let Some(cause) = revision.metadata.annotations().get(CHANGE_CAUSE) { br; (ui::clip(cause, 200)) }
                }
            }
            details.card open[index == 0] { summary { "What rolling back to it changes" } (diff) }
        }
    })
}

pub(super) async fn patch(cluster: &Cluster, workload: &Object, number: &str) -> Result<Patch> {
    let found = earlier(cluster, workload).await?.into_iter().find(|revision| revision.number.to_string() == number);
    let revision = found.ok_or_else(|| Cause::NotFound.with("That revision no longer exists."))?;
    let mut template = revision.template.as_map().clone();
    template.insert("$patch", Value::from("replace"));
    let mut patch = Deployment::default();
    patch.spec_mut().set_template(PodTemplateSpec::from_map(&template).clone());
    patch.set_uid(workload.uid());
    let mut patch = patch.into_object();
    if workload.kind.kind == "Deployment" {
        // The controller copies a Deployment's annotations to its current ReplicaSet. Typed setters cannot write a null.
        let removed = workload.annotations().map(|(key, _)| (key, Value::Null));
        let restored = revision.metadata.annotations().iter().map(|(key, value)| (key, Value::from(value)));
        for (key, value) in removed.chain(restored).filter(|(key, _)| !NOT_RESTORED.contains(key)) {
            patch.metadata_mut().map_entry("annotations").insert(key.to_owned(), value);
        }
    }
    Ok(Patch::Strategic(patch.fields))
}
