//! Stands in for the scheduler and the node agents under the controllers: renews the nodes' Leases, binds each pod, marks it
//! ready, and finishes its deletion.

use std::cell::RefCell;
use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::time::Duration;

use fairlead_bench_common::error::{During as _, Error, Result};
use fairlead_client::clock;
use fairlead_client::rest::{self, Client, DeleteOptions, Patch};
use fairlead_client::typed::{Api, Cached, Delta};
use fairlead_typed::Kind as _;
use fairlead_typed::coordination_v1::Lease;
use fairlead_typed::core_v1::{Binding, ObjectReference, Pod, PodCondition};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

use crate::control_plane::{CONCURRENCY, PodWatch, api, create_all};
use crate::objects::{self, NAMESPACE};

const LEASE_NAMESPACE: &str = "kube-node-lease";
/// The kubelet's.
const LEASE_RENEW_INTERVAL: Duration = Duration::from_secs(10);

/// How many pods exist, by image and by whether they are ready and not terminating.
#[derive(Debug, Default)]
struct Census(HashMap<(String, bool), usize>);

impl Census {
    fn count(&mut self, pod: &Pod) -> &mut usize {
        let image = pod.spec().containers().first().map_or("", |container| container.image());
        self.0.entry((image.to_owned(), pod.is_ready() && !pod.is_terminating())).or_default()
    }
}

enum Action {
    Start(Cached<Pod>, usize),
    Remove(Cached<Pod>),
}

pub(crate) struct Simulator {
    pods: Api<Pod>,
    leases: Api<Lease>,
    nodes: usize,
    /// With the state in which each pod is counted, by UID.
    census: RefCell<(Census, HashMap<String, Cached<Pod>>)>,
}

impl Simulator {
    /// Creates the nodes.
    pub(crate) async fn new(client: &Client, nodes: usize) -> Result<Simulator> {
        let leases = Api::new(client).within(LEASE_NAMESPACE);
        create_all(&api(client), (0..nodes).map(objects::node)).await?;
        create_all(&leases, (0..nodes).map(lease)).await?;
        Ok(Simulator { pods: api(client), leases, nodes, census: RefCell::default() })
    }

    /// Whether exactly so many pods exist, all ready and with this image.
    pub(crate) fn has_only(&self, pods: usize, image: &str) -> bool {
        let (census, all) = &*self.census.borrow();
        all.len() == pods && census.0.get(&(image.to_owned(), true)).copied().unwrap_or_default() == pods
    }

    pub(crate) async fn run(&self, watch: PodWatch) -> Result<Infallible> {
        tokio::select! {
            failed = self.run_pods(watch) => failed,
            failed = self.renew_leases() => failed,
        }
    }

    async fn renew_leases(&self) -> Result<Infallible> {
        loop {
            tokio::time::sleep(LEASE_RENEW_INTERVAL).await;
            let renew = |node| async move {
                let patch = Patch::Merge(lease(node).into_object().fields);
                self.leases.patch(&objects::node_name(node), &patch).await.during("renew a Lease")
            };
            futures::future::try_join_all((0..self.nodes).map(renew)).await?;
        }
    }

    async fn run_pods(&self, mut watch: PodWatch) -> Result<Infallible> {
        // At most two actions for each pod wait here.
        let mut waiting = VecDeque::new();
        let mut running = FuturesUnordered::new();
        let mut added = 0;
        loop {
            while running.len() < CONCURRENCY
                && let Some(action) = waiting.pop_front()
            {
                running.push(self.perform(action));
            }
            tokio::select! {
                Some(result) = running.next() => result?,
                change = watch.changes.next() => {
                    let change = change.ok_or_else(|| Error::new("the watch of pods has ended".to_owned()))?;
                    self.record(&change);
                    waiting.extend(match change {
                        Delta::Added(pod) if pod.is_terminating() => Some(Action::Remove(pod)),
                        Delta::Added(pod) => {
                            added += 1;
                            Some(Action::Start(pod, added % self.nodes))
                        }
                        Delta::Updated { old, new } if new.is_terminating() && !old.is_terminating() => Some(Action::Remove(new)),
                        Delta::Updated { .. } | Delta::Deleted(_) => None,
                    });
                }
            }
        }
    }

    fn record(&self, change: &Delta<Pod>) {
        let ((census, all), pod) = (&mut *self.census.borrow_mut(), change.object());
        if let Some(old) = all.remove(pod.uid()) {
            *census.count(&old) -= 1;
        }
        if !matches!(change, Delta::Deleted(_)) {
            *census.count(pod) += 1;
            all.insert(pod.uid().to_owned(), pod.clone());
        }
    }

    async fn perform(&self, action: Action) -> Result<()> {
        let result = match action {
            Action::Start(pod, node) => self.start(pod.name(), node).await,
            Action::Remove(pod) => {
                self.pods.delete(pod.name(), &DeleteOptions { grace_seconds: Some(0), ..Default::default() }).await
            }
        };
        match result {
            // The controllers have deleted the pod meanwhile.
            Err(error) if error.is_not_found() || error.is_conflict() => Ok(()),
            result => result.during("simulate a pod"),
        }
    }

    async fn start(&self, name: &str, node: usize) -> std::result::Result<(), rest::Error> {
        let target = ObjectReference::default().with_kind("Node").with_name(objects::node_name(node));
        self.pods.submit(name, "binding", &Binding::named(NAMESPACE, name).with_target(target)).await?;
        let condition = |type_| {
            PodCondition::default().with_type(type_).with_status("True").with_last_transition_time(clock::now())
        };
        let mut running = Pod::default();
        running.status_mut().set_phase("Running");
        running.status_mut().set_conditions(["Initialized", "ContainersReady", "Ready"].map(condition));
        self.pods.subresource("status").patch(name, &Patch::Strategic(running.into_object().fields)).await.map(drop)
    }
}

fn lease(node: usize) -> Lease {
    let name = objects::node_name(node);
    let mut lease = Lease::named(LEASE_NAMESPACE, &name);
    lease.spec_mut().set_holder_identity(name);
    lease.spec_mut().set_renew_time(clock::now());
    lease
}
