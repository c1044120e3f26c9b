//! `fairlead trace`: what followed from a command or from an object's change, and where the time went.

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use fairlead_explain::trace::Trace;
use fairlead_inspect::trace::{self, Mark};
use fairlead_inspect::{Flags, Session};
use fairlead_otlp::Exporter;

use super::report::{self, Output};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit status: the command's if it fails, 1 if its effects have not ended in time, 2 after an error."
)]
pub(crate) struct Args {
    /// The object whose latest change to trace, such as deployment/web. It may have been deleted.
    #[arg(value_name = "KIND/NAME", num_args = 1..=2, required_unless_present = "command", conflicts_with = "command")]
    object: Vec<String>,
    /// A command to run and trace, such as `kubectl apply -f app.yaml`. Any but kubectl must write as the kubeconfig's user.
    #[arg(last = true)]
    command: Vec<OsString>,
    /// Trace the object's change at this revision, as `fairlead history` lists it.
    #[arg(long, value_name = "N", conflicts_with = "command")]
    revision: Option<u64>,
    /// How long to wait for the command's effects. Ctrl-C also ends the wait.
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = duration, conflicts_with = "object")]
    timeout: Duration,
    /// The effects have ended when new pods are Ready and no write has followed for this long.
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = duration, conflicts_with = "object")]
    settle: Duration,
    /// Show every pod, and every hop and admission plugin of every write.
    #[arg(short, long)]
    verbose: bool,
    /// Also send the trace to this OpenTelemetry collector, by OTLP over gRPC without TLS.
    #[arg(long, value_name = "HOST:PORT")]
    otlp: Option<String>,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    cluster: Flags,
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    fairlead_gocompat::parse_duration(text).map_err(|_| "expected a duration such as 30s or 5m")
}

pub(crate) fn run(args: &Args) -> ExitCode {
    report::run("trace", async {
        let exporter = args.otlp.as_deref().map(Exporter::new).transpose().map_err(anyhow::Error::msg)?;
        let (trace, code) = if args.command.is_empty() {
            let session = args.cluster.session()?;
            (trace::object(&session, &session.target(&args.object).await?, args.revision).await?, 0)
        } else {
            trace_command(args).await?
        };
        args.output.print(&trace, || trace.text(args.verbose))?;
        if let Some(mut exporter) = exporter.filter(|_| !trace.writes.is_empty()) {
            eprintln!("exported as trace {}", trace::export(&trace, &mut exporter).await?);
        }
        Ok(code.into())
    })
}

/// The child process, and a session with the cluster that it will write to.
fn prepare(args: &Args, is_kubectl: bool) -> anyhow::Result<(tokio::process::Command, Session)> {
    let (mut child, cluster) = (tokio::process::Command::new(&args.command[0]), &args.cluster);
    child.envs(cluster.kubeconfig.iter().map(|path| ("KUBECONFIG", path)));
    if is_kubectl {
        child.args(cluster.context.iter().map(|context| format!("--context={context}")));
        child.args(cluster.namespace.iter().map(|namespace| format!("--namespace={namespace}")));
        child.args(cluster.impersonation_arguments());
    } else {
        anyhow::ensure!(
            cluster.impersonation_arguments().is_empty(),
            "--as is passed on only to kubectl; give it to the command"
        );
        anyhow::ensure!(
            cluster.namespace.is_none(),
            "--namespace is passed on only to kubectl; give it to the command"
        );
        if let Some(context) = &cluster.context {
            let is_named = args.command.iter().any(|word| word.to_string_lossy().contains(context));
            anyhow::ensure!(is_named, "--context is passed on only to kubectl; give it to the command too");
        }
    }
    child.args(&args.command[1..]);
    if args.output.is_json() {
        child.stdout(std::io::stderr());
    }
    Ok((child, if is_kubectl { cluster.session_of_kubectl(&args.command) } else { cluster.session() }?))
}

async fn trace_command(args: &Args) -> anyhow::Result<(Trace, u8)> {
    let program = Path::new(&args.command[0]);
    let is_kubectl = program.file_name().is_some_and(|name| name == "kubectl");
    let (mut child, session) = prepare(args, is_kubectl)?;
    let mark = Mark::now(&session).await.context("the command was not run")?;
    let status = child.status().await.with_context(|| format!("cannot run {}", program.display()))?;
    let code = status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1);
    let traced = async {
        let own = mark.own_writes(&session, is_kubectl).await?;
        let roots = own.entries;
        let has_settled = roots.is_empty()
            || tokio::select! {
                settled = trace::settled(&session, &roots, args.settle) => settled.is_ok(),
                () = tokio::time::sleep(args.timeout) => false,
                Ok(()) = tokio::signal::ctrl_c() => false,
            };
        let mut trace = trace::of_writes(&session, &roots).await?;
        if roots.is_empty() {
            trace.notes.extend(own.gaps.iter().map(|gap| format!("gap: {}", fairlead_explain::entry::gap(gap))));
        }
        trace.notes.extend((!has_settled).then(|| "the wait was ended early; more writes may follow".to_owned()));
        anyhow::Ok((trace, code.max(u8::from(!has_settled))))
    };
    traced.await.context("the command has run, but cannot be traced")
}
