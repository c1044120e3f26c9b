//! The entries of `managedFields`: read, found, put in order, written.
//!
//! An entry is known by manager, operation and subresource, and if it was an update also by version.
//! Source: apimachinery `pkg/util/managedfields/internal/{managedfields,capmanagers}.go`.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};

use super::{BadEntry, Manager, UPDATERS_MAX};
use crate::object::{Map, Value};
use crate::structured_merge::{Set, fields_v1};
use crate::text::quote;
use crate::time::{Instant, Precision};

const ANCIENT: &str = "ancient-changes";

/// What one manager owns.
#[derive(Clone, Debug)]
pub(super) struct Entry<'a> {
    pub(super) manager: Cow<'a, str>,
    pub(super) is_applied: bool,
    pub(super) version: Cow<'a, str>,
    pub(super) subresource: Cow<'a, str>,
    pub(super) time: Option<Cow<'a, str>>,
    pub(super) fields: Set<'a>,
    /// As it stands, while nothing has changed.
    pub(super) written: Option<&'a Value>,
}

impl<'a> Entry<'a> {
    fn read(at: usize, entry: &'a Value) -> Result<Entry<'a>, BadEntry> {
        let text = |name: &str| entry.as_map().and_then(|map| map.text(name)).unwrap_or_default();
        let is_applied = match text("operation") {
            "Apply" => true,
            "Update" => false,
            _ => return Err(BadEntry::Operation),
        };
        if text("apiVersion").is_empty() {
            return Err(BadEntry::NoVersion);
        }
        match text("fieldsType") {
            "FieldsV1" => {}
            "" => return Err(BadEntry::NoFieldsType(at)),
            other => return Err(BadEntry::FieldsType(quote(other), at)),
        }
        Ok(Entry {
            manager: text("manager").into(),
            is_applied,
            version: text("apiVersion").into(),
            subresource: text("subresource").into(),
            time: Some(text("time")).filter(|time| !time.is_empty()).map(Cow::Borrowed),
            fields: fields_v1::read(entry.at(&["fieldsV1"]))?,
            written: None,
        })
    }

    /// Of somebody who writes now.
    pub(super) fn of(manager: &Manager<'a>, is_applied: bool, version: &'a str, fields: Set<'a>) -> Entry<'a> {
        Entry {
            manager: if manager.name.is_empty() { "unknown" } else { manager.name }.into(),
            is_applied,
            version: version.into(),
            subresource: manager.subresource.into(),
            time: Some(manager.now.format(Precision::Seconds).into()),
            fields,
            written: None,
        }
    }

    pub(super) fn is_same(&self, other: &Entry<'_>) -> bool {
        self.identity() == other.identity()
    }

    /// Manager, subresource, and the version of an update.
    fn identity(&self) -> (Cow<'a, str>, Cow<'a, str>, Option<Cow<'a, str>>) {
        (self.manager.clone(), self.subresource.clone(), (!self.is_applied).then(|| self.version.clone()))
    }

    fn operation(&self) -> &'static str {
        if self.is_applied { "Apply" } else { "Update" }
    }

    fn seconds(&self) -> i64 {
        let time = self.time.as_deref().and_then(|time| Instant::parse(time, Precision::Seconds).ok());
        time.map_or(0, |time| time.seconds)
    }

    fn write(&self, is_builtin: bool) -> Value {
        if let Some(written) = self.written {
            return written.clone();
        }
        let fields = if is_builtin { fields_v1::to_text(&self.fields) } else { fields_v1::to_map(&self.fields) };
        let mut map: Map = [("apiVersion", &*self.version), ("fieldsType", "FieldsV1")].into_iter().collect();
        map.insert("fieldsV1", fields);
        for (name, text) in [("manager", &self.manager), ("subresource", &self.subresource)] {
            if !text.is_empty() {
                map.insert(name, &**text);
            }
        }
        map.insert("operation", self.operation());
        if let Some(time) = &self.time {
            map.insert("time", &**time);
        }
        Value::Map(map)
    }
}

/// Reads all entries; of those that are the same the last one counts.
pub(super) fn read(list: &[Value]) -> Result<Vec<Entry<'_>>, BadEntry> {
    let entries = list.iter().enumerate().map(|(at, entry)| Entry::read(at, entry)).collect::<Result<_, _>>()?;
    Ok(distinct(entries, |earlier, later| *earlier = later))
}

/// Each entry once, where it first stands; `merge` is given those that come again.
fn distinct<'a>(entries: Vec<Entry<'a>>, merge: impl Fn(&mut Entry<'a>, Entry<'a>)) -> Vec<Entry<'a>> {
    let mut places = BTreeMap::new();
    let mut kept = Vec::with_capacity(entries.len());
    for entry in entries {
        let place: usize = *places.entry(entry.identity()).or_insert(kept.len());
        match kept.get_mut(place) {
            Some(earlier) => merge(earlier, entry),
            None => kept.push(entry),
        }
    }
    kept
}

/// Reads what we have written: entries that stay as they are need not be written again.
pub(super) fn read_own(list: &[Value]) -> Vec<Entry<'_>> {
    let mut entries = read(list).unwrap_or_default();
    if entries.len() == list.len() {
        for (entry, written) in entries.iter_mut().zip(list) {
            entry.written = Some(written);
        }
    }
    entries
}

/// Puts entries in order and writes them; none is nothing.
pub(super) fn write(mut entries: Vec<Entry<'_>>, is_builtin: bool) -> Option<Value> {
    if entries.is_empty() {
        return None;
    }
    entries.sort_by(|a, b| {
        let order = a.operation().cmp(b.operation()).then_with(|| a.seconds().cmp(&b.seconds()));
        order.then_with(|| (&a.manager, &a.version, &a.subresource).cmp(&(&b.manager, &b.version, &b.subresource)))
    });
    Some(Value::List(entries.iter().map(|entry| entry.write(is_builtin)).collect()))
}

/// Adds fields to the entry of who writes, or makes one.
pub(super) fn add<'a>(entries: &mut Vec<Entry<'a>>, mut own: Entry<'a>) {
    match entries.iter_mut().find(|entry| entry.is_same(&own)) {
        Some(entry) => {
            own.fields.unite(std::mem::take(&mut entry.fields));
            *entry = own;
        }
        None => entries.push(own),
    }
}

/// Keeps updaters to [`UPDATERS_MAX`]: the oldest of a version become one entry, with the time of the last one in it.
pub(super) fn cap(entries: &mut Vec<Entry<'_>>) {
    let mut updaters = entries.iter().filter(|entry| !entry.is_applied).count();
    if updaters <= UPDATERS_MAX {
        return;
    }
    let mut oldest: Vec<usize> = (0..entries.len()).filter(|at| !entries[*at].is_applied).collect();
    oldest.sort_by_cached_key(|at| {
        let entry = &entries[*at];
        (entry.seconds(), entry.manager.to_string(), entry.version.to_string(), entry.subresource.to_string())
    });
    // By version: its oldest entry, and the fields that go into it.
    let mut buckets: HashMap<String, (usize, Vec<Set<'_>>)> = HashMap::new();
    let mut gone = vec![false; entries.len()];
    for at in oldest {
        if updaters <= UPDATERS_MAX {
            break;
        }
        let version = entries[at].version.to_string();
        let Some((bucket, fields)) = buckets.get_mut(&version) else {
            buckets.insert(version, (at, Vec::new()));
            continue;
        };
        fields.push(std::mem::take(&mut entries[at].fields));
        let time = entries[at].time.clone();
        let into = &mut entries[*bucket];
        (into.manager, into.subresource, into.time, into.written) = (ANCIENT.into(), "".into(), time, None);
        gone[at] = true;
        updaters -= 1;
    }
    for (bucket, fields) in buckets.into_values() {
        entries[bucket].fields.unite(Set::union_of(fields));
    }
    let mut gone = gone.into_iter();
    entries.retain(|_| gone.next() != Some(true));
    // A bucket that is left from an earlier time, and newer than what went into this one.
    *entries = distinct(std::mem::take(entries), |earlier, later| {
        earlier.fields.unite(later.fields);
        (earlier.time, earlier.written) = (later.time, None);
    });
}
