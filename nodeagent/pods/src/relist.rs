//! Wakes workers when the runtime's state changes: at once on its events, and by comparing lists for what events miss.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::num::Wrapping;
use std::time::Duration;

use fairlead_cri::{Error, Labels, label};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use crate::metrics::WORKERS;
use crate::shared::{SOURCE, Shared};

const WITHOUT_EVENTS: Duration = Duration::from_secs(1);
const WITH_EVENTS: Duration = Duration::from_secs(10);
/// The fake runtime reports when it has lost events, and one process has thousands of them.
const FAKE_WITH_EVENTS: Duration = Duration::from_secs(60);
const LIST_TIMEOUT: Duration = Duration::from_secs(120);

/// What the runtime has of one pod.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Found {
    pub(crate) is_static: bool,
    pub(crate) namespace: String,
    pub(crate) name: String,
    /// The sum of the hashes of each ID with its state.
    states: Wrapping<u64>,
}

/// By pod UID.
pub(crate) type Listing = BTreeMap<String, Found>;

async fn list(shared: &Shared) -> Result<Listing, Error> {
    let _timer = WORKERS.relist_duration.start_timer();
    let (mut listing, hasher) = (Listing::new(), BuildHasherDefault::<DefaultHasher>::new());
    for sandbox in shared.runtime.list_sandboxes(&Labels::new()).await? {
        let Some(uid) = sandbox.labels.get(label::POD_UID) else { continue };
        let found = listing.entry(uid.clone()).or_default();
        found.is_static = sandbox.annotations.get(SOURCE).is_some_and(|source| source == "file");
        let metadata = sandbox.metadata.unwrap_or_default();
        (found.namespace, found.name) = (metadata.namespace, metadata.name);
        found.states += hasher.hash_one((sandbox.id, sandbox.state));
    }
    for container in shared.runtime.list_containers(&Labels::new()).await? {
        if let Some(found) = container.labels.get(label::POD_UID).and_then(|uid| listing.get_mut(uid)) {
            found.states += hasher.hash_one((container.id, container.state));
        }
    }
    Ok(listing)
}

fn publish(shared: &Shared, published: &watch::Sender<Option<Listing>>, listing: Listing) {
    if let Some(last) = shared.last_relist.lock().replace(Instant::now()) {
        WORKERS.relist_interval.observe(last.elapsed().as_secs_f64());
    }
    published.send_if_modified(|last| {
        if last.as_ref() == Some(&listing) {
            return false;
        }
        let is_first = last.is_none();
        let old = last.take().unwrap_or_default();
        let changed = old.keys().chain(listing.keys()).filter(|uid| old.get(*uid) != listing.get(*uid));
        changed.for_each(|uid| shared.wake(uid));
        let has_other_pods = !old.keys().eq(listing.keys());
        *last = Some(listing);
        is_first || has_other_pods
    });
}

/// Runs for ever. `published` announces a listing when the set of pods in it changes.
pub(crate) async fn run(shared: &Shared, published: watch::Sender<Option<Listing>>) {
    let mut events = shared.runtime.events();
    let (mut has_events, mut is_open) = (false, true);
    let with_events = if shared.settings.fake { FAKE_WITH_EVENTS } else { WITH_EVENTS };
    loop {
        let listed = timeout(LIST_TIMEOUT, list(shared)).await;
        let listed = listed.unwrap_or_else(|_| Err(Error::Timeout("the runtime did not respond".into())));
        let is_healthy = listed.is_ok();
        match listed {
            Ok(listing) => publish(shared, &published, listing),
            Err(error) => tracing::warn!(%error, "cannot list the runtime's containers"),
        }
        has_events &= is_healthy;
        let listed_at = Instant::now();
        loop {
            let can_wait = is_healthy && (has_events || shared.slots.lock().is_empty());
            tokio::select! {
                () = sleep_until(listed_at + if can_wait { with_events } else { WITHOUT_EVENTS }) => break,
                () = shared.pod_added.notified() => {}
                event = events.recv(), if is_open => match event {
                    Ok(event) => {
                        has_events = true;
                        shared.wake(&event.pod_uid);
                    }
                    Err(RecvError::Lagged(_)) => break,
                    Err(RecvError::Closed) => (has_events, is_open) = (false, false),
                },
            }
        }
    }
}
