//! The flags of the policy controllers.

use std::time::Duration;

/// Settings of the policy controllers; the default is upstream's.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// `--concurrent-resource-quota-syncs`.
    pub quota_workers: usize,
    /// `--resource-quota-sync-period`; zero turns the periodic recount off.
    pub quota_sync_period: Duration,
    /// `--concurrent-horizontal-pod-autoscaler-syncs`.
    pub autoscaler_workers: usize,
    /// `--horizontal-pod-autoscaler-sync-period`.
    pub autoscaler_sync_period: Duration,
    /// `--horizontal-pod-autoscaler-downscale-stabilization`.
    pub downscale_stabilization: Duration,
    /// `--horizontal-pod-autoscaler-cpu-initialization-period`.
    pub cpu_initialization_period: Duration,
    /// `--horizontal-pod-autoscaler-initial-readiness-delay`.
    pub initial_readiness_delay: Duration,
    /// `--horizontal-pod-autoscaler-tolerance`.
    pub tolerance: f64,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            quota_workers: 5,
            quota_sync_period: Duration::from_secs(300),
            autoscaler_workers: 5,
            autoscaler_sync_period: Duration::from_secs(15),
            downscale_stabilization: Duration::from_secs(300),
            cpu_initialization_period: Duration::from_secs(300),
            initial_readiness_delay: Duration::from_secs(30),
            tolerance: 0.1,
        }
    }
}

impl Settings {
    /// Sets a flag, named without its leading dashes. Returns `None` if the flag is not one of these controllers'.
    pub fn set(&mut self, flag: &str, value: &str) -> Option<Result<(), String>> {
        Some(match flag {
            "concurrent-resource-quota-syncs" => set_workers(&mut self.quota_workers, value),
            "concurrent-horizontal-pod-autoscaler-syncs" => set_workers(&mut self.autoscaler_workers, value),
            "resource-quota-sync-period" => set_duration(&mut self.quota_sync_period, value, 0),
            "horizontal-pod-autoscaler-sync-period" => set_duration(&mut self.autoscaler_sync_period, value, 1),
            "horizontal-pod-autoscaler-downscale-stabilization" => {
                set_duration(&mut self.downscale_stabilization, value, 0)
            }
            "horizontal-pod-autoscaler-cpu-initialization-period" => {
                set_duration(&mut self.cpu_initialization_period, value, 0)
            }
            "horizontal-pod-autoscaler-initial-readiness-delay" => {
                set_duration(&mut self.initial_readiness_delay, value, 0)
            }
            "horizontal-pod-autoscaler-tolerance" => {
                let tolerance = value.parse::<f64>().ok().filter(|number| number.is_finite() && *number >= 0.0);
                let tolerance = tolerance.ok_or_else(|| format!("must be a number of at least 0, but is {value:?}"));
                tolerance.map(|tolerance| self.tolerance = tolerance)
            }
            _ => return None,
        })
    }
}

fn set_workers(workers: &mut usize, value: &str) -> Result<(), String> {
    let count = value.parse::<u16>().ok().filter(|count| *count > 0);
    *workers = count.ok_or_else(|| format!("must be a number from 1 to 65535, but is {value:?}"))?.into();
    Ok(())
}

fn set_duration(duration: &mut Duration, value: &str, min_nanos: u64) -> Result<(), String> {
    let nanos = fairlead_api::time::Duration::parse(value).map_err(|error| error.to_string())?.0;
    let nanos = u64::try_from(nanos).ok().filter(|nanos| *nanos >= min_nanos);
    let rule = if min_nanos == 0 { "must not be negative" } else { "must be positive" };
    *duration = Duration::from_nanos(nanos.ok_or_else(|| format!("{rule}, but is {value}"))?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_set_rejected_or_left_to_others() {
        let mut settings = Settings::default();
        assert_eq!(settings.set("resource-quota-sync-period", "1m30s"), Some(Ok(())));
        assert_eq!(settings.quota_sync_period, Duration::from_secs(90));
        for (flag, value) in [("sync-period", "0s"), ("tolerance", "NaN"), ("downscale-stabilization", "-1s")] {
            assert!(
                matches!(settings.set(&format!("horizontal-pod-autoscaler-{flag}"), value), Some(Err(_))),
                "{flag}"
            );
        }
        assert_eq!(settings.set("concurrent-gc-syncs", "1"), None);
    }
}
