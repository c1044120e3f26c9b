//! `fairlead dashboard`, and the dashboard that `dev` and `demo` serve.

use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;

use anyhow::Context as _;
use fairlead_dashboard::{Cluster, Dashboard, Settings, Store};
use fairlead_explain::text::printable;
use fairlead_inspect::Flags;
use fairlead_store_cli::access::{Access, AccessFlags};
use fairlead_store_cli::demo::{Signals, obey_signals};
use tokio_util::sync::CancellationToken;

use super::process::runtime;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "With --endpoints, and without --kubeconfig, --context, --all-contexts or -n, only the store is shown."
)]
pub(crate) struct Args {
    /// The port on 127.0.0.1. Default: a free one.
    #[arg(long)]
    port: Option<u16>,
    /// Reject every action, terminals included, and keep Secrets masked.
    #[arg(long)]
    read_only: bool,
    /// Let each tab switch to any context of the kubeconfig. The access token then opens them all.
    #[arg(long)]
    all_contexts: bool,
    #[command(flatten)]
    cluster: Flags,
    #[command(flatten)]
    store: AccessFlags,
}

pub(crate) fn run(args: &Args) -> ExitCode {
    match runtime("dashboard").and_then(|runtime| runtime.block_on(serve(args))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {}", printable(&format!("{error:#}")));
            ExitCode::FAILURE
        }
    }
}

async fn serve(args: &Args) -> anyhow::Result<()> {
    let store = args.store.access()?;
    let mut settings = settings(cluster(args, store.is_some())?, store)?;
    settings.read_only = args.read_only;
    settings.all_contexts = args.all_contexts;
    let has_other_contexts = settings.cluster.is_some() && args.cluster.contexts().is_ok_and(|all| all.len() > 1);
    let (dashboard, signals, shutdown) =
        (bind(settings, args.port.unwrap_or(0)).await?, Signals::listen()?, CancellationToken::new());
    writeln!(std::io::stdout(), "The dashboard is at {}", dashboard.url())?;
    if has_other_contexts && !args.all_contexts {
        eprintln!("It shows one context. To switch between contexts, add --all-contexts.");
    }
    shutdown
        .run_until_cancelled(futures::future::join3(
            dashboard.preload(),
            dashboard.serve(),
            obey_signals(signals, shutdown.clone()),
        ))
        .await;
    Ok(())
}

fn cluster(args: &Args, has_store: bool) -> anyhow::Result<Option<Cluster>> {
    let flags = &args.cluster;
    let is_requested =
        flags.kubeconfig.is_some() || flags.context.is_some() || flags.namespace.is_some() || args.all_contexts;
    // The default kubeconfig may be another cluster's.
    if args.store.has_endpoints() && !is_requested {
        return Ok(None);
    }
    match Cluster::of_flags(flags).map_err(anyhow::Error::from) {
        Ok(cluster) => Ok(Some(cluster)),
        Err(error) if has_store && !is_requested => {
            eprintln!("Showing only the store: {}", printable(&format!("{error:#}")));
            Ok(None)
        }
        Err(error) => Err(error.context("the dashboard needs a kubeconfig, or --endpoints for a store alone")),
    }
}

pub(super) fn of_kubeconfig(path: &Path) -> anyhow::Result<Cluster> {
    Ok(Cluster::of_flags(&Flags { kubeconfig: Some(path.to_owned()), ..Flags::default() })?)
}

pub(super) fn settings(cluster: Option<Cluster>, store: Option<Access>) -> anyhow::Result<Settings> {
    let mut settings = Settings { cluster, ..Settings::default() };
    if let Some(access) = store {
        // Reports an invalid URL now.
        access.client(&access.urls())?;
        let (urls, https) = (access.urls(), access.https()?);
        settings.store = Some(Store::new(urls, https, move |url| {
            access.client(&[url.to_owned()]).map_err(|error| format!("{error:#}"))
        }));
    }
    Ok(settings)
}

pub(super) async fn bind(settings: Settings, port: u16) -> anyhow::Result<Dashboard> {
    Dashboard::bind(settings, port)
        .await
        .with_context(|| format!("cannot listen on 127.0.0.1:{port} for the dashboard"))
}
