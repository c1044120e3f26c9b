//! A whole cluster with one node: `fairlead dev`, or etcd with upstream's four programs and containerd.
//!
//! Upstream's programs are set up as `fairlead dev` sets up its own: default rate limits, a ServiceAccount for each controller,
//! no leader election, and a store that does not sync. Each starts as soon as what it needs is ready.
//! Their certificates exist beforehand, while `fairlead dev` generates its own.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::{Duration, Instant};

use fairlead_assembly::{Component, ManagerFlags};
use fairlead_bench_common::control_plane::{ControlPlane, KUBECONFIG, connect, until};
use fairlead_bench_common::error::{During as _, Result, require};
use fairlead_bench_common::program::Program;
use fairlead_bench_common::sandbox::{Sandbox, Stop};
use fairlead_bench_common::usage::Cpu;
use fairlead_client::rest::Client;

use crate::node;
use crate::programs::{Programs, Side};
use crate::report::{Figure, Figures};

/// The time for the work after the start to finish, as a fraction of the idle time.
const SETTLING: f64 = 0.75;

pub(crate) async fn start(sandbox: &Sandbox, programs: &Programs, side: Side) -> Result<Figures> {
    let (_, took) = start_cluster(sandbox, programs, side).await?;
    Ok(Figures::from([(Figure::Millis, took.as_secs_f64() * 1e3)]))
}

pub(crate) async fn idle(sandbox: &Sandbox, programs: &Programs, side: Side, length: Duration) -> Result<Figures> {
    let (client, _) = start_cluster(sandbox, programs, side).await?;
    sandbox.step("idling");
    tokio::time::sleep(length.mul_f64(SETTLING)).await;
    // A short-lived child may exit while it is read. Its time is then counted in its parent.
    let read = || -> Result<Vec<_>> {
        Ok(sandbox.processes()?.into_iter().filter_map(|process| Some((process.cpu().ok()?, process))).collect())
    };
    let (before, begun) = (read()?, Instant::now());
    tokio::time::sleep(length).await;
    let (after, took) = (read()?, begun.elapsed());
    let (mut cpu, mut memory) = (Duration::ZERO, 0.0);
    for (now, process) in &after {
        let earlier = before.iter().find(|(_, earlier)| earlier == process);
        cpu += earlier.map_or_else(|| now.since(&Cpu::default()), |(earlier, _)| now.since(earlier));
        memory += process.pss_mib().or_else(|error| if process.is_running() { Err(error) } else { Ok(0.0) })?;
    }
    require(node::is_ready(&client).await?, "the node did not stay Ready")?;
    require(memory > 0.0 && !cpu.is_zero(), "no usage was measured")?;
    Ok(Figures::from([(Figure::Pss, memory), (Figure::Millicores, 1e3 * cpu.div_duration_f64(took))]))
}

/// Returns the time from the first process until the apiserver shows a Ready node.
async fn start_cluster(sandbox: &Sandbox, programs: &Programs, side: Side) -> Result<(Client, Duration)> {
    let (client, begun) = match side {
        Side::Fairlead => start_dev(sandbox, programs).await?,
        Side::Upstream => start_upstream(sandbox, programs).await?,
    };
    sandbox.step("waiting for a Ready node");
    until(async || node::is_ready(&client).await).await?;
    Ok((client, begun.elapsed()))
}

async fn start_dev(sandbox: &Sandbox, programs: &Programs) -> Result<(Client, Instant)> {
    // The pages that it shared with the benchmark's own process would count only in part.
    let copy = sandbox.directory().join("fairlead");
    let copied = std::fs::copy(&programs.fairlead, &copy).and_then(|_| std::fs::File::open(&copy)?.sync_all());
    copied.during("copy the executable")?;
    sandbox.step("starting fairlead dev");
    let begun = Instant::now();
    let flags = ["--runtime=containers", "--kubeconfig", KUBECONFIG];
    sandbox.start("dev", &Program::fairlead(&copy, "dev"), &flags, Stop::Terminate)?;
    let kubeconfig = sandbox.directory().join(KUBECONFIG);
    until(async || Ok(kubeconfig.exists())).await?;
    Ok((connect(&kubeconfig)?, begun))
}

async fn start_upstream(sandbox: &Sandbox, programs: &Programs) -> Result<(Client, Instant)> {
    let plane = ControlPlane::prepare(sandbox, Ipv4Addr::LOCALHOST)?;
    let begun = Instant::now();
    node::start_containerd(sandbox)?;
    plane.start_store(&programs.etcd, &["--unsafe-no-fsync"]).await?;
    let client = plane.start_apiserver(&programs.upstream(Component::Apiserver), &[]).await?;
    let mut flags = ManagerFlags::default();
    let scheduler = flags.kubeconfig(Path::new(KUBECONFIG)).set("leader-elect", "false").without_port().strings();
    let controllers = flags.separate_identities().strings();
    sandbox.start_component(Component::Controllers, &programs.upstream(Component::Controllers), &controllers, &[])?;
    sandbox.start_component(Component::Scheduler, &programs.upstream(Component::Scheduler), &scheduler, &[])?;
    node::wait_for_containerd(sandbox).await?;
    node::start_agent(sandbox, &programs.upstream(Component::NodeAgent), &[node::CONTAINERD_FLAG])?;
    Ok((client, begun))
}
