//! Everything that changes something. A dialog has a URL and asks for confirmation; only its POST has an effect.
//!
//! A form names the object's uid, so an action never hits a successor of the same name.

pub(crate) mod create;
mod drain;
pub(crate) mod edit;
mod merge;
mod rollback;

use fairlead_api::object::Object;
use fairlead_api::time::Precision;
use fairlead_client::clock::now;
use fairlead_client::rest::{DeleteOptions, Patch, Propagation};
use fairlead_inspect::Target;
use fairlead_typed::Kind as _;
use fairlead_typed::apps_v1::Deployment;
use fairlead_typed::autoscaling_v1::Scale;
use fairlead_typed::core_v1::Node;
use maud::{Html, html};

use crate::cluster::kind;
use crate::problem::{Cause, Result};
use crate::ui;
use crate::view::{Event, View};

/// For the pages that offer actions. The server rejects the actions themselves.
pub(crate) fn check_writable(view: &View) -> Result<()> {
    if view.settings.read_only { Err(Cause::Forbidden.with("The dashboard is read-only.")) } else { Ok(()) }
}

/// The name and label of each action on an object.
fn offered(object: &Object) -> Vec<(&'static str, &'static str)> {
    let (scale, restart, rollback, drain) =
        (("scale", "Scale"), ("restart", "Restart"), ("rollback", "Roll back"), ("drain", "Drain"));
    let mut actions = match kind(object) {
        _ if is_paused(object) => vec![scale, ("resume", "Resume")],
        ("apps", "Deployment" | "StatefulSet") => vec![scale, restart, rollback],
        ("apps", "DaemonSet") => vec![restart, rollback],
        ("apps", "ReplicaSet") | ("", "ReplicationController") => vec![scale],
        ("", "Node") if Node::from_ref(object).spec().unschedulable() => vec![("uncordon", "Uncordon"), drain],
        ("", "Node") => vec![("cordon", "Cordon"), drain],
        _ => Vec::new(),
    };
    actions.push(("delete", "Delete"));
    actions
}

fn is_paused(object: &Object) -> bool {
    kind(object) == ("apps", "Deployment") && Deployment::from_ref(object).spec().paused()
}

fn label(object: &Object, action: &str) -> Result<&'static str> {
    if matches!(action, "restart" | "rollback") && is_paused(object) {
        return Err(Cause::Invalid.with("The Deployment is paused. Close this dialog, and choose Resume first."));
    }
    let found = offered(object).into_iter().find(|(name, _)| *name == action);
    found
        .map(|(_, label)| label)
        .ok_or_else(|| Cause::Invalid.with(format!("The action {action:?} does not apply to this object.")))
}

pub(crate) fn buttons(view: &View, object: &Object) -> Html {
    html! {
        @if !view.settings.read_only {
            a.button href="?tab=edit" { "Edit" }
            @for (name, label) in offered(object) { a.button.bad[name == "delete"] href=(view.with(&[("action", name)])) { (label) } }
        }
    }
}

/// The dialog of the parameter `action`, if that is set. It fails while the apiserver is away, so that the page tries again.
pub(crate) async fn dialog(view: &View, target: &Target) -> Result<Html> {
    let Some(action) = view.find("action") else { return Ok(html! {}) };
    let question = match question(view, target, action).await {
        Err(problem) if problem.cause == Cause::Unavailable => return Err(problem),
        question => question,
    };
    let back = view.with(&[("action", "")]);
    let destination = match view.cluster() {
        Ok(cluster) => crate::pages::context::destination(cluster, &target.namespace).await,
        Err(_) => html! {},
    };
    Ok(html! {
        dialog data-keep data-key=(action) aria-label=(action) { form method="post" {
            @match &question {
                Ok((label, body)) => { h2 { (label) " " (target.resource.kind) " " (target.name) } (destination) (body) },
                Err(problem) => { (destination) (problem) },
            }
            div #outcome {}
            div.tools {
                a.button href=(back) data-cancel { "Cancel" }
                @if let Ok((label, _)) = question {
                    button.primary.bad[matches!(action, "delete" | "drain")] name="do" value=(action) { (label) }
                }
            }
            input type="hidden" name="tab" value=(view.get("tab"));
        } }
    })
}

async fn question(view: &View, target: &Target, action: &str) -> Result<(&'static str, Html)> {
    check_writable(view)?;
    let cluster = view.cluster()?;
    let object = cluster.get(target).await?;
    let label = label(&object, action)?;
    let body = match action {
        "scale" => {
            let scale = Scale::from_object(
                cluster.api(&target.resource, &target.namespace).subresource("scale").get(&target.name).await?,
            );
            html! { label { "Replicas" input type="number" name="replicas" min="0" max=(i32::MAX) required value=(scale.spec().replicas()); } }
        }
        "rollback" => rollback::choices(cluster, &object).await?,
        "drain" => drain::options(),
        "restart" => html! { p { "Its pods are replaced, as its update strategy allows." } },
        "resume" => {
            html! { p { "Changes to its pod template are rolled out again, those made during the pause included." } }
        }
        "cordon" => html! { p { "No new pods are scheduled on it. Its pods keep running." } },
        "uncordon" => html! { p { "New pods can be scheduled on it again." } },
        _ => html! { p { "Everything that it owns or contains is deleted too. This cannot be undone." } },
    };
    Ok((label, html! { (body) input type="hidden" name="uid" value=(object.uid()); }))
}

/// Handles a POST. A problem is shown in the form's region `result`.
pub(crate) async fn run(view: &View) {
    if let Err(mut problem) = dispatch(view).await {
        if problem.cause == Cause::Unavailable && view.needs_cluster() {
            problem.message = format!("{}. Nothing further is sent, and you can try again.", problem.message);
        }
        view.set("result", Ok(html! { (problem) })).await;
    }
}

async fn dispatch(view: &View) -> Result<()> {
    match (view.path.as_str(), &view.settings.demo) {
        ("/create", _) => return create::submit(view).await,
        ("/demo", Some(demo)) => {
            let sent = demo.commands.try_send(view.get("command").to_owned());
            return sent.map_err(|_| Cause::Unavailable.with("The demo is still busy with earlier commands."));
        }
        _ => {}
    }
    let (cluster, target) = (view.cluster()?, crate::pages::target(view).await?);
    if target.name.is_empty() {
        return Err(Cause::Invalid.with("An action needs one object."));
    }
    let terminal = || cluster.terminals.get(&target, view.get("session"));
    match view.get("do") {
        "preview" | "apply" | "overwrite" => edit::submit(view, &target).await?,
        "shell" => {
            let id = cluster
                .terminals
                .open(&cluster.session.client, &target, view.get("container"), view.get("command"))
                .await?;
            view.send(&Event::Go { url: &format!("?tab=terminal&session={id}"), message: "" }).await;
        }
        "type" => terminal()?.type_in(view.get("text")).await?,
        "resize" => {
            terminal()?.resize(view.get("columns").parse().unwrap_or(80), view.get("rows").parse().unwrap_or(24))
        }
        "close" => {
            terminal()?.close.cancel();
            view.send(&Event::Go { url: "?tab=terminal", message: "Closed the session" }).await;
        }
        action => {
            let message = format!("{} {} {}", change(view, &target, action).await?, target.resource.kind, target.name);
            let back = format!("?{}", crate::view::query(&[("tab", view.get("tab"))]));
            let url = if action == "delete" { ui::list_url(&target.resource) } else { back };
            view.send(&Event::Go { url: &url, message: &message }).await;
        }
    }
    Ok(())
}

/// A merge patch that fails unless the object has the uid.
fn patch(mut fields: Object, uid: &str) -> Patch {
    fields.set_uid(uid);
    Patch::Merge(fields.fields)
}

fn cordon(uid: &str, is_cordoned: bool) -> Patch {
    let mut node = Node::default();
    node.spec_mut().set_unschedulable(true);
    patch(with_spec_value(node.into_object(), is_cordoned.into()), uid)
}

/// Sets the one field of a patch's spec. Typed setters omit zero and false, which a patch must spell out.
fn with_spec_value(mut object: Object, value: fairlead_api::object::Value) -> Object {
    object.fields.map_entry("spec").iter_mut().for_each(|(_, field)| *field = value.clone());
    object
}

/// Returns what was done, as a verb.
async fn change(view: &View, target: &Target, action: &str) -> Result<&'static str> {
    let (cluster, name, uid) = (view.cluster()?, &target.name, view.get("uid"));
    let (api, object) = (cluster.api(&target.resource, &target.namespace), cluster.get(target).await?);
    label(&object, action)?;
    if object.uid() != uid {
        return Err(Cause::Conflict.with("The object was deleted and created again since this dialog was opened."));
    }
    let (patch, verb) = match action {
        "scale" => {
            let replicas = view.get("replicas").parse::<i32>().ok().filter(|replicas| *replicas >= 0);
            let invalid = || Cause::Invalid.with(format!("Replicas must be a whole number from 0 to {}.", i32::MAX));
            let replicas = replicas.ok_or_else(invalid)?;
            let mut scale = Scale::default();
            scale.spec_mut().set_replicas(1);
            api.subresource("scale")
                .patch(name, &patch(with_spec_value(scale.into_object(), i64::from(replicas).into()), uid))
                .await?;
            return Ok("Scaled");
        }
        "delete" => {
            let options = DeleteOptions {
                uid: uid.to_owned(),
                propagation: Some(Propagation::Background),
                ..DeleteOptions::default()
            };
            return Ok(if api.delete(name, &options).await?.is_some() { "Deleting" } else { "Deleted" });
        }
        "drain" => return drain::run(view, &api, &object).await.map(|()| "Drained"),
        "restart" => {
            // StatefulSets and DaemonSets have their template at the same path.
            let mut workload = Deployment::default();
            let template = workload.spec_mut().template_mut().metadata_mut();
            template.annotations_mut().insert("kubectl.kubernetes.io/restartedAt", now().format(Precision::Seconds));
            (patch(workload.into_object(), uid), "Restarting")
        }
        "resume" => {
            let mut deployment = Deployment::default();
            deployment.spec_mut().set_paused(true);
            (patch(with_spec_value(deployment.into_object(), false.into()), uid), "Resumed")
        }
        "rollback" => (rollback::patch(cluster, &object, view.get("revision")).await?, "Rolling back"),
        "cordon" => (cordon(uid, true), "Cordoned"),
        _ => (cordon(uid, false), "Uncordoned"),
    };
    api.patch(name, &patch).await?;
    Ok(verb)
}
