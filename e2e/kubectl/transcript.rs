//! Transcripts: commands, and what they say, in a form that is read as one reads a terminal.
//!
//! ```text
//! # A remark.
//! $ kubectl get cm one
//!   NAME   DATA   AGE
//!   one    1      …
//! 1.27$ kubectl events
//!   No events found in get namespace.
//! ```
//!
//! `1.27$` is for that kubectl and newer ones. `> ` continues a command. An exit status other than 0 comes last, as `[1]`.
//! `~$` marks a read of what a controller is still writing: it is repeated until its output matches.

use std::fmt::{Display, Formatter, Result};

/// One command.
pub(crate) struct Step {
    /// Minor version of the oldest kubectl that says so.
    pub(crate) since: u32,
    /// Whether it is repeated until its output matches.
    pub(crate) repeats: bool,
    /// For the shell.
    pub(crate) command: String,
    /// Levelled, without the indentation.
    pub(crate) said: String,
}

enum Part {
    Step(Step),
    /// A remark or an empty line between steps.
    Text(String),
}

/// A whole file.
pub(crate) struct Transcript(Vec<Part>);

/// The prompt's version and the command.
fn prompt(line: &str) -> Option<(u32, &str)> {
    let (version, command) = line.split_once("$ ")?;
    match version.strip_prefix("1.") {
        Some(minor) => Some((minor.parse().ok()?, command)),
        None => version.is_empty().then_some((0, command)),
    }
}

impl Transcript {
    /// Reads one.
    pub(crate) fn parse(text: &str) -> Transcript {
        let mut parts: Vec<Part> = Vec::new();
        for line in text.lines() {
            if line.is_empty() || line.starts_with('#') {
                parts.push(Part::Text(line.to_owned()));
            } else if let Some((since, command)) = prompt(line.strip_prefix('~').unwrap_or(line)) {
                let repeats = line.starts_with('~');
                parts.push(Part::Step(Step { since, repeats, command: command.to_owned(), said: String::new() }));
            } else {
                // Empty lines are output when more of it follows.
                let empty = parts.iter().rev().take_while(|part| matches!(part, Part::Text(line) if line.is_empty()));
                let empty = empty.count();
                parts.truncate(parts.len() - empty);
                let Some(Part::Step(step)) = parts.last_mut() else { panic!("output of no command: {line}") };
                match (line.strip_prefix("> "), line.strip_prefix("  ")) {
                    (Some(more), _) => step.command.extend(["\n", more]),
                    (_, Some(more)) => step.said.extend([&"\n".repeat(empty), more, "\n"]),
                    _ => panic!("neither a command nor its output: {line}"),
                }
            }
        }
        Transcript(parts)
    }

    /// The commands, in order.
    pub(crate) fn steps(&mut self) -> impl Iterator<Item = &mut Step> {
        self.0.iter_mut().filter_map(|part| match part {
            Part::Step(step) => Some(step),
            Part::Text(_) => None,
        })
    }
}

impl Display for Transcript {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        for part in &self.0 {
            match part {
                Part::Text(line) => writeln!(f, "{line}")?,
                Part::Step(step) => {
                    if step.repeats {
                        write!(f, "~")?;
                    }
                    if step.since > 0 {
                        write!(f, "1.{}", step.since)?;
                    }
                    writeln!(f, "$ {}", step.command.replace('\n', "\n> "))?;
                    for line in step.said.lines() {
                        writeln!(f, "{}", format!("  {line}").trim_end())?;
                    }
                }
            }
        }
        Ok(())
    }
}
