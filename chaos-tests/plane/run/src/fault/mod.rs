//! Runs the steps of a plan: injects each fault, waits for its effect, heals it, and records all of that.
//!
//! A fault returns its witness, a sentence that says what was seen. One that fails or has no effect leaves a doubt in the
//! history, which makes the run inconclusive.

mod api;
pub(crate) mod clock;
mod names;
mod node;
mod process;
mod store;

use std::time::Duration;

use fairlead_plane_history::{self as history, Event, Facts, FaultStep};
use fairlead_plane_workload::Backlog;
use futures::future::{LocalBoxFuture, join, join_all};
use tokio::time::sleep;

pub use names::FAULTS;

use crate::cluster::{matches, until};
use crate::{Cluster, Component, Error, Fault, Step, Who};

/// How long a fault waits for its target, and stays beyond its time for its effect.
const EFFECT_WITHIN: Duration = Duration::from_secs(30);

/// What the faults of a run share.
pub(crate) struct Nemesis<'a> {
    cluster: &'a Cluster,
    backlog: Option<Backlog>,
}

impl<'a> Nemesis<'a> {
    /// Prepares what these steps need.
    pub(crate) async fn new(cluster: &'a Cluster, steps: &[&Step]) -> Result<Nemesis<'a>, Error> {
        let stalls = steps.iter().any(|step| matches!(step.fault, Fault::StalledWatchers(_)));
        let backlog = if stalls { Some(api::write_backlog(cluster).await?) } else { None };
        Ok(Nemesis { cluster, backlog })
    }

    /// Runs the tracks side by side.
    pub(crate) async fn run(&self, tracks: &[Vec<Step>]) {
        join_all(tracks.iter().map(|track| self.track(track, ""))).await;
    }

    fn track<'s>(&'s self, steps: &'s [Step], outer_target: &'s str) -> LocalBoxFuture<'s, ()> {
        Box::pin(async move {
            for step in steps {
                sleep(Duration::from_millis(step.after_ms)).await;
                if let Err(error) = self.step(step, outer_target).await {
                    self.cluster.recorder().record(Event::Doubt(format!("fault {}: {error}", step.fault.name())));
                }
            }
        })
    }

    async fn step(&self, step: &Step, outer_target: &str) -> Result<(), Error> {
        let target = match &step.on {
            Who::Named(pattern) => pattern.clone(),
            Who::Holder(lease) => self.holder(lease).await?,
            Who::Same => outer_target.to_owned(),
        };
        let (recorder, id) = (self.cluster.recorder(), self.cluster.recorder().next_id());
        let record = |step| recorder.record(history::Fault { id, step });
        record(FaultStep::Start {
            kind: step.fault.name(),
            targets: vec![target.clone()],
            impact: step.fault.impact(),
        });
        let epoch = step.until_elected.as_deref().and_then(|lease| self.epoch(lease));
        let witness = Active { nemesis: self, cluster: self.cluster, step, target, id, epoch }.inject().await;
        if let Ok(witness) = &witness {
            record(FaultStep::Witness(witness.clone()));
        }
        record(FaultStep::Healed);
        witness.map(drop)
    }

    async fn holder(&self, lease: &str) -> Result<String, Error> {
        let mut holder = None;
        until(EFFECT_WITHIN, || {
            holder = self.cluster.proxy().lease_holder(lease);
            holder.is_some()
        })
        .await;
        holder.ok_or_else(|| Error::Harness(format!("nobody holds the Lease {lease}")))
    }

    /// How often a Lease has changed hands, if it is held.
    fn epoch(&self, name: &str) -> Option<i64> {
        self.cluster.observer.state().objects.values().find_map(|object| match &object.facts {
            Facts::Lease(lease) if object.key.name == name && !lease.holder.is_empty() => Some(lease.transitions),
            _ => None,
        })
    }
}

/// A step that is being carried out.
struct Active<'a> {
    nemesis: &'a Nemesis<'a>,
    cluster: &'a Cluster,
    step: &'a Step,
    /// A name or a pattern.
    target: String,
    id: u64,
    /// Of the Lease that has to change hands, before the fault.
    epoch: Option<i64>,
}

fn no_effect(why: impl Into<String>) -> Error {
    Error::Harness(format!("no effect: {}", why.into()))
}

impl Active<'_> {
    async fn inject(&self) -> Result<String, Error> {
        match &self.step.fault {
            Fault::Proxy(rule) => api::rule(self, rule, false).await,
            Fault::ProxyLosing(rule) => api::rule(self, rule, true).await,
            Fault::StaleCache(age_ms) => api::stale_cache(self, *age_ms).await,
            Fault::Move(apiserver) => api::move_clients(self, apiserver).await,
            Fault::StalledWatchers(count) => api::stall_watchers(self, *count).await,
            Fault::SilentWebhook => api::silent_webhook(self).await,
            Fault::TouchReplicaSet => api::touch_replica_set(self).await,
            Fault::Kill => process::stop(self, async |component| component.kill().await).await,
            Fault::Terminate => process::stop(self, async |component| component.terminate().await).await,
            Fault::Pause => process::pause(self).await,
            Fault::Throttle => process::throttle(self).await,
            Fault::ClockJump(seconds) => clock::jump(self, *seconds).await,
            Fault::DeleteNode => node::delete(self).await,
            Fault::ForceDeletePods => node::force_delete_pods(self).await,
            Fault::ChangeStaticPod => node::change_static_pod(self).await,
            Fault::HangRuntime => node::hang_runtime(self).await,
            Fault::FreezeCache => store::freeze_cache(self).await,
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

    /// Waits while the fault stays, and runs the nested steps. `effects` counts what it has done so far; the final count is returned.
    async fn stay(&self, effects: impl Fn() -> u64) -> Result<u64, Error> {
        let effect = async || match until(EFFECT_WITHIN, || effects() > 0).await {
            true => Ok(()),
            false => Err(no_effect(format!("nothing of {} was affected", self.target))),
        };
        if self.step.from_effect {
            effect().await?;
        }
        if let Some(lease) = &self.step.until_elected
            && !until(EFFECT_WITHIN, || self.nemesis.epoch(lease) > self.epoch).await
        {
            return Err(no_effect(format!("nobody has taken over the Lease {lease} from {}", self.target)));
        }
        join(sleep(Duration::from_millis(self.step.for_ms)), self.nemesis.track(&self.step.during, &self.target)).await;
        effect().await?;
        Ok(effects())
    }
}
