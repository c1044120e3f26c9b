//! The keys of ServiceAccount tokens, which can be replaced while the apiserver runs, and who still uses an old one.

use std::collections::HashMap;
use std::sync::Arc;

use fairlead_apiserver_base::metrics::Access;
use fairlead_sync::{Mutex, RwLock};
use prometheus::IntGaugeVec;

use super::{PrivateKey, PublicKey};

/// The series of the metric. Beyond it, the holder that was seen longest ago is dropped.
const HOLDERS_MAX: usize = 1_000;

/// The keys of one moment.
#[derive(Debug)]
pub struct KeySet {
    /// Signs new tokens.
    pub signing: PrivateKey,
    /// A token of any of these is accepted.
    pub trusted: Vec<PublicKey>,
}

/// The current keys. Clones share them.
#[derive(Clone, Debug)]
pub struct Keys(Arc<RwLock<Arc<KeySet>>>);

impl Keys {
    /// Begins with `first`.
    pub fn new(first: KeySet) -> Keys {
        Keys(Arc::new(RwLock::new(Arc::new(first))))
    }

    /// Applies to the next token that is signed or verified.
    pub fn replace(&self, next: KeySet) {
        *self.0.write() = Arc::new(next);
    }

    /// The keys as they are now.
    pub fn current(&self) -> Arc<KeySet> {
        Arc::clone(&self.0.read())
    }
}

/// The holder of a token whose key is trusted but does not sign: the key's ID, the namespace, the account, and the pod if any.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OldKeyHolder(pub(super) [String; 4]);

/// Publishes when each [`OldKeyHolder`] was last seen.
#[derive(Debug)]
pub(crate) struct OldKeyUses {
    gauge: IntGaugeVec,
    last: Mutex<HashMap<OldKeyHolder, i64>>,
}

impl OldKeyUses {
    pub(crate) fn new(metrics: &Access) -> OldKeyUses {
        OldKeyUses { gauge: metrics.old_key_uses.clone(), last: Mutex::default() }
    }

    pub(crate) fn record(&self, holder: &OldKeyHolder, now: i64) {
        let mut last = self.last.lock();
        if last.len() >= HOLDERS_MAX
            && !last.contains_key(holder)
            && let Some(oldest) = last.iter().min_by_key(|(_, at)| **at).map(|(oldest, _)| oldest.clone())
        {
            last.remove(&oldest);
            drop(self.gauge.remove_label_values(&oldest.0));
        }
        if last.get(holder) != Some(&now) {
            last.insert(holder.clone(), now);
            self.gauge.with_label_values(&holder.0).set(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use prometheus::core::Collector as _;

    use super::*;

    #[test]
    fn the_holder_that_was_seen_longest_ago_makes_room() {
        let uses = OldKeyUses::new(&Access::default());
        let holder = |pod: usize| OldKeyHolder(["k".into(), "n".into(), "a".into(), pod.to_string()]);
        for (now, pod) in (0..).zip((0..HOLDERS_MAX).chain([0, HOLDERS_MAX])) {
            uses.record(&holder(pod), now);
        }
        assert_eq!(uses.gauge.collect()[0].get_metric().len(), HOLDERS_MAX);
        let last = uses.last.lock();
        assert_eq!([0, 1, HOLDERS_MAX].map(|pod| last.contains_key(&holder(pod))), [true, false, true]);
    }
}
