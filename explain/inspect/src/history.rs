//! Reads an object's history: the entries from the journal, and the versions from the store.

use fairlead_api::object::Object;
use fairlead_client::rest::chain;
use fairlead_explain::history::{History, diff};
use fairlead_journal::Effect;
use serde_json::Value;

use crate::{Error, Session, Target, journal};

/// The latest `limit` changes of an object, which may be gone. Without a journal, the notes name its field managers.
///
/// # Errors
/// If the journal cannot be read, or nothing is known of the object.
#[fairlead_task::compiled_once]
pub async fn object(session: &Session, target: &Target, limit: usize, with_diffs: bool) -> Result<History, Error> {
    let object = session.client.api(&target.resource).within(&target.namespace).metadata().get(&target.name).await;
    let Some(page) = journal::of_object(session, target, limit).await? else { return Ok(managers(&object?)) };
    let current = match &object {
        Ok(object) => object.resource_version().parse().ok(),
        Err(_) if page.entries.is_empty() => return Err(journal::unrecorded(target, &page)),
        Err(error) => error.is_not_found().then_some(0),
    };
    let mut history = History::new(page, current);
    if let (Err(error), None) = (&object, current) {
        history.notes.push(format!("cannot check for later changes: {}", chain(error)));
    }
    if with_diffs && let Err(error) = add_diffs(session, target, &mut history).await {
        history.notes.push(match error {
            Error::Request(error) if error.is_expired() => {
                "older changes have no diff: the store has compacted them".to_owned()
            }
            error => format!("cannot read the versions for diffs: {}", chain(&error)),
        });
    }
    Ok(history)
}

fn managers(object: &Object) -> History {
    let mut history = History::default();
    history.notes.push(journal::ABSENT.to_owned());
    for fields in object.managed_fields().iter().filter_map(|each| each.as_map()) {
        let [manager, time] = ["manager", "time"].map(|name| fields.text(name).unwrap_or("(not recorded)"));
        history.notes.push(format!("the field manager {manager} last changed it at {time}"));
    }
    history
}

/// Newest first, until the store no longer has a version.
async fn add_diffs(session: &Session, target: &Target, history: &mut History) -> Result<(), Error> {
    let revision = |version: &Value| {
        version["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok()).unwrap_or(0_u64)
    };
    let mut old = Value::Null;
    for change in history.changes.iter_mut().rev().filter(|change| change.entry.revision != 0) {
        let entry = &change.entry;
        let after = if entry.effect == Effect::Deleted { 0 } else { entry.revision };
        let new = if revision(&old) == after { old } else { version(session, target, entry.revision).await? };
        old = if entry.previous == 0 { Value::Null } else { version(session, target, entry.revision - 1).await? };
        // After a restore the store has other changes at these revisions.
        if (revision(&old), revision(&new)) == (entry.previous, after) {
            change.diff = Some(diff(&old, &new, entry.resource == "secrets"));
        }
    }
    Ok(())
}

/// The object as it was at a revision, or `Null`.
async fn version(session: &Session, target: &Target, revision: u64) -> Result<Value, Error> {
    let name = target.name.replace('\\', r"\\").replace(',', r"\,").replace('=', r"\=");
    let query = form_urlencoded::Serializer::new(format!("resourceVersionMatch=Exact&resourceVersion={revision}"))
        .append_pair("fieldSelector", &format!("metadata.name={name}"))
        .finish();
    let body =
        session.client.get_raw(target.resource.path(&target.namespace, "", ""), query, "application/json").await?;
    let mut list: Value = serde_json::from_slice(&body).map_err(|error| Error::Invalid(error.to_string()))?;
    Ok(list.pointer_mut("/items/0").map(Value::take).unwrap_or_default())
}
