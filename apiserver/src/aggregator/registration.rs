//! An APIService for each version that is served here, as clients and tools expect to find them.
//!
//! Promises: built-in versions are written at the start, those of custom resources as they come and go; what people have written
//! themselves stays as it is. Any number of apiservers may do this at once.
//! Source: kube-aggregator `pkg/controllers/autoregister`, k8s.io/kubernetes `pkg/controlplane/controller/crdregistration`,
//! `pkg/controlplane/apiserver/aggregator.go`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use fairlead_api::gvk::{GroupResource, GroupVersion};
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::schema::Registry;
use fairlead_api::status::{Reason, Status};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::SERVICES;
use crate::discovery::order;
use crate::objects::{Change, Objects};

const DEFINITIONS: GroupResource = GroupResource::of("apiextensions.k8s.io", "customresourcedefinitions");
const OWN_GROUP: &str = "apiregistration.k8s.io";
const MANAGED: &str = "kube-aggregator.kubernetes.io/automanaged";
/// After which pause a write that failed is tried again.
const PAUSE: Duration = Duration::from_secs(1);

/// Keeps them. A task: run it.
#[derive(Debug)]
pub(crate) struct Registration {
    objects: Arc<dyn Objects>,
    builtin: BTreeSet<GroupVersion>,
    /// Versions that definitions serve, by their names.
    defined: BTreeMap<String, BTreeSet<GroupVersion>>,
    /// Those that there are; `None` until they are known.
    there: Option<BTreeMap<String, Arc<Object>>>,
    has_definitions: bool,
    is_first: bool,
}

/// `v1.apps`; of the legacy group `v1.`, with the dot.
fn name(version: &GroupVersion) -> String {
    format!("{}.{}", version.version, version.group)
}

fn managed(service: &Object) -> Option<&str> {
    service.labels().find(|(key, _)| *key == MANAGED).map(|(_, value)| value)
}

/// The versions that a definition serves.
fn served(definition: &Object) -> BTreeSet<GroupVersion> {
    let Some(spec) = definition.fields.map("spec") else { return BTreeSet::new() };
    let group = spec.text("group").unwrap_or_default();
    let versions = spec.maps("versions");
    let served = versions.filter(|version| version.get("served") == Some(&Value::Bool(true)));
    let version = |version: &Map| GroupVersion {
        group: group.to_owned().into(),
        version: version.text("name").unwrap_or_default().to_owned().into(),
    };
    served.map(version).collect()
}

impl Registration {
    /// For what `resources` hold now, and the definitions of `objects` from now on.
    pub(crate) fn new(objects: Arc<dyn Objects>, resources: &Registry) -> Registration {
        let tables = resources.tables();
        let versions = tables.iter().map(|definition| &definition.resource.group_version);
        Registration {
            objects,
            builtin: versions.filter(|version| *version.group != *OWN_GROUP).cloned().collect(),
            defined: BTreeMap::new(),
            there: None,
            has_definitions: false,
            is_first: true,
        }
    }

    /// Runs until `shutdown`.
    pub(crate) async fn run(mut self, shutdown: CancellationToken) {
        let (mut services, mut definitions) = (self.objects.follow(&SERVICES), self.objects.follow(&DEFINITIONS));
        let mut again = None;
        loop {
            tokio::select! {
                biased;
                () = shutdown.cancelled() => return,
                change = services.next() => change.note(self.there.get_or_insert_default()),
                change = definitions.next() => self.define(change),
                () = sleep_until(again.unwrap_or_else(Instant::now)), if again.is_some() => {}
            }
            if self.there.is_some() && self.has_definitions {
                again = match self.settle().await {
                    Ok(()) => None,
                    Err(status) => {
                        tracing::warn!(error = status.message, "failed to register an APIService; retrying");
                        Some(Instant::now() + PAUSE)
                    }
                };
            }
        }
    }

    fn define(&mut self, change: Change) {
        self.has_definitions = true;
        match change {
            Change::All(all) => {
                self.defined = all.iter().map(|each| (each.name().to_owned(), served(each))).collect();
            }
            Change::Set(definition) => drop(self.defined.insert(definition.name().to_owned(), served(&definition))),
            Change::Gone(definition) => drop(self.defined.remove(definition.name())),
        }
    }

    /// Writes what is missing or different, and takes away what nobody serves any more.
    async fn settle(&mut self) -> Result<(), Status> {
        let defined = self.defined.values().flatten().filter(|version| !self.builtin.contains(version));
        let builtin = self.builtin.iter().map(|version| (version, "onstart"));
        let wanted: BTreeMap<String, Object> = defined
            .map(|version| (version, "true"))
            .chain(builtin)
            .map(|(version, how)| (name(version), service(version, how)))
            .collect();
        let there = self.there.clone().unwrap_or_default();
        for (name, wanted) in &wanted {
            match there.get(name) {
                None => {
                    let created = self.objects.create(&SERVICES, wanted.clone()).await;
                    self.write(created)?;
                }
                // Somebody has taken it over.
                Some(found) if managed(found).is_none() => {}
                Some(found) if found.fields.get("spec") == wanted.fields.get("spec") => {}
                Some(found) => {
                    let mut next = Object::clone(found);
                    next.fields.insert("spec", wanted.fields.get("spec").cloned().unwrap_or_default());
                    let updated = self.objects.update(&SERVICES, "", next).await;
                    self.write(updated)?;
                }
            }
        }
        // Those of other releases go at the start; another apiserver may be of one.
        let is_old = |found: &Object| match managed(found) {
            Some("true") => true,
            Some("onstart") => self.is_first,
            _ => false,
        };
        for (name, found) in there.iter().filter(|(name, found)| !wanted.contains_key(*name) && is_old(found)) {
            let deleted = self.objects.delete(&SERVICES, "", name, found.uid()).await;
            if let Err(status) = deleted
                && status.reason != Some(Reason::NotFound)
            {
                return Err(status);
            }
            self.there.get_or_insert_default().remove(name);
        }
        self.is_first = false;
        Ok(())
    }

    /// Takes in what we have written, before we hear of it.
    fn write(&mut self, written: Result<Arc<Object>, Status>) -> Result<(), Status> {
        match written {
            Ok(service) => {
                self.there.get_or_insert_default().insert(service.name().to_owned(), service);
                Ok(())
            }
            // Another apiserver was faster; we hear of it.
            Err(status)
                if matches!(status.reason, Some(Reason::AlreadyExists | Reason::Conflict | Reason::NotFound)) =>
            {
                Ok(())
            }
            Err(status) => Err(status),
        }
    }
}

fn service(version: &GroupVersion, how: &str) -> Object {
    let priority = order::priority(&version.group, &version.version);
    let mut spec: Map = [("version", Value::from(version.version.to_string()))].into_iter().collect();
    if !version.group.is_empty() {
        spec.insert("group", version.group.to_string());
    }
    spec.insert("groupPriorityMinimum", priority.group);
    spec.insert("versionPriority", priority.version);
    let mut service =
        Object { kind: GroupVersion::of("apiregistration.k8s.io", "v1").kind("APIService"), fields: Map::new() };
    service.set_name(&name(version));
    service.metadata_mut().map_entry("labels").insert(MANAGED, how);
    service.fields.insert("spec", Value::Map(spec));
    service
}
