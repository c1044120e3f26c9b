//! The faults of a cluster of real processes. `injection` and `portable` also serve the simulation.

mod api;
pub(crate) mod clock;
mod conversion;
mod event_watchers;
mod injection;
mod machine;
mod matrix;
mod names;
mod node;
mod overload;
mod portable;
mod process;
mod store;

use std::ops::Deref;
use std::sync::{Arc, MutexGuard};

use fairlead_client::rest;
use fairlead_plane_history::{ChangeJournal, Container, Recorder, Verb};
use fairlead_plane_proxy::Proxy;
use fairlead_plane_workload::{Backlog, Objects};
use futures::future::LocalBoxFuture;

use conversion::Conversion;
pub(crate) use event_watchers::EVENT_WATCHER;
use injection::no_effect;
pub(crate) use injection::run_track;
pub use injection::{EFFECT_WITHIN, Injection};
pub use names::FAULTS;
pub(crate) use store::measured_ms;

use crate::cluster::{Journals, Machine, Observer, matches};
use crate::scenario::objects;
use crate::testbed::Testbed;
use crate::{Cluster, Component, Error, Fault, Layout, Plan, Step};

/// What the faults of a run share.
pub(crate) struct Nemesis<'a> {
    cluster: &'a Cluster,
    backlog: Option<Backlog>,
    conversion: Option<Conversion>,
}

impl<'a> Nemesis<'a> {
    /// Prepares what these steps need.
    pub(crate) async fn new(cluster: &'a Cluster, steps: &[&Step]) -> Result<Nemesis<'a>, Error> {
        let stalls = steps.iter().any(|step| matches!(step.fault, Fault::StalledWatchers(_)));
        let backlog = if stalls { Some(api::write_backlog(cluster).await?) } else { None };
        Ok(Nemesis { cluster, backlog, conversion: None })
    }

    /// Prepares what the steps and the objects of a plan need.
    pub(crate) async fn of_plan(cluster: &'a Cluster, plan: &Plan) -> Result<Nemesis<'a>, Error> {
        let mut nemesis = Nemesis::new(cluster, &plan.steps()).await?;
        if objects(&plan.scenario) == Objects::Widgets {
            nemesis.conversion = Some(Conversion::start(cluster).await?);
        }
        Ok(nemesis)
    }
}

impl Testbed for Nemesis<'_> {
    fn layout(&self) -> &Layout {
        &self.cluster.layout
    }

    fn recorder(&self) -> &Arc<Recorder> {
        self.cluster.recorder()
    }

    fn proxy(&self) -> &Proxy {
        self.cluster.proxy()
    }

    fn observer(&self) -> &Observer {
        &self.cluster.observer
    }

    fn journals(&self) -> MutexGuard<'_, Journals> {
        self.cluster.journals()
    }

    fn real_containers(&self) -> Vec<Container> {
        self.cluster.machines().iter().flat_map(Machine::running).collect()
    }

    fn after_setup(&self, plan: &Plan) {
        if objects(&plan.scenario) == Objects::Large {
            store::limit_bandwidth(self.cluster);
        }
    }

    fn after_fault<'a>(&'a self, fault: &'a Fault) -> LocalBoxFuture<'a, Result<(), Error>> {
        Box::pin(matrix::finish_work(self.cluster, fault))
    }

    fn server_of(&self, client: &str, verb: Verb, resource: &str) -> Option<String> {
        self.cluster.balancer().ok()?.server_of(client, verb, resource)
    }

    fn change_journal(&self) -> LocalBoxFuture<'_, Result<Option<ChangeJournal>, Error>> {
        Box::pin(self.cluster.change_journal())
    }

    fn client<'a>(&'a self, name: &'a str) -> LocalBoxFuture<'a, Result<rest::Config, Error>> {
        Box::pin(self.cluster.client(name))
    }

    fn inject<'a>(&'a self, injection: &'a Injection<'a>) -> LocalBoxFuture<'a, Result<String, Error>> {
        let (backlog, conversion) = (self.backlog.as_ref(), self.conversion.as_ref());
        Box::pin(async move { Active { cluster: self.cluster, backlog, conversion, injection }.inject().await })
    }
}

/// An injection, with the processes that it acts on.
struct Active<'a> {
    cluster: &'a Cluster,
    backlog: Option<&'a Backlog>,
    conversion: Option<&'a Conversion>,
    injection: &'a Injection<'a>,
}

impl<'a> Deref for Active<'a> {
    type Target = Injection<'a>;

    fn deref(&self) -> &Injection<'a> {
        self.injection
    }
}

impl Active<'_> {
    async fn inject(&self) -> Result<String, Error> {
        match &self.step.fault {
            Fault::Proxy(rule) => self.rule(rule, false).await,
            Fault::ProxyLosing(rule) => self.rule(rule, true).await,
            Fault::StaleCache(age_ms) => self.stale_cache(*age_ms).await,
            Fault::Move(apiserver) => self.move_clients(self.cluster.clients().await, apiserver).await,
            Fault::StalledWatchers(count) => api::stall_watchers(self, *count).await,
            Fault::Overload { is_exempt } => overload::overload(self, *is_exempt).await,
            Fault::SilentWebhook => api::silent_webhook(self).await,
            Fault::FailConversion => conversion::fail(self).await,
            Fault::ChangeStorageVersion => conversion::change_storage_version(self).await,
            Fault::Matrix(cell) => matrix::inject(self, *cell).await,
            Fault::BadObject => matrix::bad_object(self).await,
            Fault::TouchReplicaSet => api::touch_replica_set(self).await,
            Fault::Kill => match self.cluster.machine(&self.target) {
                Some(machine) => machine::kill_agent(self, machine).await,
                None => process::stop(self, async |component| component.kill().await).await,
            },
            Fault::KillContainer => machine::kill_container(self).await,
            Fault::Terminate => process::stop(self, async |component| component.terminate().await).await,
            Fault::Pause => process::pause(self).await,
            Fault::Throttle => process::throttle(self).await,
            Fault::ClockJump(seconds) => clock::jump(self, *seconds).await,
            Fault::DeleteNode => node::delete(self).await,
            Fault::ForceDeletePods => node::force_delete_pods(self).await,
            Fault::ChangeStaticPod => node::change_static_pod(self).await,
            Fault::HangRuntime => self.hang_runtime().await,
            Fault::FreezeCache => store::freeze_cache(self).await,
            Fault::StoreDelay(ms) => store::delay(self, *ms).await,
            Fault::EventWatchers(count) => event_watchers::watch(self, *count).await,
            Fault::FlipOwner => store::flip_owner(self).await,
            Fault::Restore(bump) => store::restore(self, *bump).await,
            Fault::Store(role, spec) => store::inject(self, *role, spec).await,
        }
    }

    /// The processes that the target names.
    fn components(&self) -> Result<Vec<&Component>, Error> {
        let found: Vec<_> = self.cluster.components().iter().filter(|it| matches(&self.target, it.name())).collect();
        if found.is_empty() { Err(no_effect(format!("there is no process {}", self.target))) } else { Ok(found) }
    }
}
