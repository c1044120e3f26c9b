//! Restores an earlier pod template of a Deployment, StatefulSet or DaemonSet, as `kubectl rollout undo` does.

use fairlead_api::json;
use fairlead_api::object::{Object, Value};
use fairlead_client::rest::{ListOptions, Patch};
use fairlead_client::typed::resource;
use fairlead_typed::apps_v1::{ControllerRevision, Deployment, ReplicaSet};
use fairlead_typed::core_v1::PodTemplateSpec;
use fairlead_typed::{Instant, Kind as _, Struct as _, metadata};
use maud::{Markup, html};

use crate::cluster::pods_of;
use crate::problem::{Cause, Result};
use crate::{Cluster, ui};

struct Revision {
    number: i64,
    created: Option<Instant>,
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
    Some(Revision { number, created: object.creation_timestamp(), template })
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

pub(super) async fn choices(cluster: &Cluster, workload: &Object) -> Result<Markup> {
    let revisions = earlier(cluster, workload).await?;
    if revisions.is_empty() {
        return Err(Cause::NotFound.with("There is no earlier revision."));
    }
    Ok(html! {
        @for (index, revision) in revisions.iter().enumerate() {
            label {
                input type="radio" name="revision" value=(revision.number) checked[index == 0];
                b { "Revision " (revision.number) }
                span.soft { (ui::ago(revision.created)) @for each in revision.template.spec().containers() { " · " (each.image()) } }
            }
        }
    })
}

pub(super) async fn patch(cluster: &Cluster, workload: &Object, number: &str) -> Result<Patch> {
    let found = earlier(cluster, workload).await?.into_iter().find(|revision| revision.number.to_string() == number);
    let mut template =
        found.ok_or_else(|| Cause::NotFound.with("That revision no longer exists."))?.template.as_map().clone();
    template.insert("$patch", Value::from("replace"));
    let mut patch = Deployment::default();
    patch.spec_mut().set_template(PodTemplateSpec::from_map(&template).clone());
    patch.set_uid(workload.uid());
    Ok(Patch::Strategic(patch.into_object().fields))
}
