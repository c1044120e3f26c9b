//! Informers for the kinds that policies and Works name, started on first use.

use std::collections::HashMap;
use std::sync::Arc;

use fairlead_api::object::Object;
use fairlead_client::cache::{Informer, InformerOptions};
use fairlead_client::rest::discovery::Discovery;
use fairlead_client::typed::{Delta, Index, Lister};
use fairlead_federation_api::ObjectId;
use serde::Deserialize;
use tokio_util::task::AbortOnDropHandle;

use super::{Hub, Task};
use crate::kinds::{CustomResourceDefinition, Served, spec};

const SCALABLE: [&str; 4] = ["Deployment", "StatefulSet", "ReplicaSet", "ReplicationController"];
const BY_KIND: Index<CustomResourceDefinition> = Index::new("kind", |crd| vec![spec::<Definition>(crd).key()]);

/// What the hub needs of a CRD's spec.
#[derive(Default, Deserialize)]
struct Definition {
    group: String,
    scope: String,
    names: Names,
    versions: Vec<Version>,
}

#[derive(Default, Deserialize)]
struct Names {
    kind: String,
    plural: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Version {
    name: String,
    served: bool,
    storage: bool,
    subresources: serde_json::Value,
}

fn key(group: &str, kind: &str) -> String {
    format!("{kind}.{group}")
}

impl Definition {
    fn key(&self) -> String {
        key(&self.group, &self.names.kind)
    }

    /// The storage version needs no conversion webhook, which a hub cannot run.
    fn served(&self) -> Option<Served> {
        let version = self.versions.iter().filter(|it| it.served).max_by_key(|it| it.storage)?;
        Some(Served {
            version: version.name.clone(),
            plural: self.names.plural.clone(),
            namespaced: self.scope == "Namespaced",
            custom: true,
            replicas_path: version.subresources["scale"]["specReplicasPath"].as_str().unwrap_or_default().into(),
        })
    }
}

pub(super) struct Source {
    pub(super) served: Served,
    pub(super) informer: Informer,
    _task: AbortOnDropHandle<()>,
}

pub(super) struct Sources {
    built_in: HashMap<String, Served>,
    running: HashMap<String, Arc<Source>>,
}

impl Sources {
    pub(super) fn new(discovery: &Discovery, definitions: &Lister<CustomResourceDefinition>) -> Sources {
        let offers = discovery.preferred().filter(|offer| offer.offers(&["list", "watch"]));
        let kinds = offers.map(|offer| &offer.resource).map(|resource| {
            let served = Served {
                version: resource.group_version.version.to_string(),
                plural: resource.name.to_string(),
                namespaced: resource.namespaced,
                custom: false,
                replicas_path: if SCALABLE.contains(&&*resource.kind) { ".spec.replicas" } else { "" }.into(),
            };
            (key(&resource.group_version.group, &resource.kind), served)
        });
        let built_in = kinds.filter(|(key, _)| definitions.indexed(&BY_KIND, key).is_empty()).collect();
        Sources { built_in, running: HashMap::new() }
    }
}

/// A Service's field managers show which of its addresses and ports the hub has allocated.
fn trim(object: &mut Object) {
    if object.kind.kind != "Service" {
        (InformerOptions::default().trim)(object);
    }
}

impl Hub {
    /// `None` if the hub does not serve the kind.
    pub(super) fn source(&self, group: &str, kind: &str) -> Option<Arc<Source>> {
        let (mut sources, key) = (self.sources.lock(), key(group, kind));
        if let Some(source) = sources.running.get(&key) {
            return Some(Arc::clone(source));
        }
        let custom = || spec::<Definition>(self.definitions.indexed(&BY_KIND, &key).first()?).served();
        let served = sources.built_in.get(&key).cloned().or_else(custom)?;
        let api = self.context.client().api(&served.resource(group, kind)).keeping_unknown();
        let informer = Informer::new(api, InformerOptions { trim, ..InformerOptions::default() });
        let (running, queue, stop) = (informer.clone(), self.queue.clone(), self.context.shutdown().clone());
        let task = fairlead_task::spawn(async move {
            let mut handlers = fairlead_client::cache::Processor::default();
            handlers.add(running.every_change(), move |delta| queue.add(Task::Object(ObjectId::of(delta.object()))));
            running.run(stop).await;
        });
        let source = Arc::new(Source { served, informer, _task: AbortOnDropHandle::new(task) });
        sources.running.insert(key, Arc::clone(&source));
        Some(source)
    }

    pub(super) fn definition_changed(&self, delta: &Delta<CustomResourceDefinition>) {
        let definition: Definition = spec(delta.object());
        let served = definition.served().filter(|_| !matches!(delta, Delta::Deleted(_)));
        let is_outdated = |source: &Arc<Source>| source.served.custom && Some(&source.served) != served.as_ref();
        let key = definition.key();
        if self.sources.lock().running.extract_if(|known, it| *known == key && is_outdated(it)).count() > 0 {
            self.enqueue_placed();
        }
        self.enqueue_policies(Some(&definition.names.kind));
    }
}
