//! `fairlead bench federation`: the hub's CPU for one change, and its writes while idle, at a size and at a tenth of it.
//!
//! The hub is a store, an apiserver and the federation's controllers. The members are simulated in this process. Each Deployment is
//! divided over three of them, and a change is a new image, until the hub's status shows it rolled out.

use std::net::Ipv4Addr;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use fairlead_assembly::Component;
use fairlead_bench_common::command::{self, print};
use fairlead_bench_common::control_plane::{ControlPlane, KUBECONFIG, until};
use fairlead_bench_common::error::{During as _, Error, Result};
use fairlead_bench_common::program::{Program, fairlead_path};
use fairlead_bench_common::sandbox::Sandbox;
use fairlead_bench_common::usage::Process;
use fairlead_client::cache::InformerOptions;
use fairlead_client::rest::{Client, Config, Resource};
use fairlead_client::typed::{Api, Informer};
use fairlead_etcd_client::{self as etcd, Update, kv};
use fairlead_federation::{agent, membership, simulated};
use fairlead_federation_api::{GROUP, encode, status};
use fairlead_typed::Kind as _;
use fairlead_typed::apps_v1::Deployment;
use fairlead_typed::core_v1::Container;
use serde_json::json;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

const POLICIES: Resource = Resource::namespaced(GROUP, "v1alpha1", "placementpolicies", "PlacementPolicy");
const REPLICAS: i64 = 6;
/// Whole periods of the heartbeats.
const IDLE_TIME: Duration = Duration::from_secs(20);
const SAMPLE_WITHIN: Duration = Duration::from_secs(1800);

/// The flags of `fairlead bench federation`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The number of simulated members at full size.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(30..=1000))]
    members: u32,
    /// The number of Deployments at full size.
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(10..=100_000))]
    deployments: u32,
    /// The number of changes that are measured at each size.
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    changes: u32,
}

struct Sample {
    /// Milliseconds of the store, the apiserver and the controllers, without what they use while idle.
    per_change: Vec<f64>,
    idle_cores: f64,
    heartbeats: usize,
    other_writes: Vec<String>,
}

fn deployment(index: u32, version: u32) -> Deployment {
    let name = format!("app-{index}");
    let mut deployment = Deployment::named("default", &name);
    let spec = deployment.spec_mut();
    spec.set_replicas(REPLICAS);
    spec.selector_mut().set_match_labels([("app", &*name)]);
    spec.template_mut().metadata_mut().set_labels([("app", &*name)]);
    spec.template_mut()
        .spec_mut()
        .set_containers([Container::default().with_name("app").with_image(format!("app:{version}"))]);
    deployment
}

async fn roll_out(informer: &Informer<Deployment>, deployment: Deployment) -> Result<()> {
    let written = informer.untyped().api().apply(&deployment, "bench", true).await.during("apply a Deployment")?;
    let is_done = |it: &Deployment| {
        (it.status().observed_generation(), it.status().ready_replicas()) == (written.generation(), REPLICAS)
    };
    until(async || Ok(informer.lister().named("default", written.name()).is_some_and(|it| is_done(&it)))).await
}

/// The CPU seconds of each process during `work`, and its duration.
async fn cpu_during(processes: &[Process], work: impl Future<Output = Result<()>>) -> Result<(Vec<f64>, f64)> {
    let (before, begun) = (processes.iter().map(Process::cpu).collect::<Result<Vec<_>>>()?, Instant::now());
    work.await?;
    let used = processes.iter().zip(&before).map(|(process, before)| Ok(process.cpu()?.since(before).as_secs_f64()));
    Ok((used.collect::<Result<_>>()?, begun.elapsed().as_secs_f64()))
}

async fn written_keys(store: &str) -> std::result::Result<Vec<String>, etcd::Error> {
    let store = etcd::Client::connect([store.to_owned()], etcd::Options::default())?;
    let (mut watch, mut keys, end) =
        (store.watch(kv::watch_prefix("/")), Vec::new(), tokio::time::Instant::now() + IDLE_TIME);
    while let Ok(update) = tokio::time::timeout_at(end, watch.next()).await {
        if let Update::Events { events, .. } = update? {
            keys.extend(
                events.iter().flat_map(|event| &event.kv).map(|pair| String::from_utf8_lossy(&pair.key).into_owned()),
            );
        }
    }
    Ok(keys)
}

async fn load(
    sandbox: &Sandbox,
    client: &Client,
    informer: &Informer<Deployment>,
    store: &str,
    size: &Args,
) -> Result<Sample> {
    until(async || {
        let status = status(client, "").await.during("read the status")?.unwrap_or_default();
        Ok(status.members.iter().all(|member| member.state == "Ready"))
    })
    .await?;
    sandbox.step("placing the Deployments");
    let mut policy = Deployment::named("default", "all").into_object();
    policy.kind = POLICIES.gvk();
    let resources = json!([{"apiVersion": "apps/v1", "kind": "Deployment"}]);
    let spec = json!({"resources": resources, "maxClusters": 3, "replicas": {"mode": "Weighted"}, "failover": {}});
    policy.fields.insert("spec", encode(&spec));
    client.api(&POLICIES).create(&policy).await.during("create the policy")?;
    for index in 0..size.deployments {
        roll_out(informer, deployment(index, 0)).await?;
    }
    sandbox.step("measuring");
    let processes = sandbox.started();
    let changes = async {
        for change in 0..size.changes {
            roll_out(informer, deployment(change % size.deployments, change + 1)).await?;
        }
        Ok(())
    };
    let (busy, busy_time) = cpu_during(&processes, changes).await?;
    let (idle, idle_time) = cpu_during(&processes, futures::FutureExt::map(tokio::time::sleep(IDLE_TIME), Ok)).await?;
    let per_change = busy
        .iter()
        .zip(&idle)
        .map(|(busy, idle)| (busy - idle * busy_time / idle_time) * 1e3 / f64::from(size.changes));
    let keys = written_keys(store).await.during("watch the store")?;
    let (leases, other_writes): (Vec<_>, _) = keys
        .into_iter()
        .partition(|key| ["/registry/leases/", "/registry/journalpeers/"].iter().any(|prefix| key.starts_with(prefix)));
    Ok(Sample {
        per_change: per_change.collect(),
        idle_cores: idle.iter().sum::<f64>() / idle_time,
        heartbeats: leases.len(),
        other_writes,
    })
}

async fn sample(sandbox: &Sandbox, size: &Args) -> Result<Sample> {
    let (plane, path) = (ControlPlane::prepare(sandbox, Ipv4Addr::LOCALHOST)?, fairlead_path(None)?);
    let program = |component: Component| Program::fairlead(&path, component.command());
    plane.start_store(&program(Component::Store), &[]).await?;
    let client = plane.start_apiserver(&program(Component::Apiserver), &[]).await?;
    sandbox.start_component(
        Component::Federation,
        &program(Component::Federation),
        &[],
        &["--kubeconfig", KUBECONFIG],
    )?;
    sandbox.step("joining the members");
    until(async || membership::is_hub(&client).await.during("wait for the hub")).await?;
    let config =
        Config::of_component(Some(&sandbox.directory().join(KUBECONFIG)), None).during("read the kubeconfig")?;
    let mut members = JoinSet::new();
    for index in 0..size.members {
        let token = membership::invite(&config, &format!("member-{index}"), &[], &[], SAMPLE_WITHIN).await;
        members.spawn(simulated::run(token.during("invite a member")?, agent::Settings::default().lease));
    }
    let (informer, store) = (Informer::new(&Api::new(&client), InformerOptions::default()), plane.store_url());
    tokio::select! {
        sample = load(sandbox, &client, &informer, &store, size) => sample,
        failed = members.join_next() => Err(Error::new(format!("a member has failed: {failed:?}"))),
        () = informer.run(CancellationToken::new()) => Err(Error::new("the informer has ended".into())),
    }
}

async fn measure(args: &Args) -> Result<u8> {
    print(
        "| members | Deployments | CPU ms per change | store, apiserver, controllers | idle CPU | idle heartbeats | other idle writes |",
    )?;
    print("|--:|--:|--:|--:|--:|--:|--:|")?;
    let (mut totals, mut stray) = (Vec::new(), Vec::new());
    for divisor in [10, 1] {
        let (members, deployments, sandbox) =
            (args.members / divisor, args.deployments / divisor, Sandbox::new(false)?);
        let Sample { per_change, idle_cores, heartbeats, other_writes } =
            sandbox.supervise(SAMPLE_WITHIN, sample(&sandbox, &Args { members, deployments, ..*args })).await?;
        let (total, percent, others) = (per_change.iter().sum::<f64>(), idle_cores * 100.0, other_writes.len());
        print(&format!(
            "| {members} | {deployments} | {total:.1} | {per_change:.1?} | {percent:.1} % | {heartbeats} | {others} |"
        ))?;
        totals.push(total);
        stray.extend(other_writes);
    }
    print(&format!("\nAt ten times the size, a change costs {:.2} times the CPU.", totals[1] / totals[0]))?;
    stray.iter().take(10).try_for_each(|key| print(&format!("written while idle: {key}")))?;
    Ok(u8::from(!stray.is_empty()))
}

/// Runs the benchmark. Exit status: 0 measured, 1 the idle hub wrote more than heartbeats, 3 the run failed, 130 interrupted.
pub fn run(args: &Args) -> ExitCode {
    command::run("federation", measure(args))
}
