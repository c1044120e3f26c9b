//! The ResourceQuota controller: keeps `status.hard` and `status.used` up to date.
//!
//! Admission charges an object before it is stored, so a count can miss it. Usage is therefore lowered only by what was released. It
//! is replaced by the count only once admission has charged nothing for as long as a request may take, and the cache lacks no object.

mod ledger;
mod monitors;
mod plan;
mod usage;

use std::collections::{BTreeMap, HashSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use fairlead_client::cache::{Informer, Key};
use fairlead_client::clock::Clock;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::rest::{self, ListOptions};
use fairlead_client::typed::{Delta, Lister};
use fairlead_typed::core_v1::ResourceQuota;
use fairlead_typed::quota::add;

use crate::Settings;
use ledger::SETTLED_AFTER;
use monitors::Monitors;

/// How long one reconcile waits for new informers. One that cannot list must not hold up the quota's other resources.
const SYNC_WAIT: Duration = Duration::from_secs(1);
/// When to look again for a resource that the server does not have or that cannot be listed yet.
const UNKNOWN_RETRY: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct Task {
    quota: Key,
    may_lower: bool,
}

impl fmt::Display for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.quota, f)
    }
}

struct Quotas {
    quotas: Lister<ResourceQuota>,
    monitors: Arc<Monitors>,
    sync_period: Duration,
    clock: Clock,
}

pub(crate) async fn run(context: Context, settings: Arc<Settings>) -> Result<(), Error> {
    let mut controller = context.controller::<Task>("resource_quota_primary", "resourcequota-controller")?;
    let quotas = controller.watch::<ResourceQuota>(|delta, queue| {
        let task = Task { quota: delta.key(), may_lower: true };
        // Admission writes the status for every object that it charges, also if the write then fails.
        match &delta {
            Delta::Updated { old, new } if old.spec() == new.spec() => queue.add_after(task, SETTLED_AFTER),
            _ => queue.add(task),
        }
    });
    let monitors = Arc::new(Monitors::new(context.clone(), quotas.clone(), controller.queue().clone()));
    let reconciler = Quotas {
        quotas,
        monitors: Arc::clone(&monitors),
        sync_period: settings.quota_sync_period,
        clock: context.clock(),
    };
    tokio::select! {
        result = controller.run(settings.quota_workers, reconciler) => result,
        () = monitors.prune() => Ok(()),
    }
}

impl Reconciler for Quotas {
    type Key = Task;

    async fn reconcile(&self, task: &Task, writer: &Writer) -> Result<Next, Error> {
        let Some(quota) = self.quotas.get(&task.quota) else {
            self.monitors.forget(&task.quota);
            return Ok(Next::Done);
        };
        let resources = plan::resources(&quota);
        let (mut informers, mut failure) = (Vec::new(), None);
        for resource in &resources {
            match self.monitors.informer(resource).await {
                Ok(informer) => informers.extend(informer.map(|informer| (*resource, informer))),
                Err(error) => failure = Some(error),
            }
        }
        let (mut objects, deadline) = (BTreeMap::new(), tokio::time::Instant::now() + SYNC_WAIT);
        // It is taken before the caches are read, so that they no longer have what it has.
        let (released, mut settles_in) = self.monitors.ledger(&task.quota, |ledger| {
            (
                if task.may_lower { std::mem::take(&mut ledger.released) } else { Default::default() },
                ledger.settles_in(&quota),
            )
        });
        for (resource, informer) in &informers {
            if tokio::time::timeout_at(deadline, informer.synced()).await.is_ok() {
                objects.insert(*resource, informer.lister().within(quota.namespace()));
            }
        }
        let now = self.clock.now();
        let mut status = plan::status(&quota, &objects, Some(&released), now);
        let recounted = (task.may_lower && settles_in.is_zero()).then(|| plan::status(&quota, &objects, None, now));
        let mut is_recount = false;
        if let Some(recounted) = recounted.filter(|recounted| *recounted != status) {
            match lack_nothing(&informers, quota.namespace()).await? {
                true => (status, is_recount) = (recounted, true),
                false => settles_in = SETTLED_AFTER,
            }
        }
        if let Some(status) = status {
            let written = writer.update_status(&quota.to_mut().with_status(status)).await;
            self.monitors.ledger(&task.quota, |ledger| match &written {
                Ok(written) => {
                    ledger.wrote(written);
                    if is_recount {
                        // The count may have left out what was noted since.
                        (ledger.released, ledger.recounted) = (Default::default(), Some(now));
                    }
                }
                // After any other error it may have been subtracted.
                Err(error) if error.is_conflict() => {
                    released.into_iter().for_each(|(name, amount)| add(&mut ledger.released, name, amount));
                }
                Err(_) => {}
            });
            written?;
        }
        match failure {
            Some(error) => Err(error.into()),
            None if objects.len() < resources.len() => Ok(Next::After(UNKNOWN_RETRY)),
            None if task.may_lower && !settles_in.is_zero() => Ok(Next::After(settles_in)),
            None if !task.may_lower || self.sync_period.is_zero() => Ok(Next::Done),
            None => Ok(Next::After(self.sync_period)),
        }
    }
}

/// Whether the caches have every object that the apiserver has in a namespace.
async fn lack_nothing(informers: &[(&str, Informer)], namespace: &str) -> Result<bool, rest::Error> {
    for (_, informer) in informers.iter().filter(|(_, informer)| informer.is_synced()) {
        let cached = informer.lister().within(namespace);
        let cached: HashSet<_> = cached.iter().map(|object| object.uid()).collect();
        let live = informer.api().clone().within(namespace).metadata().list(&ListOptions::default()).await?;
        if live.items.iter().any(|object| !cached.contains(object.uid())) {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod quota_test;
