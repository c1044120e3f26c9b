//! Runs the steps of a plan: injects each fault, waits for its effect, heals it, and records all of that.
//!
//! A fault returns its witness, a sentence that says what was seen. One that fails or has no effect leaves a doubt in the
//! history, which makes the run inconclusive.

use std::time::Duration;

use fairlead_plane_history::{self as history, Event, Facts, FaultStep};
use futures::future::{LocalBoxFuture, join};
use tokio::time::sleep;

use crate::cluster::until;
use crate::testbed::Testbed;
use crate::{Error, Step, Who};

/// How long a fault waits for its target, and stays beyond its time for its effect.
pub const EFFECT_WITHIN: Duration = Duration::from_secs(30);

/// A step that is being carried out.
pub struct Injection<'a> {
    /// The step of the plan.
    pub step: &'a Step,
    /// The name of the affected process or client, or a pattern of names.
    pub target: String,
    pub(super) testbed: &'a dyn Testbed,
    pub(super) id: u64,
    /// Of the Lease that has to change hands, before the fault.
    epoch: Option<i64>,
}

pub(crate) fn run_track<'a>(
    testbed: &'a dyn Testbed,
    steps: &'a [Step],
    outer_target: &'a str,
) -> LocalBoxFuture<'a, ()> {
    Box::pin(async move {
        for step in steps {
            sleep(Duration::from_millis(step.after_ms)).await;
            if let Err(error) = run_step(testbed, step, outer_target).await {
                testbed.recorder().record(Event::Doubt(format!("fault {}: {error}", step.fault.name())));
            }
        }
    })
}

async fn run_step(testbed: &dyn Testbed, step: &Step, outer_target: &str) -> Result<(), Error> {
    let target = match &step.on {
        Who::Named(pattern) => pattern.clone(),
        Who::Holder(lease) => holder(testbed, lease).await?,
        Who::Same => outer_target.to_owned(),
        Who::ServerOf { lease, verb, resource } => {
            let server = || testbed.server_of(&testbed.proxy().lease_holder(lease)?, *verb, resource);
            until(EFFECT_WITHIN, || server().is_some()).await;
            server().ok_or_else(|| no_effect(format!("the holder of {lease} has sent no request for {resource}")))?
        }
    };
    let id = testbed.recorder().next_id();
    let record = |step| testbed.recorder().record(history::Fault { id, step });
    record(FaultStep::Start { kind: step.fault.name(), targets: vec![target.clone()], impact: step.fault.impact() });
    let epoch = step.until_elected.as_deref().and_then(|lease| epoch(testbed, lease));
    let witness = testbed.inject(&Injection { step, target, testbed, id, epoch }).await;
    let result = witness.map(|witness| record(FaultStep::Witness(witness)));
    record(FaultStep::Healed);
    result?;
    testbed.after_fault(&step.fault).await
}

async fn holder(testbed: &dyn Testbed, lease: &str) -> Result<String, Error> {
    let mut holder = None;
    until(EFFECT_WITHIN, || {
        holder = testbed.proxy().lease_holder(lease);
        holder.is_some()
    })
    .await;
    holder.ok_or_else(|| Error::Harness(format!("nobody holds the Lease {lease}")))
}

/// How often a Lease has changed hands, if it is held.
fn epoch(testbed: &dyn Testbed, name: &str) -> Option<i64> {
    testbed.observer().state().objects.values().find_map(|object| match &object.facts {
        Facts::Lease(lease) if object.key.name == name && !lease.holder.is_empty() => Some(lease.transitions),
        _ => None,
    })
}

pub(super) fn no_effect(why: impl Into<String>) -> Error {
    Error::Harness(format!("no effect: {}", why.into()))
}

impl Injection<'_> {
    pub(super) async fn run_nested(&self) {
        run_track(self.testbed, &self.step.during, &self.target).await;
    }

    /// Waits while the fault stays, and runs the nested steps. `effects` counts what it has done so far; the final count is returned.
    pub async fn stay(&self, effects: impl Fn() -> u64) -> Result<u64, Error> {
        let effect = async || match until(EFFECT_WITHIN, || effects() > 0).await {
            true => Ok(()),
            false => Err(no_effect(format!("nothing of {} was affected", self.target))),
        };
        if self.step.from_effect {
            effect().await?;
        }
        if let Some(lease) = &self.step.until_elected
            && !until(EFFECT_WITHIN, || epoch(self.testbed, lease) > self.epoch).await
        {
            return Err(no_effect(format!("nobody has taken over the Lease {lease} from {}", self.target)));
        }
        join(sleep(Duration::from_millis(self.step.for_ms)), self.run_nested()).await;
        effect().await?;
        Ok(effects())
    }
}
