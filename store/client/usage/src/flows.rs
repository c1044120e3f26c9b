//! The flows of all members, added up.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use fairlead_etcd_client::usage::{Counts, FlowsResponse};

use crate::{bytes, prefix_name};

/// Members count over different times, so their recent counts are scaled to this many seconds before they are added.
const SCALED_SECONDS: f64 = 100.0;

/// One client's requests under one prefix.
#[derive(Clone, Debug, Default)]
pub struct Flow {
    /// A user, the name in a certificate, or an IP address.
    pub client: String,
    /// A key up to its second segment.
    pub prefix: Bytes,
    /// Since the members started.
    pub total: Counts,
    recent: Counts,
    watchers: u64,
}

impl Flow {
    /// The headings of [`Flow::cells`].
    pub const COLUMNS: [&str; 9] =
        ["Reads/s", "Writes/s", "Refused/s", "Events/s", "Sent/s", "Written/s", "Reading", "Watchers", "Written"];

    /// Its figures. Reading is in threads that are busy with its ranges.
    #[must_use]
    pub fn cells(&self) -> [String; 9] {
        let Counts { reads, sent_bytes, writes, written_bytes, refused, events, .. } = self.recent;
        let rate = |count: u64| count as f64 / SCALED_SECONDS;
        let number = |count: u64| format!("{:.*}", usize::from((1..1000).contains(&count)), rate(count));
        [
            number(reads),
            number(writes),
            number(refused),
            number(events),
            bytes(rate(sent_bytes)),
            bytes(rate(written_bytes)),
            format!("{:.2}", self.read_threads()),
            self.watchers.to_string(),
            bytes(self.total.written_bytes as f64),
        ]
    }

    fn read_threads(&self) -> f64 {
        self.recent.read_micros as f64 / SCALED_SECONDS / 1e6
    }

    fn size(&self, order: Order) -> u64 {
        match order {
            Order::Load => self.recent.load(),
            Order::Written => self.total.written_bytes,
            Order::Refused => self.recent.refused,
        }
    }
}

/// What makes a flow the largest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// The work that it has caused in the last seconds.
    Load,
    /// The bytes that it has written since the members started.
    Written,
    /// Its writes that were refused in the last seconds.
    Refused,
}

/// A cluster's flows.
#[derive(Clone, Debug, Default)]
pub struct Flows(BTreeMap<(String, Bytes), Flow>);

impl Flows {
    /// Adds one member's flows.
    pub fn add(&mut self, member: FlowsResponse) {
        let scale = |count: u64| (count as f64 * SCALED_SECONDS / member.recent_seconds.max(1.0)) as u64;
        for flow in member.flows {
            let recent = flow.recent.unwrap_or_default();
            let client = flow.client.replace(char::is_control, " ");
            let empty = Flow { client: client.clone(), prefix: flow.prefix.clone(), ..Flow::default() };
            let sum = self.0.entry((client, flow.prefix)).or_insert(empty);
            sum.total = sum.total + flow.total.unwrap_or_default();
            sum.watchers += flow.watchers;
            sum.recent = sum.recent
                + Counts {
                    reads: scale(recent.reads),
                    sent_bytes: scale(recent.sent_bytes),
                    read_micros: scale(recent.read_micros),
                    writes: scale(recent.writes),
                    written_bytes: scale(recent.written_bytes),
                    refused: scale(recent.refused),
                    events: scale(recent.events),
                };
        }
    }

    /// All flows, the largest first.
    #[must_use]
    pub fn largest(&self, order: Order) -> Vec<&Flow> {
        let mut flows: Vec<_> = self.0.values().collect();
        flows.sort_by_key(|flow| Reverse((flow.size(order), flow.size(Order::Written), flow.watchers)));
        flows
    }

    /// Names the flow whose ranges keep most threads busy, if that is at least one.
    #[must_use]
    pub fn name_heavy_reader(&self) -> Option<String> {
        let flow =
            self.0.values().max_by_key(|flow| flow.recent.read_micros).filter(|flow| flow.read_threads() >= 1.0)?;
        let (prefix, threads) = (prefix_name(&flow.prefix), flow.read_threads());
        Some(format!("the ranges of {} under {prefix} keep {threads:.1} threads busy", flow.client))
    }

    /// Names the largest flow with its share, such as `10.0.0.7 under /registry/events/ (93 %)`.
    #[must_use]
    pub fn name_largest(&self, order: Order) -> Option<String> {
        let sum: u64 = self.0.values().map(|flow| flow.size(order)).sum();
        let flow = self.0.values().max_by_key(|flow| flow.size(order)).filter(|_| sum > 0)?;
        let share = 100.0 * flow.size(order) as f64 / sum as f64;
        Some(format!("{} under {} ({share:.0} %)", flow.client, prefix_name(&flow.prefix)))
    }
}

#[cfg(test)]
mod tests {
    use fairlead_etcd_client::usage;

    use super::*;

    fn member(recent_seconds: f64, flows: &[(&str, u64, u64)]) -> FlowsResponse {
        let flow = |&(client, writes, written_bytes): &(&str, u64, u64)| usage::Flow {
            client: client.to_owned(),
            prefix: "/a/".into(),
            recent: Some(Counts { writes, ..Counts::default() }),
            total: Some(Counts { written_bytes, ..Counts::default() }),
            watchers: 1,
        };
        FlowsResponse { recent_seconds, flows: flows.iter().map(flow).collect() }
    }

    #[test]
    fn the_rates_of_members_with_different_periods_add_up() {
        let mut flows = Flows::default();
        assert_eq!(flows.name_largest(Order::Load), None);
        flows.add(member(5.0, &[("busy", 100, 1024), ("large\n", 1, 6144)]));
        flows.add(member(10.0, &[("busy", 100, 1024)]));
        let cells = flows.largest(Order::Load)[0].cells();
        assert_eq!([&cells[1], &cells[7], &cells[8]], ["30", "2", "2.0 KiB"]);
        assert_eq!(flows.largest(Order::Load)[1].cells()[1], "0.2");
        assert_eq!(flows.name_largest(Order::Written).unwrap(), "large  under /a/ (75 %)");
        assert_eq!((flows.name_largest(Order::Refused), flows.name_heavy_reader()), (None, None));

        let mut other = member(10.0, &[("sorter", 0, 0)]);
        other.flows[0].recent = Some(Counts { read_micros: 13_000_000, refused: 1, ..Counts::default() });
        flows.add(other);
        assert_eq!(flows.name_largest(Order::Refused).unwrap(), "sorter under /a/ (100 %)");
        assert_eq!(flows.name_heavy_reader().unwrap(), "the ranges of sorter under /a/ keep 1.3 threads busy");
    }
}
