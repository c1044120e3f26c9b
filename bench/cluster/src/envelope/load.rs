//! The phases of one run, and the calls that are timed beside them.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use fairlead_bench_common::control_plane::until;
use fairlead_bench_common::error::{During as _, Result};
use fairlead_bench_common::program::Program;
use fairlead_bench_common::sandbox::Sandbox;
use fairlead_client::cache::InformerOptions;
use fairlead_client::rest::{Client, DeleteOptions, ListOptions, Patch};
use fairlead_client::typed::{Api, Informer};
use fairlead_typed::apps_v1::Deployment;
use fairlead_typed::core_v1::{ConfigMap, Namespace, Node, Pod};
use futures::StreamExt as _;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::cluster::{self, COMPONENTS};
use super::table::{self, Run};
use crate::control_plane::{api, create_all};
use crate::objects::{self, GROUP_LABEL, NAMESPACE};

const PODS_PER_NODE: usize = 30;
const DEPLOYMENTS_PER_NAMESPACE: usize = 100;
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
const PROBES_IN_FLIGHT_MAX: usize = 600;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const SINGLE_PODS: usize = 20;

fn deployment(index: usize, version: u8) -> Deployment {
    let (name, namespace) = (format!("app-{index}"), format!("load-{}", index / DEPLOYMENTS_PER_NAMESPACE));
    let mut deployment = objects::deployment(PODS_PER_NODE, &format!("registry.invalid/app:{version}"));
    deployment.set_name(&name);
    deployment.set_namespace(&namespace);
    deployment.spec_mut().selector_mut().set_match_labels([(GROUP_LABEL, &*name)]);
    deployment.spec_mut().template_mut().metadata_mut().set_labels([(GROUP_LABEL, &*name)]);
    deployment
}

/// What is observed during all phases.
#[derive(Default)]
struct Observed {
    /// In milliseconds.
    calls: Vec<f64>,
    failed_calls: u32,
    lost_nodes: BTreeSet<String>,
}

struct Load<'a> {
    sandbox: &'a Sandbox,
    client: Client,
    nodes: Informer<Node>,
    deployments: Informer<Deployment>,
    observed: RefCell<Observed>,
}

pub(super) async fn measure(sandbox: &Sandbox, programs: &[Program], run: &mut Run) -> Result<()> {
    let client = cluster::start(sandbox, programs, run.nodes).await?;
    let nodes = Informer::new(&Api::new(&client), InformerOptions::default());
    let deployments = Informer::new(&Api::new(&client), InformerOptions::default());
    let load = Load { sandbox, client, nodes, deployments, observed: RefCell::default() };
    let informers =
        futures::future::join(load.nodes.run(CancellationToken::new()), load.deployments.run(CancellationToken::new()));
    let phases = async {
        load.register(run).await?;
        tokio::select! {
            result = load.phases(run) => result,
            never = load.observe() => match never {},
        }
    };
    tokio::select! {
        result = phases => result,
        _ = informers => unreachable!("nothing cancels the informers"),
    }
}

impl Load<'_> {
    async fn register(&self, run: &mut Run) -> Result<()> {
        self.sandbox.step("registering the nodes");
        let begun = Instant::now();
        while self
            .nodes
            .lister()
            .list()
            .iter()
            .filter(|node| node.is_ready() && node.spec().taints().is_empty())
            .count()
            < run.nodes
        {
            sleep(POLL_INTERVAL).await;
        }
        run.record("nodes Ready, s", begun.elapsed().as_secs_f64());
        create_all(&api(&self.client), [ConfigMap::named(NAMESPACE, "probe")]).await
    }

    /// Calls begin on a fixed schedule, so that a slow one does not hide the next ones.
    async fn observe(&self) -> Infallible {
        let maps = &api::<ConfigMap>(&self.client);
        let ticks = futures::stream::iter(0_u64..).then(|index| async move {
            sleep(PROBE_INTERVAL).await;
            index
        });
        let calls = ticks.for_each_concurrent(PROBES_IN_FLIGHT_MAX, |index| async move {
            let begun = Instant::now();
            let is_ok = match index % 2 {
                0 => maps.get("probe").await.is_ok(),
                _ => maps.create(&ConfigMap::named(NAMESPACE, &format!("probe-{index}"))).await.is_ok(),
            };
            let mut observed = self.observed.borrow_mut();
            observed.calls.push(begun.elapsed().as_secs_f64() * 1e3);
            observed.failed_calls += u32::from(!is_ok);
        });
        let losses = async {
            let mut changes = self.nodes.changes(None);
            while let Some(change) = changes.next().await {
                let lost = change.states().filter(|node| !node.is_ready()).map(|node| node.name().to_owned());
                self.observed.borrow_mut().lost_nodes.extend(lost);
            }
        };
        futures::join!(calls, losses);
        std::future::pending().await
    }

    async fn phases(&self, run: &mut Run) -> Result<()> {
        self.fill(run).await?;
        self.start_single_pods(run).await?;
        let deployments = Api::<Deployment>::new(&self.client);
        self.sandbox.step("rolling out the update");
        let begun = Instant::now();
        for wanted in (0..run.nodes).step_by(10).map(|index| deployment(index, 2)) {
            let patch = Patch::Strategic(wanted.fields.clone());
            deployments.within(wanted.namespace()).patch(wanted.name(), &patch).await.during("update a Deployment")?;
        }
        self.rolled_out(run.nodes.div_ceil(10), 2).await;
        run.record("update of a tenth, s", begun.elapsed().as_secs_f64());
        self.sandbox.step("deleting the Deployments");
        let begun = Instant::now();
        for each in (0..run.nodes).map(|index| deployment(index, 1)) {
            deployments
                .within(each.namespace())
                .delete(each.name(), &DeleteOptions::default())
                .await
                .during("delete a Deployment")?;
        }
        let (pods, one) = (Api::<Pod>::new(&self.client), ListOptions { limit: 1, ..ListOptions::default() });
        while !pods.untyped().list(&one).await.during("list pods")?.items.is_empty() {
            sleep(POLL_INTERVAL).await;
        }
        run.record("deletion, s", begun.elapsed().as_secs_f64());
        self.record_p99(run, "p99 of calls afterwards, ms");
        run.record(table::FAILED_CALLS, self.observed.borrow().failed_calls.into());
        run.record(table::LOST, self.observed.borrow().lost_nodes.len() as f64);
        Ok(())
    }

    /// One client creates the Deployments as fast as it can, so the cluster is overloaded until the last pod is Ready.
    async fn fill(&self, run: &mut Run) -> Result<()> {
        self.sandbox.step("creating the pods");
        let processes = self.sandbox.started();
        let before = processes.iter().map(|process| process.cpu()).collect::<Result<Vec<_>>>()?;
        let begun = Instant::now();
        for index in 0..run.nodes {
            let deployment = deployment(index, 1);
            if index % DEPLOYMENTS_PER_NAMESPACE == 0 {
                create_all(&api(&self.client), [Namespace::named("", deployment.namespace())]).await?;
            }
            Api::new(&self.client)
                .within(deployment.namespace())
                .create(&deployment)
                .await
                .during("create a Deployment")?;
        }
        self.rolled_out(run.nodes, 1).await;
        run.record(table::READY, begun.elapsed().as_secs_f64());
        self.record_p99(run, table::P99);
        let pods = (run.nodes * PODS_PER_NODE) as f64;
        let (mut cpu, mut memory) = (Vec::new(), Vec::new());
        for (process, before) in processes.iter().zip(&before) {
            cpu.push(process.cpu()?.since(before).as_secs_f64() * 1e3 / pods);
            memory.push(process.pss_mib()? * 1_048.576 / pods);
        }
        for (figure, values) in [(table::CPU, cpu), (table::MEMORY, memory)] {
            for (component, value) in COMPONENTS.iter().zip(&values) {
                run.record(&format!("{figure}: {}", component.command()), *value);
            }
            run.record(&format!("{figure}: {}", table::PLANE), values.iter().rev().skip(1).sum());
            run.record(figure, values.iter().sum());
        }
        Ok(())
    }

    async fn start_single_pods(&self, run: &mut Run) -> Result<()> {
        self.sandbox.step("starting single pods");
        let (pods, mut slowest) = (api::<Pod>(&self.client), Duration::ZERO);
        for name in (0..SINGLE_PODS).map(|index| format!("single-{index}")) {
            let begun = Instant::now();
            create_all(&pods, [Pod::named(NAMESPACE, &name).with_spec(objects::pod_spec("registry.invalid/app:1"))])
                .await?;
            until(async || Ok(pods.get(&name).await.during("get a pod")?.is_some_and(|pod| pod.is_ready()))).await?;
            slowest = slowest.max(begun.elapsed());
            pods.delete(&name, &DeleteOptions::default()).await.during("delete a pod")?;
        }
        run.record(table::POD_START, slowest.as_secs_f64());
        Ok(())
    }

    /// Waits until so many Deployments have completed this generation.
    async fn rolled_out(&self, count: usize, generation: i64) {
        let (mut changes, mut complete) = (self.deployments.changes(None), BTreeSet::new());
        while complete.len() < count
            && let Some(change) = changes.next().await
        {
            let status = change.object().status();
            let counts = [status.replicas(), status.updated_replicas(), status.available_replicas()];
            match status.observed_generation() >= generation && counts == [PODS_PER_NODE as i64; 3] {
                true => complete.insert(change.object().name().to_owned()),
                false => complete.remove(change.object().name()),
            };
        }
    }

    fn record_p99(&self, run: &mut Run, figure: &str) {
        let mut calls = std::mem::take(&mut self.observed.borrow_mut().calls);
        calls.sort_by(f64::total_cmp);
        if let Some(p99) = calls.get(calls.len() * 99 / 100) {
            run.record(figure, *p99);
        }
    }
}
