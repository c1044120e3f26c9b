//! What each flow has asked of this member, in a bounded table.
//!
//! When the table is full, it keeps the flows that are busiest now and those that have written most. The others are added up
//! for each client, or for all clients together, so no count is lost and a client with a million prefixes still shows.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use fairlead_proto::usage::{self, Counts};
use tokio::time::Instant;

use crate::base::flow::{Client, Flow};

const FLOWS_MAX: usize = 1024;
/// In place of a prefix, for a sum of flows.
const OTHERS: Bytes = Bytes::from_static(b"(others)");
/// What is recent covers the current period and the one before.
const PERIOD: Duration = Duration::from_secs(5);
/// The flows that a log line names, and how long that text is reused.
const NAMED_MAX: usize = 3;
const NAMES_VALID_FOR: Duration = Duration::from_secs(1);

/// Cheap to clone.
#[derive(Clone)]
pub(in crate::rpc) struct Accounts(Arc<Mutex<Table>>);

struct Table {
    flows: HashMap<Flow, Account>,
    /// Bounded by the watchers themselves.
    watchers: HashMap<Flow, u64>,
    /// When the last period began, and the current one.
    periods: [Instant; 2],
    busiest: Option<(Instant, Arc<str>)>,
}

/// The counts of all older periods, of the last one, and of the current one.
#[derive(Default)]
struct Account([Counts; 3]);

impl Account {
    fn add(&mut self, other: &Account) {
        self.0 = std::array::from_fn(|period| self.0[period] + other.0[period]);
    }

    fn recent(&self) -> Counts {
        self.0[1] + self.0[2]
    }

    fn total(&self) -> Counts {
        self.0[0] + self.recent()
    }
}

impl Default for Accounts {
    fn default() -> Accounts {
        let table =
            Table { flows: HashMap::new(), watchers: HashMap::new(), periods: [Instant::now(); 2], busiest: None };
        Accounts(Arc::new(Mutex::new(table)))
    }
}

impl Accounts {
    pub(in crate::rpc) fn count(&self, flow: &Flow, add: impl FnOnce(&mut Counts)) {
        let mut table = self.lock();
        if let Some(account) = table.flows.get_mut(flow) {
            return add(&mut account.0[2]);
        }
        if table.flows.len() >= FLOWS_MAX {
            table.make_room();
        }
        add(&mut table.flows.entry(flow.detached()).or_default().0[2]);
    }

    /// Counts a watcher for as long as the result lives.
    pub(in crate::rpc) fn watch(&self, flow: &Flow) -> Watching {
        let flow = flow.detached();
        *self.lock().watchers.entry(flow.clone()).or_default() += 1;
        Watching { accounts: self.clone(), flow }
    }

    /// Begins a new period again and again.
    pub(super) async fn age(&self) {
        loop {
            tokio::time::sleep(PERIOD).await;
            let mut table = self.lock();
            table.periods = [table.periods[1], Instant::now()];
            for Account(counts) in table.flows.values_mut() {
                *counts = [counts[0] + counts[1], counts[2], Counts::default()];
            }
        }
    }

    pub(super) fn report(&self) -> usage::FlowsResponse {
        let table = self.lock();
        let mut idle: Vec<_> = table.watchers.iter().filter(|(flow, _)| !table.flows.contains_key(*flow)).collect();
        idle.sort_unstable_by_key(|(_, watchers)| Reverse(**watchers));
        let flows = table.flows.keys().chain(idle.into_iter().take(FLOWS_MAX).map(|(flow, _)| flow));
        let flows = flows.map(|flow| usage::Flow {
            client: flow.client.to_string(),
            prefix: flow.prefix.clone(),
            recent: table.flows.get(flow).map(Account::recent),
            total: table.flows.get(flow).map(Account::total),
            watchers: table.watchers.get(flow).copied().unwrap_or(0),
        });
        usage::FlowsResponse { recent_seconds: table.periods[0].elapsed().as_secs_f64(), flows: flows.collect() }
    }

    /// The flows with the highest recent load, for a log line.
    pub(in crate::rpc) fn busiest(&self) -> Arc<str> {
        let mut table = self.lock();
        if let Some((_, names)) = table.busiest.as_ref().filter(|(at, _)| at.elapsed() < NAMES_VALID_FOR) {
            return Arc::clone(names);
        }
        let names: Arc<str> = table.largest(|account| account.recent().load()).into();
        table.busiest = Some((Instant::now(), Arc::clone(&names)));
        names
    }

    /// The flows that have written most, for a log line.
    pub(super) fn largest_writers(&self) -> String {
        self.lock().largest(|account| account.total().written_bytes)
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock().expect("no holder panics")
    }
}

impl Table {
    /// Names the largest flows with their shares, such as `10.0.0.7 /registry/events/ 93%`.
    fn largest(&self, size: fn(&Account) -> u64) -> String {
        let mut sizes: Vec<_> = self.flows.iter().map(|(flow, it)| (size(it), flow)).filter(|it| it.0 > 0).collect();
        let sum: u64 = sizes.iter().map(|(size, _)| size).sum();
        sizes.sort_unstable_by_key(|(size, _)| Reverse(*size));
        let named = sizes.iter().take(NAMED_MAX).map(|(size, flow)| format!("{flow} {}%", size * 100 / sum));
        named.collect::<Vec<_>>().join(", ")
    }

    /// Frees at least a quarter of the table.
    fn make_room(&mut self) {
        let mut rest: Vec<_> = self.flows.drain().collect();
        let ranks: [fn(&Account) -> u64; 2] = [|it| it.recent().load(), |it| it.total().written_bytes];
        for rank in ranks {
            let kept_from = rest.len() - FLOWS_MAX / 4;
            rest.select_nth_unstable_by_key(kept_from, |(_, account)| rank(account));
            self.flows.extend(rest.drain(kept_from..));
        }
        let mut by_client: HashMap<Client, Account> = HashMap::new();
        rest.into_iter().for_each(|(flow, account)| by_client.entry(flow.client).or_default().add(&account));
        let mut sums: Vec<_> = by_client.into_iter().collect();
        sums.sort_by_cached_key(|(_, account)| Reverse(account.total().load()));
        for (client, account) in sums {
            let mut sum = Flow { client, prefix: OTHERS };
            if self.flows.len() >= FLOWS_MAX * 3 / 4 - 1 && !self.flows.contains_key(&sum) {
                sum.client = Client::Others;
            }
            self.flows.entry(sum).or_default().add(&account);
        }
    }
}

/// An open watcher.
pub(in crate::rpc) struct Watching {
    accounts: Accounts,
    flow: Flow,
}

impl Watching {
    pub(in crate::rpc) fn count(&self, events: usize, bytes: usize) {
        self.accounts.count(&self.flow, |counts| {
            counts.events += events as u64;
            counts.sent_bytes += bytes as u64;
        });
    }
}

impl Drop for Watching {
    fn drop(&mut self) {
        let watchers = &mut self.accounts.lock().watchers;
        match watchers.get_mut(&self.flow) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(watchers.remove(&self.flow)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flow(client: &str, prefix: &str) -> Flow {
        Flow { client: Client::Named(client.to_owned().into()), prefix: prefix.to_owned().into() }
    }

    fn write(accounts: &Accounts, flow: &Flow, bytes: u64) {
        accounts.count(flow, |counts| counts.written_bytes += bytes);
    }

    #[test]
    fn a_million_flows_fit_the_table_and_hide_neither_a_large_flow_nor_a_large_client() {
        let accounts = Accounts::default();
        write(&accounts, &flow("early", "/a/"), 2_000_000);
        for n in 0..1_000_000 {
            let client = if n % 2 == 0 { "spreader".to_owned() } else { n.to_string() };
            write(&accounts, &flow(&client, &format!("/{n}/")), if n % 2 == 0 { 10 } else { 2 });
        }
        let flows = accounts.report().flows;
        assert!(flows.len() <= FLOWS_MAX);
        assert_eq!(flows.iter().map(|flow| flow.total.unwrap().written_bytes).sum::<u64>(), 8_000_000);
        let largest = accounts.largest_writers();
        assert!(largest.starts_with("spreader (others) 62%, early /a/ 25%, (others) (others) 12%"), "{largest}");
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_recent_fades_and_the_total_and_the_watchers_stay() {
        let accounts = Accounts::default();
        write(&accounts, &flow("a", "/a/"), 7);
        let watching = accounts.watch(&flow("a", "/a/"));
        let seen = || {
            let flow = accounts.report().flows.remove(0);
            (flow.recent.unwrap().written_bytes, flow.total.unwrap().written_bytes, flow.watchers)
        };
        for expected in [(7, 7, 1), (0, 7, 1)] {
            tokio::time::timeout(PERIOD * 3 / 2, accounts.age()).await.unwrap_err();
            assert_eq!(seen(), expected);
        }
        drop(watching);
        assert_eq!(seen(), (0, 7, 0));
    }
}
