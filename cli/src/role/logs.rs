//! `fairlead logs`: the retained logs of many pods, from all nodes, merged by time.

use std::io::{self, BufWriter, Write};
use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, ensure};
use fairlead_client::typed::Api;
use fairlead_explain::text::printable;
use fairlead_inspect::{Flags, Session};
use fairlead_log_query::{Item, Line, Query};
use fairlead_typed::core_v1::Service;

use super::process::runtime;

#[derive(Debug, clap::Args)]
#[command(after_help = "Exit status: 0 if the output is complete, 1 if lines may be missing, 2 if the query failed.")]
pub(crate) struct Args {
    /// A pod, a workload such as job/backup, or a Service. Pods and workloads may be deleted. Default: all pods of the namespace.
    #[arg(value_name = "POD|KIND/NAME", num_args = 0..=2)]
    object: Vec<String>,
    /// Only pods with these labels, such as app=web.
    #[arg(short = 'l', long)]
    selector: Option<String>,
    /// Only this container.
    #[arg(short, long, value_name = "NAME")]
    container: Option<String>,
    /// The earliest time: an age such as 90m or 2d, or a time such as 2026-01-02T15:04:05Z.
    #[arg(long, value_name = "TIME", value_parser = time)]
    since: Option<i64>,
    /// The latest time, as an age or a time.
    #[arg(long, value_name = "TIME", value_parser = time, conflicts_with = "follow")]
    until: Option<i64>,
    /// Only lines that match this regular expression. Begin it with (?i) to ignore case.
    #[arg(long, value_name = "REGEX", allow_hyphen_values = true)]
    grep: Option<String>,
    /// Begin with only the last N matching lines, of all pods together.
    #[arg(long, value_name = "N")]
    tail: Option<usize>,
    /// Go on with new lines, also of new pods.
    #[arg(short, long)]
    follow: bool,
    /// The output format. raw is the lines alone, with their control characters.
    #[arg(short, long, default_value = "text", value_parser = ["text", "json", "raw"])]
    output: String,
    #[command(flatten)]
    cluster: Flags,
}

/// Nanoseconds since 1970.
fn time(text: &str) -> Result<i64, String> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos().cast_signed();
    let (age, factor) = match text.strip_suffix('d').filter(|days| days.parse::<f64>().is_ok()) {
        Some(days) => (format!("{days}h"), 24),
        None => (text.to_owned(), 1),
    };
    let nanos = match (fairlead_gocompat::parse_duration(&age), text.parse::<jiff::Timestamp>()) {
        (Ok(age), _) => now - age.as_nanos().cast_signed() * factor,
        (_, Ok(time)) => time.as_nanosecond(),
        _ => return Err("expected an age such as 90m or 2d, or a time such as 2026-01-02T15:04:05Z".to_owned()),
    };
    Ok(nanos.clamp(i64::MIN.into(), i64::MAX.into()) as i64)
}

pub(crate) fn run(args: &Args) -> ExitCode {
    match runtime("logs").and_then(|runtime| runtime.block_on(print_logs(args))) {
        Ok(is_complete) => ExitCode::from(u8::from(!is_complete)),
        Err(error) if error.downcast_ref::<io::Error>().is_some_and(|it| it.kind() == io::ErrorKind::BrokenPipe) => {
            ExitCode::SUCCESS
        }
        Err(error) => {
            let lines: Vec<_> = format!("{error:#}").lines().map(printable).collect();
            eprintln!("error: {}", lines.join("\n"));
            ExitCode::from(2)
        }
    }
}

async fn query(args: &Args, session: &Session) -> anyhow::Result<Query> {
    let mut query = Query::new(&session.namespace);
    [query.selector, query.container, query.grep] =
        [&args.selector, &args.container, &args.grep].map(|flag| flag.clone().unwrap_or_default());
    (query.since, query.until, query.tail, query.follow) = (args.since, args.until, args.tail, args.follow);
    let target = match &args.object[..] {
        [] => return Ok(query),
        [pod] if !pod.contains('/') => session.target(&[format!("pod/{pod}")]).await?,
        words => session.target(words).await?,
    };
    match (&*target.resource.group_version.group, &*target.resource.kind) {
        ("", "Pod") => query.pod = target.name,
        ("", "Namespace") => query.namespace = target.name,
        ("", "Service") => {
            let service = Api::<Service>::new(&session.client).within(&target.namespace).get(&target.name).await?;
            let service = service.with_context(|| format!("there is no Service {}", target.name))?;
            ensure!(!service.spec().selector().is_empty(), "the Service {} has no selector", target.name);
            let terms = service.spec().selector().iter().map(|(key, value)| format!("{key}={value}"));
            query.selector = terms.chain(args.selector.clone()).collect::<Vec<_>>().join(",");
        }
        (_, kind) => query.owner = format!("{kind}/{}", target.name),
    }
    Ok(query)
}

fn write_line(out: &mut dyn Write, format: &str, namespace: &str, line: &Line) -> io::Result<()> {
    let mark = if line.is_truncated { " [truncated]" } else { "" };
    match format {
        "raw" => writeln!(out, "{}{mark}", line.text),
        "json" => {
            let object = serde_json::json!({
                "time": line.timestamp(), "node": line.node, "namespace": namespace, "pod": line.pod, "podUID": line.pod_uid,
                "container": line.container, "restartCount": line.attempt, "stream": if line.is_stderr { "stderr" } else { "stdout" },
                "log": line.text, "truncated": line.is_truncated,
            });
            writeln!(out, "{object}")
        }
        _ => {
            let attempt = if line.attempt == 0 { String::new() } else { format!("#{}", line.attempt) };
            let text =
                format!("{:.23}Z {}/{}{attempt} {}{mark}", line.timestamp(), line.pod, line.container, line.text);
            writeln!(out, "{}", text.split('\t').map(printable).collect::<Vec<_>>().join("\t"))
        }
    }
}

/// Returns whether the output is complete.
async fn print_logs(args: &Args) -> anyhow::Result<bool> {
    let session = args.cluster.session()?;
    let query = query(args, &session).await?;
    let mut logs = fairlead_log_query::read(&session.client, &query).await?;
    let (mut out, mut is_complete, mut is_empty) = (BufWriter::new(io::stdout()), true, true);
    while let Some(item) = logs.next().await {
        is_empty = false;
        if let Item::Line(line) = &item {
            write_line(&mut out, &args.output, &query.namespace, line)?;
        } else if let Item::Warning { node, message } = &item {
            out.flush()?;
            eprintln!("warning: node {}", printable(&format!("{node}: {message}")));
            is_complete = false;
        }
        if !logs.is_ready() {
            out.flush()?;
        }
    }
    out.flush()?;
    if is_empty {
        eprintln!("No matching lines are retained in the namespace {}.", printable(&query.namespace));
    }
    Ok(is_complete)
}
