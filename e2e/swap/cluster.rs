//! The processes of one mix, with kubeadm's flags. They run until the process namespace goes away.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use anyhow::ensure;
use fairlead_chaos_tests::cluster::process::Target;

use super::isolation;
use super::mix::{Agent, Mix, Origin};
use crate::upstream::layout::{Layout, TOKEN};

const STORE: &str = "http://127.0.0.1:2379";
const READY_WITHIN: Duration = Duration::from_secs(180);
/// A leader must not lose its Lease because the machine is busy.
const ELECTION: &str = "--leader-elect-lease-duration=200s --leader-elect-renew-deadline=180s";
/// Shorter than the defaults where the script waits for them.
const CONTROLLER_PERIODS: &str = "--node-monitor-period=2s --node-monitor-grace-period=40s --node-eviction-rate=1 \
    --pvclaimbinder-sync-period=3s --horizontal-pod-autoscaler-sync-period=5s --max-endpoints-per-slice=3 \
    --resource-quota-sync-period=15s";

/// A running cluster.
pub(crate) struct Cluster {
    pub(crate) layout: Layout,
    directory: PathBuf,
    ours: PathBuf,
    processes: Vec<(&'static str, Child)>,
}

impl Cluster {
    /// Returns when the apiserver is ready and the other components have been started.
    pub(crate) fn start(programs: &Path, mix: Mix, directory: &Path) -> anyhow::Result<Cluster> {
        let layout = Layout::make(programs, &directory.join("kubernetes"), &[STORE.to_owned()])?;
        let ours = Target::fairlead()?.program().to_owned();
        let mut cluster = Cluster { layout, directory: directory.to_owned(), ours, processes: Vec::new() };

        let mut store = Command::new(&cluster.ours);
        store.args(["store", "--data-dir=/run/store", "--listen-client-urls", STORE, "--advertise-client-urls", STORE]);
        cluster.spawn("store", store)?;
        cluster.component("kube-apiserver", "apiserver", mix.apiserver, "")?;
        let started = Instant::now();
        while let Err(error) = cluster.layout.kubectl(&cluster.layout.url(), &["get", "--raw", "/readyz"]) {
            cluster.check()?;
            ensure!(started.elapsed() < READY_WITHIN, "{error}\n{}", cluster.log_tails());
            std::thread::sleep(Duration::from_millis(500));
        }
        let flags = format!("{ELECTION} {CONTROLLER_PERIODS}");
        cluster.component("kube-controller-manager", "controllers", mix.controllers, &flags)?;
        let flags = format!("--config={}", cluster.fill_in("scheduler.yaml")?.display());
        cluster.component("kube-scheduler", "scheduler", mix.scheduler, &format!("{ELECTION} {flags}"))?;
        cluster.layout.phase(&format!("bootstrap-token --kubeconfig={}", cluster.layout.admin().display()))?;
        cluster.node(mix.agent)?;
        Ok(cluster)
    }

    fn component(&mut self, manifest: &str, role: &'static str, origin: Origin, flags: &str) -> anyhow::Result<()> {
        let mut command = self.layout.command(manifest, (origin == Origin::Ours).then_some((&self.ours, role)))?;
        command.args(flags.split_whitespace());
        self.spawn(role, command)
    }

    fn node(&mut self, agent: Agent) -> anyhow::Result<()> {
        let mut command = Command::new("bash");
        command.arg("../e2e/swap/node.sh").arg(&self.directory);
        match agent {
            Agent::Kubelet => command.arg("containerd").arg(self.layout.programs().join("kubelet")),
            Agent::Containerd => command.arg("containerd").arg(&self.ours).arg("nodeagent"),
            Agent::Embedded => command.arg("embedded").arg(&self.ours).arg("nodeagent"),
        };
        command.arg("--config").arg(self.fill_in("kubelet.yaml")?);
        command.arg("--bootstrap-kubeconfig").arg(self.fill_in("bootstrap.yaml")?);
        self.spawn("node", command)
    }

    /// Copies a configuration file of this test to the cluster's directory, with its variables replaced.
    fn fill_in(&self, name: &str) -> anyhow::Result<PathBuf> {
        let text = fs::read_to_string(format!("../e2e/swap/{name}"))?
            .replace("$DIRECTORY", &self.directory.to_string_lossy())
            .replace("$CGROUP", &isolation::cgroup(&self.directory))
            .replace("$SERVER", &self.layout.url())
            .replace("$TOKEN", TOKEN);
        let path = self.directory.join(name);
        fs::write(&path, text)?;
        Ok(path)
    }

    fn log(&self, name: &str) -> PathBuf {
        self.directory.join(format!("{name}.log"))
    }

    fn spawn(&mut self, name: &'static str, mut command: Command) -> anyhow::Result<()> {
        let log = File::create(self.log(name))?;
        self.processes.push((name, command.stdout(log.try_clone()?).stderr(log).spawn()?));
        Ok(())
    }

    /// Fails if a process has exited.
    pub(crate) fn check(&mut self) -> anyhow::Result<()> {
        let mut exited = Vec::new();
        for (name, process) in &mut self.processes {
            exited.extend(process.try_wait()?.map(|status| format!("{name} ({status})")));
        }
        ensure!(exited.is_empty(), "exited: {}\n{}", exited.join(", "), self.log_tails());
        Ok(())
    }

    /// The last lines of each log.
    pub(crate) fn log_tails(&self) -> String {
        let mut tails = String::new();
        for (name, _) in &self.processes {
            let log = String::from_utf8_lossy(&fs::read(self.log(name)).unwrap_or_default()).into_owned();
            let lines: Vec<_> = log.lines().collect();
            for line in &lines[lines.len().saturating_sub(12)..] {
                writeln!(tails, "{name}| {line:.400}").unwrap();
            }
        }
        tails
    }
}
