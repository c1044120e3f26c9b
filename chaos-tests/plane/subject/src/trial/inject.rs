//! Applies the perturbations that act during the workload, through rules of the proxy.

use std::process::ExitStatus;
use std::time::Duration;

use fairlead_plane_history::lock;
use fairlead_plane_proxy::{Action, Failure, Injected, Rule};

use super::{Stop, Trial};
use crate::perturbation::{Fault, RequestFault};
use crate::report::Lane;
use crate::traffic::SUBJECT;

/// How often events are withheld after one step. A subject with a heartbeat would otherwise never be done.
const LAGS_MAX: usize = 8;

#[derive(Default)]
pub(super) struct Injection {
    rule: Option<Injected>,
    lags: usize,
    withheld_for: Duration,
    may_exit: bool,
}

fn action(fault: RequestFault) -> Action {
    match fault {
        RequestFault::Crash => Action::HangAfterEffect,
        RequestFault::Conflict => Action::Fail(Failure::Conflict),
        // With `Retry-After`, client-go would repeat the request and the subject would notice nothing.
        RequestFault::Throttle => Action::Fail(Failure::TooManyRequests { retry_after_seconds: 0 }),
        RequestFault::Error => Action::Fail(Failure::Internal),
        RequestFault::Lost => Action::TimeoutAfterEffect,
    }
}

impl Trial<'_> {
    pub(super) fn inject(&self, rule: Rule) -> Injected {
        self.cluster.proxy().inject(rule.client(SUBJECT))
    }

    fn withhold(&self, resource: &str) -> Injected {
        self.inject(Rule::new(Action::WithholdEvents).resource(resource))
    }

    /// Injects the rule that starts with this step, if any.
    pub(super) fn begin_step(&mut self, number: usize) {
        (self.step, lock(&self.traffic).step) = (number, number);
        self.trace.revisions.insert(number, lock(&self.state).revision);
        self.injection.lags = 0;
        self.injection.rule = Some(match self.fault() {
            Some(Fault::Request(fault, class, nth)) if class.step == number => {
                let rule = Rule::new(action(*fault)).verbs(&[class.verb]).resource(&class.resource);
                self.inject(rule.subresource(&class.subresource).skip(nth - 1).limit(1))
            }
            Some(Fault::Unobserved { resource, first, .. }) if *first == number => {
                self.took_effect(format!("events of {resource} are withheld"));
                self.withhold(resource)
            }
            Some(Fault::Lag(resource)) => self.withhold(resource),
            _ => return,
        });
    }

    /// Ends the watches that have missed this step.
    pub(super) async fn end_step(&mut self, number: usize) -> Result<(), Stop> {
        if matches!(self.fault(), Some(Fault::Unobserved { last, .. }) if *last == number)
            && let Some(rule) = self.injection.rule.take()
        {
            tokio::time::timeout(self.workload.timeout, rule.triggered()).await.map_err(|_| Stop::NotExercised(0))?;
            // Otherwise the relist would race with what the cluster does about the step.
            self.let_act(self.workload.settle).await?;
            rule.discard();
            self.note(Lane::Fault, "the watch ends with 410 Gone");
            self.clock.restart();
        }
        Ok(())
    }

    fn took_effect(&mut self, what: String) {
        self.trace.perturbed_since.get_or_insert(self.trace.revisions[&self.step]);
        self.note(Lane::Fault, what);
    }

    /// Whether a rule has acted, and the harness has yet to follow up.
    pub(super) fn is_withholding(&self) -> bool {
        self.injection.rule.as_ref().is_some_and(|rule| rule.effects() > 0)
    }

    /// Follows up on a rule that has acted.
    pub(super) async fn drive_fault(&mut self, passed: Duration) -> Result<(), Stop> {
        match self.fault().filter(|_| self.is_withholding()) {
            Some(Fault::Request(fault, ..)) => self.follow_request(*fault).await?,
            Some(Fault::Lag(resource)) => self.follow_lag(resource, passed),
            _ => {}
        }
        Ok(())
    }

    async fn follow_request(&mut self, fault: RequestFault) -> Result<(), Stop> {
        if fault == RequestFault::Conflict {
            // A subject may rely on the event of the change that caused a conflict, so there has to be one.
            let key = lock(&self.traffic).rejections.iter().find(|it| it.is_injected).map(|it| it.key.clone());
            let Some(key) = key else { return Ok(()) };
            self.steps.touch(&key).await?;
        }
        self.took_effect(format!("the request {}", fault.consequence()));
        if fault == RequestFault::Crash {
            self.restart().await?;
        }
        (self.injection.rule, self.injection.may_exit) = (None, fault != RequestFault::Crash);
        self.clock.restart();
        Ok(())
    }

    fn follow_lag(&mut self, resource: &str, passed: Duration) {
        if self.injection.withheld_for.is_zero() {
            self.took_effect(format!("events of {resource} are withheld"));
        }
        self.injection.withheld_for += passed;
        if self.clock.quiet >= self.workload.settle || self.injection.withheld_for >= self.workload.settle * 4 {
            self.note(Lane::Fault, format!("the cache of {resource} catches up"));
            (self.injection.lags, self.injection.withheld_for) = (self.injection.lags + 1, Duration::ZERO);
            self.injection.rule = (self.injection.lags < LAGS_MAX).then(|| self.withhold(resource));
            self.clock.restart();
        }
    }

    /// A controller may give up after a failed request and rely on its pod's restart. A panic has another status.
    pub(super) fn excuses_exit(&mut self, status: ExitStatus) -> bool {
        matches!(status.code(), Some(1 | 255)) && std::mem::take(&mut self.injection.may_exit)
    }

    /// Fails if the step is over and the request to perturb has not come.
    pub(super) fn check_exercised(&self) -> Result<(), Stop> {
        match (self.fault(), &self.injection.rule) {
            (Some(Fault::Request(_, class, _)), Some(_)) => Err(Stop::NotExercised(lock(&self.traffic).count(class))),
            _ => Ok(()),
        }
    }
}
