//! The flags of the batch controllers.

/// Settings of the batch controllers; the default is upstream's.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// `--concurrent-job-syncs`.
    pub job_workers: usize,
    /// `--concurrent-cron-job-syncs`.
    pub cron_job_workers: usize,
    /// `--concurrent-ttl-after-finished-syncs`.
    pub ttl_after_finished_workers: usize,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings { job_workers: 5, cron_job_workers: 5, ttl_after_finished_workers: 5 }
    }
}

impl Settings {
    /// Sets a flag, named without its leading dashes. Returns `None` if the flag is not one of these controllers'.
    pub fn set(&mut self, flag: &str, value: &str) -> Option<Result<(), String>> {
        let workers = match flag {
            "concurrent-job-syncs" => &mut self.job_workers,
            "concurrent-cron-job-syncs" => &mut self.cron_job_workers,
            "concurrent-ttl-after-finished-syncs" => &mut self.ttl_after_finished_workers,
            _ => return None,
        };
        let count = value.parse::<u16>().ok().filter(|count| *count > 0);
        let count = count.ok_or_else(|| format!("must be a number from 1 to 65535, but is {value:?}"));
        Some(count.map(|count| *workers = count.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_set_rejected_or_left_to_others() {
        let mut settings = Settings::default();
        assert_eq!(settings.set("concurrent-job-syncs", "9"), Some(Ok(())));
        assert!(matches!(settings.set("concurrent-job-syncs", "0"), Some(Err(_))));
        assert_eq!(settings.set("concurrent-gc-syncs", "1"), None);
        assert_eq!(settings.job_workers, 9);
    }
}
