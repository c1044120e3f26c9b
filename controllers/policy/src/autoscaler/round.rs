//! One evaluation of one autoscaler: reads the scale and the metrics, updates the scale, and reports in conditions and events.

use std::sync::Arc;

use fairlead_api::selector::Labels;
use fairlead_client::cache::Key;
use fairlead_client::events::Severity;
use fairlead_client::rest::{self, Client};
use fairlead_client::typed::Cached;
use fairlead_typed::autoscaling_v1::Scale;
use fairlead_typed::autoscaling_v2::{
    HorizontalPodAutoscaler, HorizontalPodAutoscalerCondition, HorizontalPodAutoscalerStatus,
};
use fairlead_typed::core_v1::Pod;
use fairlead_typed::{Instant, Kind as _};

use super::metrics::Metrics;
use super::propose::{Proposal, Proposer};
use super::replicas::Workload;
use super::{Autoscalers, Memory, plan};

const ABLE: &str = "AbleToScale";
const ACTIVE: &str = "ScalingActive";
const CONFLICTS_MAX: usize = 4;

struct Round<'a> {
    shared: &'a Autoscalers,
    autoscaler: &'a HorizontalPodAutoscaler,
    client: &'a Client,
    status: HorizontalPodAutoscalerStatus,
    now: Instant,
}

/// Returns the autoscaler's new status.
pub(super) async fn run(
    shared: &Autoscalers,
    autoscaler: &HorizontalPodAutoscaler,
    client: &Client,
) -> HorizontalPodAutoscalerStatus {
    let mut round = Round { shared, autoscaler, client, status: autoscaler.status().clone(), now: shared.clock.now() };
    round.evaluate().await;
    // A condition that changed and changed back within the round has not had a transition.
    let mut status = autoscaler.status().clone();
    round.status.conditions().iter().for_each(|condition| status.set_condition(condition.clone()));
    round.status.with_conditions(status.conditions().iter().cloned())
}

impl Round<'_> {
    fn set(&mut self, type_: &str, is_true: bool, reason: &str, message: &str) {
        let condition =
            HorizontalPodAutoscalerCondition::default().with_type(type_).with_reason(reason).with_message(message);
        let status = if is_true { "True" } else { "False" };
        self.status.set_condition(condition.with_status(status).with_last_transition_time(self.now));
    }

    fn warn(&self, reason: &'static str, message: &str) {
        self.shared.recorder.record(&**self.autoscaler, Severity::Warning, reason, message);
    }

    fn remember<T>(&self, replicas: i64, use_memory: impl FnOnce(&mut Memory) -> T) -> T {
        let uid = self.autoscaler.uid();
        let fresh = || Memory { uid: uid.to_owned(), history: plan::History::new(replicas, self.now), selector: None };
        let mut memories = self.shared.memories.lock();
        let memory = memories.entry(Key::of(self.autoscaler)).or_insert_with(fresh);
        if memory.uid != uid {
            *memory = fresh();
        }
        use_memory(memory)
    }

    async fn read_scale(&self) -> Result<(Scale, rest::Api), String> {
        let target = self.autoscaler.spec().scale_target_ref();
        let api = self.shared.catalog.scales(target.api_version(), target.kind(), self.autoscaler.namespace()).await?;
        let scale = api.get(target.name()).await.map_err(|error| error.to_string())?;
        Ok((Scale::from_object(scale), api))
    }

    async fn evaluate(&mut self) {
        let spec = self.autoscaler.spec();
        let (scale, api) = match self.read_scale().await {
            Ok(found) => found,
            Err(error) => {
                self.warn("FailedGetScale", &error);
                let message = format!("the HPA controller was unable to get the target's current scale: {error}");
                return self.set(ABLE, false, "FailedGetScale", &message);
            }
        };
        self.set(ABLE, true, "SucceededGetScale", "the HPA controller was able to get the target's current scale");
        let (current, min) = (scale.spec().replicas(), spec.min_replicas().unwrap_or(1));
        self.remember(current, |memory| memory.selector.take_if(|_| current == 0));
        self.status.set_current_replicas(current);
        self.status.clear_current_metrics();
        let (desired, why) = if current == 0 && min != 0 {
            self.set(
                ACTIVE,
                false,
                "ScalingDisabled",
                "scaling is disabled since the replica count of the target is zero",
            );
            (0, String::new())
        } else if current > spec.max_replicas() {
            (spec.max_replicas(), "Current number of replicas above Spec.MaxReplicas".to_owned())
        } else if current < min {
            (min, "Current number of replicas below Spec.MinReplicas".to_owned())
        } else {
            match self.highest_proposal(&scale).await {
                Ok(proposal) => self.decide(current, &proposal),
                Err(error) => return self.warn("FailedComputeMetricsReplicas", &error),
            }
        };
        if desired == current {
            self.status.set_desired_replicas(desired);
        } else {
            self.rescale(scale, &api, desired, &why).await;
        }
    }

    fn decide(&mut self, current: i64, proposal: &Proposal) -> (i64, String) {
        let (spec, settings) = (self.autoscaler.spec(), &self.shared.settings);
        let decision = self
            .remember(current, |memory| memory.history.decide(spec, settings, current, proposal.replicas, self.now));
        self.set(ABLE, true, decision.stabilization.0, decision.stabilization.1);
        self.set("ScalingLimited", decision.limit != plan::IN_RANGE, decision.limit.0, decision.limit.1);
        let why = if proposal.replicas > current {
            format!("{} above target", proposal.description)
        } else {
            "All metrics below target".to_owned()
        };
        (decision.replicas, why)
    }

    /// The target's pods, unless another autoscaler has some of them too.
    fn pods(&mut self, scale: &Scale) -> Result<Vec<Cached<Pod>>, String> {
        let (text, namespace) = (scale.status().selector(), self.autoscaler.namespace());
        if text.is_empty() {
            self.warn("SelectorRequired", "selector is required");
            self.set(ACTIVE, false, "InvalidSelector", "the HPA target's scale is missing a selector");
            return Err("selector is required".into());
        }
        let selector = Arc::new(Labels::parse(text).map_err(|error| {
            self.deactivate(
                "InvalidSelector",
                format!("couldn't convert selector into a corresponding internal selector object: {error}"),
            )
        })?);
        let mut pods = self.shared.pods.within(namespace);
        pods.retain(|pod| selector.matches(|key| pod.label(key)));
        self.remember(scale.spec().replicas(), |memory| memory.selector = Some(selector));
        let neighbours = self.shared.autoscalers.within(namespace);
        let sharing: Vec<String> = neighbours
            .iter()
            .filter(|each| {
                let selector =
                    self.shared.memories.lock().get(&Key::of(each)).and_then(|memory| memory.selector.clone());
                selector.is_some_and(|selector| pods.iter().any(|pod| selector.matches(|key| pod.label(key))))
            })
            .map(|each| format!("{{{} {namespace}}}", each.name()))
            .collect();
        if sharing.len() > 1 {
            let message = format!("pods by selector {text} are controlled by multiple HPAs: [{}]", sharing.join(" "));
            return Err(self.deactivate("AmbiguousSelector", message));
        }
        Ok(pods)
    }

    fn deactivate(&mut self, reason: &'static str, message: String) -> String {
        self.warn(reason, &message);
        self.set(ACTIVE, false, reason, &message);
        message
    }

    /// While any metric is unavailable, the others may scale the target up, but not down.
    async fn highest_proposal(&mut self, scale: &Scale) -> Result<Proposal, String> {
        let (shared, spec, current) = (self.shared, self.autoscaler.spec(), scale.spec().replicas());
        let pods = self.pods(scale)?;
        let proposer = Proposer {
            workload: Workload {
                pods: &pods,
                replicas: current,
                observed_replicas: scale.status().replicas(),
                tolerated: plan::tolerated(spec, &shared.settings),
                settings: &shared.settings,
                now: self.now,
            },
            metrics: Metrics { client: self.client, namespace: self.autoscaler.namespace() },
            catalog: &shared.catalog,
            selector: scale.status().selector(),
        };
        let (mut highest, mut failures, mut statuses) = (None::<Proposal>, Vec::new(), Vec::new());
        for metric in spec.metrics() {
            match proposer.propose(metric).await {
                Ok(proposal) => {
                    statuses.push(proposal.status.clone());
                    highest = highest.filter(|highest| highest.replicas >= proposal.replicas).or(Some(proposal));
                }
                Err(failure) => {
                    // Clients pair the statuses with the metrics by position.
                    statuses.push(Default::default());
                    self.warn(failure.reason, &failure.error);
                    failures.push(failure);
                }
            }
        }
        self.status.set_current_metrics(statuses);
        if let Some(proposal) = highest.filter(|highest| failures.is_empty() || highest.replicas >= current) {
            let message =
                format!("the HPA was able to successfully calculate a replica count from {}", proposal.description);
            self.set(ACTIVE, true, "ValidMetricFound", &message);
            return Ok(proposal);
        }
        let first = failures.first().ok_or("the HPA has no metrics")?;
        self.set(
            ACTIVE,
            false,
            first.reason,
            &format!("the HPA was unable to compute the replica count: {}", first.error),
        );
        let (invalid, all) = (failures.len(), spec.metrics().len());
        Err(format!(
            "invalid metrics ({invalid} invalid out of {all}), first error is: failed to get {} metric value: {}",
            first.subject, first.error
        ))
    }

    async fn rescale(&mut self, scale: Scale, api: &rest::Api, desired: i64, why: &str) {
        let current = scale.spec().replicas();
        let result = update_scale(api, scale, desired).await;
        // A write without a response may have happened, so it counts against the rate limits.
        if matches!(result, Ok(()) | Err(rest::Error::Unanswered { .. })) {
            self.remember(current, |memory| memory.history.record_change(desired - current, self.now));
        }
        if let Err(error) = result {
            self.warn("FailedRescale", &format!("New size: {desired}; reason: {why}; error: {error}"));
            let message = format!("the HPA controller was unable to update the target scale: {error}");
            return self.set(ABLE, false, "FailedUpdateScale", &message);
        }
        self.set(
            ABLE,
            true,
            "SucceededRescale",
            &format!("the HPA controller was able to update the target scale to {desired}"),
        );
        let message = format!("New size: {desired}; reason: {why}");
        self.shared.recorder.record(&**self.autoscaler, Severity::Normal, "SuccessfulRescale", message);
        self.status.set_desired_replicas(desired);
        self.status.set_last_scale_time(self.now);
    }
}

/// Repeats the update after a conflict, unless the target was replaced or scaled by another client meanwhile.
///
/// The scale is read from the server in every round, so no cache has to catch up with this write.
async fn update_scale(api: &rest::Api, mut scale: Scale, desired: i64) -> Result<(), rest::Error> {
    let (current, mut conflicts) = (scale.spec().replicas(), 0);
    loop {
        scale.spec_mut().set_replicas(desired);
        let error = match api.update(&scale).await {
            Err(error) if error.is_conflict() && conflicts < CONFLICTS_MAX => error,
            result => return result.map(drop),
        };
        let live = Scale::from_object(api.get(scale.name()).await?);
        if live.uid() != scale.uid() || ![current, desired].contains(&live.spec().replicas()) {
            return Err(error);
        }
        (scale, conflicts) = (live, conflicts + 1);
    }
}
