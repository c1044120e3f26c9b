//! What the demo shows: to a person at a terminal, or to a program on a pipe.
//!
//! ```text
//! terminal:  ✓ store n1 n2 n3     412 ms   ready     pipe:  ok store n1 n2 n3 ready ms=412
//! ```
//!
//! Promises: on a pipe, a line for each thing said, beginning with `ok` or `fail`, no colour, no cursor movements.
//! On a terminal the live line stays above the prompt, and what is being typed is not disturbed by it.

use std::io::{self, IsTerminal, Write};
use std::sync::mpsc::SyncSender;
use std::time::Duration;

use super::command;
use super::editor::Request;

/// Moves up to the live line, and erases it.
const ERASE_LIVE: &str = "\x1b[1A\x1b[K";
/// Longer live lines would wrap, and the cursor would no longer find its way.
const LIVE_COLUMNS_MAX: usize = 79;

/// Takes whether something succeeded, what it was, and the details.
type Mirror = Box<dyn Fn(bool, &str, &str)>;

pub struct Screen<W = io::Stdout> {
    out: W,
    interactive: bool,
    colour: bool,
    prompt_shown: bool,
    live: Option<String>,
    /// While the prompt is shown, output goes through it.
    editor: Option<SyncSender<Request>>,
    /// Receives a copy of each result.
    dashboard: Option<Mirror>,
}

impl Screen {
    /// A terminal if both standard input and output are one.
    pub(crate) fn of_process() -> Self {
        let interactive = io::stdin().is_terminal() && io::stdout().is_terminal();
        let plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        Screen::new(io::stdout(), interactive, interactive && !plain)
    }
}

impl<W: Write> Screen<W> {
    fn new(out: W, interactive: bool, colour: bool) -> Self {
        Screen { out, interactive, colour, prompt_shown: false, live: None, editor: None, dashboard: None }
    }

    pub(crate) fn use_editor(&mut self, editor: SyncSender<Request>) {
        self.editor = Some(editor);
    }

    pub fn mirror_to(&mut self, dashboard: Mirror) {
        self.dashboard = Some(dashboard);
    }

    pub fn is_interactive(&self) -> bool {
        self.interactive
    }

    /// Something was done.
    pub fn ok(&mut self, what: &str, details: &str, took: Option<Duration>) -> io::Result<()> {
        self.say(true, what, details, took)
    }

    /// Something failed, or broke by itself.
    pub fn fail(&mut self, what: &str, details: &str) -> io::Result<()> {
        self.say(false, what, details, None)
    }

    fn say(&mut self, ok: bool, what: &str, details: &str, took: Option<Duration>) -> io::Result<()> {
        // The page has its own timeline in place of the live line.
        if let Some(dashboard) = self.dashboard.as_ref().filter(|_| what != "workload") {
            dashboard(ok, what, details);
        }
        let line = if self.interactive {
            let mark = match (ok, self.colour) {
                (true, true) => "\x1b[32m✓\x1b[0m",
                (false, true) => "\x1b[31m✗\x1b[0m",
                (true, false) => "✓",
                (false, false) => "✗",
            };
            let took = took.map(|took| format!("{} ms", took.as_millis())).unwrap_or_default();
            format!("{mark} {what:<18} {took:>8}   {details}")
        } else {
            let took = took.map(|took| format!(" ms={}", took.as_millis())).unwrap_or_default();
            let details = details.replace('\n', "; ");
            format!("{} {what} {details}{took}", if ok { "ok" } else { "fail" })
        };
        self.above_prompt(line.trim_end())
    }

    /// For people only.
    pub fn text(&mut self, text: &str) -> io::Result<()> {
        if self.interactive { self.above_prompt(text) } else { Ok(()) }
    }

    pub(crate) fn help(&mut self, has_kubernetes: bool) -> io::Result<()> {
        if self.interactive {
            return self.text(command::help_page(has_kubernetes).trim_end());
        }
        let rows = command::help(has_kubernetes).into_iter();
        self.ok("help", &rows.map(|(example, _)| example).collect::<Vec<_>>().join(", "), None)
    }

    /// Shows or replaces the live line; on a pipe it is a line like any other.
    pub(crate) fn live(&mut self, text: &str) -> io::Result<()> {
        if !self.interactive {
            return self.ok("workload", text, None);
        }
        let text: String = text.chars().take(LIVE_COLUMNS_MAX).collect();
        let erase = if self.live.is_some() { ERASE_LIVE } else { "" };
        if self.prompt_shown {
            self.request(Request::Print(format!("{erase}{text}\n")));
        }
        self.live = Some(text);
        self.prompt()
    }

    /// To be called while no prompt is shown.
    pub(crate) fn end_live(&mut self) {
        self.live = None;
    }

    fn request(&self, request: Request) {
        // A full queue drops it, since the demo must go on; a closed one means that the input has ended.
        drop(self.editor.as_ref().map(|editor| editor.try_send(request)));
    }

    /// Shows the prompt, and the live line above it.
    pub(crate) fn prompt(&mut self) -> io::Result<()> {
        if self.editor.is_some() && !self.prompt_shown {
            if let Some(live) = &self.live {
                writeln!(self.out, "{live}")?;
            }
            self.out.flush()?;
            self.request(Request::Prompt);
            self.prompt_shown = true;
        }
        self.out.flush()
    }

    /// The person has pressed Enter: the prompt is history.
    pub(crate) fn entered(&mut self) {
        self.prompt_shown = false;
    }

    /// What comes next begins on a line of its own.
    pub(crate) fn leave_prompt(&mut self) -> io::Result<()> {
        self.editor = None;
        if self.prompt_shown {
            writeln!(self.out)?;
            self.prompt_shown = false;
        }
        Ok(())
    }

    fn above_prompt(&mut self, text: &str) -> io::Result<()> {
        match &self.live {
            _ if !self.prompt_shown => writeln!(self.out, "{text}")?,
            None => self.request(Request::Print(format!("{text}\n"))),
            Some(live) => self.request(Request::Print(format!("{ERASE_LIVE}{text}\n{live}\n"))),
        }
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(interactive: bool, colour: bool, show: impl FnOnce(&mut Screen<Vec<u8>>) -> io::Result<()>) -> String {
        let mut screen = Screen::new(Vec::new(), interactive, colour);
        show(&mut screen).expect("a vector takes everything");
        String::from_utf8(screen.out).expect("text")
    }

    #[test]
    fn a_pipe_gets_one_plain_line_a_thing() {
        let text = shown(false, false, |screen| {
            screen.ok("store", "n1 n2 n3 ready", Some(Duration::from_millis(412)))?;
            screen.fail("kill", "no such member\nn9")?;
            screen.text("for people")?;
            screen.prompt()?;
            screen.live("7 writes/s")
        });
        assert_eq!(text, "ok store n1 n2 n3 ready ms=412\nfail kill no such member; n9\nok workload 7 writes/s\n");
        let text = shown(false, false, |screen| screen.help(false));
        assert!(text.starts_with("ok help status, kill n2, restart n2"), "{text}");
        assert_eq!(text.lines().count(), 1);
    }

    #[test]
    fn the_live_line_is_replaced_above_the_prompt() {
        let (editor, requests) = std::sync::mpsc::sync_channel(8);
        let text = shown(true, false, |screen| {
            screen.use_editor(editor);
            screen.prompt()?;
            screen.live("one")?;
            screen.live("two")?;
            screen.ok("event", "three", None)?;
            screen.entered();
            screen.text("four")?;
            screen.prompt()
        });
        let print = |text: &str| Request::Print(text.to_owned());
        let event = print("\x1b[1A\x1b[K✓ event                         three\ntwo\n");
        let expected = [Request::Prompt, print("one\n"), print("\x1b[1A\x1b[Ktwo\n"), event, Request::Prompt];
        assert_eq!(requests.try_iter().collect::<Vec<_>>(), expected);
        assert_eq!(text, "four\ntwo\n");
    }

    #[test]
    fn colour_is_for_terminals_that_want_it() {
        assert!(shown(true, true, |screen| screen.ok("a", "b", None)).contains("\x1b[32m"));
        assert!(!shown(true, false, |screen| screen.fail("a", "b")).contains('\x1b'));
    }
}
