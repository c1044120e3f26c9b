//! What upstream's components complain about, so that two runs can be compared.
//!
//! A complaint is known by the place in their source that makes it: texts hold names and numbers that differ from run to run.

use std::collections::BTreeMap;
use std::path::Path;

/// Matters of chance on any apiserver: who writes or reads a moment too early is told so and tries again, a slow machine lets
/// time run out, and objects and containers end while they are looked at.
const CHANCE: [&str; 13] = [
    "the object has been modified",
    "StorageError: invalid object, Code: 4",
    r#"" not found"#,
    "already exists, the server was not able to generate a unique name",
    "system:anonymous",
    "attempts to update lease",
    "deadline exceeded",
    "Client.Timeout",
    "connection refused",
    "runtime service failed",
    // The kubelet closes its own connections when its certificate arrives.
    "use of closed network connection",
    // The machine's kernel log overran while the kubelet read it.
    "/dev/kmsg",
    "OOM events will not be reported",
];

/// Places, each with one of its complaints in full.
pub(crate) type Complaints = BTreeMap<String, String>;

/// The errors and warnings in components' logs.
pub(crate) fn of<const N: usize>(logs: [&Path; N]) -> anyhow::Result<Complaints> {
    let mut complaints = Complaints::new();
    for log in logs {
        let text = std::fs::read_to_string(log)?;
        let lines = text.lines().filter(|line| !CHANCE.iter().any(|chance| line.contains(chance)));
        complaints.extend(lines.filter_map(|line| Some((place(line)?.to_owned(), line.to_owned()))));
    }
    Ok(complaints)
}

/// `reflector.go:422` of `E1223 12:40:29.326452   29074 reflector.go:422] "…"`; nothing of what is neither error nor warning.
fn place(line: &str) -> Option<&str> {
    let (head, _) = line.strip_prefix(['E', 'W', 'F'])?.split_once("] ")?;
    let place = head.rsplit(' ').next()?;
    (head.starts_with(|first: char| first.is_ascii_digit()) && place.contains(".go:")).then_some(place)
}
