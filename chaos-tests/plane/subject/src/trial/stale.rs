//! Restarts the subject against caches that show an earlier state, once for each order in which they may catch up.
//!
//! A cache catches up by a relist, in one move: which of a burst of events a controller acts on would be chance. A round that
//! passes leaves the fault-free state, so all rounds share one cluster.

use std::time::Duration;

use fairlead_plane_history::{Verb, lock};
use fairlead_plane_proxy::{Action, Injected, Rule};

use super::{Stop, Trial};
use crate::explain::{Staleness, stale_view};
use crate::report::Lane;
use crate::traffic::RequestClass;

/// How long the subject must be idle before the next cache catches up.
const BETWEEN_CACHES: Duration = Duration::from_millis(200);

/// Each resource as the only stale one, and then as the last of all to catch up.
fn orders(resources: &[String]) -> Vec<Vec<String>> {
    let mut orders: Vec<Vec<String>> = resources.iter().map(|only| vec![only.clone()]).collect();
    for last in resources.iter().filter(|_| resources.len() > 1) {
        orders.push(resources.iter().filter(|other| *other != last).chain([last]).cloned().collect());
    }
    orders
}

impl Trial<'_> {
    pub(super) async fn try_stale_caches(&mut self, class: &RequestClass, nth: u64) -> Result<(), Stop> {
        let (revision, cached) = {
            let traffic = lock(&self.traffic);
            let write = traffic.writes.iter().find(|write| write.class == *class && write.nth == nth);
            (write.ok_or(Stop::NotExercised(traffic.count(class)))?.known_revision, traffic.cached.clone())
        };
        let view = stale_view(&lock(&self.state), revision, &cached);
        let mut effects = 0;
        for order in orders(&Vec::from_iter(view.keys().cloned())) {
            let view = order.iter().flat_map(|resource| view[resource].clone()).collect();
            self.trace.staleness = Staleness { order: order.clone(), view, has_rejected_streams: false };
            effects += self.stale_round(revision, &order).await?;
        }
        self.trace.is_immune = effects == 0;
        Ok(())
    }

    /// Returns how many reads and events were affected.
    async fn stale_round(&mut self, revision: u64, order: &[String]) -> Result<u64, Stop> {
        self.kill_subject().await;
        self.trace.perturbed_since = Some(lock(&self.state).revision);
        self.note(Lane::Fault, format!("the subject is killed; stale caches: {}", order.join(", ")));
        let stale = Rule::new(Action::StaleCache { revision }).all_cached_reads();
        let stale = self.inject(order.iter().fold(stale, Rule::resource));
        self.restart().await?;
        self.let_act(self.workload.settle).await?;
        if stale.effects() == 0 && !lock(&self.traffic).has_started() {
            return Err(Stop::NotExercised(0));
        }
        // All watches end now, so that the clients' backoffs overlap. The relists are let through one by one.
        let hold = |resource| self.inject(Rule::new(Action::Hold).verbs(&[Verb::List, Verb::Watch]).resource(resource));
        let holds: Vec<Injected> = order.iter().map(hold).collect();
        lock(&self.traffic).held.extend(order.iter().cloned());
        stale.discard();
        for (resource, hold) in order.iter().zip(holds) {
            self.note(Lane::Fault, format!("the cache of {resource} catches up"));
            lock(&self.traffic).held.remove(resource);
            hold.release();
            self.let_act(BETWEEN_CACHES).await?;
        }
        self.checkpoint().await?;
        Ok(stale.effects())
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_resource_is_the_only_stale_one_and_the_last_to_catch_up() {
        let orders = |names: &str| super::orders(&Vec::from_iter(names.chars().map(String::from)));
        assert_eq!(Vec::from_iter(orders("abc").iter().map(|it| it.concat())), ["a", "b", "c", "bca", "acb", "abc"]);
        assert_eq!(orders("a"), [["a"]]);
    }
}
