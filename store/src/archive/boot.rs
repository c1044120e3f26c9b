//! Tells a stop of the cluster from a step of its clock, when the times of two writers are apart.

use serde::{Deserialize, Serialize};

use super::host::Host;
use crate::base::time::clock::JUMP_MIN;

/// One boot of a writer's machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Boot {
    id: String,
    /// The writer's time minus the machine's uptime, in microseconds. It changes only when the clock is set.
    began: i64,
}

/// What lies between the last time of one writer and the first of the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pause {
    Stop,
    /// The clock was set forward by so many microseconds, or back.
    Step(i64),
    Unknown,
}

impl Boot {
    pub(super) fn of(host: &dyn Host) -> Option<Boot> {
        let (id, uptime) = host.uptime()?;
        Some(Boot { id, began: host.now().0.cast_signed().saturating_sub(uptime.as_micros().try_into().ok()?) })
    }

    /// `has_majority_clock`: the time is that of most voters, which the reboot of one machine does not set.
    pub(super) fn pause(before: Option<&Boot>, now: Option<&Boot>, has_majority_clock: bool) -> Pause {
        match before.zip(now).filter(|(before, now)| before.id == now.id) {
            Some((before, now)) if u128::from(now.began.abs_diff(before.began)) > JUMP_MIN.as_micros() => {
                Pause::Step(now.began.saturating_sub(before.began))
            }
            Some(_) => Pause::Stop,
            None if has_majority_clock => Pause::Stop,
            None => Pause::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_boot_or_a_majority_proves_a_stop() {
        let boot = |id: &str, seconds: i64| Boot { id: id.to_owned(), began: seconds * 1_000_000 };
        let pause = |now: Boot, has_majority| Boot::pause(Some(&boot("a", 5000)), Some(&now), has_majority);
        assert_eq!(pause(boot("a", 5001), false), Pause::Stop);
        assert_eq!(pause(boot("a", 8600), true), Pause::Step(3_600_000_000));
        assert_eq!(pause(boot("a", 4980), true), Pause::Step(-20_000_000));
        assert_eq!(pause(boot("b", 8600), false), Pause::Unknown);
        assert_eq!(pause(boot("b", 8600), true), Pause::Stop);
        assert_eq!(Boot::pause(None, Some(&boot("a", 1)), false), Pause::Unknown);
    }
}
