//! The prompt at a terminal: line editing, history, and completion of commands and names.
//!
//! The editor blocks a thread, and printing above its prompt can block too, so each has its own. Both are left behind at exit.

use std::io::{self, Write as _};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

use rustix::termios::{OptionalActions, Termios, tcgetattr, tcsetattr};
use rustyline::completion::Completer;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::history::DefaultHistory;
use rustyline::validate::Validator;
use rustyline::{CompletionType, Config, Context, Editor, ExternalPrinter, Helper};
use tokio::sync::mpsc;

use super::command;

const PROMPT: &str = "demo> ";
/// Lines that wait while the editor is busy, as in a search of the history; more are dropped.
const REQUESTS_MAX: usize = 1024;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Request {
    /// Show the prompt and read one line.
    Prompt,
    /// Print this above the prompt.
    Print(String),
}

struct Completion {
    names: Vec<String>,
}

impl Completer for Completion {
    type Candidate = String;

    fn complete(&self, line: &str, position: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<String>)> {
        Ok(command::complete(&line[..position], &self.names))
    }
}

impl Hinter for Completion {
    type Hint = String;
}
impl Highlighter for Completion {}
impl Validator for Completion {}
impl Helper for Completion {}

/// Dropping it restores the terminal's mode, which is raw while the prompt is shown.
pub(crate) struct Terminal(Termios);

impl Drop for Terminal {
    fn drop(&mut self) {
        // It fails only if the terminal is gone.
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}

/// Starts the editor. The channel of lines closes at Ctrl-C or Ctrl-D.
pub(crate) fn start(names: Vec<String>) -> anyhow::Result<(SyncSender<Request>, mpsc::Receiver<String>, Terminal)> {
    let terminal = Terminal(tcgetattr(io::stdin())?);
    // Bracketed paste would stay on after a signal, and without it pasted lines run one by one.
    let config = Config::builder().auto_add_history(true).completion_type(CompletionType::List).bracketed_paste(false);
    let mut editor = Editor::<Completion, DefaultHistory>::with_config(config.build())?;
    editor.set_helper(Some(Completion { names }));
    // There is none for a dumb terminal.
    let printer = editor.create_external_printer().ok();
    let (requests, requested) = sync_channel(REQUESTS_MAX);
    let (prompts, prompted) = sync_channel(1);
    let (sender, lines) = mpsc::channel(1);
    thread::Builder::new().name("printer".to_owned()).spawn(move || print(&requested, printer, &prompts))?;
    thread::Builder::new().name("prompt".to_owned()).spawn(move || {
        while prompted.recv().is_ok()
            && let Ok(line) = editor.readline(PROMPT)
            && sender.blocking_send(line).is_ok()
        {}
    })?;
    Ok((requests, lines, terminal))
}

fn print(requests: &Receiver<Request>, mut printer: Option<impl ExternalPrinter>, prompts: &SyncSender<()>) {
    for request in requests {
        let is_done = match (request, &mut printer) {
            (Request::Prompt, _) => prompts.send(()).is_ok(),
            (Request::Print(text), Some(printer)) => printer.print(text).is_ok(),
            (Request::Print(text), None) => io::stdout().write_all(text.as_bytes()).is_ok(),
        };
        if !is_done {
            return;
        }
    }
}
