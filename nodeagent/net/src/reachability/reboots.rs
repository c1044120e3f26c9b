//! The endpoints that a node had before it rebooted. No I/O and no clock.
//!
//! Such a node responds to probes some seconds before the slices show its pods' new addresses, and the old ones lead nowhere.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use super::detector::TICK;
use crate::peers::Member;

/// How long they are avoided after the node's return. A node of an earlier release gives them to pods again.
const AVOID_TICKS: u128 = 30_000 / TICK.as_millis();

#[derive(Debug)]
struct Absence {
    boot_id: String,
    endpoints: Vec<Ipv4Addr>,
    /// `None` while the node is unreachable.
    ticks_since_return: Option<u128>,
}

/// By the node's name.
#[derive(Debug, Default)]
pub(super) struct Reboots(BTreeMap<String, Absence>);

impl Reboots {
    /// Notes which nodes are unreachable now, and returns the addresses to avoid on the others. `endpoints` lists those of all
    /// Services, and is called only if a node is newly unreachable.
    pub(super) fn update(
        &mut self,
        lost: &[Member],
        boot_id: impl Fn(&str) -> String,
        endpoints: impl Fn() -> Vec<Ipv4Addr>,
    ) -> Vec<Ipv4Addr> {
        let (mut earlier, mut all) = (std::mem::take(&mut self.0), None);
        for Member { name, pods, .. } in lost {
            let absence = earlier.remove(name).filter(|it| it.ticks_since_return.is_none()).unwrap_or_else(|| {
                let endpoints = all.get_or_insert_with(&endpoints).iter().copied().filter(|it| pods.contains(it));
                Absence { boot_id: boot_id(name), endpoints: endpoints.collect(), ticks_since_return: None }
            });
            self.0.insert(name.clone(), absence);
        }
        let mut avoided = Vec::new();
        for (name, mut absence) in earlier {
            absence.ticks_since_return.get_or_insert(0);
            if absence.boot_id != boot_id(&name) {
                avoided.extend(&absence.endpoints);
            }
            self.0.insert(name, absence);
        }
        avoided
    }

    /// Returns whether [`Reboots::update`] is due, because a return is now long enough ago.
    pub(super) fn tick(&mut self) -> bool {
        let before = self.0.len();
        self.0.values_mut().filter_map(|it| it.ticks_since_return.as_mut()).for_each(|ticks| *ticks += 1);
        self.0.retain(|_, it| it.ticks_since_return.is_none_or(|ticks| ticks < AVOID_TICKS));
        self.0.len() != before
    }
}
