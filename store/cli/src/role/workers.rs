//! How many threads run a process's async tasks.

use std::env::VarError;

const VARIABLE: &str = "FAIRLEAD_RUNTIME_WORKERS";

/// Up to this many cores everything runs on one thread: more would only contend with the log's flusher and RocksDB.
const SINGLE_THREAD_CORES_MAX: usize = 2;

/// Development builds have at least this many, so that tests on a small machine meet the races of a large one.
const DEVELOPMENT_WORKERS_MIN: usize = 4;

const WORKERS_MAX: usize = 1024;

/// The number of worker threads. With 1, all tasks run on the main thread.
pub(super) fn count() -> anyhow::Result<usize> {
    match std::env::var(VARIABLE) {
        Ok(text) => parse(&text),
        Err(VarError::NotUnicode(text)) => parse(&text.to_string_lossy()),
        Err(VarError::NotPresent) => {
            Ok(default(std::thread::available_parallelism().map_or(1, usize::from), cfg!(debug_assertions)))
        }
    }
}

fn parse(text: &str) -> anyhow::Result<usize> {
    match text.parse() {
        Ok(workers @ 0..=WORKERS_MAX) => Ok(workers.max(1)),
        _ => anyhow::bail!("{VARIABLE} is {text:?}, and must be a number of threads from 1 to {WORKERS_MAX}"),
    }
}

fn default(cores: usize, is_development: bool) -> usize {
    match cores {
        _ if is_development => cores.max(DEVELOPMENT_WORKERS_MIN),
        0..=SINGLE_THREAD_CORES_MAX => 1,
        _ => cores,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_development_builds_have_more_workers_than_cores() {
        assert_eq!([1, 2, 3, 16].map(|cores| default(cores, false)), [1, 1, 3, 16]);
        assert_eq!([1, 2, 3, 16].map(|cores| default(cores, true)), [4, 4, 4, 16]);
    }

    #[test]
    fn the_variable_is_a_bounded_number() {
        assert_eq!(["0", "1", "8", "1024"].map(|text| parse(text).unwrap()), [1, 1, 8, 1024]);
        for text in ["", "four", "-1", "1025"] {
            assert!(parse(text).unwrap_err().to_string().contains(VARIABLE), "{text}");
        }
    }
}
