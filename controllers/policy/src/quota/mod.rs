//! The ResourceQuota controller: keeps `status.hard` and `status.used` up to date.
//!
//! Admission charges an object before it is stored, so a count from a cache can miss it. Usage is therefore lowered only when
//! something was released, and at the periodic recount. A new object can only raise it, which repairs such a miss.

mod monitors;
mod plan;
mod scopes;
mod usage;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use fairlead_client::cache::Key;
use fairlead_client::clock::Clock;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::typed::{Delta, Lister};
use fairlead_typed::core_v1::ResourceQuota;

use crate::Settings;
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
        // Admission writes the status for every object that it charges.
        if !matches!(&delta, Delta::Updated { old, new } if old.spec() == new.spec()) {
            queue.add(Task { quota: delta.key(), may_lower: true });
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
        let Some(quota) = self.quotas.get(&task.quota) else { return Ok(Next::Done) };
        let resources = plan::resources(&quota);
        let (mut informers, mut failure) = (Vec::new(), None);
        for resource in &resources {
            match self.monitors.informer(resource).await {
                Ok(informer) => informers.extend(informer.map(|informer| (*resource, informer))),
                Err(error) => failure = Some(error),
            }
        }
        let (mut objects, deadline) = (BTreeMap::new(), tokio::time::Instant::now() + SYNC_WAIT);
        for (resource, informer) in informers {
            if tokio::time::timeout_at(deadline, informer.synced()).await.is_ok() {
                objects.insert(resource, informer.lister().within(quota.namespace()));
            }
        }
        if let Some(status) = plan::status(&quota, &objects, task.may_lower, self.clock.now()) {
            writer.update_status(&quota.to_mut().with_status(status)).await?;
        }
        match failure {
            Some(error) => Err(error.into()),
            None if objects.len() < resources.len() => Ok(Next::After(UNKNOWN_RETRY)),
            None if !task.may_lower || self.sync_period.is_zero() => Ok(Next::Done),
            None => Ok(Next::After(self.sync_period)),
        }
    }
}

#[cfg(test)]
mod quota_test;
