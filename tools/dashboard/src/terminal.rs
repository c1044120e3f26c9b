//! Terminals in containers. The emulator runs here, so a session survives a reload and needs no connection from a hidden tab.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use avt::{Cell, Color, Row};
use fairlead_client::rest::Client;
use fairlead_inspect::Target;
use fairlead_streams::command::{self, Size, Streams};
use futures::StreamExt as _;
use maud::{Html, html};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::cluster::{APISERVER, READ_TIMEOUT};
use crate::lock;
use crate::problem::{Cause, Result, within};

const SESSIONS_MAX: usize = 16;
const SCROLLBACK_ROWS: usize = 1000;
const PIPE_BYTES: usize = 4096;
const INPUTS_QUEUED_MAX: usize = 4;
/// A session that no visible tab has shown for this long is closed.
const DETACHED_MINUTES_MAX: u32 = 30;
const SHELL: [&str; 3] =
    ["sh", "-c", "export TERM=xterm-256color; if command -v bash >/dev/null; then exec bash; fi; exec sh"];
const PALETTE: [u32; 16] = [
    0x1d2430, 0xf2707a, 0x5fcf9a, 0xe5b75c, 0x6ea8fe, 0xc596f5, 0x5cc8d7, 0xd5dbe5, 0x707c90, 0xff9299, 0x85e6b6,
    0xf7d283, 0x97c1ff, 0xdcb6ff, 0x88e0ec, 0xffffff,
];

pub(crate) struct Screen {
    emulator: avt::Terminal,
    /// Why the session has ended.
    pub(crate) end: Option<String>,
}

pub(crate) struct Terminal {
    pub(crate) id: String,
    pub(crate) pod: Target,
    pub(crate) container: String,
    pub(crate) screen: watch::Sender<Screen>,
    pub(crate) close: CancellationToken,
    input: mpsc::Sender<String>,
    size: watch::Sender<Size>,
}

#[derive(Default)]
pub(crate) struct Terminals(Mutex<Vec<(Arc<Terminal>, AbortOnDropHandle<()>)>>);

impl Terminals {
    pub(crate) fn of(&self, pod: &Target) -> Vec<Arc<Terminal>> {
        lock(&self.0).iter().filter(|(each, _)| each.pod == *pod).map(|(each, _)| Arc::clone(each)).collect()
    }

    pub(crate) fn get(&self, pod: &Target, id: &str) -> Result<Arc<Terminal>> {
        self.of(pod)
            .into_iter()
            .find(|each| each.id == id)
            .ok_or_else(|| Cause::NotFound.with("This terminal session has ended."))
    }

    /// Runs `program`, or a shell if that is empty, and returns the session's id.
    pub(crate) async fn open(&self, client: &Client, pod: &Target, container: &str, program: &str) -> Result<String> {
        let words = shell_words::split(program)
            .map_err(|error| Cause::Invalid.with(format!("cannot read the command: {error}")))?;
        let words = if words.is_empty() { SHELL.to_vec() } else { words.iter().map(String::as_str).collect() };
        let mut pairs = vec![("container", container), ("stdin", "true"), ("stdout", "true"), ("tty", "true")];
        pairs.extend(words.into_iter().map(|word| ("command", word)));
        // An empty argument counts too.
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
        let upgrade =
            client.upgrade(pod.resource.path(&pod.namespace, &pod.name, "exec"), query, command::request_headers());
        let connection = within(READ_TIMEOUT, APISERVER, upgrade).await?;

        let mut sessions = lock(&self.0);
        sessions.retain(|(_, task)| !task.is_finished());
        if sessions.len() >= SESSIONS_MAX {
            let oldest = &sessions[0].0.pod.name;
            return Err(Cause::Invalid
                .with(format!("{SESSIONS_MAX} terminals are open; close one, such as that of pod {oldest}")));
        }
        let emulator = avt::Terminal::with_scrollback(80, 24, Some(SCROLLBACK_ROWS)).expect("the size is not zero");
        let (id, (input, typed)) = (format!("{:08x}", rand::random::<u32>()), mpsc::channel(INPUTS_QUEUED_MAX));
        let terminal = Arc::new(Terminal {
            id: id.clone(),
            pod: pod.clone(),
            container: container.to_owned(),
            screen: watch::Sender::new(Screen { emulator, end: None }),
            close: CancellationToken::new(),
            input,
            size: watch::Sender::new(Size { width: 80, height: 24 }),
        });
        let task = fairlead_task::spawn(Arc::clone(&terminal).run(connection, typed));
        sessions.push((terminal, AbortOnDropHandle::new(task)));
        Ok(id)
    }
}

impl Terminal {
    pub(crate) async fn type_in(&self, text: &str) -> Result<()> {
        let sent = self.input.send_timeout(text.to_owned(), READ_TIMEOUT).await;
        sent.map_err(|_| Cause::Invalid.with("The process does not read its input."))
    }

    pub(crate) fn resize(&self, columns: u16, rows: u16) {
        let size = Size { width: columns.clamp(10, 400), height: rows.clamp(2, 200) };
        self.screen.send_modify(|screen| screen.emulator.resize(size.width.into(), size.height.into()));
        self.size.send_replace(size);
    }

    async fn run(self: Arc<Self>, connection: fairlead_http::Stream, mut typed: mpsc::Receiver<String>) {
        let ((mut input, stdin), (output, stdout)) = (tokio::io::duplex(PIPE_BYTES), tokio::io::duplex(PIPE_BYTES));
        let mut sizes = self.size.subscribe();
        sizes.mark_changed();
        let resize = futures::stream::unfold(sizes, |mut sizes| async move {
            sizes.changed().await.ok()?;
            let size = *sizes.borrow_and_update();
            Some((size, sizes))
        });
        let streams = Streams {
            stdin: Some(Box::new(stdin)),
            stdout: Some(Box::new(stdout)),
            stderr: None,
            resize: Some(resize.boxed()),
        };
        let forward = async {
            while let Some(text) = typed.recv().await {
                // The outcome tells why the process no longer reads.
                drop(input.write_all(text.as_bytes()).await);
            }
        };
        let end = tokio::select! {
            (outcome, ()) = futures::future::join(command::run(connection, streams), self.display(output)) => {
                outcome.map_or_else(|error| error, |code| format!("The process exited with code {code}."))
            }
            _ = self.close.run_until_cancelled(forward) => "The session was closed.".to_owned(),
            () = self.detached() => format!("No tab has shown the session for {DETACHED_MINUTES_MAX} minutes."),
        };
        self.screen.send_modify(|screen| screen.end = Some(end));
    }

    async fn display(&self, mut output: DuplexStream) {
        let mut pending = Vec::with_capacity(PIPE_BYTES);
        while output.read_buf(&mut pending).await.is_ok_and(|count| count > 0) {
            // A read may end within a character.
            let whole = pending.len() - pending.utf8_chunks().last().map_or(0, |chunk| chunk.invalid().len());
            self.screen.send_modify(|screen| screen.emulator.feed(&*String::from_utf8_lossy(&pending[..whole])));
            pending.drain(..whole);
            tokio::task::yield_now().await;
        }
    }

    async fn detached(&self) {
        let mut minutes = 0;
        while minutes < DETACHED_MINUTES_MAX {
            tokio::time::sleep(Duration::from_secs(60)).await;
            minutes = if self.screen.is_closed() { minutes + 1 } else { 0 };
        }
    }
}

impl Screen {
    /// The scrollback and the visible rows.
    pub(crate) fn render(&self) -> (Html, Html) {
        let (screen, cursor) = (self.emulator.screen(), self.emulator.cursor());
        let earlier = screen.all_rows().count() - screen.visible_rows().len();
        let cursor_in = |index| (cursor.visible && self.end.is_none() && index == cursor.row).then_some(cursor.col);
        let visible = html! {
            div data-application[self.emulator.cursor_key_app_mode()] data-bracketed[self.emulator.bracketed_paste_mode()] {
                @for (index, each) in screen.visible_rows().enumerate() { (row(each, cursor_in(index))) }
            }
        };
        (html! { @for each in screen.all_rows().take(earlier) { (row(each, None)) } }, visible)
    }
}

fn row(row: &Row, cursor: Option<usize>) -> Html {
    let last = row.cells().iter().rposition(|cell| cell.char() != ' ' || !cell.pen().is_default()).max(cursor);
    let cells =
        row.cells().iter().enumerate().take(last.map_or(0, |last| last + 1)).filter(|(_, cell)| cell.width() > 0);
    let cells: Vec<(bool, &Cell)> = cells.map(|(column, cell)| (Some(column) == cursor, cell)).collect();
    html! {
        p {
            @for run in cells.chunk_by(|a, b| a.0 == b.0 && a.1.pen() == b.1.pen()) {
                @let (is_cursor, pen) = (run[0].0, run[0].1.pen());
                @let (fore, back) = if pen.is_inverse() {
                    (pen.background().or(Some(Color::Indexed(0))), pen.foreground().or(Some(Color::Indexed(7))))
                } else {
                    (pen.foreground(), pen.background())
                };
                span.cursor[is_cursor].bold[pen.is_bold()].faint[pen.is_faint()].italic[pen.is_italic()].underline[pen.is_underline()]
                    data-fg=[fore.map(colour)] data-bg=[back.map(colour)] {
                    (run.iter().map(|(_, cell)| cell.char()).collect::<String>())
                }
            }
        }
    }
}

/// xterm's 256 colours are 16 named ones, a cube of 6 levels, and 24 greys.
fn colour(colour: Color) -> String {
    let [red, green, blue] = match colour {
        Color::RGB(rgb) => [rgb.r, rgb.g, rgb.b],
        Color::Indexed(index @ ..16) => return format!("#{:06x}", PALETTE[usize::from(index)]),
        Color::Indexed(index @ 16..232) => {
            [36, 6, 1].map(|step| [0, 95, 135, 175, 215, 255][usize::from((index - 16) / step % 6)])
        }
        Color::Indexed(index) => [8 + 10 * (index - 232); 3],
    };
    format!("#{red:02x}{green:02x}{blue:02x}")
}
