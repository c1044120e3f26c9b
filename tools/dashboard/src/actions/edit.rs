//! Edits an object as YAML, with a dry run first.
//!
//! The form carries the text that the editor started from. What the user has changed in it is merged into the current object, and
//! written at that resource version. A field that someone else has changed too is overwritten only with the user's consent.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use fairlead_api::schema::Schema;
use fairlead_inspect::Target;
use http::Method;
use maud::{Html, html};
use serde_json::Value;

use super::merge::{Conflict, merge};
use crate::cluster::{APISERVER, READ_TIMEOUT};
use crate::problem::{Cause, Result, within};
use crate::ui::{self, Tone};
use crate::view::{Event, View, query};
use crate::{Cluster, manifest};

/// Writes that may lose the race against another update.
const ATTEMPTS_MAX: usize = 3;

/// The YAML without what the server changes by itself.
pub(super) fn editable(object: &Value, reveals: bool) -> String {
    let mut object = object.clone();
    if let Some(fields) = object.as_object_mut() {
        fields.remove("status");
    }
    remove_server_metadata(&mut object);
    manifest::yaml(object, reveals)
}

fn remove_server_metadata(object: &mut Value) {
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.retain(|name, _| {
            !matches!(name.as_str(), "resourceVersion" | "generation" | "creationTimestamp" | "managedFields")
        });
    }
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

pub(super) fn editor(text: &str, fields: Html) -> Html {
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
pub(super) async fn confirmation(view: &View, label: &str, verdict: &str) -> Result<Html> {
    let destination = crate::pages::context::destination(view.cluster()?, "").await;
    Ok(html! {
        input type="hidden" name="previewed" value=(manifest::fingerprint(view.get("text")));
        (destination)
        div.tools.above {
            span.soft { (verdict) " Nothing is saved yet." } button.primary name="do" value="apply" { (label) }
        }
    })
}

pub(super) fn is_confirmed(view: &View) -> bool {
    view.get("do") == "apply" && view.get("previewed").parse() == Ok(manifest::fingerprint(view.get("text")))
}

/// The server's own JSON, like the result of a dry run. Decoding it would drop empty fields.
async fn read(cluster: &Cluster, target: &Target) -> Result<Value> {
    let path = target.resource.path(&target.namespace, &target.name, "");
    let request = cluster.session.client.get_raw(path, String::new(), "application/json");
    Ok(serde_json::from_slice(&within(READ_TIMEOUT, APISERVER, request).await?)?)
}

pub(crate) async fn form(view: &View, target: &Target) -> Result<Html> {
    super::check_writable(view)?;
    let object = read(view.cluster()?, target).await?;
    if manifest::has_secret(&object) && !view.has("reveal") {
        return Ok(
            html! { (ui::notice(Tone::Soft, "Secret values", "The editor shows them in full.")) (ui::reveal(view)) },
        );
    }
    let text = editable(&object, true);
    Ok(editor(&text, html! { input type="hidden" name="base" value=(text); }))
}

fn ask_consent(conflicts: &[Conflict], fingerprint: &str) -> Html {
    let text = |value: &Option<Value>| value.clone().map(|value| manifest::yaml(value, true)).unwrap_or_default();
    html! {
        (ui::notice(Tone::Warn, "Conflict", "Someone else has changed these fields too. Nothing was saved, and your text is kept."))
        @for each in conflicts { (ui::card(&each.path, manifest::diff(&text(&each.theirs), &text(&each.mine)))) }
        input type="hidden" name="seen" value=(fingerprint);
        div.tools.above {
            span.soft { "− theirs, + yours. Their other changes stay." } button name="do" value="overwrite" { "Preview with my values" }
        }
    }
}

fn only_object(text: &str) -> Result<Value> {
    let [mut object]: [Value; 1] =
        documents(text)?.try_into().map_err(|_| Cause::Invalid.with("The text must hold exactly one object."))?;
    remove_server_metadata(&mut object);
    copy_string_data(&mut object);
    Ok(object)
}

/// The server writes a Secret's `stringData` over its `data`, so the merge must see it there to find a conflict.
fn copy_string_data(object: &mut Value) {
    let is_secret = object["apiVersion"] == "v1" && object["kind"] == "Secret";
    if is_secret && matches!(object["data"], Value::Null | Value::Object(_)) {
        for (key, value) in object["stringData"].as_object().cloned().unwrap_or_default() {
            object["data"][key] = BASE64_STANDARD.encode(value.as_str().unwrap_or_default()).into();
        }
    }
}

pub(super) async fn submit(view: &View, target: &Target) -> Result<()> {
    let (edited, base) = (only_object(view.get("text"))?, only_object(view.get("base"))?);
    for _ in 1..ATTEMPTS_MAX {
        match attempt(view, target, base.clone(), &edited).await {
            Err(problem) if problem.cause == Cause::Conflict => {}
            result => return result,
        }
    }
    attempt(view, target, base, &edited).await
}

async fn attempt(view: &View, target: &Target, mut base: Value, edited: &Value) -> Result<()> {
    let current = read(view.cluster()?, target).await?;
    if current["metadata"]["uid"] != base["metadata"]["uid"] {
        return Err(Cause::Conflict.with("The object was deleted and created again since the editor was opened."));
    }
    // The editor starts without a status, so one in the text is meant to replace the current one.
    if let (Some(_), Some(status)) = (edited.get("status"), current.get("status")) {
        base["status"] = status.clone();
    }
    let (merged, conflicts) = merge(Schema::builtin().kind(&target.resource.gvk()), &base, edited, &current);
    let consent = view.get(if view.get("do") == "overwrite" { "seen" } else { "consent" });
    let fingerprint = manifest::fingerprint(&format!("{conflicts:?}")).to_string();
    if !conflicts.is_empty() && consent != fingerprint {
        view.set("result", Ok(ask_consent(&conflicts, &fingerprint))).await;
        return Ok(());
    }
    let path = target.resource.path(&target.namespace, &target.name, "");
    let result = write(view.cluster()?, Method::PUT, path, &merged, !is_confirmed(view)).await?;
    if is_confirmed(view) {
        let message = format!("Saved {} {}", target.resource.kind, target.name);
        view.send(&Event::Go { url: "?tab=yaml", message: &message }).await;
        return Ok(());
    }
    let (before, confirmation) = (editable(&current, true), confirmation(view, "Save", "The dry run passed.").await?);
    let preview = html! {
        input type="hidden" name="consent" value=(consent);
        (confirmation)
        (ui::card("Changes", manifest::diff(&before, &editable(&result, true))))
        @if before != view.get("base") {
            details.card { summary { "Merged with what others have changed meanwhile" } (manifest::diff(view.get("base"), &before)) }
        }
    };
    view.set("result", Ok(preview)).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_editors_text_is_read_back_as_it_was() {
        let parts = ["", "a", " ", "\n", "\r", "\u{85}", "\u{2028}", "\u{2029}", "\\", "\u{10fffd}"];
        for index in 0..1000 {
            let text = [1, 10, 100].map(|step| parts[index / step % 10]).concat();
            let object = serde_json::json!({"apiVersion": "v1", "kind": "A", "metadata": {}, "data": {&text: text}});
            assert_eq!(only_object(&editable(&object, true)).unwrap(), object);
        }
    }

    #[test]
    fn string_data_conflicts_with_a_change_of_the_same_key() {
        let [base, mine, theirs] = ["{a: YQ==}", "{a: YQ==}, stringData: {a: b, new: b}", "{a: Yw==}"].map(|data| {
            only_object(&format!("{{apiVersion: v1, kind: Secret, metadata: {{}}, data: {data}}}")).unwrap()
        });
        let paths: Vec<_> = merge(None, &base, &mine, &theirs).1.into_iter().map(|each| each.path).collect();
        assert_eq!(paths, [".data.a"]);
    }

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
