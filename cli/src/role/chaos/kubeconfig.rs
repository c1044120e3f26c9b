//! `fairlead chaos run listwatch --kubeconfig`: its settings and its output.

use std::io;
use std::path::{Path, PathBuf};

use fairlead_chaos_tests::run::Verdict;
use fairlead_client::rest::Kubeconfig;
use fairlead_errors::chain;
use fairlead_store_cli::chaos::{Usage, external, run};
use tokio_util::sync::CancellationToken;

use super::plane;

/// Requests a second, unless `--rate` is given.
const RATE: u32 = 50;

#[derive(Debug, clap::Args)]
#[group(skip)]
#[command(
    next_help_heading = "Options of `run listwatch --kubeconfig`, which also takes --faults, --rate and --recovery-timeout"
)]
pub(super) struct Args {
    /// Check the cluster of this file's current context, in a new namespace. $KUBECONFIG is not used
    #[arg(long, value_name = "FILE", group = "external-options", conflicts_with_all = ["etcdctl", "prefix"])]
    pub(super) kubeconfig: Option<PathBuf>,
    /// The context of --kubeconfig to use instead of its current one
    #[arg(long, value_name = "NAME", group = "external-options", requires = "kubeconfig", conflicts_with = "etcdctl")]
    pub(super) context: Option<String>,
}

pub(super) fn run(args: &run::Args, path: &Path, context: Option<&str>) -> anyhow::Result<u8> {
    let schedule = &args.schedule(RATE)?;
    if args.names != ["listwatch"] {
        return Err(Usage::new("--kubeconfig is only for `run listwatch`").into());
    }
    schedule.validate().map_err(Usage::new)?;
    if schedule.faults.has_targets() {
        return Err(Usage::new("--faults: `target` names a member of a store, and needs --endpoints").into());
    }
    let config = Kubeconfig::read([path.to_owned()]).and_then(|kubeconfig| kubeconfig.interactive().config(context));
    let config = config.map_err(|error| Usage::new(format!("--kubeconfig: {}", chain(&error))))?;
    let interrupt = CancellationToken::new();
    let work = async {
        let ran = fairlead_plane_run::external::run(&config, schedule, &interrupt).await?;
        plane::print(&mut io::stdout().lock(), &ran).unwrap_or_default();
        if let Some(page) = ran.page.as_ref().filter(|_| ran.verdict() == Verdict::Pass) {
            external::show(&format!("report: {}", page.display()));
        }
        Ok(ran.verdict())
    };
    external::run(Box::pin(work), &interrupt, "namespace")
}
