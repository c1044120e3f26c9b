//! `fairlead dev`: a whole cluster with one command.
//!
//! The control plane and fake nodes run in this process ([`TestCluster`]); a node with containers is a process tree in
//! namespaces of its own ([`node`]). Ctrl-C, SIGTERM or SIGHUP stops everything and removes every temporary file. If this process
//! is killed, the nodes and the temporary directory go too, and only the kubeconfig stays.

mod federation;
pub(crate) mod guard;
mod kubeconfig;
pub(crate) mod node;

use std::ffi::OsString;
use std::io::Write as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use fairlead_client::rest::DeleteOptions;
use fairlead_client::typed::Api;
use fairlead_launcher::{Attachment, Datastore, DatastoreOptions};
use fairlead_store_cli::access::Access;
use fairlead_store_cli::demo::{Signals, obey_signals};
use fairlead_testing::{Builder, NodeWaiter, TestCluster, node_name};
use futures::future::try_join_all;
use tokio_util::sync::CancellationToken;

use super::process::{exit_code, logging, raise_open_files_limit};
use crate::telemetry::{self, LogOutput};
use guard::Guard;
use kubeconfig::Installed;
use node::{Dialer, Fabric, MEMBER_NODES_MAX, MEMBERS_MAX, NetworkArgs, Node, Nodes, Runtime, Site};

/// Each is three processes and a copy of its images.
const CONTAINER_NODES_MAX: usize = 100;
/// Up to this size, idle memory matters more than the speed of memory access.
const SMALL_NODES_MAX: usize = 100;
const AGENT_RESTART_DELAY: Duration = Duration::from_secs(1);
/// The default with an external store, whose objects outlast the run and need its keys.
const LASTING_DATA_DIR: &str = "fairlead-dev";
const WAIT_NOTICE_AFTER: Duration = Duration::from_secs(3);

/// A store, an apiserver, controllers, a scheduler and nodes on this machine's loopback, until Ctrl-C or SIGTERM.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// The number of nodes: at most 100 with containers, 10000 fake ones.
    #[arg(long, value_name = "N", default_value_t = 1)]
    nodes: usize,
    /// Run a federation: a hub and this many members, at most 16, each with up to 15 --nodes.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=i64::from(MEMBERS_MAX)))]
    #[arg(conflicts_with_all = ["ingress_http_port", "ingress_https_port", "datastore_endpoint"])]
    clusters: Option<u8>,
    /// What runs pods. Default: containers where they can work, unless an external store admits anyone; otherwise fake.
    #[arg(long, value_enum)]
    runtime: Option<Runtime>,
    /// Import the images in this OCI or Docker archive into every node. Repeatable.
    #[arg(long, value_name = "TAR")]
    image_archive: Vec<PathBuf>,
    /// Pull from this registry without TLS, as is always allowed for loopback. Repeatable.
    #[arg(long, value_name = "HOST[:PORT]")]
    insecure_registry: Vec<String>,
    /// Add the cluster to this kubeconfig file once it is ready, and remove it at exit.
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Keep objects, images and logs in this directory for the next run. Default: a temporary directory, or ./fairlead-dev with --datastore-endpoint.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    site: Site,
    #[command(flatten)]
    network: NetworkArgs,
    #[command(flatten)]
    datastore: DatastoreOptions,
    /// Do not compact the history of the store at --datastore-endpoint.
    #[arg(long, help_heading = "External store")]
    datastore_keep_history: bool,
}

/// Runs the cluster until a signal.
pub(crate) fn run(args: &Args) -> ExitCode {
    exit_code(prepare_and_serve(args).map(|()| 0))
}

/// The cluster goes on if its output is no longer read.
fn say(line: impl std::fmt::Display) {
    drop(writeln!(std::io::stdout(), "{line}"));
}

fn prepare_and_serve(args: &Args) -> anyhow::Result<()> {
    let begun = Instant::now();
    let (mut runtime, fallback) = Runtime::choose(args.runtime)?;
    if let Some(reason) = fallback {
        say(format_args!(
            "Containers cannot run here: {reason}. The nodes are fake: pods get a status, but no process."
        ));
    }
    ensure!(
        runtime == Runtime::Fake || args.nodes <= CONTAINER_NODES_MAX,
        "--nodes: at most {CONTAINER_NODES_MAX} can run containers; use --runtime fake for more"
    );
    ensure!(
        args.clusters.is_none() || args.nodes <= MEMBER_NODES_MAX as usize,
        "--nodes: at most {MEMBER_NODES_MAX} with --clusters"
    );
    let image_flags = image_flags(args)?;
    args.kubeconfig.as_deref().map(kubeconfig::check).transpose()?;

    let tasks = super::component::local_runtime()?;
    let shutdown = CancellationToken::new();
    let signals = tasks.block_on(async { Signals::listen() })?;
    tasks.spawn(obey_signals(signals, shutdown.clone()));
    let datastore = args.datastore.resolve()?;
    ensure!(datastore.is_none() || args.clusters.is_none(), "--clusters cannot be used with an external store");
    let data_dir = args.data_dir.clone().or_else(|| datastore.as_ref().map(|_| LASTING_DATA_DIR.into()));
    let args = &Args { data_dir, ..args.clone() };
    let Some(attachment) =
        tasks.block_on(shutdown.run_until_cancelled(attach(args, datastore.as_ref()))).transpose()?
    else {
        return Ok(());
    };
    if let Some(datastore) = datastore.as_ref().filter(|_| runtime == Runtime::Containers && args.runtime.is_none())
        && let Some(url) = tasks.block_on(datastore.open_url())?
    {
        say(format_args!(
            "The store admits anyone at {url}, who could run a container as root. So the nodes are fake: pods get a status, but no \
             process. Require client certificates at all its ports, or set --runtime containers."
        ));
        runtime = Runtime::Fake;
    }
    let (directory, guard) = directory(args)?;
    prepare_process(&directory, args.nodes)?;
    let run = Run { args, runtime, image_flags, directory, guard, datastore, begun };
    if args.site.member_dir.is_some() {
        federation::follow_parent(shutdown.clone());
    }
    let serve = async {
        match args.clusters.filter(|_| args.site.member_dir.is_none()) {
            Some(count) => Box::pin(federation::serve(&run, count)).await,
            None => run.serve().await,
        }
    };
    let store_lost = async { Some(attachment.as_ref()?.lost().await) };
    tasks.block_on(async {
        tokio::select! {
            result = shutdown.run_until_cancelled(serve) => result.unwrap_or(Ok(())),
            Some(error) = store_lost => Err(error.into()),
        }
    })
}

/// Checks that the data directory and the store belong together, before anything is written to either.
async fn attach(args: &Args, datastore: Option<&Datastore>) -> anyhow::Result<Option<Attachment>> {
    let Some((datastore, directory)) = datastore.zip(args.data_dir.as_deref()) else {
        args.data_dir.as_deref().filter(|path| path.is_dir()).map(Attachment::check_absent).transpose()?;
        return Ok(None);
    };
    let mut opening = Box::pin(Attachment::open(datastore, directory));
    if let Ok(opened) = tokio::time::timeout(WAIT_NOTICE_AFTER, &mut opening).await {
        return Ok(Some(opened?));
    }
    say(format_args!("Waiting for {datastore}."));
    Ok(Some(opening.await?))
}

/// The agent's flags for images.
fn image_flags(args: &Args) -> anyhow::Result<Vec<OsString>> {
    let mut flags = Vec::new();
    for archive in &args.image_archive {
        let path =
            archive.canonicalize().with_context(|| format!("--image-archive: cannot read {}", archive.display()))?;
        flags.extend([OsString::from("--image-archive"), path.into()]);
    }
    flags.extend(
        args.insecure_registry.iter().map(|registry| OsString::from(format!("--insecure-registry={registry}"))),
    );
    Ok(flags)
}

/// The directory for the run, with a guard if it is temporary.
fn directory(args: &Args) -> anyhow::Result<(PathBuf, Option<Guard>)> {
    if let Some(directory) = args.site.member_dir.as_ref().or(args.data_dir.as_ref()) {
        let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory);
        let directory = created
            .and_then(|()| directory.canonicalize())
            .with_context(|| format!("--data-dir: cannot create {}", directory.display()))?;
        return Ok((directory, None));
    }
    Guard::temporary("fairlead-dev-").map(|(directory, guard)| (directory, Some(guard)))
}

fn prepare_process(directory: &Path, nodes: usize) -> anyhow::Result<()> {
    telemetry::start(&logging(0, false).with_outputs(vec![LogOutput::File(directory.join("dev.log"))]))?;
    // The log may be gone with the process, so a panic goes to standard error too.
    let print = std::panic::take_hook();
    telemetry::abort_on_panic(fairlead_apiserver_base::recover::is_recovering);
    let abort = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        abort(panic);
    }));
    if let Err(error) = raise_open_files_limit() {
        tracing::warn!(%error, "cannot raise the limit on open files");
    }
    // With them each thread's first allocation of a size makes 2 MiB resident. A heap of gigabytes is worth that.
    if nodes <= SMALL_NODES_MAX
        && let Err(error) = rustix::thread::disable_transparent_huge_pages(true)
    {
        tracing::warn!(%error, "cannot turn transparent huge pages off");
    }
    Ok(())
}

struct Run<'a> {
    args: &'a Args,
    runtime: Runtime,
    image_flags: Vec<OsString>,
    directory: PathBuf,
    guard: Option<Guard>,
    datastore: Option<Datastore>,
    begun: Instant,
}

impl Run<'_> {
    fn stored(&self, builder: Builder, directory: &Path) -> Builder {
        if self.args.data_dir.is_some() { builder.data_dir(directory) } else { builder.scratch_dir(directory) }
    }

    /// Returns only with a failure. Dropping the future undoes every step, in the reverse order.
    async fn serve(&self) -> anyhow::Result<()> {
        let count = self.args.nodes;
        let builder = match self.runtime {
            Runtime::Fake => TestCluster::builder().nodes(count),
            Runtime::Containers => TestCluster::builder().nodes(0).without_waiting(),
        };
        let site = &self.args.site;
        let [pods, services] = site.ranges().map(|range| range.to_string());
        let mut builder = self.stored(builder, &self.directory).ranges(&pods, &services).port(site.member_port);
        if let Some(datastore) = &self.datastore {
            builder = builder.datastore(datastore.clone()).compact_datastore(!self.args.datastore_keep_history);
        }
        let dialer = Dialer::install(site)?;
        let cluster = builder.like_server().start().await?;
        let waiter = NodeWaiter::new(&cluster.client()).await?;
        delete_surplus_nodes(&cluster, &waiter, count).await?;
        let mut fabric = match self.runtime {
            Runtime::Containers => Some(
                Fabric::start(&self.args.network, site, &cluster.client(), cluster.kubeconfig(), &self.directory)
                    .await?,
            ),
            Runtime::Fake => None,
        };
        let mut nodes = Nodes::default();
        if let Some(fabric) = &mut fabric {
            for name in (0..count).map(node_name) {
                nodes.push(self.start_node(&cluster, name, fabric)?);
            }
            tokio::select! {
                ready = nodes.ready(&waiter) => ready?,
                error = cluster.failure() => bail!(error),
            }
            if let Some(first) = nodes.iter().next() {
                dialer.connect_from(first)?;
            }
        }
        let announce = async {
            if site.member_dir.is_some() {
                let ingress = fabric.as_ref().map(|fabric| format!("Ingresses are at {}.", fabric.ingress_urls()));
                federation::report_ready(cluster.port(), &ingress.unwrap_or_default())?;
                return std::future::pending().await;
            }
            let install = |path| Installed::new(path, cluster.kubeconfig());
            let _installed = self.args.kubeconfig.as_deref().map(install).transpose()?;
            let dashboard = dashboard(&cluster, self.datastore.clone()).await?;
            self.announce(&cluster, fabric.as_ref(), dashboard.url())?;
            match dashboard.serve().await {}
        };
        tokio::select! {
            result = announce => result,
            error = cluster.failure() => bail!(error),
            Err(error) = try_join_all(nodes.iter().map(keep_agent_running)) => Err(error),
        }
    }

    fn start_node(&self, cluster: &TestCluster, name: String, fabric: &mut Fabric) -> anyhow::Result<Node> {
        let directory = self.directory.join("nodes").join(&name);
        let mut flags = cluster.pki().node_flags(&name, &directory, cluster.port())?;
        flags.extend([OsString::from("--local-volume-dir"), directory.join("volumes").into()]);
        flags.extend_from_slice(&self.image_flags);
        let log = directory.join("agent.log");
        flags.extend([OsString::from("--component-log"), log.clone().into()]);
        let uplink = Some(fabric.connect());
        let settings = node::Settings { name, runtime: self.runtime, apiserver: cluster.port(), flags, uplink, log };
        Node::start(settings, self.guard.as_ref())
    }

    fn announce(&self, cluster: &TestCluster, fabric: Option<&Fabric>, dashboard: &str) -> anyhow::Result<()> {
        let (count, took) = (self.args.nodes, self.begun.elapsed().as_millis());
        let nodes = if count == 1 { "node" } else { "nodes" };
        let nodes = match self.runtime {
            Runtime::Fake => format!("{count} fake {nodes}"),
            Runtime::Containers => format!("{count} {nodes} with containers"),
        };
        let kubeconfig = std::path::absolute(self.args.kubeconfig.as_deref().unwrap_or(cluster.kubeconfig()))?;
        let life = if self.guard.is_some() { "until Ctrl-C or SIGTERM" } else { "and stay there" };
        if let Some(limitation) = fabric.and_then(|_| Fabric::limitation()) {
            say(format_args!("{limitation}."));
        }
        let ingress = fabric.map(|fabric| format!("Ingresses are at {}.\n", fabric.ingress_urls())).unwrap_or_default();
        say(format_args!(
            "Ready in {took} ms: https://127.0.0.1:{} and {nodes}.\n{ingress}The dashboard is at {dashboard}\nData and logs are in {} {life}.\nexport KUBECONFIG={}",
            cluster.port(),
            self.directory.display(),
            shell_word(&kubeconfig.to_string_lossy()),
        ));
        Ok(())
    }
}

async fn dashboard(
    cluster: &TestCluster,
    datastore: Option<Datastore>,
) -> anyhow::Result<fairlead_dashboard::Dashboard> {
    let (url, [ca, certificate, key]) = cluster.store().clone();
    let store = match datastore {
        Some(datastore) => Access::new(datastore.endpoints, datastore.ca, datastore.identity),
        None => Access::new(vec![url], Some(ca), Some((certificate, key))),
    };
    let settings =
        super::dashboard::settings(Some(super::dashboard::of_kubeconfig(cluster.kubeconfig())?), Some(store))?;
    super::dashboard::bind(settings, 0).await
}

fn shell_word(text: &str) -> String {
    match text.chars().all(|letter| letter.is_ascii_alphanumeric() || "/._-".contains(letter)) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

/// Deletes the Nodes of an earlier run that had more. They would look Ready, and attract pods, for most of a minute.
async fn delete_surplus_nodes(cluster: &TestCluster, waiter: &NodeWaiter, count: usize) -> anyhow::Result<()> {
    let nodes = Api::<fairlead_typed::core_v1::Node>::new(&cluster.client());
    for name in waiter.earlier_nodes() {
        let index = name.rsplit('-').next().and_then(|index| index.parse::<usize>().ok());
        if index.is_some_and(|index| index >= count && node_name(index) == name) {
            nodes
                .delete(name, &DeleteOptions::default())
                .await
                .with_context(|| format!("cannot delete node {name}"))?;
        }
    }
    Ok(())
}

/// Does what systemd does for a kubelet.
async fn keep_agent_running(node: &Node) -> anyhow::Result<()> {
    loop {
        let status = node.exited().await;
        say(format_args!(
            "The agent of {} has exited ({status}) and is restarted; see {}",
            node.name(),
            node.log().display()
        ));
        tokio::time::sleep(AGENT_RESTART_DELAY).await;
        node.start_agent()?;
    }
}
