//! `fairlead dev --clusters`: a hub and the members' agents in this process, and each member as a `fairlead dev` of its own.
//!
//! A member's standard input is a socket. It sends its port there once it is ready, and exits when that closes.

use std::convert::Infallible;
use std::io::Write as _;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail};
use fairlead_api::object::Map;
use fairlead_client::cache::{Informer, InformerOptions, Key};
use fairlead_client::rest::{Client, Config, Options, Patch, Resource};
use fairlead_federation::{agent, hub, membership};
use fairlead_federation_api::{MULTICLUSTER, NAMESPACE};
use fairlead_testing::TestCluster;
use futures::future::try_join_all;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::guard::Guard;
use super::kubeconfig::{self, Installed};
use super::node::{Fabric, Runtime, Site};
use super::{Run, dashboard, say, shell_word};

/// With the value `off` on its ClusterProfile, a member is killed. It starts again with any other.
const POWER: &str = "dev.fairlead.io/power";
const PROFILES: Resource = Resource::namespaced(MULTICLUSTER, "v1alpha1", "clusterprofiles", "ClusterProfile");
const LEASE: Duration = Duration::from_secs(16);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const READY_WITHIN: Duration = Duration::from_secs(120);
/// For the nodes of a killed member to release their addresses and files.
const OFF_TIME_MIN: Duration = Duration::from_secs(3);

/// In a member: stops it when its parent is gone.
pub(super) fn follow_parent(shutdown: CancellationToken) {
    std::thread::spawn(move || {
        drop(std::io::copy(&mut std::io::stdin(), &mut std::io::sink()));
        shutdown.cancel();
    });
}

/// In a member: reports that it is ready.
pub(super) fn report_ready(port: u16, ingress: &str) -> std::io::Result<()> {
    writeln!(UnixStream::from(std::io::stdin().as_fd().try_clone_to_owned()?), "{port} {ingress}")
}

/// Dropping it waits for its exit.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.wait());
    }
}

struct Member<'a> {
    run: &'a Run<'a>,
    name: String,
    index: u8,
    fabric: Option<&'a Path>,
    /// It keeps its port, so that its context stays valid.
    port: u16,
    /// The socket closes before the process is waited for.
    running: Option<(Lines<BufReader<tokio::net::UnixStream>>, Process)>,
}

impl Member<'_> {
    fn directory(&self) -> PathBuf {
        self.run.directory.join(&self.name)
    }

    fn kubeconfig(&self) -> PathBuf {
        self.directory().join("pki/dev.kubeconfig")
    }

    async fn start(&mut self) -> anyhow::Result<()> {
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(std::env::args_os().skip(1)).arg("--member-dir").arg(self.directory());
        command.args([format!("--member-index={}", self.index), format!("--member-port={}", self.port)]);
        command.args(self.fabric.map(|path| format!("--member-fabric={}", path.display())));
        command.stdin(OwnedFd::from(theirs)).stdout(self.run.guard.as_ref().map_or(Ok(Stdio::null()), Guard::hold)?);
        let lines = BufReader::new(tokio::net::UnixStream::from_std(ours)?).lines();
        let child = command.process_group(0).spawn().with_context(|| format!("cannot start {}", self.name))?;
        drop(command);
        let (lines, process) = self.running.insert((lines, Process(child)));
        let line = lines.next_line().await?.with_context(|| format!("{} has exited", self.name))?;
        let (port, ingress) = line.split_once(' ').unwrap_or_default();
        self.port = port.parse()?;
        say(format_args!("{} is process {} at https://127.0.0.1:{port}. {ingress}", self.name, process.0.id()));
        Ok(())
    }

    async fn join(&mut self, hub: &Config) -> anyhow::Result<()> {
        self.start().await?;
        let labels = [("topology.kubernetes.io/zone".to_owned(), format!("zone-{}", self.index + 1))];
        let token = membership::invite(hub, &self.name, &labels, &[], Duration::from_secs(3600)).await?;
        let client = Client::new(Config::of_component(Some(&self.kubeconfig()), None)?, Options::default())?;
        Ok(membership::join(&client, &token).await?)
    }

    /// Runs its agent, and follows [`POWER`].
    async fn operate(&mut self, profiles: &Informer) -> anyhow::Result<Infallible> {
        let (name, mut settings) = (self.name.clone(), agent::Settings::default());
        (settings.lease, settings.elects, settings.clusterset) = (LEASE, false, true);
        settings.cluster_cidr = Some(Site::ranges_of(Some(self.index))[0]);
        let switched = async |off: bool| {
            let (mut changes, key) = (profiles.every_change(), Key::new(NAMESPACE, &name));
            let is_off =
                || profiles.lister().get(&key).is_some_and(|it| it.annotations().any(|it| it == (POWER, "off")));
            while is_off() != off && changes.next().await.is_some() {}
        };
        loop {
            let config = Config::of_component(Some(&self.kubeconfig()), None)?;
            let (lines, process) = self.running.as_mut().context("a member was not started")?;
            tokio::select! {
                Err(error) = agent::run(config, settings.clone(), CancellationToken::new()) => bail!(error),
                () = switched(true) => process.0.kill()?,
                _ = lines.next_line() => set_power(profiles, &name, "off").await?,
            }
            self.running = None;
            say(format_args!(
                "{name} is off. To start it: kubectl -n {NAMESPACE} annotate clusterprofile {name} {POWER}-"
            ));
            sleep(OFF_TIME_MIN).await;
            switched(false).await;
            self.start().await?;
        }
    }
}

async fn set_power(
    profiles: &Informer,
    member: &str,
    value: impl Into<fairlead_api::object::Value>,
) -> anyhow::Result<()> {
    let mut patch = Map::new();
    patch.map_entry("metadata").map_entry("annotations").insert(POWER, value);
    match profiles.api().patch(member, &Patch::Merge(patch)).await {
        Err(error) if !error.is_not_found() => Err(error.into()),
        _ => Ok(()),
    }
}

/// Returns only with a failure. Dropping the future undoes every step.
pub(super) async fn serve(run: &Run<'_>, count: u8) -> anyhow::Result<()> {
    let _dialer = super::node::Dialer::install(&run.args.site)?;
    let cluster = run
        .stored(TestCluster::builder(), &run.directory.join("hub"))
        .without_workloads()
        .like_server()
        .start()
        .await?;
    let config = Config::of_component(Some(cluster.kubeconfig()), None)?;
    tokio::select! {
        error = cluster.failure() => bail!(error),
        result = hub::run(config.clone(), None, None, CancellationToken::new()) => Ok(result?),
        result = serve_members(run, count, &cluster, &config) => result,
    }
}

async fn serve_members(run: &Run<'_>, count: u8, cluster: &TestCluster, hub: &Config) -> anyhow::Result<()> {
    let client = cluster.client();
    let prepared = async {
        while !membership::is_hub(&client).await? {
            sleep(POLL_INTERVAL).await;
        }
        anyhow::Ok(())
    };
    timeout(READY_WITHIN, prepared).await.context("the hub is not ready")??;
    let shared = if run.runtime == Runtime::Containers { Some(Fabric::shared().await?) } else { None };
    let fabric = shared.as_ref().map(|(_, path)| path.as_path());
    let member = |index| Member { run, name: format!("member-{}", index + 1), index, fabric, port: 0, running: None };
    let mut members: Vec<_> = (0..count).map(member).collect();
    try_join_all(members.iter_mut().map(|member| member.join(hub))).await?;
    let profiles = Informer::new(client.api(&PROFILES).within(NAMESPACE), InformerOptions::default());
    try_join_all(members.iter().map(|member| set_power(&profiles, &member.name, fairlead_api::object::Value::Null)))
        .await?;

    let mut contexts = vec![("hub".to_owned(), cluster.kubeconfig().to_owned())];
    contexts.extend(members.iter().map(|member| (member.name.clone(), member.kubeconfig())));
    let combined = run.directory.join("federation.kubeconfig");
    kubeconfig::combine(&contexts, &combined)?;
    let announce = async {
        let joined = async {
            let ready =
                |it: fairlead_federation_api::Status| it.members.iter().filter(|it| it.state == "Ready").count();
            while fairlead_federation_api::status(&client, NAMESPACE).await?.map_or(0, ready) < count.into() {
                sleep(POLL_INTERVAL).await;
            }
            anyhow::Ok(())
        };
        timeout(READY_WITHIN, joined).await.context("the members have not joined")??;
        let _installed = run.args.kubeconfig.as_deref().map(|path| Installed::new(path, &combined)).transpose()?;
        let (dashboard, path) =
            (dashboard(cluster, None).await?, std::path::absolute(run.args.kubeconfig.as_ref().unwrap_or(&combined))?);
        say(format_args!(
            "Ready in {} ms: the contexts are fairlead-hub, which is current, and fairlead-member-N.\n\
             To kill a member: kubectl -n {NAMESPACE} annotate clusterprofile member-1 {POWER}=off\n\
             The dashboard is at {}\nData and logs are in {}.\nexport KUBECONFIG={}",
            run.begun.elapsed().as_millis(),
            dashboard.url(),
            run.directory.display(),
            shell_word(&path.to_string_lossy()),
        ));
        match dashboard.serve().await {}
    };
    tokio::select! {
        result = announce => result,
        () = profiles.run(CancellationToken::new()) => Ok(()),
        Err(error) = try_join_all(members.iter_mut().map(|member| member.operate(&profiles))) => Err(error),
    }
}
