//! The phases of a run that are the same on real processes and in the simulation.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use fairlead_client::rest;
use fairlead_plane_check::unconverged;
use fairlead_plane_history::{ChangeJournal, Container, Content, Event, Phase, Recorder, Verb};
use fairlead_plane_proxy::Proxy;
use fairlead_plane_workload::{Context, Environment, Running, client_names};
use futures::future::{LocalBoxFuture, join_all};
use tokio::time::sleep;

use crate::cluster::{Journals, Observer};
use crate::error::During as _;
use crate::fault::{Injection, run_track};
use crate::scenario::{has_containers, objects};
use crate::{Error, Fault, Layout, Plan};

/// A started cluster, real or simulated, on which a plan can run.
pub trait Testbed {
    /// The size and the settings of the cluster.
    fn layout(&self) -> &Layout;
    /// The recorder of the history.
    fn recorder(&self) -> &Arc<Recorder>;
    /// The proxy in front of the apiservers.
    fn proxy(&self) -> &Proxy;
    /// The observer of the store.
    fn observer(&self) -> &Observer;
    /// The journals of the nodes' runtimes.
    fn journals(&self) -> MutexGuard<'_, Journals>;
    /// The containers that run on nodes without a journal.
    fn real_containers(&self) -> Vec<Container> {
        Vec::new()
    }

    /// Called when the workloads have created their objects.
    fn after_setup(&self, _plan: &Plan) {}

    /// Called when a fault has been healed.
    fn after_fault<'a>(&'a self, _fault: &'a Fault) -> LocalBoxFuture<'a, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }

    /// Behind a load balancer, the apiserver that a client's last request of this kind has reached.
    fn server_of(&self, _client: &str, _verb: Verb, _resource: &str) -> Option<String> {
        None
    }

    /// The apiservers' change journal, if it is checked.
    fn change_journal(&self) -> LocalBoxFuture<'_, Result<Option<ChangeJournal>, Error>> {
        Box::pin(async { Ok(None) })
    }

    /// The configuration of an administrator that has a listener of the proxy under this name.
    fn client<'a>(&'a self, name: &'a str) -> LocalBoxFuture<'a, Result<rest::Config, Error>>;
    /// Injects a fault, holds it with [`Injection::stay`], heals it, and returns its witness.
    fn inject<'a>(&'a self, injection: &'a Injection<'a>) -> LocalBoxFuture<'a, Result<String, Error>>;
}

/// Starts the plan's workloads, and returns after their warm-up.
pub async fn start_workloads(testbed: &dyn Testbed, plan: &Plan) -> Result<Running, Error> {
    let mut configs = BTreeMap::new();
    for name in client_names(&plan.workloads) {
        configs.insert(name.clone(), testbed.client(&name).await?);
    }
    let nodes = testbed.layout().node_names().collect();
    let context = Context { recorder: Arc::clone(testbed.recorder()), seed: plan.seed, nodes, configs };
    let environment = Environment {
        has_containers: has_containers(&plan.scenario),
        objects: objects(&plan.scenario),
        ..Environment::default()
    };
    let workloads = Running::start(&plan.workloads, context, &environment).await.during("start the workloads")?;
    testbed.after_setup(plan);
    testbed.recorder().record(Phase::Faults);
    sleep(Duration::from_millis(plan.warm_up_ms)).await;
    Ok(workloads)
}

/// Runs the plan's waves of faults in turn, and the tracks of each wave side by side.
pub async fn run_waves(testbed: &dyn Testbed, plan: &Plan) {
    for (index, wave) in plan.waves.iter().enumerate() {
        if index > 0 {
            sleep(Duration::from_millis(plan.calm_ms)).await;
        }
        join_all(wave.iter().map(|track| run_track(testbed, track, ""))).await;
    }
    testbed.recorder().record(Phase::Healed);
}

/// Waits for the cluster to converge after the workloads have stopped, and records their final state.
pub async fn converge(testbed: &dyn Testbed, plan: &Plan, workloads: Running) -> Result<(), Error> {
    for unmet in workloads.converge(Duration::from_millis(plan.limits.converge_ms), || is_converged(testbed)).await {
        testbed.recorder().record(Event::Failure(unmet));
    }
    let content = Content { journal: testbed.change_journal().await?.map(Box::new), ..Content::default() };
    testbed.observer().sync().await?;
    testbed.recorder().record_with(&Phase::Final.into(), &content);
    workloads.finish().await;
    Ok(())
}

fn is_converged(testbed: &dyn Testbed) -> bool {
    let objects = &testbed.observer().state().objects;
    let has_pod = |container: &Container| objects.get(&container.pod).is_some_and(|pod| pod.uid == container.uid);
    unconverged(objects).is_empty() && testbed.journals().running().chain(&testbed.real_containers()).all(has_pod)
}
