//! The plans of all Services, and the table that follows from them. No I/O.
//!
//! The table's content depends only on the current plans, not on the order of changes. A change costs time in proportion to the
//! Service that changed.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use fairlead_client::cache::Key;
use fairlead_nft::Table;

use crate::flows::{Stale, Suspects};
use crate::service::{Address, Frontend, Host, Plan, Role};
use crate::{TABLE, rules};

/// Orders the claims to one address; the least wins.
type Rank = (Role, i64, Key);

#[derive(Debug)]
pub(crate) struct State {
    pub(crate) host: Host,
    pub(crate) table: Table,
    /// The addresses whose flows may lead to an endpoint that they must leave.
    pub(crate) suspects: Suspects,
    /// The Service and its number of ready local endpoints, for each `healthCheckNodePort`.
    pub(crate) health_checks: BTreeMap<(u16, Key), usize>,
    pub(crate) endpoints: usize,
    plans: HashMap<Key, Plan>,
    claims: BTreeMap<Address, BTreeMap<Rank, Frontend>>,
}

impl State {
    pub(crate) fn new(host: Host) -> State {
        let mut table = Table::new(TABLE);
        table.replace(rules::base(&host).into_iter().collect());
        let (suspects, health_checks, plans, claims) = Default::default();
        State { host, table, suspects, health_checks, endpoints: 0, plans, claims }
    }

    /// Rebuilds the table for another host. Returns all Services, whose plans must be computed again.
    pub(crate) fn set_host(&mut self, host: Host) -> Vec<Key> {
        let owners = self.claims.values().filter_map(|claims| claims.values().next());
        let frontends = owners.flat_map(|owner| rules::frontend(&host, owner));
        let cluster_ips = self.plans.values().flat_map(|plan| &plan.cluster_ips).map(|ip| rules::cluster_ip(*ip));
        self.table.replace(rules::base(&host).into_iter().chain(frontends).chain(cluster_ips).collect());
        self.host = host;
        self.plans.keys().cloned().collect()
    }

    pub(crate) fn services(&self) -> usize {
        self.plans.len()
    }

    fn owner(&self, address: &Address) -> Option<&Frontend> {
        self.claims.get(address)?.values().next()
    }

    /// Replaces or removes the plan of a Service. Returns the problems that are new, each with the Service that has it.
    pub(crate) fn set(&mut self, key: &Key, plan: Option<Plan>) -> Vec<(Key, String)> {
        if self.plans.get(key) == plan.as_ref() {
            return Vec::new();
        }
        let old = self.plans.remove(key).unwrap_or_default();
        let frontends = old.frontends.iter().chain(plan.iter().flat_map(|plan| &plan.frontends));
        let addresses: BTreeSet<Address> = frontends.map(|frontend| frontend.address).collect();
        let before: Vec<_> = addresses.iter().map(|each| (self.owner(each).cloned(), self.losers(each))).collect();
        let mut problems = Vec::new();
        self.withdraw(key, &old);
        if let Some(plan) = plan {
            problems.extend(plan.problems.difference(&old.problems).map(|problem| (key.clone(), problem.clone())));
            self.insert(key, plan);
        }
        let mut added = Vec::new();
        for (address, (old_owner, old_losers)) in addresses.iter().zip(before) {
            for loser in self.losers(address).into_iter().filter(|loser| !old_losers.contains(loser)) {
                problems.push((loser, format!("{address} is not served, because another Service uses it")));
            }
            let owner = self.owner(address).cloned();
            if owner == old_owner {
                continue;
            }
            let stale = Stale::of(address.protocol, owner.as_ref());
            if stale != Stale::of(address.protocol, old_owner.as_ref()) {
                self.suspects.insert(*address, stale);
            }
            for item in old_owner.iter().flat_map(|frontend| rules::frontend(&self.host, frontend)) {
                self.table.remove(&item);
            }
            added.extend(owner.iter().flat_map(|frontend| rules::frontend(&self.host, frontend)));
        }
        added.into_iter().for_each(|item| self.table.add(item));
        problems
    }

    fn losers(&self, address: &Address) -> Vec<Key> {
        self.claims.get(address).into_iter().flat_map(BTreeMap::keys).skip(1).map(|(_, _, key)| key.clone()).collect()
    }

    fn withdraw(&mut self, key: &Key, plan: &Plan) {
        for frontend in &plan.frontends {
            let claims = self.claims.entry(frontend.address).or_default();
            claims.remove(&(frontend.role, plan.created, key.clone()));
            if claims.is_empty() {
                self.claims.remove(&frontend.address);
            }
        }
        plan.cluster_ips.iter().for_each(|ip| self.table.remove(&rules::cluster_ip(*ip)));
        if let Some((port, _)) = plan.health_check {
            self.health_checks.remove(&(port, key.clone()));
        }
        self.endpoints -= plan.endpoints;
    }

    fn insert(&mut self, key: &Key, plan: Plan) {
        for frontend in &plan.frontends {
            let rank = (frontend.role, plan.created, key.clone());
            self.claims.entry(frontend.address).or_default().insert(rank, frontend.clone());
        }
        plan.cluster_ips.iter().for_each(|ip| self.table.add(rules::cluster_ip(*ip)));
        self.health_checks.extend(plan.health_check.map(|(port, ready)| ((port, key.clone()), ready)));
        self.endpoints += plan.endpoints;
        self.plans.insert(key.clone(), plan);
    }

    /// Suspects every address, for when the kernel may have been without rules, or other nodes have become unreachable.
    pub(crate) fn suspect_all(&mut self) {
        for (address, claims) in &self.claims {
            self.suspects.insert(*address, Stale::of(address.protocol, claims.values().next()));
        }
    }
}
