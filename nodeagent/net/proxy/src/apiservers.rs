//! The apiservers that have just left the Service `kubernetes`, and whose connections stay a while longer. No I/O and no clock.
//!
//! An apiserver that is cut off leaves that Service when its lease of 15 s expires. A pod leaves its Services only when its node
//! is not ready, after 50 s. The grace period makes a connection to either survive the same cut.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

const GRACE: Duration = Duration::from_secs(45);

/// The end of each endpoint's grace period; `None` while the Service has the endpoint.
#[derive(Debug, Default)]
pub(crate) struct Apiservers(BTreeMap<SocketAddr, Option<Instant>>);

impl Apiservers {
    /// Takes the Service's current endpoints.
    pub(crate) fn update(&mut self, listed: impl IntoIterator<Item = SocketAddr>, now: Instant) {
        for end in self.0.values_mut() {
            *end = end.or(Some(now + GRACE));
        }
        self.0.extend(listed.into_iter().map(|endpoint| (endpoint, None)));
    }

    /// Returns whether a grace period has ended.
    pub(crate) fn expire(&mut self, now: Instant) -> bool {
        let before = self.0.len();
        self.0.retain(|_, end| end.is_none_or(|end| now < end));
        self.0.len() != before
    }

    /// The endpoints that are in their grace period.
    pub(crate) fn spared(&self) -> BTreeSet<SocketAddr> {
        self.0.iter().filter(|(_, end)| end.is_some()).map(|(endpoint, _)| *endpoint).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grace_period_begins_at_the_removal_and_is_not_extended() {
        let [first, second] = [1_u8, 2].map(|last| SocketAddr::from(([10, 0, 0, last], 6443)));
        let (mut apiservers, start) = (Apiservers::default(), Instant::now());
        apiservers.update([first, second], start);
        assert!(!apiservers.expire(start + GRACE));
        apiservers.update([second], start + GRACE);
        apiservers.update([second], start + GRACE * 3 / 2);
        assert!(!apiservers.expire(start + GRACE * 3 / 2));
        assert_eq!(apiservers.spared(), BTreeSet::from([first]));
        assert!(apiservers.expire(start + GRACE * 2));
        assert!(apiservers.spared().is_empty());
    }
}
