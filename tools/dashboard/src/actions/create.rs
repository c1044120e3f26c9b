//! Creates objects from YAML, in the text's order, with a dry run first. It never replaces an existing object.
//!
//! A dry run creates nothing, so it cannot check an object that needs an earlier one of the same text.

use std::time::Duration;

use fairlead_inspect::Target;
use http::Method;
use maud::{Html, html};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::edit::{confirmation, documents, editable, editor, is_confirmed, write};
use crate::manifest;
use crate::problem::{Cause, Problem, Result};
use crate::ui::{self, Tone};
use crate::view::{Event, View};

const OBJECTS_MAX: usize = 200;
/// How long the apiserver may take to serve a new CRD's kind, or to see another new object in its caches.
const SETTLE_MAX: Duration = Duration::from_secs(15);
const SETTLE_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) async fn show(view: &View) -> Result<()> {
    super::check_writable(view)?;
    let namespace =
        Some(view.namespace().await?).filter(|each| !each.is_empty()).unwrap_or(&view.cluster()?.session.namespace);
    let fields = html! { label.soft { "Default namespace " input name="namespace" value=(namespace) required; } };
    view.layout(html! { (ui::heading("Create", "From YAML, with a dry run first", html! {})) (editor("", fields)) })
        .await;
    Ok(())
}

fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

fn title(object: &Value) -> String {
    format!("{} {}", text(object, "/kind"), text(object, "/metadata/name"))
}

async fn create(view: &View, object: &Value, is_dry_run: bool) -> Result<(Target, Value)> {
    let cluster = view.cluster()?;
    let resource = cluster.resource_of(text(object, "/apiVersion"), text(object, "/kind")).await?;
    let namespace = Some(text(object, "/metadata/namespace")).filter(|each| !each.is_empty());
    let mut target = Target::new(resource, namespace.unwrap_or(view.get("namespace")), "");
    let path = target.resource.path(&target.namespace, "", "");
    let created = write(cluster, Method::POST, path, object, is_dry_run).await?;
    target.name = text(&created, "/metadata/name").to_owned();
    Ok((target, created))
}

/// The object of `earlier` for lack of which `object` was rejected. Admission plugins name it only in their message.
fn awaited<'a>(problem: &Problem, object: &Value, earlier: &[&'a Value]) -> Option<&'a Value> {
    let message = problem.message.to_lowercase();
    let is_named = |each: &Value| {
        let (kind, name) = (text(each, "/kind").to_lowercase(), text(each, "/metadata/name").to_lowercase());
        let rest = message.rsplit_once(&kind).map_or("", |(_, rest)| rest);
        !name.is_empty() && rest.contains("found") && rest.split([' ', '"']).any(|word| word == name)
    };
    let defines = |each: &Value| {
        each["kind"] == "CustomResourceDefinition"
            && each["spec"]["names"]["kind"] == object["kind"]
            && text(object, "/apiVersion").split('/').next() == Some(text(each, "/spec/group"))
    };
    earlier.iter().copied().find(|each| match problem.cause {
        Cause::NotFound => defines(each) || is_named(each),
        Cause::Forbidden | Cause::Invalid => is_named(each),
        _ => false,
    })
}

pub(super) async fn submit(view: &View) -> Result<()> {
    let objects = documents(view.get("text"))?;
    if !(1..=OBJECTS_MAX).contains(&objects.len()) {
        return Err(Cause::Invalid.with(format!("The text must hold 1 to {OBJECTS_MAX} objects.")));
    }
    if is_confirmed(view) { apply(view, &objects).await } else { preview(view, &objects).await }
}

fn left_alone() -> Html {
    ui::notice(Tone::Warn, "Already exists", "It stays as it is, even if the text differs from it.")
}

async fn preview(view: &View, objects: &[Value]) -> Result<()> {
    let (mut cards, mut new, mut existing) = (Vec::new(), Vec::new(), Vec::new());
    let (mut unchecked, mut has_failed) = (0, false);
    for (index, object) in objects.iter().enumerate() {
        let body = match create(view, object, true).await {
            Ok((_, created)) => manifest::diff("", &editable(&created, false)),
            Err(problem) if problem.cause == Cause::Conflict && problem.message.contains("already exists") => {
                existing.push(index.to_string());
                cards.push(ui::card(&title(object), left_alone()));
                continue;
            }
            Err(problem) => match awaited(&problem, object, &new) {
                Some(needed) => {
                    unchecked += 1;
                    let reason = format!("It needs {}, which does not exist yet.", title(needed));
                    html! { (ui::notice(Tone::Warn, "Not checked", &reason)) (manifest::diff("", &editable(object, false))) }
                }
                None => {
                    has_failed = true;
                    html! { (problem) }
                }
            },
        };
        new.push(object);
        cards.push(ui::card(&title(object), body));
    }
    let verdict = match (unchecked, existing.len()) {
        (0, 0) => "The dry run passed.".to_owned(),
        (0, existing) => format!("The dry run passed. Left out as existing: {existing} of {}.", objects.len()),
        _ => format!("{unchecked} of {} objects could not be checked, and may still be rejected.", objects.len()),
    };
    let confirmation = confirmation(view, "Create", &verdict).await?;
    let result = html! {
        @if !has_failed && !new.is_empty() { input type="hidden" name="existing" value=(existing.join(",")); (confirmation) }
        @for card in cards { (card) }
    };
    view.set("result", Ok(result)).await;
    Ok(())
}

/// A rejected request has had no effect, so it can be sent again.
async fn create_after(view: &View, object: &Value, earlier: &[&Value], deadline: Instant) -> Result<Target> {
    loop {
        match create(view, object, false).await {
            Err(problem) if awaited(&problem, object, earlier).is_some() && Instant::now() < deadline => {
                sleep(SETTLE_INTERVAL).await;
            }
            result => return result.map(|(target, _)| target),
        }
    }
}

/// Only what the preview has shown as existing is left out. Any other conflict is a failure, which keeps the text.
async fn apply(view: &View, objects: &[Value]) -> Result<()> {
    let existing: Vec<usize> = view.get("existing").split(',').filter_map(|index| index.parse().ok()).collect();
    let (mut cards, mut created, mut last, mut has_failed) = (Vec::new(), Vec::new(), None, false);
    let mut deadline = Instant::now();
    for (index, object) in objects.iter().enumerate() {
        if existing.contains(&index) {
            cards.push(ui::card(&title(object), left_alone()));
            continue;
        }
        let body = match create_after(view, object, &created, deadline).await {
            Ok(target) => {
                created.push(object);
                (last, deadline) = (Some(target), Instant::now() + SETTLE_MAX);
                ui::notice(Tone::Ok, "Created", "")
            }
            Err(problem) => {
                has_failed = true;
                html! { (problem) }
            }
        };
        cards.push(ui::card(&title(object), body));
    }
    if let Some(last) = last.filter(|_| !has_failed) {
        let others = if created.len() > 1 { format!(" and {} more", created.len() - 1) } else { String::new() };
        let message = format!("Created {} {}{others}", last.resource.kind, last.name);
        view.send(&Event::Go { url: &ui::target_url(&last), message: &message }).await;
    } else {
        let count = format!("{} of {} objects were created", created.len(), objects.len());
        let notice = ui::notice(Tone::Warn, &count, "Remove the cause below and preview again, to create the rest.");
        view.set("result", Ok(html! { (notice) @for card in cards { (card) } })).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_rejection_is_excused_only_by_the_earlier_object_that_it_names() {
        let named = |kind: &str| json!({"kind": kind, "metadata": {"name": "app"}});
        let crd = json!({"kind": "CustomResourceDefinition", "spec": {"group": "a.io", "names": {"kind": "Widget"}}});
        let earlier = [named("Namespace"), named("ServiceAccount"), named("PriorityClass"), crd];
        let (pod, widget) = (named("Pod"), json!({"apiVersion": "a.io/v1", "kind": "Widget"}));
        for (object, cause, message, expected) in [
            (&pod, Cause::NotFound, r#"namespaces "app" not found"#, Some(0)),
            (&pod, Cause::Forbidden, r#"pods "app" is forbidden: serviceaccount "app" not found"#, Some(1)),
            (&pod, Cause::Forbidden, "no PriorityClass with name app was found", Some(2)),
            (&widget, Cause::NotFound, "the server has no kind", Some(3)),
            (&pod, Cause::NotFound, "the server has no kind", None),
            (&pod, Cause::Forbidden, r#"pods "app" is forbidden: serviceaccount "app2" not found"#, None),
            (&pod, Cause::Forbidden, r#"cannot create resource "pods" in the namespace "app""#, None),
            (&pod, Cause::Unavailable, r#"namespaces "app" not found"#, None),
        ] {
            let found = awaited(&cause.with(message), object, &earlier.each_ref());
            assert_eq!(found, expected.map(|index: usize| &earlier[index]), "{message}");
        }
    }
}
