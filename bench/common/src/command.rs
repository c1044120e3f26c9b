//! A benchmark as a command: its runtime, its signals, its exit status and its output.

use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;

use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};

use crate::error::{During as _, Error, Result};

/// The exit status of a run that failed.
pub const FAILED: u8 = 3;
/// The exit status if a program or root is missing.
pub const PRECONDITION: u8 = 4;
const INTERRUPTED: u8 = 130;

/// Runs `measure` and returns its exit status, or drops it at a signal and returns 130.
///
/// All tasks run on the calling thread, so that they follow it into network namespaces.
pub fn until_interrupted(measure: impl Future<Output = Result<u8>>) -> Result<u8> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().during("start the runtime")?;
    runtime.block_on(async {
        tokio::select! {
            biased;
            signal = interrupted() => signal.map(|()| INTERRUPTED),
            status = measure => status,
        }
    })
}

/// The exit code of `fairlead bench NAME`. An error is printed, and comes with its exit status.
pub fn exit_code(name: &str, result: std::result::Result<u8, (u8, Error)>) -> ExitCode {
    ExitCode::from(result.unwrap_or_else(|(status, error)| {
        eprintln!("fairlead bench {name}: {error}");
        status
    }))
}

/// The whole of a benchmark that has no checks before [`until_interrupted`].
pub fn run(name: &str, measure: impl Future<Output = Result<u8>>) -> ExitCode {
    exit_code(name, until_interrupted(measure).map_err(|error| (FAILED, error)))
}

async fn interrupted() -> Result<()> {
    let listen = |kind| signal(kind).during("listen for signals");
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    let mut hangup = listen(SignalKind::hangup())?;
    tokio::select! {
        _ = interrupt.recv() => Ok(()),
        _ = terminate.recv() => Ok(()),
        _ = hangup.recv() => Ok(()),
    }
}

/// Prints a line. A closed pipe is an error, not a panic.
pub fn print(text: &str) -> Result<()> {
    writeln!(std::io::stdout(), "{text}").during("write to standard output")
}

/// Writes the report to the files of `--json` and `--markdown`, where they are given.
pub fn save(
    json_file: Option<&Path>,
    report: &impl Serialize,
    markdown_file: Option<&Path>,
    markdown: String,
) -> Result<()> {
    let json = serde_json::to_string_pretty(report).during("encode the report")?;
    for (path, content) in [(json_file, json), (markdown_file, markdown)] {
        if let Some(path) = path {
            std::fs::write(path, content).during(format_args!("write {}", path.display()))?;
        }
    }
    Ok(())
}
