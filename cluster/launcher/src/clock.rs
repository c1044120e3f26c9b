//! The time of day, on which certificates and tokens depend: waits until it is plausible, and notices when it is set.

use std::time::Duration;

use fairlead_tls::Certificate;
use jiff::Timestamp;
use tokio::time::Instant;

use crate::error::{During as _, Error, Result, retry};

/// A clock before 2025 has not been set.
pub(crate) const CLOCK_MIN: Timestamp = Timestamp::constant(1_735_689_600, 0);
/// Certificates and tokens tolerate a smaller step.
const STEP_MIN: Duration = Duration::from_secs(60);

fn check(now: Timestamp, ca: Option<&Certificate>) -> Result<()> {
    let second = now.as_second();
    let problem = match ca {
        None if now < CLOCK_MIN => "has not been set",
        Some(ca) if second < ca.not_before() => "is before the start of the cluster's CA",
        Some(ca) if second >= ca.not_after() && ca.not_after() < CLOCK_MIN.as_second() => {
            return Err(Error::permanent(
                "this cluster was created while the clock was not set, and its CAs have expired; move the data directory away, \
                 and create a new cluster",
            ));
        }
        Some(ca) if second >= ca.not_after() => "is after the end of the cluster's CA",
        _ => return Ok(()),
    };
    Err(Error::transient(format_args!("it shows {now:.0}, and {problem}; set it, or start an NTP client")))
}

/// Waits until the clock is within the validity of the cluster's CA, or, if there is none yet, until it has been set.
pub(crate) async fn wait(ca: Option<&str>) -> Result<()> {
    let ca = ca.map(|pem| Certificate::from_pem(pem.as_bytes())).transpose().during("read the cluster's CA")?;
    retry("the clock", Duration::MAX, async || check(Timestamp::now(), ca.as_ref())).await
}

/// Compares the time of day with the monotonic clock.
pub(crate) struct Steps(Timestamp, Instant);

impl Steps {
    pub(crate) fn new() -> Steps {
        Steps(Timestamp::now(), Instant::now())
    }

    /// Whether the clock was set, or the machine suspended, since the last call.
    pub(crate) fn take(&mut self) -> bool {
        let last = std::mem::replace(self, Steps::new());
        let seconds = self.0.duration_since(last.0).as_secs() - (self.1 - last.1).as_secs().cast_signed();
        let is_step = seconds.unsigned_abs() >= STEP_MIN.as_secs();
        if is_step {
            tracing::warn!(seconds, "the clock has jumped; restarting the components that hold credentials");
        }
        is_step
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secrets::Secrets;

    #[test]
    fn a_start_needs_a_set_clock_and_survives_its_correction() {
        let secrets = Secrets::generate(String::new(), String::new()).unwrap();
        let ca = Certificate::from_pem(secrets.ca().as_bytes()).unwrap();
        let times = [Timestamp::UNIX_EPOCH, CLOCK_MIN, Timestamp::MAX];
        assert_eq!(times.map(|now| check(now, None).is_ok()), [false, true, true]);
        assert_eq!(times.map(|now| check(now, Some(&ca)).is_ok()), [false, true, false]);
    }

    #[test]
    fn a_step_in_either_direction_is_reported_once() {
        for (seconds, is_step) in [(-3600, true), (5, false), (3600, true)] {
            let mut steps = Steps(Timestamp::now() + jiff::SignedDuration::from_secs(seconds), Instant::now());
            assert_eq!([steps.take(), steps.take()], [is_step, false], "{seconds}");
        }
    }
}
