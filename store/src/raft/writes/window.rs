//! When a member may send a batch while others are in flight.
//!
//! Each batch costs every member a sync and some messages, so among near members one is in flight, and the next grows
//! meanwhile. Time that a batch spends on a long link costs nothing, so there the next does not wait for it.
//! Only speed depends on these measurements.

use std::collections::VecDeque;
use std::time::Duration;

/// Batches that one member has in flight.
pub(super) const BATCHES_MAX: usize = 64;
/// So many go without a pause. Further ones are spread over the time on the network, or a burst would fill the window.
const BATCHES_UNPACED: u32 = 16;
/// No further batch goes while this much is in flight: on a narrow link, they would only delay each other.
const BYTES_MAX: usize = 1 << 20;
/// A shorter round trip cannot be told from the delays of a busy machine.
const DISTANT_ROUND_TRIP_MIN: Duration = Duration::from_millis(2);
/// The commit time is the shortest of so many, so that a stall is soon forgotten.
const COMMIT_SAMPLES: usize = 8;

/// A smaller batch shows too little load to wait for its clients.
const GATHERED_COMMANDS_MIN: usize = 4;
/// The longest wait for them. It is also at most half of the commit time.
const GATHERING_MAX: Duration = Duration::from_millis(2);

/// For how many more commands, and for how long, the next batch waits after one of `commands` has ended.
///
/// Clients with one request at a time otherwise split into two groups that take turns, which doubles the number of batches.
pub(super) fn gathering(commands: usize, took: Duration) -> Option<(usize, Duration)> {
    (commands >= GATHERED_COMMANDS_MIN).then(|| (commands * 3 / 4, (took / 2).min(GATHERING_MAX)))
}

/// The round trips that a batch needs.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Distance {
    pub(super) leader: Duration,
    pub(super) quorum: Duration,
}

/// The batches in flight.
#[derive(Default)]
pub(super) struct Window {
    batches: usize,
    bytes: usize,
    commit_times: VecDeque<Duration>,
}

impl Window {
    pub(super) fn sent(&mut self, bytes: usize) {
        self.batches += 1;
        self.bytes += bytes;
    }

    pub(super) fn ended(&mut self, bytes: usize, took: Duration) {
        self.batches -= 1;
        self.bytes -= bytes;
        if self.commit_times.len() == COMMIT_SAMPLES {
            self.commit_times.pop_front();
        }
        self.commit_times.push_back(took);
    }

    /// How long after the last batch the next may go. `None`: not before one has ended.
    pub(super) fn pause(&self, distance: &dyn Fn() -> Distance) -> Option<Duration> {
        if self.batches == 0 {
            return Some(Duration::ZERO);
        }
        // A commit includes the round trips, so after a quick one there is no need to ask for them.
        let commit_time = *self.commit_times.iter().min()?;
        if self.batches >= BATCHES_MAX || self.bytes >= BYTES_MAX || commit_time < DISTANT_ROUND_TRIP_MIN {
            return None;
        }
        let Distance { leader, quorum } = distance();
        if leader.max(quorum) < DISTANT_ROUND_TRIP_MIN {
            return None;
        }
        let network = leader + quorum;
        let work = commit_time.saturating_sub(network);
        if work > 2 * network {
            // Disks or processors are the limit, and smaller batches would only add to their load.
            None
        } else if work > network {
            Some(work)
        } else if self.batches < BATCHES_UNPACED as usize {
            Some(Duration::ZERO)
        } else {
            Some(network / BATCHES_UNPACED)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_busy_member_gathers_and_never_for_long() {
        let ms = Duration::from_millis;
        let gathered = [(3, 2), (20, 2), (20, 5_000)].map(|(commands, took)| gathering(commands, ms(took)));
        assert_eq!(gathered, [None, Some((15, ms(1))), Some((15, ms(2)))]);
    }

    #[test]
    fn further_batches_go_only_over_a_long_link() {
        let ms = Duration::from_millis;
        for (case, (batches, bytes), (leader, quorum), commit_times, pause) in [
            ("the first", (0, 0), (0, 0), &[][..], Some(0)),
            ("near members", (1, 100), (1, 1), &[2], None),
            ("nothing has been measured", (1, 100), (0, 10), &[], None),
            ("at the leader", (1, 100), (0, 10), &[12], Some(0)),
            ("only the leader is far", (1, 100), (10, 0), &[12], Some(0)),
            ("many in flight", (16, 100), (16, 16), &[34], Some(2)),
            ("too many", (BATCHES_MAX, 100), (0, 10), &[12], None),
            ("too large", (1, BYTES_MAX), (0, 10), &[12], None),
            ("slow disks", (1, 100), (0, 10), &[25], Some(15)),
            ("after a stall", (1, 100), (0, 10), &[12, 1000], Some(0)),
            ("under a new load", (1, 100), (0, 10), &[12, 40, 40, 40, 40, 40, 40, 40, 40], None),
        ] {
            let mut window = Window::default();
            for took in commit_times {
                window.sent(1);
                window.ended(1, ms(*took));
            }
            (0..batches).for_each(|_| window.sent(bytes));
            let distance = Distance { leader: ms(leader), quorum: ms(quorum) };
            assert_eq!(window.pause(&|| distance), pause.map(ms), "{case}");
        }
    }
}
