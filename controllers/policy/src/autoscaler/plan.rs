//! Turns the replica count that the metrics call for into the one to set: stabilization, rate limits and bounds.

use std::ops::RangeInclusive;
use std::time::Duration;

use fairlead_typed::autoscaling_v2::{HPAScalingRules, HorizontalPodAutoscalerSpec};
use fairlead_typed::{Instant, InstantExt as _};

use crate::Settings;

/// A condition's reason and message.
pub(super) type Note = (&'static str, &'static str);

const READY: Note = ("ReadyForNewScale", "recommended size matches current size");
const HELD_UP: Note = (
    "ScaleDownStabilized",
    "recent recommendations were higher than current one, applying the highest recent recommendation",
);
const HELD_DOWN: Note = (
    "ScaleUpStabilized",
    "recent recommendations were lower than current one, applying the lowest recent recommendation",
);
pub(super) const IN_RANGE: Note = ("DesiredWithinRange", "the desired count is within the acceptable range");
const TOO_MANY: Note = ("TooManyReplicas", "the desired replica count is more than the maximum replica count");
const TOO_FEW: Note = ("TooFewReplicas", "the desired replica count is less than the minimum replica count");
const UP_LIMIT: Note = ("ScaleUpLimit", "the desired replica count is increasing faster than the maximum scale rate");
const DOWN_LIMIT: Note =
    ("ScaleDownLimit", "the desired replica count is decreasing faster than the maximum scale rate");

/// The longest `periodSeconds` that validation accepts.
const PERIOD_MAX: Duration = Duration::from_secs(1800);

#[derive(Debug, PartialEq)]
pub(super) struct Decision {
    pub(super) replicas: i64,
    /// For the `AbleToScale` condition.
    pub(super) stabilization: Note,
    /// For the `ScalingLimited` condition.
    pub(super) limit: Note,
}

/// An autoscaler's recent past, kept in memory.
#[derive(Debug)]
pub(super) struct History {
    recommendations: Vec<(Instant, i64)>,
    /// Replicas added, or removed if negative.
    changes: Vec<(Instant, i64)>,
}

fn rules(spec: &HorizontalPodAutoscalerSpec) -> (Option<&HPAScalingRules>, Option<&HPAScalingRules>) {
    spec.behavior().map_or((None, None), |behavior| (behavior.scale_up(), behavior.scale_down()))
}

/// The ratios of usage to target that change nothing.
pub(super) fn tolerated(spec: &HorizontalPodAutoscalerSpec, settings: &Settings) -> RangeInclusive<f64> {
    let tolerance = |rules: Option<&HPAScalingRules>| {
        rules
            .and_then(|rules| rules.tolerance())
            .map_or(settings.tolerance, |amount| amount.milli_value() as f64 / 1000.0)
    };
    let (up, down) = rules(spec);
    1.0 - tolerance(down)..=1.0 + tolerance(up)
}

impl History {
    /// The current count is taken as the first recommendation, so a restart does not cut a stabilization window short.
    pub(super) fn new(replicas: i64, now: Instant) -> History {
        History { recommendations: vec![(now, replicas)], changes: Vec::new() }
    }

    pub(super) fn record_change(&mut self, change: i64, now: Instant) {
        self.changes.retain(|(time, _)| now.since(*time) < PERIOD_MAX);
        self.changes.push((now, change));
    }

    pub(super) fn decide(
        &mut self,
        spec: &HorizontalPodAutoscalerSpec,
        settings: &Settings,
        current: i64,
        recommended: i64,
        now: Instant,
    ) -> Decision {
        let (up, down) = rules(spec);
        let window = |rules: Option<&HPAScalingRules>| {
            let seconds = rules?.stabilization_window_seconds()?;
            u64::try_from(seconds).ok().map(Duration::from_secs)
        };
        let (up_window, down_window) =
            (window(up).unwrap_or_default(), window(down).unwrap_or(settings.downscale_stabilization));
        self.recommendations.retain(|(time, _)| now.since(*time) < up_window.max(down_window));
        let recent = |window: Duration| {
            self.recommendations.iter().filter(move |(time, _)| now.since(*time) < window).map(|(_, count)| *count)
        };
        let (lowest, highest) =
            (recent(up_window).fold(recommended, i64::min), recent(down_window).fold(recommended, i64::max));
        self.recommendations.push((now, recommended));

        let (stable, floor, ceiling) = match spec.behavior() {
            None => (highest, 0, (current * 2).max(4)),
            Some(_) => {
                (current.clamp(lowest, highest), self.reach(down, -1, current, now), self.reach(up, 1, current, now))
            }
        };
        let stabilization = match stable.cmp(&recommended) {
            std::cmp::Ordering::Equal => READY,
            std::cmp::Ordering::Greater => HELD_UP,
            std::cmp::Ordering::Less => HELD_DOWN,
        };
        let (min, max) = (spec.min_replicas().unwrap_or(1), spec.max_replicas());
        let (replicas, limit) = if stable > ceiling.min(max) {
            if ceiling < max { (ceiling, UP_LIMIT) } else { (max, TOO_MANY) }
        } else if stable < floor.max(min) {
            if floor > min { (floor, DOWN_LIMIT) } else { (min, TOO_FEW) }
        } else {
            (stable, IN_RANGE)
        };
        Decision { replicas, stabilization, limit }
    }

    /// The farthest count that the policies allow in a direction, which is 1 or -1.
    fn reach(&self, rules: Option<&HPAScalingRules>, direction: i64, current: i64, now: Instant) -> i64 {
        let Some(rules) = rules else { return current + direction * i64::from(i32::MAX) };
        let steps = rules.policies().iter().map(|policy| {
            let in_period = self.changes.iter().filter(|(time, _)| now < time.plus_seconds(policy.period_seconds()));
            let start = current - in_period.map(|(_, change)| change).sum::<i64>();
            let allowance = match policy.type_() {
                "Percent" => start.saturating_mul(policy.value()).saturating_add(99) / 100,
                _ => policy.value(),
            };
            allowance - direction * (current - start)
        });
        let step = match rules.select_policy() {
            Some("Disabled") => None,
            Some("Min") => steps.min(),
            _ => steps.max(),
        };
        current + direction * step.unwrap_or(0).max(0)
    }
}
