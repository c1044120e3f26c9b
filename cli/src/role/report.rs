//! Output and errors of the commands that report on a cluster. No control character reaches the terminal.

use std::io::{ErrorKind, Write as _};
use std::process::ExitCode;

use fairlead_explain::text::printable;

use super::process::runtime;

#[derive(Debug, clap::Args)]
pub(super) struct Output {
    /// The output format.
    #[arg(short, long, default_value = "text", value_parser = ["text", "json"])]
    output: String,
}

impl Output {
    pub(super) fn is_json(&self) -> bool {
        self.output == "json"
    }

    /// Prints `value` as JSON, or else `text`, which must be safe for a terminal.
    pub(super) fn print(&self, value: &impl serde::Serialize, text: impl FnOnce() -> String) -> anyhow::Result<()> {
        let text = if self.is_json() { escaped(&serde_json::to_string_pretty(value)?) + "\n" } else { text() };
        match std::io::stdout().write_all(text.as_bytes()) {
            // A reader that has seen enough closes the pipe.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
            written => Ok(written?),
        }
    }
}

/// JSON itself escapes only the control characters below the space.
fn escaped(json: &str) -> String {
    let mut safe = String::with_capacity(json.len());
    for each in json.chars() {
        if each > '~' && printable(&each.to_string()).starts_with('\\') {
            safe += &format!("\\u{:04x}", u32::from(each));
        } else {
            safe.push(each);
        }
    }
    safe
}

/// Runs a command. An error gives the exit status 2.
pub(super) fn run(name: &'static str, command: impl Future<Output = anyhow::Result<ExitCode>>) -> ExitCode {
    runtime(name).and_then(|runtime| runtime.block_on(command)).unwrap_or_else(|error| {
        eprintln!("error: {}", printable(&format!("{error:#}")));
        ExitCode::from(2)
    })
}

/// A line for each row, with `gap` spaces between the columns. No cell is padded beyond `width_max`.
pub(super) fn aligned(rows: &[Vec<String>], gap: usize, width_max: usize) -> impl Iterator<Item = String> {
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0).min(width_max);
    let widths: Vec<usize> = (0..rows[0].len()).map(width).collect();
    rows.iter().map(move |row| {
        let pad = |(cell, width): (&String, &usize)| {
            cell.clone() + &" ".repeat(width.saturating_sub(cell.chars().count()) + gap)
        };
        row.iter().zip(&widths).map(pad).collect::<String>().trim_end().to_owned()
    })
}
