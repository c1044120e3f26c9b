//! Faults of calls, where the others are faults of links: a direction of dialling that is blocked, a limited rate, and
//! a server that stops reading.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::sleep;

use super::{Host, Inner, Network, Parcel};
use crate::simulation::world::STEP;

/// Bytes of a request that still reach a server which has stopped reading. As with hyper, a frame that begins within them is
/// sent whole, and the next one is taken from the body before it waits.
const WINDOW_BYTES: usize = 64 << 10;

#[derive(Default)]
pub(super) struct Shaping {
    /// As (caller, server).
    blocked: BTreeSet<(Host, Host)>,
    pub(super) refused: BTreeSet<(Host, Host)>,
    held: Vec<Parcel>,
    held_ever: BTreeMap<(Host, Host), u64>,
    /// Bytes a second for each call, by (sender, receiver).
    rates: BTreeMap<(Host, Host), u32>,
    not_reading: BTreeSet<Host>,
}

impl Network {
    /// Holds the requests and the responses of the calls from `from` to `to`.
    pub(crate) fn block_dialling(&self, from: Host, to: Host) {
        self.lock().shaping.blocked.insert((from, to));
    }

    /// Refuses new calls from `from` to `to`, as a firewall may.
    #[cfg(test)]
    pub(crate) fn refuse(&self, from: Host, to: Host) {
        self.lock().shaping.refused.insert((from, to));
    }

    /// How many parcels [`Network::block_dialling`] has held so far.
    pub(crate) fn held_dialling(&self, from: Host, to: Host) -> u64 {
        self.lock().shaping.held_ever.get(&(from, to)).copied().unwrap_or(0)
    }

    /// Limits the rate of each body that `from` sends to `to`.
    pub(crate) fn throttle(&self, from: Host, to: Host, bytes_per_second: u32) {
        self.lock().shaping.rates.insert((from, to), bytes_per_second);
    }

    /// Each request to `host` stops after [`WINDOW_BYTES`], so that small calls still pass.
    #[cfg(test)]
    pub(crate) fn stop_reading(&self, host: Host) {
        self.lock().shaping.not_reading.insert(host);
    }

    /// Ends every block and every limit.
    pub(crate) fn lift_shaping(&self) {
        let mut inner = self.lock();
        inner.shaping.blocked.clear();
        inner.shaping.rates.clear();
        inner.shaping.not_reading.clear();
        for parcel in std::mem::take(&mut inner.shaping.held) {
            // It has passed its link already, and arrives before all later parcels of its call.
            let key = (0, inner.number());
            inner.due.insert(key, Parcel { released: true, ..parcel });
        }
    }

    /// Waits for as long as `from` takes to send `bytes` in a call, after those that it has `sent`.
    pub(crate) async fn pace(&self, from: Host, call: u64, sent: usize, bytes: usize) {
        let is_unread = || {
            let inner = self.lock();
            inner.calls.get(&call).is_some_and(|call| call.from == from && inner.shaping.not_reading.contains(&call.to))
        };
        while sent >= WINDOW_BYTES && is_unread() {
            sleep(STEP).await;
        }
        let rate = || {
            let inner = self.lock();
            let call = inner.calls.get(&call)?;
            inner.shaping.rates.get(&(from, if call.from == from { call.to } else { call.from })).copied()
        };
        let mut left = bytes as f64;
        while let Some(rate) = rate().filter(|_| left > 0.0) {
            sleep(STEP).await;
            left -= f64::from(rate) * STEP.as_secs_f64();
        }
    }
}

impl Inner {
    /// Returns the parcel, unless it is held.
    pub(super) fn unless_blocked(&mut self, parcel: Parcel) -> Option<Parcel> {
        let ends = self.calls.get(&parcel.call).map(|call| (call.from, call.to));
        let Some(ends) = ends.filter(|ends| self.shaping.blocked.contains(ends)) else { return Some(parcel) };
        *self.shaping.held_ever.entry(ends).or_default() += 1;
        self.shaping.held.push(parcel);
        None
    }
}
