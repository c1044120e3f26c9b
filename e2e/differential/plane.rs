//! One side of the comparison: a control plane on loopback, and the summaries of its objects.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use fairlead_api::object::Object;
use fairlead_chaos_tests::cluster::process::{Port, Target};
use fairlead_client::rest::{
    Api, Client, Config, DeleteOptions, Event, ListOptions, Options, Patch, Resource, Selection, Watch,
};
use futures::future::try_join_all;
use serde_json::json;
use tempfile::TempDir;
use tokio::process::Child;

use super::placement::PRIORITIES;
use super::scenario::Action;
use super::summary::{State, summarize};
use crate::swap::mix::Origin;
use crate::swap::nodes::{self, fields};
use crate::upstream::layout::Layout;

const READY_WITHIN: Duration = Duration::from_secs(180);
/// The nodes send no heartbeats. Upstream's quota controller races with admission, and corrects that at its next full pass.
const CONTROLLER_FLAGS: &str = "--leader-elect=false --kube-api-qps=1000 --kube-api-burst=1000 \
    --allocate-node-cidrs=false --node-monitor-grace-period=24h --controllers=*,-ttl --resource-quota-sync-period=15s";
/// On by default in the release that we follow.
const NEWER_FEATURES: &str = "--feature-gates=DeploymentReplicaSetTerminatingReplicas=true";

static RESOURCES: [Resource; 17] = [
    Resource::cluster("", "v1", "namespaces", "Namespace"),
    Resource::cluster("", "v1", "nodes", "Node"),
    Resource::cluster("scheduling.k8s.io", "v1", "priorityclasses", "PriorityClass"),
    Resource::namespaced("", "v1", "endpoints", "Endpoints"),
    Resource::namespaced("", "v1", "persistentvolumeclaims", "PersistentVolumeClaim"),
    Resource::namespaced("", "v1", "pods", "Pod"),
    Resource::namespaced("", "v1", "resourcequotas", "ResourceQuota"),
    Resource::namespaced("", "v1", "serviceaccounts", "ServiceAccount"),
    Resource::namespaced("", "v1", "services", "Service"),
    Resource::namespaced("apps", "v1", "controllerrevisions", "ControllerRevision"),
    Resource::namespaced("apps", "v1", "daemonsets", "DaemonSet"),
    Resource::namespaced("apps", "v1", "deployments", "Deployment"),
    Resource::namespaced("apps", "v1", "replicasets", "ReplicaSet"),
    Resource::namespaced("apps", "v1", "statefulsets", "StatefulSet"),
    Resource::namespaced("batch", "v1", "jobs", "Job"),
    Resource::namespaced("discovery.k8s.io", "v1", "endpointslices", "EndpointSlice"),
    Resource::namespaced("policy", "v1", "poddisruptionbudgets", "PodDisruptionBudget"),
];

pub(super) struct Plane {
    processes: Vec<Child>,
    pub(super) client: Client,
    layout: Layout,
    origin: Origin,
    states: RefCell<BTreeMap<String, State>>,
    _store_ports: [Port; 2],
    directory: TempDir,
}

impl Plane {
    /// Our store, and an apiserver of `origin`.
    pub(super) async fn start_apiserver(programs: &Path, origin: Origin) -> Result<Plane> {
        let (directory, ports) =
            (TempDir::with_prefix("fairlead-differential-")?, [Port::reserve()?, Port::reserve()?]);
        let [url, peer] = ports.each_ref().map(|port| format!("http://{}", port.address()));
        let layout = Layout::make(programs, &directory.path().join("kubernetes"), std::slice::from_ref(&url))?;
        let options = Options { rate: 0.0, ..Options::default() };
        let client = Client::new(Config::of_component(Some(&layout.admin()), None)?, options)?;
        let mut plane = Plane {
            processes: Vec::new(),
            client,
            layout,
            origin,
            states: RefCell::default(),
            _store_ports: ports,
            directory,
        };

        let ours = Target::fairlead()?.program().to_owned();
        let store = format!(
            "store --unsafe-no-fsync --listen-client-urls={url} --advertise-client-urls={url} --listen-peer-urls={peer}"
        );
        plane.spawn("store", Command::new(&ours), &store)?;
        plane.spawn(
            "apiserver",
            plane.layout.command("kube-apiserver", (origin == Origin::Ours).then_some((&ours, "apiserver")))?,
            "",
        )?;
        plane.await_object("apiserver", "Service", "kubernetes").await?;
        Ok(plane)
    }

    /// Our store and apiserver, and the controllers and scheduler of `origin`.
    pub(super) async fn start(programs: &Path, origin: Origin) -> Result<Plane> {
        let mut plane = Plane { origin, ..Plane::start_apiserver(programs, Origin::Ours).await? };
        let ours = Target::fairlead()?.program().to_owned();
        for value in 0..PRIORITIES {
            plane.perform("", &Action::Create("PriorityClass", format!("p{value}"), json!({"value": value}))).await?;
        }

        let kubeconfig = plane.layout.file("scheduler.conf");
        let config = include_str!("scheduler.yaml").replace("$KUBECONFIG", &kubeconfig.to_string_lossy());
        fs::write(plane.directory.path().join("scheduler.yaml"), config)?;
        for (manifest, role, flags) in [
            ("kube-controller-manager", "controllers", CONTROLLER_FLAGS),
            ("kube-scheduler", "scheduler", "--leader-elect=false --config=scheduler.yaml"),
        ] {
            let mut command = plane.layout.command(manifest, (origin == Origin::Ours).then_some((&ours, role)))?;
            command.args((origin == Origin::Upstream).then_some(NEWER_FEATURES));
            plane.spawn(role, command, flags)?;
        }
        plane.await_object("controllers", "ServiceAccount", "default").await?;
        Ok(plane)
    }

    fn spawn(&mut self, name: &str, mut command: Command, flags: &str) -> Result<()> {
        let log = File::create(self.directory.path().join(name))?;
        command.args(flags.split_whitespace()).current_dir(&self.directory).stdout(log.try_clone()?).stderr(log);
        self.processes.push(tokio::process::Command::from(command).kill_on_drop(true).spawn()?);
        Ok(())
    }

    /// Waits for an object that `process` creates in the default namespace.
    async fn await_object(&self, process: &str, kind: &str, name: &str) -> Result<()> {
        let (started, log) = (Instant::now(), self.directory.path().join(process));
        while let Err(error) = self.api(kind, "default").get(name).await {
            ensure!(started.elapsed() < READY_WITHIN, "{error}\n{}", fs::read_to_string(&log)?);
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        Ok(())
    }

    fn api(&self, kind: &str, namespace: &str) -> Api {
        let resource = RESOURCES.iter().find(|resource| resource.kind == kind).unwrap();
        let api = self.client.api(resource);
        if resource.namespaced { api.within(namespace) } else { api }
    }

    pub(super) fn state(&self, namespace: &str) -> State {
        self.states.borrow().get(namespace).cloned().unwrap_or_default()
    }

    /// Simulates the nodes and keeps the states current, until a request fails.
    pub(super) async fn follow(&self) -> Result<()> {
        let watches = try_join_all(RESOURCES.iter().map(|resource| self.watch(resource)));
        tokio::try_join!(nodes::simulate(self.layout.admin()), watches).map(drop)
    }

    async fn watch(&self, resource: &Resource) -> Result<()> {
        let list = self.client.api(resource).list(&ListOptions::default()).await?;
        list.items.iter().for_each(|object| self.record(resource, object, true));
        let mut watch = Watch::new(self.client.api(resource), Selection::default(), list.resource_version);
        loop {
            match watch.next().await? {
                Event::Added(object) | Event::Modified(object) => self.record(resource, &object, true),
                Event::Deleted(object) => self.record(resource, &object, false),
                Event::Bookmark { .. } => {}
            }
        }
    }

    fn record(&self, resource: &Resource, object: &Object, exists: bool) {
        // A node's name begins with its namespace.
        let namespace = if resource.namespaced { object.namespace() } else { object.name().split('-').next().unwrap() };
        let mut states = self.states.borrow_mut();
        let state = states.entry(namespace.to_owned()).or_default();
        let key = (resource.kind.to_string(), object.name().to_owned());
        if exists {
            state.objects.insert(key, summarize(&resource.kind, object, self.origin));
        } else {
            state.objects.remove(&key);
        }
        state.changed = Some(Instant::now());
    }

    /// Keeps the namespace busy until the object's next event, unless the watch has delivered `version` already.
    fn expect_event(&self, namespace: &str, kind: &str, name: &str, version: u64) {
        let mut states = self.states.borrow_mut();
        let objects = &mut states.entry(namespace.to_owned()).or_default().objects;
        let summary = objects.entry((kind.to_owned(), name.to_owned())).or_default();
        summary.is_busy |= summary.version < version;
    }

    pub(super) async fn perform(&self, namespace: &str, action: &Action) -> Result<()> {
        let mut pods: Vec<_> = self.state(namespace).objects.into_iter().filter(|(key, _)| key.0 == "Pod").collect();
        // Pods at the same place in this order are alike on both sides.
        pods.sort_by(|a, b| a.1.line.cmp(&b.1.line));
        let nth_pod = |index: usize| Some(&pods[index.checked_rem(pods.len())?].0.1);
        let (pod_api, gracefully) = (self.api("Pod", namespace), DeleteOptions::default());
        match action {
            Action::Create(kind, name, body) => {
                let (api, mut body) = (self.api(kind, namespace), body.clone());
                body["metadata"]["name"] = json!(name);
                self.expect_event(namespace, kind, name, u64::MAX);
                api.create(&Object { kind: api.resource().gvk(), fields: fields(&body) }).await?;
            }
            Action::Patch(kind, name, patch) => {
                let patched = self.api(kind, namespace).patch(name, &Patch::Merge(fields(patch))).await?;
                self.expect_event(namespace, kind, name, patched.resource_version().parse()?);
            }
            Action::Delete(kind, name, propagation) => {
                let options = DeleteOptions { propagation: Some(*propagation), ..gracefully };
                self.expect_event(namespace, kind, name, u64::MAX);
                self.api(kind, namespace).delete(name, &options).await?;
            }
            Action::DeletePod(index) => {
                if let Some(name) = nth_pod(*index) {
                    self.expect_event(namespace, "Pod", name, u64::MAX);
                    pod_api.delete(name, &gracefully).await?;
                }
            }
            Action::RelabelPod(index) => {
                if let Some(name) = nth_pod(*index) {
                    let patch = json!({"metadata": {"labels": {"app": "other"}}});
                    let patched = pod_api.patch(name, &Patch::Merge(fields(&patch))).await?;
                    self.expect_event(namespace, "Pod", name, patched.resource_version().parse()?);
                }
            }
            Action::DeleteUnscheduledPods => {
                for ((_, name), _) in pods.iter().filter(|(_, pod)| pod.is_unscheduled) {
                    self.expect_event(namespace, "Pod", name, u64::MAX);
                    pod_api.delete(name, &gracefully).await?;
                }
            }
        }
        Ok(())
    }
}
