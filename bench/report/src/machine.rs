//! The machine that a benchmark runs on.

use serde::Serialize;

/// The machine at the start of a run.
#[derive(Debug, Serialize)]
pub struct Machine {
    /// The cores that this process may use.
    pub cores: usize,
    /// The kernel's release.
    pub kernel: String,
    /// The load average of the last minute.
    pub load_average: Option<f64>,
}

impl Machine {
    /// Reads the current values.
    pub fn read() -> Machine {
        let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
        Machine {
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            kernel: rustix::system::uname().release().to_string_lossy().into_owned(),
            load_average: load.split(' ').next().and_then(|load| load.parse().ok()),
        }
    }

    /// The load average with two decimals, or `?`.
    pub fn load(&self) -> String {
        self.load_average.map_or_else(|| "?".to_owned(), |load| format!("{load:.2}"))
    }
}
