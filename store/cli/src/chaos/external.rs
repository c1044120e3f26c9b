//! What `chaos run --endpoints` and `--kubeconfig` share: flags, the fault file, signals and exit statuses.
//!
//! Failed writes to standard output are ignored: Ctrl-C also ends the other side of a pipe, and the clean-up has to go on.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use fairlead_chaos_tests::external::{Faults, Schedule};
use fairlead_chaos_tests::run::Verdict;
use fairlead_yaml::Value as Yaml;
use futures::future::LocalBoxFuture;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

use super::{INTERRUPTED, status, time};

const FAULT_FILE_BYTES_MAX: u64 = 64 << 10;
/// Signals within this time of the first count as one: `timeout` signals both its child and the process group.
pub(crate) const SAME_SIGNAL_WITHIN: Duration = Duration::from_secs(1);

#[derive(Debug, Default, PartialEq, clap::Args)]
#[group(id = "external-options")]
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
    pub(super) prefix: Option<String>,
    /// How long all endpoints may take to serve again, after each fault and at the end [default: 60s]. For `run program`,
    /// how long the replicas may be idle beyond their TTL [default: 30s]
    #[arg(long, value_name = "TIME", value_parser = time)]
    pub(super) recovery_timeout: Option<Duration>,
}

impl Args {
    pub(super) fn has_load(&self) -> bool {
        self.faults.is_some() || self.rate.is_some()
    }

    pub(super) fn schedule(&self, default_rate: u32, out: &Path) -> anyhow::Result<Schedule> {
        let mut schedule = Schedule::new(self.rate.unwrap_or(default_rate), out.to_owned());
        if let Some(path) = &self.faults {
            schedule.faults = read_faults(path).with_context(|| format!("--faults {}", path.display()))?;
        }
        schedule.recovery_timeout = self.recovery_timeout.unwrap_or(schedule.recovery_timeout);
        schedule.show = show;
        Ok(schedule)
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
    let document = fairlead_yaml::parse(&text)?;
    ensure!(document.duplicates.is_empty(), "yaml: unmarshal errors:\n  {}", document.duplicates.join("\n  "));
    Faults::from_value(&to_json(document.root)).map_err(anyhow::Error::msg)
}

fn to_json(value: Yaml) -> serde_json::Value {
    match value {
        Yaml::Null => serde_json::Value::Null,
        Yaml::Bool(value) => value.into(),
        Yaml::Int(number) => number.into(),
        Yaml::Float(number) => number.into(),
        Yaml::String(text) => text.into(),
        Yaml::List(elements) => elements.into_iter().map(to_json).collect(),
        Yaml::Map(entries) => entries.into_iter().map(|(key, value)| (key, to_json(value))).collect(),
    }
}

pub fn show(line: &str) {
    writeln!(io::stdout(), "{line}").ok();
}

/// Runs `work`, cancels `interrupt` at the first signal, and returns the exit status. A second signal leaves `remains` behind.
pub fn run(
    work: LocalBoxFuture<'_, anyhow::Result<Verdict>>,
    interrupt: &CancellationToken,
    remains: &str,
) -> anyhow::Result<u8> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("start the runtime")?;
    let verdict = runtime.block_on(async {
        let signals = signals().context("listen for signals")?;
        tokio::select! {
            verdict = work => verdict,
            () = second_signal(signals, interrupt) => Err(anyhow!("aborted: a fault or the run's {remains} may remain")),
        }
    });
    runtime.shutdown_background();
    match verdict {
        Ok(Verdict::Violated) => Ok(status(Verdict::Violated)),
        verdict if interrupt.is_cancelled() => {
            verdict.err().inspect(|error| show(&format!("{error:#}")));
            Ok(INTERRUPTED)
        }
        verdict => verdict.map(status),
    }
}

/// SIGINT, SIGTERM, SIGQUIT and, unless `nohup` has set it to be ignored, SIGHUP.
pub(crate) fn signals() -> io::Result<Vec<Signal>> {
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
