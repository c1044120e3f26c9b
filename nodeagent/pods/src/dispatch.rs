//! Gives each pod of each source a worker, and removes what belongs to no pod.
//!
//! The API's pods start from a consistent list, and the informer never goes back to an older one. What a pod has left on the
//! node is removed only once the pod's own source has been read. A pod that cannot be decoded is neither started nor removed.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use fairlead_cause::{Cause, Trigger};
use fairlead_client::cache::InformerOptions;
use fairlead_client::planted::{self, Bug};
use fairlead_client::rest::Selection;
use fairlead_client::typed::{Api, Cached, Delta, Informer, Lister};
use fairlead_sync::Mutex;
use fairlead_task::SpawnBoxed as _;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Pod;
use futures::FutureExt as _;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::relist::Listing;
use crate::shared::{Desired, Shared, Slot, Stage, View};
use crate::{claims, files, manifest, mirror, report, resize, worker};

struct Dispatcher<'a> {
    shared: &'a Arc<Shared>,
    api_pods: Lister<Pod>,
    is_api_ready: bool,
    static_pods: watch::Receiver<Option<Vec<Cached<Pod>>>>,
    listing: watch::Receiver<Option<Listing>>,
    mirrors_due: &'a Notify,
    workers: JoinSet<Arc<Slot>>,
    arrivals: u64,
}

/// Runs for ever; dropping it stops the workers.
pub(crate) async fn run(shared: &Arc<Shared>, listing: watch::Receiver<Option<Listing>>) {
    let selection =
        Selection { fields: format!("spec.nodeName={}", shared.settings.node_name), ..Selection::default() };
    let informer = Informer::new(&Api::<Pod>::new(&shared.client), InformerOptions { selection, ..Default::default() });
    let (manifests, static_pods) = watch::channel(None);
    let mirrors_due = Notify::new();
    let dispatcher = Dispatcher {
        shared,
        api_pods: informer.lister(),
        is_api_ready: shared.settings.standalone,
        static_pods: static_pods.clone(),
        listing,
        mirrors_due: &mirrors_due,
        workers: JoinSet::new(),
        arrivals: 0,
    };
    let api = async {
        if !shared.settings.standalone {
            shared.registered().await;
            tokio::join!(
                informer.run(CancellationToken::new()),
                mirror::run(shared, &informer, static_pods, &mirrors_due)
            );
        }
    };
    tokio::join!(api, manifest::follow(&shared.settings, &manifests), dispatcher.run(&informer));
}

impl Dispatcher<'_> {
    async fn run(mut self, informer: &Informer<Pod>) {
        let mut changes = informer.every_change();
        let mut has_swept_directories = self.shared.settings.fake;
        loop {
            tokio::select! {
                () = informer.synced(), if !self.is_api_ready => self.accept_first_list(),
                Some(delta) = changes.next(), if self.is_api_ready => self.accept_change(&delta),
                Ok(()) = self.static_pods.changed() => self.accept_static_pods(),
                Ok(()) = self.listing.changed() => self.remove_orphans(),
                Some(Ok(slot)) = self.workers.join_next() => self.retire(&slot),
                else => return,
            }
            if !has_swept_directories && self.is_api_ready && self.has_accepted_static_pods() {
                has_swept_directories = true;
                for uid in files::pod_uids(&self.shared.settings) {
                    self.remove_orphan(&uid);
                }
            }
        }
    }

    fn has_accepted_static_pods(&self) -> bool {
        let is_read = self.static_pods.borrow().is_some();
        is_read && !self.static_pods.has_changed().unwrap_or(false)
    }

    /// Pods that had started come first, so that they hold their share before any other is admitted.
    fn accept_first_list(&mut self) {
        let mut pods = self.api_pods.list();
        pods.sort_by_key(|pod| (pod.status().start_time().is_none(), pod.creation_timestamp()));
        pods.into_iter().filter(|pod| !pod.is_mirror()).for_each(|pod| self.update(pod, false));
        self.is_api_ready = true;
        self.remove_orphans();
    }

    /// A change may be older than the first list, so the cache decides.
    fn accept_change(&mut self, delta: &Delta<Pod>) {
        let pod = delta.object();
        if pod.is_mirror() {
            return self.mirrors_due.notify_one();
        }
        match self.api_pods.get(&delta.key()).filter(|current| current.uid() == pod.uid()) {
            Some(current) => self.update(current, false),
            None if matches!(delta, Delta::Deleted(_)) => self.remove(pod.clone()),
            None => {}
        }
    }

    fn accept_static_pods(&mut self) {
        let pods = self.static_pods.borrow_and_update().clone().unwrap_or_default();
        for slot in self.shared.slots() {
            if slot.is_static && !pods.iter().any(|pod| pod.uid() == slot.uid) {
                self.remove(slot.pod());
            }
        }
        pods.into_iter().for_each(|pod| self.update(pod, true));
        self.mirrors_due.notify_one();
        self.remove_orphans();
    }

    fn update(&mut self, pod: Cached<Pod>, is_static: bool) {
        if pod.decode_error().is_some() {
            return;
        }
        let Some(slot) = self.shared.slot(pod.uid()) else { return self.spawn(pod, is_static, false) };
        slot.desired.send_if_modified(|desired| {
            let is_new = !desired.is_removed && desired.pod.resource_version() != pod.resource_version();
            if is_new {
                if (desired.pod.generation(), desired.pod.is_terminating()) != (pod.generation(), pod.is_terminating())
                {
                    slot.cause.restart(Trigger::new(pod.resource_version()).into());
                }
                desired.pod = pod;
            }
            is_new
        });
    }

    fn remove(&mut self, last: Cached<Pod>) {
        if let Some(slot) = self.shared.slot(last.uid()) {
            slot.desired.send_modify(|desired| (desired.pod, desired.is_removed) = (last, true));
        } else if last.decode_error().is_some() {
            self.remove_orphan(last.uid());
        }
    }

    fn remove_orphans(&mut self) {
        let is_api_ready = self.is_api_ready || planted::is(Bug::AgentKillsBeforeList);
        let is_ready = |is_static| if is_static { self.has_accepted_static_pods() } else { is_api_ready };
        let listing = self.listing.borrow();
        let found = listing.iter().flatten().filter(|(_, found)| is_ready(found.is_static));
        let uids: Vec<String> = found.map(|(uid, _)| uid.clone()).collect();
        drop(listing);
        uids.iter().for_each(|uid| self.remove_orphan(uid));
        if let Some(listing) = self.listing.borrow().as_ref().filter(|_| self.has_accepted_static_pods()) {
            self.shared.inherited_static_pods.get_or_init(|| {
                let found = listing.iter().filter(|(_, found)| found.is_static);
                found
                    .filter_map(|(uid, it)| Some((it.namespace.clone(), it.name.clone(), self.shared.slot(uid)?)))
                    .collect()
            });
        }
    }

    fn remove_orphan(&mut self, uid: &str) {
        if self.shared.slot(uid).is_none() && manifest::is_plain_name(uid) && !planted::is(Bug::AgentKeepsOrphans) {
            if self.api_pods.list().iter().any(|pod| pod.uid() == uid && pod.decode_error().is_some()) {
                return;
            }
            let mut pod = Pod::default();
            pod.set_uid(uid);
            pod.spec_mut().set_termination_grace_period_seconds(0);
            self.spawn(pod.into(), false, true);
        }
    }

    fn spawn(&mut self, pod: Cached<Pod>, is_static: bool, is_removed: bool) {
        let has_started = pod.status().start_time().is_some() && !pod.is_finished();
        let trigger = Trigger::new(pod.resource_version()).filter(|_| !has_started || pod.is_terminating());
        self.arrivals += 1;
        let slot = Arc::new(Slot {
            cause: Cause::new("node agent", trigger.into()),
            uid: pod.uid().into(),
            is_static,
            arrival: self.arrivals,
            allocated: Mutex::new(resize::as_reported(&pod)),
            claims: Default::default(),
            desired: watch::Sender::new(Desired { pod, mirror: None, is_removed, eviction: None }),
            view: watch::Sender::new(View {
                stage: if has_started { Stage::Admitted } else { Stage::New },
                ..View::default()
            }),
            wake: Notify::new(),
            deletion: Default::default(),
        });
        self.shared.slots.lock().insert(slot.uid.clone(), slot.clone());
        self.shared.pod_added.notify_one();
        let shared = self.shared.clone();
        self.workers.spawn_boxed(async move {
            let work = async {
                tokio::select! {
                    () = Box::pin(worker::run(shared.clone(), slot.clone())) => {}
                    () = report::run(&shared, &slot) => {}
                    () = claims::run(&shared, &slot) => {}
                }
            };
            if AssertUnwindSafe(work).catch_unwind().await.is_err() {
                tracing::error!(uid = slot.uid, "a pod worker panicked; restarting it in 10 s");
                tokio::time::sleep(Duration::from_secs(10)).await;
            }
            slot
        });
    }

    /// A source may have the UID again: a manifest was moved away and back, or the store was restored.
    fn retire(&mut self, slot: &Slot) {
        self.shared.slots.lock().remove(&slot.uid);
        slot.advance(Stage::Cleaned);
        if let Some(probes) = self.shared.probes.get() {
            probes.forget(&slot.pod());
        }
        let is_same = |pod: &Cached<Pod>| pod.uid() == slot.uid && !pod.is_mirror();
        let from_file = self.static_pods.borrow().iter().flatten().find(|pod| is_same(pod)).cloned();
        if let Some(pod) = from_file {
            self.update(pod, true);
            self.mirrors_due.notify_one();
        } else if let Some(pod) = self.api_pods.list().into_iter().find(is_same) {
            self.update(pod, false);
        }
    }
}
