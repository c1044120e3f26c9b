//! How many paced writes a level executes at once.
//!
//! Few while the CPU is the bottleneck, since every other request waits behind them. More while they only wait for a slow disk,
//! since the store syncs them together.

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::Instant;

pub(super) const WRITES_MIN: usize = 32;
pub(super) const WRITES_MAX: usize = 256;
/// A round lasts at least this long, and for as many writes as the window holds.
const ROUND_MIN: Duration = Duration::from_millis(200);
/// A full window doubles after a round below both this utilization and this mean time of a write.
const GROW_BELOW: (f64, Duration) = (0.5, Duration::from_millis(400));
/// It halves after a round above either. A Lease waits for the store about as long as these writes do.
const SHRINK_ABOVE: (f64, Duration) = (0.75, Duration::from_millis(700));

/// Returns how long the average worker thread has been busy so far.
pub(super) type BusyClock = fn() -> Duration;

/// Includes the time for which other processes keep a thread from running.
pub(super) fn runtime_busy_time() -> Duration {
    let Ok(metrics) = Handle::try_current().map(|runtime| runtime.metrics()) else { return Duration::ZERO };
    let total: Duration = (0..metrics.num_workers()).map(|worker| metrics.worker_total_busy_duration(worker)).sum();
    total / metrics.num_workers() as u32
}

#[derive(Debug)]
pub(super) struct Window {
    size: usize,
    /// Of the last round, from 0 to 1.
    utilization: f64,
    clock: BusyClock,
    round: Round,
}

#[derive(Debug)]
struct Round {
    start: Instant,
    busy_at_start: Duration,
    writes: u32,
    write_time: Duration,
    most_demand: usize,
}

impl Round {
    fn new(clock: BusyClock) -> Round {
        Round { start: Instant::now(), busy_at_start: clock(), writes: 0, write_time: Duration::ZERO, most_demand: 0 }
    }
}

impl Window {
    pub(super) fn new(clock: BusyClock) -> Window {
        Window { size: WRITES_MIN, utilization: 0.0, clock, round: Round::new(clock) }
    }

    pub(super) fn size(&self) -> usize {
        self.size
    }

    pub(super) fn is_cpu_bound(&self) -> bool {
        self.utilization >= GROW_BELOW.0
    }

    /// Records a write that ended while `demand` writes executed or waited.
    pub(super) fn record(&mut self, took: Duration, demand: usize) {
        if demand > self.size && self.round.most_demand <= self.size {
            // The calm before a flood says nothing about its cost.
            self.round = Round::new(self.clock);
        }
        let round = &mut self.round;
        round.writes += 1;
        round.write_time += took;
        round.most_demand = round.most_demand.max(demand);
        if (round.writes as usize) < self.size || round.start.elapsed() < ROUND_MIN {
            return;
        }
        let round = std::mem::replace(round, Round::new(self.clock));
        let busy = self.round.busy_at_start.saturating_sub(round.busy_at_start);
        self.utilization = busy.div_duration_f64(round.start.elapsed());
        let mean = round.write_time / round.writes;
        if self.utilization > SHRINK_ABOVE.0 || mean > SHRINK_ABOVE.1 || round.most_demand <= self.size / 2 {
            self.size = WRITES_MIN.max(self.size / 2);
        } else if !self.is_cpu_bound() && mean < GROW_BELOW.1 && round.most_demand > self.size {
            self.size = WRITES_MAX.min(self.size * 2);
        }
    }
}
