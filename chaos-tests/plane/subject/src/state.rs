//! The cluster's objects, kept current from a watch of the store, with every creation and deletion counted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use fairlead_api::object::Object;
use fairlead_client::etcd::mvccpb::event::EventType;
use fairlead_client::etcd::{Client, Update, kv};
use fairlead_plane_history::Key;
use tokio::time::Instant;

use crate::fields::{self, Fields};
use crate::workload::Ignore;
use crate::{is_noise, locked};

const CHANGES_MAX: usize = 200_000;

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
}

/// One version of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Version {
    pub(crate) uid: String,
    pub(crate) revision: u64,
    pub(crate) is_terminating: bool,
}

struct Entry {
    object: Object,
    /// `None` for an ignored kind.
    compared: Option<(Key, Fields)>,
}

pub(crate) struct State {
    ignore: Vec<Ignore>,
    entries: BTreeMap<Key, Entry>,
    counts: BTreeMap<Key, Counts>,
    changes: Vec<(u64, Key, Option<Version>)>,
    /// When something that is compared last changed, and in which object.
    pub(crate) last_change: (Instant, Key),
    pub(crate) revision: u64,
    /// Why the state is no longer current.
    pub(crate) failure: Option<String>,
}

impl State {
    pub(crate) fn new(ignore: &[Ignore]) -> State {
        State {
            ignore: ignore.to_vec(),
            entries: BTreeMap::new(),
            counts: BTreeMap::new(),
            changes: Vec::new(),
            last_change: (Instant::now(), Key::default()),
            revision: 0,
            failure: None,
        }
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
        let version = object.as_ref().map(|object| Version {
            uid: object.uid().to_owned(),
            revision,
            is_terminating: object.deletion_timestamp().is_some(),
        });
        self.changes.push((revision, key.clone(), version));
        let before = self.entries.remove(&key).and_then(|entry| entry.compared);
        let entry = object.map(|object| Entry { compared: self.compared(&key, &object), object });
        let after = entry.as_ref().and_then(|entry| entry.compared.as_ref());
        match (&before, after) {
            (None, Some((name, _))) => self.counts.entry(name.clone()).or_default().created += 1,
            (Some((name, _)), None) => self.counts.entry(name.clone()).or_default().deleted += 1,
            _ => {}
        }
        if before.as_ref() != after {
            self.last_change = (Instant::now(), key.clone());
        }
        self.entries.extend(entry.map(|entry| (key, entry)));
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
            for (index, owner) in fairlead_plane_proxy::digest(&entry.object).owners.iter().enumerate() {
                if let Some(uid) = fields.get_mut(&format!("metadata.ownerReferences[{index}].uid"))
                    && !live.contains(owner.uid.as_str())
                {
                    *uid = "<uid of a deleted object>".to_owned();
                }
            }
            objects.push((name, fields));
        }
        Snapshot { objects, counts: self.counts.clone() }
    }

    /// The objects that existed at a revision.
    pub(crate) fn versions_at(&self, revision: u64) -> BTreeMap<Key, Version> {
        let changes = self.changes.iter().take_while(|(at, ..)| *at <= revision);
        let last: BTreeMap<&Key, &Option<Version>> = changes.map(|(_, key, version)| (key, version)).collect();
        last.into_iter().filter_map(|(key, version)| Some((key.clone(), version.clone()?))).collect()
    }
}

/// Applies the store's changes from its first revision on, until the task is aborted.
pub(crate) async fn follow(store: Client, state: Arc<Mutex<State>>) {
    let mut watch = store.watch(kv::watch_prefix("/registry/").from(1));
    loop {
        let events = match watch.next().await {
            Ok(Update::Events { events, .. }) => events,
            Ok(_) => continue,
            Err(error) => return locked(&state).failure = Some(format!("cannot watch the store: {error}")),
        };
        let mut state = locked(&state);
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
