//! The number of worker threads of a program under test. Races differ with it, so a report names it.

use std::path::Path;
use std::process::Command;

use serde::Deserialize;

#[derive(Deserialize)]
struct Version {
    workers: usize,
}

/// Appends the number of worker threads that a Fairlead binary has in this environment to its `version`.
///
/// Binaries up to 0.5.0 do not report the number, and their version is returned unchanged.
#[must_use]
pub fn with_workers(version: &str, fairlead: &Path) -> String {
    let output = Command::new(fairlead).args(["version", "--output", "json"]).output().ok();
    match output.and_then(|output| serde_json::from_slice(&output.stdout).ok()) {
        Some(Version { workers: 1 }) => format!("{version} with 1 worker thread"),
        Some(Version { workers }) => format!("{version} with {workers} worker threads"),
        None => version.to_owned(),
    }
}
