//! Informers for the resources that quotas limit. One runs only while a quota names its resource.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_cause::Trigger;
use fairlead_client::cache::{Delta, Informer, InformerOptions, Key};
use fairlead_client::controller::Context;
use fairlead_client::rest::discovery::Discovery;
use fairlead_client::rest::{self, Resource};
use fairlead_client::typed::Lister;
use fairlead_client::workqueue::Queue;
use fairlead_errors::chain;
use fairlead_sync::Mutex;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{PersistentVolumeClaim, Pod, ResourceQuota, Service};
use fairlead_typed::quota::{PODS, RESOURCE_CLAIMS, SERVICES, VOLUME_CLAIMS};
use tokio_util::sync::DropGuard;

use super::ledger::Ledger;
use super::{Task, plan, usage};
use crate::catalog::{Catalog, FOUND_FOR};

/// Changes within these times share one count, which reads all objects in the namespace.
const RELEASE_DELAY: Duration = Duration::from_millis(100);
const CHARGE_DELAY: Duration = Duration::from_secs(1);

struct Monitor {
    informer: Informer,
    _stop: DropGuard,
}

pub(super) struct Monitors {
    context: Context,
    catalog: Catalog,
    quotas: Lister<ResourceQuota>,
    queue: Queue<Task>,
    running: Mutex<HashMap<String, Monitor>>,
    ledgers: Arc<Ledgers>,
}

type Ledgers = Mutex<HashMap<Key, Ledger>>;

/// The resource named `plural.group`, if quotas can count it.
fn countable(discovery: &Discovery, name: &str) -> Option<Resource> {
    let mut offers = discovery.preferred().filter(|offer| offer.offers(&["create", "list", "watch", "delete"]));
    offers.find(|offer| offer.resource.group_resource().to_string() == name).map(|offer| offer.resource.clone())
}

fn keep_identity(object: &mut Object) {
    object.metadata_mut().retain(|field, _| matches!(field, "name" | "namespace" | "uid" | "resourceVersion"));
}

/// Whether an update can change what an object uses or which scopes it is in.
fn changes_usage(resource: &str, old: &Object, new: &Object) -> bool {
    match resource {
        PODS => {
            let (old, new) = (Pod::from_ref(old), Pod::from_ref(new));
            let (before, after) = (old.spec(), new.spec());
            old.is_finished() != new.is_finished()
                || before.active_deadline_seconds().is_some() != after.active_deadline_seconds().is_some()
                || before.resources() != after.resources()
                || !before
                    .all_containers()
                    .map(|each| each.resources())
                    .eq(after.all_containers().map(|each| each.resources()))
        }
        SERVICES => Service::from_ref(old).spec() != Service::from_ref(new).spec(),
        VOLUME_CLAIMS => {
            let (old, new) = (PersistentVolumeClaim::from_ref(old), PersistentVolumeClaim::from_ref(new));
            old.spec() != new.spec() || old.status() != new.status()
        }
        _ => false,
    }
}

impl Monitors {
    pub(super) fn new(context: Context, quotas: Lister<ResourceQuota>, queue: Queue<Task>) -> Monitors {
        let (running, ledgers) = Default::default();
        Monitors { catalog: Catalog::new(context.client()), context, quotas, queue, running, ledgers }
    }

    pub(super) fn ledger<T>(&self, quota: &Key, with: impl FnOnce(&mut Ledger) -> T) -> T {
        with(self.ledgers.lock().entry(quota.clone()).or_default())
    }

    pub(super) fn forget(&self, quota: &Key) {
        self.ledgers.lock().remove(quota);
    }

    /// The informer of a resource, started if need be; `None` if the server does not have the resource.
    pub(super) async fn informer(&self, name: &str) -> Result<Option<Informer>, rest::Error> {
        if let Some(monitor) = self.running.lock().get(name) {
            return Ok(Some(monitor.informer.clone()));
        }
        let Some(resource) = self.catalog.find(|discovery| countable(discovery, name)).await? else { return Ok(None) };
        Ok(Some(
            self.running.lock().entry(name.to_owned()).or_insert_with(|| self.start(name, &resource)).informer.clone(),
        ))
    }

    fn start(&self, name: &str, resource: &Resource) -> Monitor {
        let stop = self.context.shutdown().child_token();
        let informer = if [PODS, SERVICES, VOLUME_CLAIMS, RESOURCE_CLAIMS].contains(&name) {
            self.context.untyped_informer(resource)
        } else {
            let options = InformerOptions { trim: keep_identity, ..InformerOptions::default() };
            let informer = Informer::new(self.context.client().api(resource).metadata(), options);
            let (running, stop) = (informer.clone(), stop.clone());
            fairlead_task::spawn(async move { running.run(stop).await });
            informer
        };
        let (mut changes, quotas, queue) = (informer.every_change(), self.quotas.clone(), self.queue.clone());
        let (name, ledgers) = (name.to_owned(), Arc::clone(&self.ledgers));
        fairlead_task::spawn(stop.clone().run_until_cancelled_owned(async move {
            while let Some(delta) = changes.next().await {
                let (released, delay) = match &delta {
                    Delta::Added(_) => (None, CHARGE_DELAY),
                    Delta::Updated { old, new } if !changes_usage(&name, old, new) => continue,
                    Delta::Updated { old, new } => (Some((old, Some(&**new))), RELEASE_DELAY),
                    _ => (Some((delta.object(), None)), RELEASE_DELAY),
                };
                for quota in quotas.within(delta.object().namespace()) {
                    if plan::resources(&quota).contains(name.as_str()) {
                        let released = released.filter(|(old, _)| usage::is_covered(quota.spec(), &name, old));
                        let task = Task { quota: Key::of(&quota), may_lower: released.is_some() };
                        if let Some((old, new)) = released {
                            ledgers.lock().entry(task.quota.clone()).or_default().release(&quota, &name, old, new);
                        }
                        Trigger::scope(delta.trigger(), || queue.add_after(task, delay));
                    }
                }
            }
        }));
        Monitor { informer, _stop: stop.drop_guard() }
    }

    /// Periodically stops the informers that no quota needs, and those whose resource or version is not served any more.
    pub(super) async fn prune(&self) {
        loop {
            tokio::time::sleep(FOUND_FOR).await;
            self.stop_unneeded();
            // The core group does not change.
            if !self.running.lock().keys().any(|name| name.contains('.')) {
                continue;
            }
            match self.catalog.discovery(FOUND_FOR).await {
                Ok(discovery) => self.stop_unserved(&discovery),
                Err(error) => tracing::warn!(error = chain(&error), "cannot discover the resources that quotas limit"),
            }
        }
    }

    fn stop_unneeded(&self) {
        // The quotas are read under the lock, or a worker could take an informer for a newer quota just before it is stopped.
        let mut running = self.running.lock();
        let quotas = self.quotas.list();
        let needed: HashSet<&str> = quotas.iter().flat_map(|quota| plan::resources(quota)).collect();
        running.retain(|name, _| needed.contains(name.as_str()));
    }

    fn stop_unserved(&self, discovery: &Discovery) {
        let mut running = self.running.lock();
        let unserved = running.extract_if(|_, monitor| {
            let resource = monitor.informer.api().resource();
            discovery.offers.iter().all(|offer| offer.resource != *resource)
                && discovery.failures.iter().all(|(version, _)| *version != resource.group_version)
        });
        for (name, _) in unserved {
            for quota in self.quotas.list().iter().filter(|quota| plan::resources(quota).contains(name.as_str())) {
                self.queue.add(Task { quota: Key::of(quota), may_lower: true });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use fairlead_harness::{Cluster, parse};

    use super::*;

    #[tokio::test(start_paused = true)]
    #[allow(clippy::await_holding_lock, reason = "the lock holds the pruning thread back")]
    async fn pruning_keeps_the_informer_of_a_quota_that_appears_meanwhile() {
        let cluster = Cluster::new();
        let context = Context::new(cluster.client(), tokio_util::sync::CancellationToken::new());
        let mut controller = context.controller::<Task>("quota", "quota").unwrap();
        let monitors = Arc::new(Monitors::new(context.clone(), controller.lister(), controller.queue().clone()));
        monitors.informer(PODS).await.unwrap().unwrap();

        let (running, shared) = (monitors.running.lock(), Arc::clone(&monitors));
        let pruning = std::thread::spawn(move || shared.stop_unneeded());
        std::thread::sleep(Duration::from_millis(100));
        cluster.create(parse::<ResourceQuota>("{metadata: {name: q}, spec: {hard: {pods: 1}}}"));
        cluster.advance(1).await;
        drop(running);
        pruning.join().unwrap();
        assert!(monitors.running.lock().contains_key(PODS));
    }
}
