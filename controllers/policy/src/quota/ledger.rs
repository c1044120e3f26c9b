//! What is known about a quota's usage beyond the caches: what was released, and how long admission has charged nothing.

use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_typed::core_v1::ResourceQuota;
use fairlead_typed::quota::{Amounts, add};
use tokio::time::Instant;

use super::usage;

/// How long the apiserver waits for the store. Charging is a write's last step before that, so one that was charged so long
/// ago has been stored, or has failed.
pub(super) const SETTLED_AFTER: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// Not yet subtracted from the status.
    pub(super) released: Amounts,
    /// The quota's resource version, and since when only this controller has changed it.
    unchanged: Option<(String, Instant)>,
    /// The time of the last recount. It left out the pods whose grace period had ended by then.
    pub(super) recounted: Option<fairlead_typed::Instant>,
}

impl Ledger {
    /// Notes what an object of `resource` no longer uses. `new` is `None` if it was deleted.
    pub(super) fn release(&mut self, quota: &ResourceQuota, resource: &str, old: &Object, new: Option<&Object>) {
        let at = self.recounted.unwrap_or(fairlead_typed::Instant { seconds: 0, nanos: 0 });
        let usage = |object: Option<&Object>| {
            let covered = object.filter(|object| usage::is_covered(quota.spec(), resource, object));
            covered.map(|object| usage::of(resource, object, at)).unwrap_or_default()
        };
        let after = usage(new);
        for (name, before) in usage(Some(old)) {
            let freed = after.get(&name).map_or_else(|| before.clone(), |after| before.minus(after));
            if freed.sign() > 0
                && quota.spec().hard().contains_key(&name)
                && usage::resource_of(&name) == Some(resource)
            {
                add(&mut self.released, name, freed);
            }
        }
    }

    /// How long it will take until no charge in this state of the quota can be in flight.
    pub(super) fn settles_in(&mut self, quota: &ResourceQuota) -> Duration {
        let version = quota.resource_version();
        self.unchanged.take_if(|(seen, _)| seen != version);
        let (_, since) = self.unchanged.get_or_insert_with(|| (version.to_owned(), Instant::now()));
        SETTLED_AFTER.saturating_sub(since.elapsed())
    }

    /// Notes the result of this controller's own write, which is no charge.
    pub(super) fn wrote(&mut self, quota: &ResourceQuota) {
        if let Some((version, _)) = &mut self.unchanged {
            quota.resource_version().clone_into(version);
        }
    }
}
