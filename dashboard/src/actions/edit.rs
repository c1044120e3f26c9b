//! Edits an object as YAML, with a dry run first.
//!
//! The form carries the text that the editor started from. If the object differs from that in anything but its status, the edit
//! is a conflict; otherwise it is written at the current resource version.

use fairlead_inspect::Target;
use http::Method;
use maud::{Markup, html};
use serde_json::Value;

use crate::problem::{Cause, Result};
use crate::ui::{self, Tone};
use crate::view::{Event, View, query};
use crate::{Cluster, manifest};

/// Writes that may lose the race against an update of the status.
const ATTEMPTS_MAX: usize = 3;

/// The YAML without what the server changes by itself.
pub(super) fn editable(object: &Value, reveals: bool) -> String {
    let mut object = object.clone();
    if let Some(fields) = object.as_object_mut() {
        fields.remove("status");
    }
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.retain(|name, _| !matches!(name.as_str(), "resourceVersion" | "generation" | "creationTimestamp"));
    }
    manifest::yaml(object, reveals)
}

fn is_marker(line: &str, marker: &str) -> bool {
    line.strip_prefix(marker).is_some_and(|rest| rest.bytes().next().is_none_or(|next| next.is_ascii_whitespace()))
}

/// Whether text follows a valid document's root, such as a second JSON object. The parser ignores that text, unless the
/// document is nested in another.
fn has_trailing_text(document: &[&str]) -> bool {
    let mut nested = String::from("x:\n-\n");
    for &line in document {
        nested.push_str("  ");
        nested.push_str(if is_marker(line, "---") || is_marker(line, "...") { &line[3..] } else { line });
    }
    fairlead_api::yaml::to_json(nested.as_bytes()).is_err()
}

/// The objects of a YAML stream. A `List`, as `kubectl get` prints it, stands for its items.
pub(crate) fn documents(text: &str) -> Result<Vec<Value>> {
    let lines: Vec<_> = text.trim_start_matches('\u{feff}').split_inclusive('\n').collect();
    let (mut objects, mut number) = (Vec::new(), 0);
    for document in lines.chunk_by(|line, next| !is_marker(line, "...") && !is_marker(next, "---")) {
        number += 1;
        let invalid = move |message: String| Cause::Invalid.with(format!("Document {number}: {message}"));
        let converted =
            fairlead_api::yaml::to_json(document.concat().as_bytes()).map_err(|error| invalid(error.to_string()))?;
        converted.duplicates.map_or(Ok(()), |duplicates| Err(invalid(duplicates)))?;
        let value: Value = serde_json::from_slice(&converted.json)?;
        if value.is_null() {
            number -= 1;
            continue;
        }
        if has_trailing_text(document) {
            return Err(invalid("text follows the object; put --- between objects, or fix the indentation".to_owned()));
        }
        let items = value["items"].as_array().filter(|_| value["apiVersion"] == "v1" && value["kind"] == "List");
        for object in items.map_or(std::slice::from_ref(&value), Vec::as_slice) {
            if !(object["apiVersion"].is_string() && object["kind"].is_string() && object["metadata"].is_object()) {
                return Err(invalid("an object needs apiVersion, kind and metadata".to_owned()));
            }
            objects.push(object.clone());
        }
    }
    Ok(objects)
}

/// Unknown fields are errors, so that a misspelt one is not dropped.
pub(super) async fn write(
    cluster: &Cluster,
    method: Method,
    path: String,
    object: &Value,
    is_dry_run: bool,
) -> Result<Value> {
    let query = query(&[("fieldValidation", "Strict"), ("dryRun", if is_dry_run { "All" } else { "" })]);
    let response =
        cluster.session.client.write_raw(method, path, query, ("application/json", object.to_string().into())).await?;
    Ok(serde_json::from_slice(&response)?)
}

/// `fields` come before the result, whose own fields override them.
pub(super) fn editor(text: &str, fields: Markup) -> Markup {
    html! {
        form #editor.columns method="post" data-keep {
            div {
                textarea name="text" aria-label="YAML" spellcheck="false" wrap="off" required placeholder="Paste one or more objects as YAML" { (text) }
                div.tools { (fields) button.primary name="do" value="preview" { "Preview" } }
            }
            div #result {}
        }
    }
}

/// The button that applies the text which has just been previewed.
pub(super) fn confirmation(view: &View, label: &str) -> Markup {
    html! {
        input type="hidden" name="previewed" value=(manifest::fingerprint(view.get("text")));
        div.tools.above {
            span.soft { "The dry run passed. Nothing is saved yet." } button.primary name="do" value="apply" { (label) }
        }
    }
}

pub(super) fn is_confirmed(view: &View) -> bool {
    view.get("do") == "apply" && view.get("previewed").parse() == Ok(manifest::fingerprint(view.get("text")))
}

pub(crate) async fn form(view: &View, target: &Target) -> Result<Markup> {
    super::check_writable(view)?;
    let object = manifest::json(&view.cluster()?.get(target).await?)?;
    if manifest::has_secret(&object) && !view.has("reveal") {
        return Ok(
            html! { (ui::notice(Tone::Soft, "Secret values", "The editor shows them in full.")) (ui::reveal(view)) },
        );
    }
    let text = editable(&object, true);
    Ok(editor(&text, html! { input type="hidden" name="base" value=(text); }))
}

fn conflict(base: &str, current: &str) -> Markup {
    html! {
        (ui::notice(Tone::Warn, "Conflict", "The object has changed since you began. Nothing was saved, and your text is kept."))
        (ui::card("What has changed meanwhile", manifest::diff(base, current)))
        input type="hidden" name="seen" value=(current);
        button name="do" value="overwrite" { "Preview my text against the new version" }
    }
}

pub(super) async fn submit(view: &View, target: &Target) -> Result<()> {
    let [edited]: [Value; 1] = documents(view.get("text"))?
        .try_into()
        .map_err(|_| Cause::Invalid.with("The text must hold exactly one object."))?;
    for _ in 1..ATTEMPTS_MAX {
        match attempt(view, target, edited.clone()).await {
            Err(problem) if problem.cause == Cause::Conflict => {}
            result => return result,
        }
    }
    attempt(view, target, edited).await
}

async fn attempt(view: &View, target: &Target, mut edited: Value) -> Result<()> {
    let (cluster, base) = (view.cluster()?, view.get(if view.get("do") == "overwrite" { "seen" } else { "base" }));
    let object = cluster.get(target).await?;
    let current = manifest::json(&object)?;
    let current_text = editable(&current, true);
    if current_text != base {
        view.set("result", Ok(conflict(base, &current_text))).await;
        return Ok(());
    }
    edited["metadata"]["resourceVersion"] = object.resource_version().into();
    // A custom resource without a status subresource would lose its status.
    if let (None, Some(status)) = (edited.get("status"), current.get("status")) {
        edited["status"] = status.clone();
    }
    let path = target.resource.path(&target.namespace, &target.name, "");
    let result = write(cluster, Method::PUT, path, &edited, !is_confirmed(view)).await?;
    if is_confirmed(view) {
        view.send(&Event::Go { url: "?tab=yaml", message: &format!("Saved {} {}", target.resource.kind, target.name) })
            .await;
    } else {
        let diff = ui::card("Changes", manifest::diff(base, &editable(&result, true)));
        view.set(
            "result",
            Ok(html! { input type="hidden" name="base" value=(base); (confirmation(view, "Save")) (diff) }),
        )
        .await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_and_markers_lose_no_object() {
        let object = "{apiVersion: v1, kind: A, metadata: {}}";
        assert_eq!(documents(&format!("{object}\n...\n{object}\n")).unwrap().len(), 2);
        assert_eq!(documents(&format!("apiVersion: v1\nkind: List\nitems: [{object}, {object}]\n")).unwrap().len(), 2);
        assert_eq!(documents("apiVersion: v1\nkind: A\n---a: b\nmetadata: {}\n").unwrap()[0]["---a"], "b");
    }

    #[test]
    fn text_after_an_object_is_an_error() {
        let json = r#"{"apiVersion":"v1","kind":"A","metadata":{}}"#;
        assert_eq!(documents(&format!("{json}\n--- {json} # c\n")).unwrap().len(), 2);
        let outdented = "  apiVersion: v1\n  kind: A\n  metadata: {}\ndata: {}\n".to_owned();
        for bad in [format!("{json}{json}"), format!("{json}\n{json}"), format!("{json},\n{json}"), outdented] {
            assert!(documents(&bad).unwrap_err().message.contains("text follows the object"), "{bad}");
        }
    }

    #[test]
    fn a_stream_yields_every_document_or_an_error() {
        let object = "apiVersion: v1\nkind: A\nmetadata: {}\nnote: |\n  ---\n";
        assert_eq!(documents(&format!("# first\n---\n{object}--- # second\r\n{object}---\n")).unwrap().len(), 2);
        for bad in ["- a", "kind: [", "kind: A", &format!("{object}kind: B")] {
            assert!(
                documents(&format!("{object}---\n{bad}")).unwrap_err().message.starts_with("Document 2: "),
                "{bad}"
            );
        }
    }
}
