//! The node agent's workload: one pod at a time, from the request that creates it to the watch event that shows it Running.
//!
//! A pod names its node and has what any pod gets: an address on the pod network, and a service account's volume.

use std::time::{Duration, Instant};

use fairlead_assembly::Component;
use fairlead_bench_common::control_plane::until;
use fairlead_bench_common::error::{During as _, Error, Result, require};
use fairlead_bench_common::program::Program;
use fairlead_bench_common::sandbox::Sandbox;
use fairlead_bench_report::median;
use fairlead_client::rest::{Client, ListOptions};
use fairlead_typed::core_v1::{ConfigMap, Node, Pod};

use crate::control_plane::{self, PodWatch, api, create_all};
use crate::image::ARCHIVE;
use crate::objects::{self, NAMESPACE};
use crate::programs::{Programs, Side};
use crate::report::{Figure, Figures};
use crate::{image, node};

/// The kubelet notices containers once in this period.
const RELIST_PERIOD: Duration = Duration::from_secs(1);

pub(crate) async fn measure(sandbox: &Sandbox, programs: &Programs, side: Side, pods: usize) -> Result<Figures> {
    let client = control_plane::start(sandbox, programs).await?;
    start_node(sandbox, programs, side, &client).await?;
    sandbox.step("waiting for a pod to run");
    let mut watch = PodWatch::open(&client, "status.phase=Running").await;
    // The first pod also creates the bridge.
    start_pod(&client, &mut watch, "warm-up").await?;
    let mut millis = Vec::new();
    for index in 0..pods {
        // Without this, each pod would be created just after a relist, which is the kubelet's worst case.
        tokio::time::sleep(RELIST_PERIOD.mul_f64((index as f64 + 0.5) / pods as f64)).await;
        millis.push(start_pod(&client, &mut watch, &format!("pod-{index}")).await?.as_secs_f64() * 1e3);
    }
    tokio::time::sleep(RELIST_PERIOD).await;
    api::<Pod>(&client).list(&ListOptions::default()).await.during("list pods")?.iter().try_for_each(verify)?;
    let figures = [(Figure::Millis, median(&millis)), (Figure::SlowestMillis, millis.into_iter().reduce(f64::max))];
    Ok(figures.into_iter().filter_map(|(figure, value)| Some((figure, value?))).collect())
}

async fn start_node(sandbox: &Sandbox, programs: &Programs, side: Side, client: &Client) -> Result<()> {
    // Controllers would provide these two.
    let ca = std::fs::read_to_string(sandbox.directory().join("ca.crt")).during("read the CA")?;
    create_all(&api(client), [ConfigMap::named(NAMESPACE, "kube-root-ca.crt").with_data([("ca.crt", ca)])]).await?;
    let mut object = Node::named("", node::NAME);
    object.spec_mut().set_pod_cidr(node::POD_CIDR);
    create_all(&api(client), [object]).await?;

    image::write(sandbox)?;
    let runtime: &[&str] = match side {
        Side::Fairlead => &["--runtime=embedded", "--image-archive", ARCHIVE],
        Side::Upstream => {
            node::start_containerd(sandbox)?;
            node::wait_for_containerd(sandbox).await?;
            let flags = ["--address", node::CONTAINERD_SOCKET, "--namespace=k8s.io", "image", "import", ARCHIVE];
            let output = sandbox.run("import", &Program::plain("ctr"), &flags).await?;
            require(!output.contains("ctr:"), format_args!("cannot import the image: {output}"))?;
            &[node::CONTAINERD_FLAG]
        }
    };
    sandbox.step("waiting for a Ready node");
    let flags = [runtime, &["--kube-api-qps=100000", "--kube-api-burst=100000"]].concat();
    node::start_agent(sandbox, &programs.of(side, Component::NodeAgent), &flags)?;
    until(async || node::is_ready(client).await).await
}

async fn start_pod(client: &Client, running: &mut PodWatch, name: &str) -> Result<Duration> {
    let pod = Pod::named(NAMESPACE, name).with_spec(objects::pod_spec(image::NAME).with_node_name(node::NAME));
    let begun = Instant::now();
    create_all(&api(client), [pod]).await?;
    while let Some(change) = running.changes.next().await {
        if change.object().name() == name {
            return Ok(begun.elapsed());
        }
    }
    Err(Error::new("the watch of pods has ended".to_owned()))
}

fn verify(pod: &Pod) -> Result<()> {
    let (name, status) = (pod.name(), pod.status());
    let has_own_address = !["", node::ADDRESS].contains(&status.pod_ip());
    require(has_own_address, format_args!("pod {name} has no address on the pod network"))?;
    let container = status.container_statuses().first();
    let is_running = container.is_some_and(|container| container.ready() && container.restart_count() == 0);
    require(is_running, format_args!("the container of pod {name} did not keep running; is busybox a static build?"))
}
