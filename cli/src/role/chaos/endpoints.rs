//! `fairlead chaos run --endpoints`: its flags, its signals and its output.
//!
//! Failed writes to standard output are ignored: Ctrl-C also ends the other side of a pipe, and the clean-up has to go on.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use fairlead_chaos_tests::check;
use fairlead_chaos_tests::external::{self, Faults, Settings};
use fairlead_chaos_tests::run::{Ran, Verdict};
use fairlead_store_cli::access::AccessFlags;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

use super::run::time;
use super::{INTERRUPTED, Usage, say, status};

const FAULT_FILE_BYTES_MAX: u64 = 64 << 10;
/// Signals within this time of the first count as one: `timeout` signals both its child and the process group.
const SAME_SIGNAL_WITHIN: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
#[group(id = "endpoints-options")]
#[command(next_help_heading = "Options of `run --endpoints`, which checks a store that you have started")]
pub(super) struct Args {
    /// YAML file with your commands that start and end each fault. Without --for, each runs once
    #[arg(long, value_name = "FILE")]
    faults: Option<PathBuf>,
    /// Requests a second at most [default: 200]
    #[arg(long, value_name = "COUNT")]
    rate: Option<u32>,
    /// The run's keys start with this and a random ID; only those are read and removed [default: /fairlead-chaos/]
    #[arg(long, value_name = "KEY")]
    prefix: Option<String>,
    /// How long all endpoints may take to serve again, after each fault and at the end [default: 60s]
    #[arg(long, value_name = "TIME", value_parser = time)]
    recovery_timeout: Option<Duration>,
}

impl Args {
    /// Only the flag selects a store: a variable that was exported for etcdctl must not put load on one.
    pub(super) fn settings(&self, flags: &AccessFlags, out: &Path) -> anyhow::Result<Settings> {
        ensure!(flags.has_endpoints(), "give a scenario or --endpoints; ETCDCTL_ENDPOINTS is not used");
        let access = flags.access()?.context("--endpoints is empty")?;
        let mut settings = Settings::new(access.urls(), access.options()?, out.to_owned());
        settings.credentials = access.credentials();
        if flags.has_command_timeout() {
            settings.load_timeout = settings.client.request_timeout;
        }
        if let Some(path) = &self.faults {
            settings.faults = read_faults(path).with_context(|| format!("--faults {}", path.display()))?;
        }
        settings.rate = self.rate.unwrap_or(settings.rate);
        settings.prefix = self.prefix.clone().unwrap_or(settings.prefix);
        settings.recovery_timeout = self.recovery_timeout.unwrap_or(settings.recovery_timeout);
        settings.show = show;
        Ok(settings)
    }
}

fn read_faults(path: &Path) -> anyhow::Result<Faults> {
    let mut text = Vec::new();
    File::open(path)?.take(FAULT_FILE_BYTES_MAX + 1).read_to_end(&mut text)?;
    ensure!(text.len() as u64 <= FAULT_FILE_BYTES_MAX, "the file is larger than {FAULT_FILE_BYTES_MAX} bytes");
    // The YAML library reads only the first document.
    let lines = String::from_utf8_lossy(&text);
    let mut body = lines.lines().skip_while(|line| line.starts_with('#') || !line.contains("faults"));
    ensure!(!body.any(|line| line.starts_with("---")), "the file has more than one YAML document");
    let converted = fairlead_api::yaml::to_json(&text).map_err(|error| anyhow!("{error}"))?;
    converted.duplicates.map_or(Ok(()), |duplicates| Err(anyhow!(duplicates)))?;
    Faults::from_value(&serde_json::from_slice(&converted.json)?).map_err(anyhow::Error::msg)
}

fn show(line: &str) {
    writeln!(io::stdout(), "{line}").ok();
}

pub(super) fn run(settings: &Settings) -> anyhow::Result<u8> {
    settings.validate().map_err(Usage)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("start the runtime")?;
    let (interrupt, begun) = (CancellationToken::new(), Instant::now());
    let ran = runtime.block_on(async {
        let signals = signals().context("listen for signals")?;
        tokio::select! {
            ran = external::run(settings, &interrupt) => Ok(ran?),
            () = second_signal(signals, &interrupt) => Err(anyhow!("aborted: a fault or the run's keys may remain")),
        }
    });
    runtime.shutdown_background();
    match &ran {
        Ok(ran) => print(&mut io::stdout().lock(), ran, begun.elapsed()).unwrap_or_default(),
        Err(error) if interrupt.is_cancelled() => show(&format!("{error:#}")),
        Err(_) => {}
    }
    match ran.map(|ran| ran.verdict()) {
        Ok(Verdict::Violated) => Ok(status(Verdict::Violated)),
        _ if interrupt.is_cancelled() => Ok(INTERRUPTED),
        verdict => verdict.map(status),
    }
}

/// SIGINT, SIGTERM, SIGQUIT and, unless `nohup` has set it to be ignored, SIGHUP.
fn signals() -> io::Result<Vec<Signal>> {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    let hangup = ignored.is_none_or(|mask| mask & 1 == 0).then(SignalKind::hangup);
    [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::quit()]
        .into_iter()
        .chain(hangup)
        .map(signal)
        .collect()
}

/// Cancels `interrupt` at the first signal, and returns at the second.
async fn second_signal(mut signals: Vec<Signal>, interrupt: &CancellationToken) {
    let mut first = None;
    loop {
        futures::future::select_all(signals.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
        if first.is_none() {
            interrupt.cancel();
            show("interrupted: ending the active fault and cleaning up; a second signal aborts that");
        }
        if first.get_or_insert_with(Instant::now).elapsed() > SAME_SIGNAL_WITHIN {
            return;
        }
    }
}

fn print(out: &mut impl Write, ran: &Ran, took: Duration) -> io::Result<()> {
    let mut unchecked: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for it in ran.judged.iter().filter(|it| it.invariant != check::COVERAGE) {
        if let check::Verdict::Valid { judged: 0, note } = &it.verdict {
            let reason = note.as_deref().unwrap_or("the history has no such case");
            unchecked.entry(reason).or_default().push(format!("{} {}", it.invariant, it.checker));
        }
    }
    writeln!(out, "not checked:")?;
    for (reason, guarantees) in unchecked {
        writeln!(out, "  {}: {reason}", guarantees.join(", "))?;
    }
    say::ran(out, ran, took)?;
    match &ran.report {
        Some(report) if ran.verdict() == Verdict::Pass => writeln!(out, "report: {}", report.0.html.display()),
        _ => Ok(()),
    }
}
