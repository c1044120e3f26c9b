//! The cluster's objects, kept current from a watch of the store, with every creation and deletion counted.
//!
//! An object that is created for an owner that is already gone is not counted, nor are its dependents, unless it is adopted.
//! No controller can rule that out, and the garbage collector is there to undo it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use fairlead_api::object::Object;
use fairlead_etcd_client::mvccpb::event::EventType;
use fairlead_etcd_client::{Client, Update, kv};
use fairlead_plane_history::{Key, lock};
use fairlead_typed::metadata;
use tokio::time::Instant;

use crate::compare::shown;
use crate::fields::{self, Fields};
use crate::is_noise;
use crate::workload::Ignore;

const CHANGES_MAX: usize = 200_000;
const EDITS_MAX: usize = 32;

/// How often objects of one name were created and deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) created: usize,
    pub(crate) deleted: usize,
}

/// The comparable state at one moment. A generated name is its prefix followed by `*`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Snapshot {
    pub(crate) objects: Vec<(Key, Fields)>,
    pub(crate) counts: BTreeMap<Key, Counts>,
    /// The resources that the subject has written so far, and `RESOURCE/status` for statuses.
    pub(crate) written: BTreeSet<String>,
}

/// One version of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Version {
    pub(crate) uid: String,
    pub(crate) revision: u64,
    pub(crate) is_terminating: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChangeKind {
    Created,
    Updated,
    /// It got a deletion timestamp.
    Terminated,
    Deleted,
}

/// A field that an update changed.
#[derive(Clone, Debug)]
pub(crate) struct Edit {
    pub(crate) path: String,
    pub(crate) old: String,
    pub(crate) new: String,
}

/// One revision of the store.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub(crate) at: Instant,
    pub(crate) key: Key,
    /// The name under which the object is compared; `None` if nothing that is compared has changed.
    pub(crate) name: Option<Key>,
    pub(crate) kind: ChangeKind,
    pub(crate) version: Version,
    pub(crate) edits: Vec<Edit>,
    /// The kind and name of an owner that no longer existed.
    pub(crate) lost_owner: Option<String>,
}

struct Entry {
    object: Object,
    /// `None` for an ignored kind.
    compared: Option<(Key, Fields)>,
}

#[derive(Default)]
pub(crate) struct State {
    ignore: Vec<Ignore>,
    entries: BTreeMap<Key, Entry>,
    counts: BTreeMap<Key, Counts>,
    pub(crate) changes: Vec<Change>,
    deleted_uids: BTreeSet<String>,
    uncounted_uids: BTreeSet<String>,
    /// The revision at which something that is compared last changed, and the object.
    pub(crate) last_change: (u64, Key),
    pub(crate) revision: u64,
    /// Why the state is no longer current.
    pub(crate) failure: Option<String>,
}

impl State {
    pub(crate) fn new(ignore: &[Ignore]) -> State {
        State { ignore: ignore.to_vec(), ..State::default() }
    }

    pub(crate) fn objects(&self) -> impl Iterator<Item = &Object> {
        self.entries.values().map(|entry| &entry.object)
    }

    pub(crate) fn counts(&self) -> &BTreeMap<Key, Counts> {
        &self.counts
    }

    /// Stores a new version of an object, or its deletion.
    pub(crate) fn apply(&mut self, key: Key, revision: u64, object: Option<Object>) {
        if self.changes.len() == CHANGES_MAX {
            self.failure = Some(format!("the run has changed objects more than {CHANGES_MAX} times"));
            return;
        }
        let before = self.entries.remove(&key);
        let after = object.map(|object| Entry { compared: self.compared(&key, &object), object });
        let (kind, Entry { object, compared }, edits) = match (&before, &after) {
            (None, None) => return,
            (None, Some(new)) => (ChangeKind::Created, new, Vec::new()),
            (Some(old), None) => (ChangeKind::Deleted, old, Vec::new()),
            (Some(old), Some(new)) if new.is_terminating() && !old.is_terminating() => {
                (ChangeKind::Terminated, new, Vec::new())
            }
            (Some(old), Some(new)) => (ChangeKind::Updated, new, edits(old, new)),
        };
        let is_visible = kind != ChangeKind::Updated || !edits.is_empty();
        let name = compared.as_ref().filter(|_| is_visible).map(|(name, _)| name.clone());
        if let Some(name) = &name {
            self.count(name, kind, object);
            self.last_change = (revision, key.clone());
        }
        let (uid, is_terminating) = (object.uid().to_owned(), object.deletion_timestamp().is_some());
        self.deleted_uids.extend((kind == ChangeKind::Deleted).then(|| uid.clone()));
        let lost_owner = metadata(object).owner_references().iter().find(|it| self.deleted_uids.contains(it.uid()));
        let lost_owner = lost_owner.map(|owner| format!("{} {}", owner.kind(), owner.name()));
        let version = Version { uid, revision, is_terminating };
        self.changes.push(Change { at: Instant::now(), key: key.clone(), name, kind, version, edits, lost_owner });
        self.entries.extend(after.map(|entry| (key, entry)));
    }

    fn count(&mut self, name: &Key, kind: ChangeKind, object: &Object) {
        let (uid, owners) = (object.uid(), metadata(object).owner_references());
        let is_lost = |uid: &str| self.deleted_uids.contains(uid) || self.uncounted_uids.contains(uid);
        let is_garbage = !owners.is_empty() && owners.iter().all(|owner| is_lost(owner.uid()));
        let (created, deleted) = match kind {
            ChangeKind::Created if is_garbage => {
                self.uncounted_uids.insert(uid.to_owned());
                return;
            }
            ChangeKind::Created => (1, 0),
            ChangeKind::Updated if !is_garbage && self.uncounted_uids.remove(uid) => (1, 0),
            ChangeKind::Deleted if !self.uncounted_uids.contains(uid) => (0, 1),
            _ => return,
        };
        let counts = self.counts.entry(name.clone()).or_default();
        *counts = Counts { created: counts.created + created, deleted: counts.deleted + deleted };
    }

    fn compared(&self, key: &Key, object: &Object) -> Option<(Key, Fields)> {
        if self.ignore.iter().any(|ignore| ignore.field.is_none() && ignore.kind == object.kind.kind) {
            return None;
        }
        // The pods of a StatefulSet have a `generateName` too, but their suffix is an ordinal.
        let prefix = object.generate_name();
        let is_generated = !prefix.is_empty() && key.name.len() >= prefix.len().min(58) + 5;
        let name = if is_generated { format!("{prefix}*") } else { key.name.clone() };
        let name = Key::new(&key.resource, fields::scrub(&key.namespace), fields::scrub(&name));
        Some((name, fields::comparable(object, &self.ignore)))
    }

    pub(crate) fn snapshot(&self) -> Snapshot {
        let live: BTreeSet<&str> = self.objects().map(Object::uid).collect();
        let mut objects = Vec::new();
        for entry in self.entries.values() {
            let Some((name, mut fields)) = entry.compared.clone() else { continue };
            for (index, owner) in metadata(&entry.object).owner_references().iter().enumerate() {
                if let Some(uid) = fields.get_mut(&format!("metadata.ownerReferences[{index}].uid"))
                    && !live.contains(owner.uid())
                {
                    *uid = "<uid of a deleted object>".to_owned();
                }
            }
            objects.push((name, fields));
        }
        Snapshot { objects, counts: self.counts.clone(), written: BTreeSet::new() }
    }

    /// The objects that existed at a revision.
    pub(crate) fn versions_at(&self, revision: u64) -> BTreeMap<Key, Version> {
        let changes = self.changes.iter().take_while(|change| change.version.revision <= revision);
        let last: BTreeMap<&Key, &Change> = changes.map(|change| (&change.key, change)).collect();
        let live = last.into_values().filter(|change| change.kind != ChangeKind::Deleted);
        live.map(|change| (change.key.clone(), change.version.clone())).collect()
    }

    /// The last revisions of the objects that waited for their deletion and are gone.
    pub(crate) fn last_terminating_versions(&self) -> BTreeSet<u64> {
        let versions = self.changes.iter().filter(|it| it.kind != ChangeKind::Deleted).map(|it| &it.version);
        let gone = versions.filter(|it| it.is_terminating && self.deleted_uids.contains(&it.uid));
        gone.map(|it| (&it.uid, it.revision)).collect::<BTreeMap<_, _>>().into_values().collect()
    }
}

impl Entry {
    fn is_terminating(&self) -> bool {
        self.object.deletion_timestamp().is_some()
    }
}

/// The compared fields that differ, and the UIDs of owners.
fn edits(old: &Entry, new: &Entry) -> Vec<Edit> {
    let (Some((_, before)), Some((_, after))) = (&old.compared, &new.compared) else { return Vec::new() };
    let owners = metadata(&old.object).owner_references().iter().zip(metadata(&new.object).owner_references());
    let owners = owners.enumerate().filter(|(_, (old, new))| old.uid() != new.uid()).map(|(index, (old, new))| Edit {
        path: format!("metadata.ownerReferences[{index}].uid"),
        old: old.uid().to_owned(),
        new: new.uid().to_owned(),
    });
    let paths = before.keys().chain(after.keys().filter(|path| !before.contains_key(*path)));
    let fields = paths.filter(|path| before.get(*path) != after.get(*path)).map(|path| {
        let [old, new] = [before, after].map(|fields| shown(fields.get(path).map(std::slice::from_ref)));
        Edit { path: path.clone(), old, new }
    });
    owners.chain(fields).take(EDITS_MAX).collect()
}

/// Applies the store's changes from its first revision on, until the task is aborted.
pub(crate) async fn follow(store: Client, state: Arc<Mutex<State>>) {
    let mut watch = store.watch(kv::watch_prefix("/registry/").from(1));
    loop {
        let events = match watch.next().await {
            Ok(Update::Events { events, .. }) => events,
            Ok(_) => continue,
            Err(error) => return lock(&state).failure = Some(format!("cannot watch the store: {error}")),
        };
        let mut state = lock(&state);
        for event in &events {
            let Some(stored) = &event.kv else { continue };
            state.revision = stored.mod_revision.unsigned_abs();
            let key = Key::from_store_path(&String::from_utf8_lossy(&stored.key));
            let Some(key) = key.filter(|key| !is_noise(&key.resource) && !key.name.starts_with("system:")) else {
                continue;
            };
            let object = (event.r#type() != EventType::Delete).then(|| fairlead_plane_proxy::decode(&stored.value));
            match object.transpose() {
                Ok(object) => state.apply(key, stored.mod_revision.unsigned_abs(), object),
                Err(error) => state.failure = Some(format!("cannot decode the stored {key}: {error}")),
            }
        }
    }
}
