//! Finds a Service's pods and a pod's Services through indexes, and tracks when they last changed.

use std::collections::HashMap;
use std::time::Duration;

use fairlead_api::time::Precision;
use fairlead_client::cache::Key;
use fairlead_client::controller::Controller;
use fairlead_client::typed::{Cached, Delta, Index, Lister};
use fairlead_sync::Mutex;
use fairlead_typed::core_v1::{Pod, Service};
use fairlead_typed::{Instant, Kind as _};

fn term(namespace: &str, (key, value): (&str, &str)) -> String {
    [namespace, "/", key, "=", value].concat()
}

const PODS_BY_LABEL: Index<Pod> =
    Index::new("label", |pod| pod.metadata().labels().iter().map(|label| term(pod.namespace(), label)).collect());

/// A selected pod has every label of the selector, so indexing one of them is enough.
const SERVICES_BY_SELECTOR: Index<Service> = Index::new("first-selector-label", |service| {
    service.spec().selector().iter().take(1).map(|label| term(service.namespace(), label)).collect()
});

fn selects(service: &Service, pod: &Pod) -> bool {
    service.spec().selector().is_subset_of(pod.metadata().labels())
}

pub(super) fn pods_of(service: &Service, pods: &Lister<Pod>) -> Vec<Cached<Pod>> {
    let labels = service.spec().selector().iter();
    let candidates = labels.map(|label| pods.indexed(&PODS_BY_LABEL, &term(service.namespace(), label)));
    let mut selected = candidates.min_by_key(Vec::len).unwrap_or_default();
    selected.retain(|pod| selects(service, pod));
    selected
}

pub(super) fn services_of(pod: &Pod, services: &Lister<Service>) -> Vec<Key> {
    let labels = pod.metadata().labels().iter();
    let candidates = labels.flat_map(|label| services.indexed(&SERVICES_BY_SELECTOR, &term(pod.namespace(), label)));
    candidates.filter(|service| selects(service, pod)).map(|service| Key::of(&service)).collect()
}

/// Queues a Service when it changes, and `batch_period` after one of its pods changes in a way that shows in endpoints.
pub(super) fn watch(controller: &mut Controller<Key>, batch_period: Duration) -> (Lister<Service>, Lister<Pod>) {
    let services = controller.watch::<Service>(|delta, queue| queue.add(delta.key()));
    let lister = services.clone();
    let pods = controller.watch::<Pod>(move |delta, queue| {
        if matches!(&delta, Delta::Updated { old, new } if is_same_backend(old, new)) {
            return;
        }
        let with_address = delta.states().filter(|pod| !pod.status().pod_ip().is_empty());
        with_address.flat_map(|pod| services_of(pod, &lister)).for_each(|key| queue.add_after(key, batch_period));
    });
    (services, pods)
}

fn is_same_backend(old: &Pod, new: &Pod) -> bool {
    let state = |pod: &Pod| (pod.is_ready(), pod.is_terminating(), pod.is_finished());
    state(old) == state(new)
        && old.status().pod_ips() == new.status().pod_ips()
        && old.spec().node_name() == new.spec().node_name()
        && old.metadata().labels() == new.metadata().labels()
}

/// The latest readiness change seen for each Service. Proxies measure their programming latency from it.
#[derive(Default)]
pub(super) struct TriggerTimes(Mutex<HashMap<Key, Instant>>);

impl TriggerTimes {
    /// The time of the change that caused this reconcile, if that is known.
    pub(super) fn observe(&self, service: &Service, pods: &[Cached<Pod>]) -> Option<String> {
        let transitions = pods.iter().filter_map(|pod| pod.status().condition("Ready")?.last_transition_time());
        let latest = transitions.chain(service.creation_timestamp()).max()?;
        let previous = self.0.lock().insert(Key::of(service), latest);
        (previous < Some(latest)).then(|| latest.format(Precision::Seconds))
    }

    pub(super) fn forget(&self, key: &Key) {
        self.0.lock().remove(key);
    }
}
