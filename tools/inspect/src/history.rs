//! Reads an object's history: the entries from the journal, and the versions from the store.

use fairlead_api::object::Object;
use fairlead_errors::chain;
use fairlead_explain::history::{History, diff, is_status, revealing_diff};
use fairlead_explain::secrets;
use fairlead_journal::{Effect, Page};
use serde_json::Value;

use crate::{Error, Session, Target, journal};

/// Which changes to read, and how.
#[derive(Clone, Debug)]
pub struct Options {
    /// The most changes; 0 for all.
    pub limit: usize,
    /// 0 for the latest changes, or the [`History::next`] of a page.
    pub before: u64,
    /// Whether to read the versions for diffs.
    pub with_diffs: bool,
    /// Status updates do not count against the limit, and get no diffs.
    pub folds: bool,
    /// Diffs show the Secrets within other objects, though never a Secret itself or a federation's copy of one.
    pub reveals: bool,
}

impl Options {
    /// The latest `limit` changes, folded and with diffs.
    pub fn new(limit: usize) -> Options {
        Options { limit, before: 0, with_diffs: true, folds: true, reveals: false }
    }
}

/// A page of the changes of an object, which may be gone. Without a journal, the notes name its field managers.
///
/// # Errors
/// If the journal cannot be read, or nothing is known of the object.
#[fairlead_task::compiled_once]
pub async fn page(session: &Session, target: &Target, options: &Options) -> Result<History, Error> {
    let object = session.client.api(&target.resource).within(&target.namespace).metadata().get(&target.name).await;
    let mut query = journal::query_for(target);
    query.before = options.before;
    // One change more than the limit shows whether any is missing between two pages.
    let is_enough = |page: &Page| {
        let counted = page.entries.iter().filter(|entry| !(options.folds && is_status(entry)));
        (1..counted.count()).contains(&options.limit)
    };
    let Some(page) = journal::read_until(session, &query, &is_enough).await? else { return Ok(managers(&object?)) };
    let current = match &object {
        _ if options.before != 0 => None,
        Ok(object) => object.resource_version().parse().ok(),
        Err(_) if page.entries.is_empty() => return Err(journal::unrecorded(target, &page)),
        Err(error) => error.is_not_found().then_some(0),
    };
    let mut history = History::new(page, current);
    history.truncate(options.limit, options.folds);
    if options.before != 0 {
        history.last_edit = None;
        history.notes.extend(history.changes.is_empty().then(|| "no older change is recorded".to_owned()));
    } else if let (Err(error), None) = (&object, current) {
        history.notes.push(format!("cannot check for later changes: {}", chain(error)));
    }
    if options.with_diffs
        && let Err(error) = add_diffs(session, target, options, &mut history).await
    {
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
async fn add_diffs(session: &Session, target: &Target, options: &Options, history: &mut History) -> Result<(), Error> {
    let revision = |version: &Value| {
        version["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok()).unwrap_or(0_u64)
    };
    let mut old = Value::Null;
    for change in history
        .changes
        .iter_mut()
        .rev()
        .filter(|change| change.entry.revision != 0 && !(options.folds && change.is_status()))
    {
        let entry = &change.entry;
        let after = if entry.effect == Effect::Deleted { 0 } else { entry.revision };
        let new = if revision(&old) == after { old } else { version(session, target, entry.revision).await? };
        old = if entry.previous == 0 { Value::Null } else { version(session, target, entry.revision - 1).await? };
        // After a restore the store has other changes at these revisions.
        if (revision(&old), revision(&new)) == (entry.previous, after) {
            let is_secret = entry.resource == "secrets";
            let is_copy = entry.resource.strip_prefix("works.") == Some(fairlead_federation_api::GROUP);
            let has_secret = |version: &Value| secrets::mask(&mut version.clone(), &mut |_, _| String::new());
            let embeds = !is_secret && !is_copy && (has_secret(&old) || has_secret(&new));
            history.has_masked |= embeds && !options.reveals;
            change.diff = Some(if embeds && options.reveals {
                revealing_diff(old.clone(), new)
            } else {
                diff(&old, &new, is_secret)
            });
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
