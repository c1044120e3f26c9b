//! The flags of these controllers.

/// How many objects each controller reconciles at once.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Settings {
    /// `--concurrent-daemonset-syncs`.
    pub daemon_set_workers: usize,
    /// `--concurrent-deployment-syncs`.
    pub deployment_workers: usize,
    /// `--concurrent-replicaset-syncs`.
    pub replica_set_workers: usize,
    /// `--concurrent-rc-syncs`.
    pub replication_controller_workers: usize,
    /// `--concurrent-statefulset-syncs`.
    pub stateful_set_workers: usize,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            daemon_set_workers: 2,
            deployment_workers: 5,
            replica_set_workers: 5,
            replication_controller_workers: 5,
            stateful_set_workers: 5,
        }
    }
}

impl Settings {
    /// Sets a flag, named without leading dashes. `None` if it belongs to none of these controllers.
    pub fn set(&mut self, flag: &str, value: &str) -> Option<Result<(), String>> {
        let workers = match flag {
            "concurrent-daemonset-syncs" => &mut self.daemon_set_workers,
            "concurrent-deployment-syncs" => &mut self.deployment_workers,
            "concurrent-replicaset-syncs" => &mut self.replica_set_workers,
            "concurrent-rc-syncs" | "concurrent_rc_syncs" => &mut self.replication_controller_workers,
            "concurrent-statefulset-syncs" => &mut self.stateful_set_workers,
            _ => return None,
        };
        let count = value.parse::<u16>().ok().filter(|count| *count > 0);
        let count = count.ok_or_else(|| format!("{value:?} is not a number from 1 to {}", u16::MAX));
        Some(count.map(|count| *workers = count.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_set_rejected_or_left_to_others() {
        let mut settings = Settings::default();
        assert_eq!(settings.set("concurrent-rc-syncs", "9"), Some(Ok(())));
        for bad in ["0", "-1", "", "many", "65536"] {
            assert!(settings.set("concurrent-rc-syncs", bad).unwrap().is_err());
        }
        assert_eq!(settings.set("concurrent-job-syncs", "1"), None);
        assert_eq!(settings, Settings { replication_controller_workers: 9, ..Settings::default() });
    }
}
