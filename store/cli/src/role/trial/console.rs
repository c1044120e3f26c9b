//! The trial's terminal and signals. Neither may pause a member of etcd's cluster: a thread of its own writes the output, which
//! is dropped if the terminal does not take it, and Ctrl-Z has no effect.

use std::io::{self, IsTerminal as _, Write};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures::future::BoxFuture;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::chaos::external::{SAME_SIGNAL_WITHIN, signals};

const LINES_QUEUED_MAX: usize = 4_096;
/// etcd dials ten times a second, so a rejected certificate would fill the terminal.
const WARNING_INTERVAL: Duration = Duration::from_secs(2);

enum Output {
    Text(String),
    Flush(oneshot::Sender<()>),
}

#[derive(Clone)]
pub(super) struct Terminal {
    output: mpsc::Sender<Output>,
    warned: Arc<Mutex<Option<Instant>>>,
    is_confirmed: bool,
    interrupted: CancellationToken,
    aborted: CancellationToken,
}

impl Terminal {
    /// Takes over the process's signals and log.
    pub(super) fn start(runtime: &tokio::runtime::Handle, is_confirmed: bool) -> anyhow::Result<Terminal> {
        let (output, mut queued) = mpsc::channel(LINES_QUEUED_MAX);
        let writing = std::thread::Builder::new().name("output".into()).spawn(move || {
            while let Some(output) = queued.blocking_recv() {
                match output {
                    // Ctrl-C also ends the other side of a pipe, and the member must still be removed.
                    Output::Text(text) => io::stdout().write_all(text.as_bytes()).and(io::stdout().flush()).ok(),
                    Output::Flush(done) => done.send(()).ok(),
                };
            }
        });
        writing.context("cannot start a thread")?;
        let (interrupted, aborted) = (CancellationToken::new(), CancellationToken::new());
        let terminal = Terminal { output, warned: Arc::default(), is_confirmed, interrupted, aborted };

        let _entered = runtime.enter();
        let mut stops = signals().context("cannot listen for signals")?;
        let mut suspend =
            signal(SignalKind::from_raw(rustix::process::Signal::TSTP.as_raw())).context("cannot handle SIGTSTP")?;
        let (signalled, log) = (terminal.clone(), terminal.clone());
        fairlead_task::spawn(async move {
            let mut first = None;
            loop {
                tokio::select! {
                    _ = futures::future::select_all(stops.iter_mut().map(|signal| Box::pin(signal.recv()))) => {
                        signalled.interrupted.cancel();
                        if first.get_or_insert_with(Instant::now).elapsed() > SAME_SIGNAL_WITHIN {
                            signalled.aborted.cancel();
                        }
                    }
                    _ = suspend.recv() => signalled.write("not suspended, because etcd would wait; Ctrl-C stops the trial\n"),
                }
            }
        });
        let subscriber =
            tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).without_time().with_target(false);
        tracing::subscriber::set_global_default(subscriber.with_writer(move || log.clone()).finish())?;
        Ok(terminal)
    }

    fn write(&self, text: &str) {
        self.output.try_send(Output::Text(text.to_owned())).ok();
    }

    /// Returns when everything has been written.
    pub(super) async fn flush(&self) {
        let (done, flushed) = oneshot::channel();
        self.output.send(Output::Flush(done)).await.ok();
        flushed.await.ok();
    }
}

/// Takes one line of the log at a time.
impl Write for Terminal {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut warned = self.warned.lock().unwrap_or_else(PoisonError::into_inner);
        if warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *warned = Some(Instant::now());
            Terminal::write(self, &String::from_utf8_lossy(line));
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl fairlead_trial::Console for Terminal {
    fn show(&self, line: &str) {
        self.write(&format!("{line}\n"));
    }

    fn confirm(&self) -> BoxFuture<'_, bool> {
        Box::pin(async {
            if !self.is_confirmed {
                self.write(if io::stdin().is_terminal() {
                    "Type \"yes\" to join: "
                } else {
                    "Reading \"yes\" from standard input.\n"
                });
            }
            self.flush().await;
            let read = || io::stdin().lines().next().is_some_and(|line| line.is_ok_and(|line| line.trim() == "yes"));
            self.is_confirmed || fairlead_task::spawn_blocking(read).await.unwrap_or(false)
        })
    }

    fn interrupted(&self) -> &CancellationToken {
        &self.interrupted
    }

    fn aborted(&self) -> &CancellationToken {
        &self.aborted
    }
}
