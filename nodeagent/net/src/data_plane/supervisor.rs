//! The agent's side: starts, adopts and replaces the data plane process, and collects its problems.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt as _;
use std::process::Stdio;
use std::time::{Duration, Instant};

use fairlead_cni::{During as _, Error, Result};
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::time::sleep;

use super::control::{Process, Report};
use super::{Dns, Ingress, Launch, Spec};
use crate::problems::{CHECK_INTERVAL, Problems};
use crate::{Backend, DNS_ADDRESS, Options, Settings};

const PART: &str = "data plane";
/// How often the agent looks whether a new process has taken the socket.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Of what a process prints before it exits.
const MESSAGE_BYTES_MAX: u64 = 4096;

#[derive(Debug)]
pub(crate) struct Supervisor {
    launch: Launch,
    /// Those that the process reports, and has itself logged and recorded as events; or that it does not run yet.
    reported: watch::Sender<BTreeMap<String, Vec<String>>>,
}

impl Supervisor {
    pub(crate) fn new(launch: Launch) -> Supervisor {
        let supervisor = Supervisor { launch, reported: watch::Sender::default() };
        supervisor.set_state("is starting");
        supervisor
    }

    pub(crate) fn problems(&self) -> BTreeMap<String, Vec<String>> {
        self.reported.borrow().clone()
    }

    /// The problems without those of a process that is starting.
    pub(crate) fn failures(&self) -> BTreeMap<String, Vec<String>> {
        let mut problems = self.problems();
        problems.remove(PART);
        problems
    }

    fn set_state(&self, state: &str) {
        self.reported.send_replace(BTreeMap::from([(PART.to_owned(), vec![state.to_owned()])]));
    }

    /// Keeps the process running; or, if nothing needs it, ends an earlier one and returns. `address` is the node's.
    pub(crate) async fn run(
        &self,
        settings: &Settings,
        options: &Options,
        address: Ipv4Addr,
        probes: crate::reachability::Config,
        problems: &Problems<'_>,
    ) {
        let spec = problems.retry(PART, || async { self.spec(settings, options, address, problems) }).await;
        let spec = Spec { probes: (spec.dns.is_some() || spec.ingress.is_some()).then_some(probes), ..spec };
        if spec.dns.is_none() {
            // A process that was killed has left them.
            super::dns_port::remove().await;
        }
        if spec.dns.is_none() && spec.ingress.is_none() && spec.ipip.is_none() {
            self.reported.send_replace(BTreeMap::new());
            let stop =
                || async { if let Some(mut process) = Process::find().await? { process.stop().await } else { Ok(()) } };
            return problems.retry(PART, stop).await;
        }
        loop {
            let started = Instant::now();
            let (Ok(ended) | Err(ended)) = self.attend(&spec, problems).await;
            problems.set(PART, [ended]);
            self.reported.send_replace(BTreeMap::new());
            sleep(CHECK_INTERVAL.saturating_sub(started.elapsed())).await;
        }
    }

    fn spec(&self, settings: &Settings, options: &Options, address: Ipv4Addr, problems: &Problems<'_>) -> Result<Spec> {
        let Launch { command, access, log } = self.launch.clone();
        let program = std::fs::metadata(command.first().cloned().unwrap_or_default());
        let file = program.during("find the program of the data plane process")?;
        let binary = format!("{}-{}-{}.{}", file.ino(), file.size(), file.mtime(), file.mtime_nsec());
        let dns = settings.dns_domain.clone().map(|domain| {
            let upstreams = settings.resolv_conf.as_deref().map_or(Ok(Vec::new()), fairlead_dns::upstreams);
            let mut upstreams = upstreams.unwrap_or_default();
            upstreams.retain(|upstream| upstream.ip() != DNS_ADDRESS);
            Dns { domain, upstreams, resolv_conf: settings.resolv_conf.clone() }
        });
        let ingress = settings.ingress_ports.map(|(http_port, https_port)| Ingress {
            address: settings.ingress_address,
            http_port,
            https_port,
            trusted_proxies: options.trusted_proxies.iter().map(ToString::to_string).collect(),
        });
        let ipip = (settings.backend == Backend::Ipip).then_some(address);
        Ok(Spec {
            log,
            binary,
            access,
            node: problems.node.to_owned(),
            dns,
            ingress,
            ipip,
            probes: None,
            policy: settings.policy,
            pods: Some(super::Pods {
                backend: settings.backend,
                cluster: (settings.cluster_cidr.addr(), settings.cluster_cidr.prefix_len()),
            }),
        })
    }

    /// Adopts or starts one process, and returns how it has ended.
    async fn attend(&self, spec: &Spec, problems: &Problems<'_>) -> Result<Error> {
        let text = spec.text()?;
        if let Some(mut process) = Process::find().await?
            && let Some(first) = process.next().await
        {
            if first.spec == text && !first.has_old_kubeconfig {
                tracing::info!(pid = %process.id, "adopted the data plane process");
                self.follow(process, first, problems).await;
                return Ok(Error("the process has exited".to_owned()));
            }
            self.set_state("an earlier process serves until its successor has read its objects from the apiserver");
        }
        let mut child = self.spawn(&text).during("start the process")?;
        // A successor that is still waiting exits when this is dropped.
        let (pid, _input) = (child.id().map(u32::cast_signed), child.stdin.take());
        tracing::info!(pid, log = %spec.log.file.display(), "started the data plane process");
        let follow = async {
            loop {
                if let Ok(Some(mut process)) = Process::find().await
                    && Some(process.id.as_raw_pid()) == pid
                    && let Some(first) = process.next().await
                {
                    self.follow(process, first, problems).await;
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            ended = wait(child) => ended,
            never = follow => never,
        }
    }

    /// Until the process exits.
    async fn follow(&self, mut process: Process, first: Report, problems: &Problems<'_>) {
        problems.set(PART, None::<Error>);
        self.reported.send_replace(first.problems);
        while let Some(report) = process.next().await {
            self.reported.send_replace(report.problems);
        }
    }

    fn spawn(&self, spec: &str) -> std::io::Result<Child> {
        let (program, arguments) = self.launch.command.split_first().ok_or(std::io::ErrorKind::NotFound)?;
        let mut command = Command::new(program);
        command.arg0("fairlead").args(arguments).arg(spec).current_dir("/").env_remove("NOTIFY_SOCKET");
        // It must hold none of the agent's outputs, whose readers wait for them to close.
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()
    }
}

async fn wait(mut child: Child) -> Result<Error> {
    let mut message = Vec::new();
    if let Some(errors) = child.stderr.take() {
        errors.take(MESSAGE_BYTES_MAX).read_to_end(&mut message).await.during("read the process's output")?;
    }
    let status = child.wait().await.during("wait for the process")?;
    let message = String::from_utf8_lossy(&message);
    Ok(Error(format!("the process has exited ({status}) {}", message.trim()).trim_end().to_owned()))
}
