//! What a long-running role needs of its process: a runtime, open files, and somebody to complain to.

use std::fmt::Display;
use std::io::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use tokio::signal::unix::{SignalKind, signal};

use crate::etcd_flags::{LogFormat, LogLevel, LogOutput, Logging};

/// How long an idle blocking thread stays. They are woken in turn, so with tokio's 10 s a few jobs a second would keep all threads
/// of a past burst alive, each with its own allocator pages.
const THREAD_KEEP_ALIVE: Duration = Duration::from_millis(200);

/// From this `--v` on debug events are logged.
const VERBOSITY_OF_DEBUG: u32 = 4;

/// The runtime; `name` is its threads'.
pub fn runtime(name: &str) -> anyhow::Result<tokio::runtime::Runtime> {
    let mut builder = match super::workers::count()? {
        1 => tokio::runtime::Builder::new_current_thread(),
        workers => {
            let mut builder = tokio::runtime::Builder::new_multi_thread();
            builder.worker_threads(workers);
            builder
        }
    };
    builder.thread_keep_alive(THREAD_KEEP_ALIVE);
    let runtime = builder.enable_all().thread_name(name).build().context("cannot start the runtime")?;
    log_tasks_on_signal(runtime.handle()).context("cannot handle SIGUSR2")?;
    Ok(runtime)
}

/// Logs the number of async tasks at each SIGUSR2, until the runtime is dropped. `fairlead chaos run endurance` reads the line.
fn log_tasks_on_signal(runtime: &tokio::runtime::Handle) -> std::io::Result<()> {
    let _entered = runtime.enter();
    let mut signals = signal(SignalKind::user_defined2())?;
    fairlead_task::spawn(async move {
        while signals.recv().await.is_some() {
            tracing::info!("async tasks alive: {}", tokio::runtime::Handle::current().metrics().num_alive_tasks());
        }
    });
    Ok(())
}

/// Raises the soft limit on open files to the hard one, as Go's runtime does for etcd.
pub fn raise_open_files_limit() -> rustix::io::Result<()> {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })
}

/// How Kubernetes' flags `--v` and `--logging-format` want logs.
pub fn logging(verbosity: u32, json: bool) -> Logging {
    Logging {
        level: if verbosity >= VERBOSITY_OF_DEBUG { LogLevel::Debug } else { LogLevel::Info },
        format: if json { LogFormat::Json } else { LogFormat::Console },
        outputs: vec![LogOutput::Stderr],
    }
}

/// Prints what was asked for.
pub fn print(text: &str) -> ExitCode {
    match std::io::stdout().lock().write_all(text.as_bytes()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE, // whoever asked has gone away
    }
}

/// Says why there is nothing else to do.
pub fn complain(text: impl Display) {
    // When stderr is gone there is nobody to tell; the exit status says it.
    drop(writeln!(std::io::stderr().lock(), "error: {text}"));
}

/// An error with its causes, without those that it already gives on a line `why:`. The commands that it suggests get this
/// program's name, which the store's library does not know.
pub(crate) fn describe(error: &anyhow::Error) -> String {
    let causes = error.chain().skip(1).map(ToString::to_string);
    let text = causes.fold(error.to_string(), |text, cause| {
        if text.contains(&format!("why: {cause}")) { text } else { format!("{text}: {cause}") }
    });
    text.replace("`fairlead ", &format!("`{} ", crate::program::name()))
}

/// The exit code of a role that has ended; an error is printed first.
pub fn exit_code(ended: anyhow::Result<u8>) -> ExitCode {
    ended.map_or_else(
        |error| {
            complain(format_args!("{error:#}"));
            ExitCode::FAILURE
        },
        ExitCode::from,
    )
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::{Arc, Barrier};
    use std::thread;

    use super::*;

    #[test]
    fn the_runtime_has_the_workers_that_version_reports() {
        assert_eq!(runtime("test").unwrap().metrics().num_workers(), crate::role::workers::count().unwrap());
    }

    #[test]
    fn a_cause_is_described_once() {
        let error = |text: &'static str| anyhow::anyhow!("denied").context(text).context("cannot start");
        assert_eq!(
            describe(&error("a.key\n  why: denied\n  try: chown")),
            "cannot start: a.key\n  why: denied\n  try: chown"
        );
        assert_eq!(describe(&error("a.key")), "cannot start: a.key: denied");
    }

    #[test]
    fn a_trickle_of_jobs_does_not_keep_the_threads_of_a_burst() {
        const BURST: usize = 16;
        let (runtime, barrier) = (runtime("test").unwrap(), Arc::new(Barrier::new(BURST)));
        let meet = |barrier: Arc<Barrier>| runtime.spawn_blocking(move || (barrier.wait(), thread::current().id()).1);
        let jobs = Vec::from_iter(std::iter::repeat_n(barrier, BURST).map(meet));
        let burst: HashSet<_> = jobs.into_iter().map(|job| runtime.block_on(job).unwrap()).collect();
        let trickle = (0..BURST).map(|_| {
            thread::sleep(Duration::from_millis(100));
            runtime.block_on(runtime.spawn_blocking(|| thread::current().id())).unwrap()
        });
        let survivors = burst.intersection(&trickle.collect()).count();
        assert!(survivors < BURST / 2, "{survivors} of {BURST} threads are still in use");
    }
}
