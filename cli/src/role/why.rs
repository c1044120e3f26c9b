//! `fairlead why`: the root cause of an object's trouble, or of a blocked connection.

use std::io::Write as _;
use std::process::ExitCode;

use fairlead_explain::text::printable;
use fairlead_explain::why::{Connection, Verdict};
use fairlead_inspect::{Flags, why};

use super::process::runtime;

#[derive(Debug, clap::Args)]
#[command(after_help = "Exit status: 0 if no problem is found, 1 for any other report, 2 if there is no report.")]
pub(crate) struct Args {
    /// The object, such as deployment/web.
    #[arg(value_name = "KIND/NAME", num_args = 1..=2, required_unless_present = "from", conflicts_with_all = ["from", "to"])]
    object: Vec<String>,
    /// The pod that connects.
    #[arg(long, value_name = "POD", requires = "to")]
    from: Option<String>,
    /// The destination: SERVICE:PORT or SERVICE.NAMESPACE:PORT, optionally followed by /udp.
    #[arg(long, value_name = "SERVICE:PORT", requires = "from")]
    to: Option<Connection>,
    /// The output format.
    #[arg(short, long, default_value = "text", value_parser = ["text", "json"])]
    output: String,
    #[command(flatten)]
    cluster: Flags,
}

pub(crate) fn run(args: &Args) -> ExitCode {
    match runtime("why").and_then(|runtime| runtime.block_on(explain(args))) {
        Ok(verdict) => ExitCode::from(u8::from(verdict != Verdict::Healthy)),
        Err(error) => {
            eprintln!("error: {}", printable(&format!("{error:#}")));
            ExitCode::from(2)
        }
    }
}

async fn explain(args: &Args) -> anyhow::Result<Verdict> {
    let session = args.cluster.session()?;
    let report = match (&args.from, &args.to) {
        (Some(from), Some(to)) => {
            let pod = session.target(&[if from.contains('/') { from.clone() } else { format!("pod/{from}") }]).await?;
            anyhow::ensure!(pod.resource.kind == "Pod", "--from takes a pod, not {from}");
            why::connection(&session, &pod.name, to).await?
        }
        _ => why::object(&session, &session.target(&args.object).await?).await?,
    };
    let text = if args.output == "json" { serde_json::to_string_pretty(&report)? + "\n" } else { report.to_string() };
    // A reader that has seen enough closes the pipe.
    drop(std::io::stdout().write_all(text.as_bytes()));
    Ok(report.verdict)
}
