//! A node for tests: a pod manager on a fake runtime and an API server in memory.

use std::sync::Arc;
use std::time::Duration;

use fairlead_client::events::recorder;
use fairlead_cri::{Labels, Runtime as _, v1};
use fairlead_fake::FakeRuntime;
use fairlead_harness::{Cluster, parse};
use fairlead_typed::core_v1::{ContainerStatus, Node, Pod};
use tempfile::TempDir;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::observed::container_statuses;
use crate::{Dependencies, PodManager, Settings};

const NODE: &str = "
metadata: {name: n1}
status:
  capacity: {cpu: '2', memory: 4Gi, pods: '110'}
  allocatable: {cpu: '2', memory: 4Gi, pods: '110'}
  addresses: [{type: InternalIP, address: 127.0.0.1}]";

pub(crate) struct TestNode {
    pub(crate) cluster: Cluster,
    pub(crate) runtime: FakeRuntime,
    pub(crate) settings: Settings,
    pub(crate) node: watch::Sender<Option<Arc<Node>>>,
    pub(crate) manager: PodManager,
    pub(crate) directory: TempDir,
    shutdown: CancellationToken,
}

impl TestNode {
    pub(crate) fn fake() -> TestNode {
        TestNode::with(|settings| settings.fake = true)
    }

    pub(crate) fn with(configure: impl FnOnce(&mut Settings)) -> TestNode {
        let (cluster, directory) = (Cluster::new(), TempDir::new().unwrap());
        let mut settings = Settings {
            node_name: "n1".into(),
            root_dir: directory.path().join("root"),
            pod_logs_dir: directory.path().join("logs"),
            resolv_conf: None,
            ..Settings::default()
        };
        configure(&mut settings);
        let runtime = FakeRuntime::starting_at(cluster.now().seconds * 1_000_000_000);
        let node = watch::Sender::new(Some(Arc::new(cluster.create(parse(NODE)))));
        let (manager, shutdown) = launch(&cluster, &runtime, &settings, &node);
        TestNode { cluster, runtime, settings, node, manager, directory, shutdown }
    }

    pub(crate) async fn stop(&self) {
        self.shutdown.cancel();
        self.cluster.advance(1).await;
    }

    pub(crate) fn start(&mut self) {
        (self.manager, self.shutdown) = launch(&self.cluster, &self.runtime, &self.settings, &self.node);
    }

    /// Creates a pod from the fields of its spec in flow style, and lets a moment pass.
    pub(crate) async fn run(&self, name: &str, spec: &str) {
        self.run_annotated(name, "", spec).await;
    }

    pub(crate) async fn run_annotated(&self, name: &str, annotations: &str, spec: &str) {
        let yaml =
            format!("metadata: {{name: {name}, annotations: {{{annotations}}}}}\nspec: {{nodeName: n1, {spec}}}");
        self.cluster.create::<Pod>(parse(&yaml));
        moment().await;
    }

    pub(crate) fn pod(&self, name: &str) -> Pod {
        self.cluster.get(name)
    }

    pub(crate) fn container(&self, pod: &str, name: &str) -> ContainerStatus {
        container_statuses(self.pod(pod).status()).find(|status| status.name() == name).unwrap().clone()
    }

    /// `Running`, or the reason for which a container waits or has terminated.
    pub(crate) fn state(&self, pod: &str, name: &str) -> String {
        let status = self.container(pod, name);
        let reason =
            status.state().waiting().map(|it| it.reason()).or(status.state().terminated().map(|it| it.reason()));
        reason.unwrap_or("Running").into()
    }

    /// The phase and the reason.
    pub(crate) fn outcome(&self, name: &str) -> String {
        let pod = self.pod(name);
        format!("{} {}", pod.status().phase(), pod.status().reason()).trim().into()
    }

    pub(crate) fn config(&self, pod: &str, name: &str) -> v1::ContainerConfig {
        self.runtime.container_config(&self.runtime.running(pod, name).unwrap()).unwrap()
    }

    pub(crate) async fn exit(&self, pod: &str, name: &str, code: i32) {
        self.runtime.exit(&self.runtime.running(pod, name).unwrap(), code, "");
        moment().await;
    }

    pub(crate) async fn sandboxes(&self) -> Vec<v1::PodSandbox> {
        self.runtime.list_sandboxes(&Labels::new()).await.unwrap()
    }

    #[track_caller]
    pub(crate) fn assert_event(&self, start: &str) {
        let events = self.cluster.events();
        assert!(events.iter().any(|event| event.starts_with(start)), "{start:?} is not in {events:#?}");
    }
}

/// With paused time this returns once all that waits for no timer is done.
pub(crate) async fn moment() {
    tokio::time::sleep(Duration::from_millis(5)).await;
}

fn launch(
    cluster: &Cluster,
    runtime: &FakeRuntime,
    settings: &Settings,
    node: &watch::Sender<Option<Arc<Node>>>,
) -> (PodManager, CancellationToken) {
    let (client, shutdown) = (cluster.client(), CancellationToken::new());
    let (recorder, reporter) = recorder(&client, "kubelet");
    let runtime = Arc::new(runtime.clone());
    let dependencies = Dependencies { client, recorder, clock: cluster.clock(), runtime, node: node.subscribe() };
    let manager = PodManager::new(settings.clone(), dependencies);
    let (running, token) = (manager.clone(), shutdown.clone());
    fairlead_task::spawn(async move { tokio::join!(running.run(token.clone()), reporter.run(token)) });
    (manager, shutdown)
}
