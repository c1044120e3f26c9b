//! A control plane as kubeadm starts it, on three members of our store: the apiserver upstream's or ours, the rest upstream's.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::ensure;
use fairlead_chaos_tests::cluster::process::{Cluster, Config, PATIENT, Port, Supervised, Target};
use fairlead_client::rest::{self, Client, Options};
use tokio::time::{Instant, sleep};

use super::layout::Layout;

const LEADER_WITHIN: Duration = Duration::from_secs(20);
const READY_WITHIN: Duration = Duration::from_secs(120);
const GONE_WITHIN: Duration = Duration::from_secs(60);
const ASKED_EACH: Duration = Duration::from_millis(200);

/// Whose apiserver it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Make {
    /// `kube-apiserver`.
    Upstream,
    /// `fairlead apiserver`.
    Ours,
}

/// A process of the control plane.
pub(crate) struct Part {
    pub(crate) process: Supervised,
    /// Its manifest's name.
    name: &'static str,
    make: Make,
    further: Vec<String>,
    /// Where it serves, if it is an apiserver.
    url: Option<String>,
}

/// See above. Dropped, it is gone with all its processes.
pub(crate) struct Stage {
    pub(crate) apiserver: Part,
    pub(crate) layout: Layout,
    pub(crate) cluster: Cluster,
    ours: PathBuf,
}

impl Stage {
    /// Returns when the apiserver is ready.
    pub(crate) async fn set(programs: &Path, make: Make) -> anyhow::Result<Stage> {
        let target = Target::fairlead()?;
        let args = PATIENT.map(str::to_owned).to_vec();
        let cluster = Cluster::start(Config { args, direct_peers: true, ..Config::new(target.clone()) }).await?;
        cluster.wait_leader(LEADER_WITHIN).await?;
        let layout = Layout::make(programs, &cluster.dir().join("kubernetes"), &cluster.client_urls())?;
        let apiserver = apiserver(&cluster, "apiserver", make, layout.url(), &[]);
        let stage = Stage { apiserver, layout, cluster, ours: target.program().to_owned() };
        stage.start(&stage.apiserver).await?;
        Ok(stage)
    }

    /// Starts a part, and returns when it serves, or when it does its work or stands by for it.
    async fn start(&self, part: &Part) -> anyhow::Result<()> {
        let ours = (part.make == Make::Ours).then_some((self.ours.as_path(), "apiserver"));
        let mut command = self.layout.command(part.name, ours)?;
        command.args(&part.further);
        part.process.spawn(command, None)?;
        part.process.ready().await?;
        let Some(url) = &part.url else { return Ok(()) };
        let begun = Instant::now();
        // No event tells when roles and all else are made.
        while let Err(error) = self.layout.kubectl(url, &["get", "--raw", "/readyz"]) {
            ensure!(begun.elapsed() < READY_WITHIN, "{error}");
            sleep(ASKED_EACH).await;
        }
        Ok(())
    }

    /// Ends it as a kubelet does, and starts it anew.
    pub(crate) async fn restart(&self, part: &Part) -> anyhow::Result<()> {
        part.process.terminate(GONE_WITHIN).await?;
        self.start(part).await
    }

    /// Another apiserver on the same store, on another port, with `further` flags.
    pub(crate) async fn another(&self, make: Make, port: &Port, further: &[&str]) -> anyhow::Result<Part> {
        let url = format!("https://{}", port.address());
        let port = format!("--secure-port={}", port.address().port());
        let part = apiserver(&self.cluster, "other", make, url, &[&[port.as_str()][..], further].concat());
        self.start(&part).await?;
        Ok(part)
    }

    /// Upstream's `kube-controller-manager` or `kube-scheduler`; its log goes by `log`.
    pub(crate) async fn hire(&self, name: &'static str, log: &str) -> anyhow::Result<Part> {
        let process = self.cluster.beside(log, "attempting to acquire leader lease", READY_WITHIN);
        let part = Part { process, name, make: Make::Upstream, further: Vec::new(), url: None };
        self.start(&part).await?;
        Ok(part)
    }

    /// A client of somebody who may do everything.
    pub(crate) fn client(&self) -> anyhow::Result<Client> {
        let config = rest::Config::of_component(Some(&self.layout.admin()), None)?;
        Ok(Client::new(config, Options { rate: 0.0, ..Options::default() })?)
    }
}

fn apiserver(cluster: &Cluster, log: &str, make: Make, url: String, further: &[&str]) -> Part {
    let ready = match make {
        Make::Upstream => "Serving securely on",
        Make::Ours => "serving securely",
    };
    let further = further.iter().map(|&flag| flag.to_owned()).collect();
    Part { process: cluster.beside(log, ready, READY_WITHIN), name: "kube-apiserver", make, further, url: Some(url) }
}
