//! `fairlead why`: the root cause of an object's trouble, or of a blocked connection.

use std::process::ExitCode;

use fairlead_apiserver_admission::{covers_host, gateways_keeping_host, held_hosts, node_access};
use fairlead_explain::why::{Connection, Report, Upgrade, Verdict};
use fairlead_inspect::{Flags, Session, store, why};

use super::report::{self, Output};

#[derive(Debug, clap::Args)]
#[command(after_help = "Exit status: 0 if no problem is found, 1 for any other report, 2 if there is no report.")]
pub(crate) struct Args {
    /// The object, such as deployment/web. Default: all objects of the namespace.
    #[arg(value_name = "KIND/NAME", num_args = 1..=2, conflicts_with_all = ["from", "to"])]
    object: Vec<String>,
    /// Examine the whole cluster: its nodes and all namespaces.
    #[arg(short = 'A', long, conflicts_with_all = ["object", "from", "to"])]
    all_namespaces: bool,
    /// List the objects of a cluster of the last release that this release will refuse or serve differently.
    #[arg(long, conflicts_with_all = ["object", "from", "to"])]
    upgrade: bool,
    /// The pod that connects.
    #[arg(long, value_name = "POD", requires = "to")]
    from: Option<String>,
    /// The destination: SERVICE:PORT or SERVICE.NAMESPACE:PORT, optionally followed by /udp.
    #[arg(long, value_name = "SERVICE:PORT", requires = "from")]
    to: Option<Connection>,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    cluster: Flags,
}

pub(crate) fn run(args: &Args) -> ExitCode {
    report::run("why", explain(args))
}

async fn explain(args: &Args) -> anyhow::Result<ExitCode> {
    let session = args.cluster.session()?;
    let report = match tokio::join!(examine(args, &session), store::health(&session)) {
        (Ok(report), health) => store::qualify(report, &health),
        (Err(error), health) => {
            let Some(mut report) = store::report(&health) else { return Err(error) };
            report.notes.push(format!("{error:#}"));
            report.sanitized()
        }
    };
    args.output.print(&report, || report.to_string())?;
    Ok(u8::from(!matches!(report.verdict, Verdict::Healthy | Verdict::Unchecked)).into())
}

async fn examine(args: &Args, session: &Session) -> anyhow::Result<Report> {
    Ok(match (&args.from, &args.to) {
        (Some(from), Some(to)) => {
            let pod = session.target(&[if from.contains('/') { from.clone() } else { format!("pod/{from}") }]).await?;
            anyhow::ensure!(pod.resource.kind == "Pod", "--from takes a pod, not {from}");
            why::connection(session, &pod.name, to).await?
        }
        _ if args.upgrade => {
            session.kinds().await?;
            why::upgrade(
                session,
                Upgrade { node_access, hosts: held_hosts, covers: covers_host, keeping: gateways_keeping_host },
            )
            .await
        }
        _ if args.all_namespaces => {
            // A cluster that cannot be reached is an error, not a report.
            session.kinds().await?;
            why::survey(session, "").await
        }
        _ if args.object.is_empty() => {
            let target = session.target(&[format!("namespace/{}", session.namespace)]).await?;
            why::object(session, &target).await?
        }
        _ => why::object(session, &session.target(&args.object).await?).await?,
    })
}
