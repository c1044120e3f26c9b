//! `fairlead bench logs`: log collection and shipping beside rsyslog with its Elasticsearch module, on the same files.
//!
//! Each side runs as a process of its own, and sends to a bulk API in this process that counts every line. The files appear once
//! the process is idle; its CPU time and its peak memory are measured from then on. Fairlead also stores the lines and sends the
//! pods' metadata. rsyslog only splits the runtime's records into fields.

mod idle;
mod sample;
mod sink;

use std::path::PathBuf;
use std::process::ExitCode;

use fairlead_bench_common::command::{self, FAILED, print, until_interrupted};
use fairlead_bench_common::error::{Result, require};
use fairlead_bench_common::program::{Program, fairlead_path};
use fairlead_bench_report::Machine;

use sample::Side;

/// Measures log shipping beside rsyslog.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The number of lines. Fairlead is also measured with ten times as many.
    #[arg(long, value_name = "N", default_value_t = 200_000, value_parser = clap::value_parser!(u32).range(100..=2_000_000))]
    lines: u32,
    /// rsyslogd, with the module of Debian's rsyslog-elasticsearch.
    #[arg(long, value_name = "PATH", default_value = "/usr/sbin/rsyslogd")]
    rsyslog: PathBuf,
    /// How long a node idles, with and without retained logs, before its memory is read. It needs root; 0 leaves it out.
    #[arg(long, value_name = "N", default_value_t = 30)]
    idle_seconds: u16,
    /// Write the results to this file.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write the table as Markdown to this file.
    #[arg(long, value_name = "FILE")]
    markdown: Option<PathBuf>,
    /// Be Fairlead's side, and send to this port.
    #[arg(long, hide = true)]
    ship_to: Option<u16>,
}

/// Exit status: 0 all lines arrived once, 3 the run failed, 130 interrupted. A missed target is a result, not a failure.
pub fn run(args: &Args) -> ExitCode {
    let result = args.ship_to.map_or_else(|| until_interrupted(measure(args)), sample::ship);
    command::exit_code("logs", result.map_err(|error| (FAILED, error)))
}

fn row(figure: &str, [measured, base, result]: [f64; 3], unit: &str, target: f64) -> String {
    let verdict = if result <= target { "met" } else { "missed" };
    format!("| {figure} | {measured:.1} | {base:.1} | {result:.2} {unit} | ≤ {target} {unit}: {verdict} |\n")
}

async fn measure(args: &Args) -> Result<u8> {
    require(
        args.rsyslog.is_file(),
        format_args!("there is no {}; install rsyslog-elasticsearch", args.rsyslog.display()),
    )?;
    let (machine, path, lines) = (Machine::read(), fairlead_path(None)?, args.lines as usize);
    let fairlead = Program::fairlead(&path, "bench");
    let idle = match args.idle_seconds {
        0 => None,
        seconds => Some([idle::agent_mib(&path, "1Gi", seconds).await?, idle::agent_mib(&path, "0", seconds).await?]),
    };
    let theirs = sample::measure(Side::Rsyslog, &Program::plain(&args.rsyslog), lines).await?;
    let ours = sample::measure(Side::Fairlead, &fairlead, lines).await?;
    let tenfold = sample::measure(Side::Fairlead, &fairlead, 10 * lines).await?;
    let ratio = |figure, measured: f64, base: f64, target| row(figure, [measured, base, measured / base], "×", target);
    let table = [
        format!("{lines} lines; load average {}\n\n", machine.load()),
        "| figure | Fairlead | compared with | result | target |\n|---|--:|--:|--:|---|\n".to_owned(),
        ratio("CPU per line, µs; rsyslog", ours.micros_per_line, theirs.micros_per_line, 0.5),
        ratio("added memory, MiB; rsyslog", ours.added_mib, theirs.added_mib, 0.3),
        ratio("added memory at ten times the lines, MiB; at one time", tenfold.added_mib, ours.added_mib, 1.25),
        idle.map(|[on, off]| row("idle node agent, MiB; without retained logs", [on, off, on - off], "MiB", 1.9))
            .unwrap_or_default(),
    ];
    print(&table.concat())?;
    let report = serde_json::json!({"machine": machine, "lines": lines, "rsyslog": theirs, "fairlead": ours, "tenfold": tenfold, "idle_mib": idle});
    command::save(args.json.as_deref(), &report, args.markdown.as_deref(), table.concat()).map(|()| 0)
}
