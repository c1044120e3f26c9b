//! Decides, from a pod's spec and the runtime's state alone, what to stop and what to start.

use std::time::Duration;

use fairlead_typed::core_v1::{Container, ContainerRestartRule, PodSpec};
use fairlead_typed::{Instant, InstantExt as _};

use crate::observed::{Instance, Observed};
use crate::shared::back_off;

const FIRST_BACK_OFF: Duration = Duration::from_secs(10);
/// A container that ran this long restarts at once.
const BACK_OFF_RESET: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Init,
    Sidecar,
    Regular,
    Ephemeral,
}

/// All containers of a pod, in the order in which they start.
pub(crate) fn containers(spec: &PodSpec) -> Vec<(&Container, Role)> {
    let init =
        spec.init_containers().iter().map(|each| (each, if each.is_sidecar() { Role::Sidecar } else { Role::Init }));
    let regular = spec.containers().iter().map(|each| (each, Role::Regular));
    init.chain(regular)
        .chain(spec.ephemeral_containers().iter().map(|each| (each.as_container(), Role::Ephemeral)))
        .collect()
}

pub(crate) fn find<'a>(spec: &'a PodSpec, name: &str) -> Option<(&'a Container, Role)> {
    containers(spec).into_iter().find(|(container, _)| container.name() == name)
}

pub(crate) fn restart_policy<'a>(spec: &'a PodSpec, container: &'a Container, role: Role) -> &'a str {
    match (role, container.restart_policy().unwrap_or(spec.restart_policy())) {
        (Role::Ephemeral, _) | (_, "Never") => "Never",
        (Role::Init, _) | (_, "OnFailure") => "OnFailure",
        _ => "Always",
    }
}

/// The action of the first restart rule that matches an exit code.
fn rule_action(container: &Container, code: i64) -> Option<&str> {
    let applies = |rule: &&ContainerRestartRule| {
        rule.exit_codes().is_some_and(|it| it.values().iter().any(|each| each == code) == (it.operator() == "In"))
    };
    container.restart_policy_rules().iter().find(applies).map(ContainerRestartRule::action)
}

/// Whether an instance has exited and is to be replaced.
fn restarts(spec: &PodSpec, container: &Container, role: Role, instance: &Instance) -> bool {
    let Some(exit) = &instance.exit else { return false };
    let policy = restart_policy(spec, container, role);
    instance.must_restart
        || (instance.is_superseded && role != Role::Ephemeral)
        || rule_action(container, exit.code).is_some()
        || policy == "Always"
        || (policy == "OnFailure" && exit.code != 0)
}

/// Marks the instances that had started when a container last exited under a `RestartAllContainers` rule.
pub(crate) fn mark_superseded(spec: &PodSpec, observed: &mut Observed) {
    let trigger = |instance: &Instance| {
        let exit = instance.exit.as_ref()?;
        exit.at.filter(|_| {
            find(spec, &instance.name).and_then(|(it, _)| rule_action(it, exit.code)) == Some("RestartAllContainers")
        })
    };
    let Some(at) = observed.instances.iter().filter_map(trigger).max() else { return };
    for instance in &mut observed.instances {
        let began = instance.started_at.or(instance.exit.as_ref().and_then(|exit| exit.at));
        instance.is_superseded = trigger(instance).is_some() || began.is_some_and(|began| began < at);
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Start {
    pub(crate) name: String,
    pub(crate) attempt: u32,
    pub(crate) crashes: u32,
    /// The end and the length of its back-off.
    pub(crate) back_off: Option<(Instant, Duration)>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Stop {
    pub(crate) instance: Instance,
    pub(crate) message: String,
    pub(crate) must_restart: bool,
}

#[derive(Debug, Default, PartialEq)]
pub(crate) struct Plan {
    /// The pod has run to its end, with this phase.
    pub(crate) outcome: Option<&'static str>,
    pub(crate) needs_sandbox: bool,
    pub(crate) stops: Vec<Stop>,
    /// In order.
    pub(crate) starts: Vec<Start>,
}

fn has_new_image(container: &Container, instance: &Instance) -> bool {
    instance.spec_image.as_ref().is_some_and(|image| image != container.image())
}

fn outcome(spec: &PodSpec, observed: &Observed) -> Option<&'static str> {
    let final_code = |container: &Container, role| {
        let latest = observed.latest(container.name()).filter(|latest| !restarts(spec, container, role, latest))?;
        latest.exit.as_ref().map(|exit| exit.code)
    };
    let mut init = spec.init_containers().iter().filter(|each| !each.is_sidecar());
    if init.any(|each| final_code(each, Role::Init).is_some_and(|code| code != 0)) {
        return Some("Failed");
    }
    let codes: Vec<i64> =
        spec.containers().iter().map(|each| final_code(each, Role::Regular)).collect::<Option<_>>()?;
    Some(if codes.iter().all(|code| *code == 0) { "Succeeded" } else { "Failed" })
}

/// The start that follows `latest`. The first restart is immediate, and later ones wait twice as long each time.
fn start(container: &Container, latest: Option<&Instance>, longest: Duration) -> Start {
    let name = container.name().to_owned();
    let Some(latest) = latest else { return Start { name, attempt: 0, crashes: 0, back_off: None } };
    let ended = latest.exit.as_ref().and_then(|exit| exit.at);
    let ran = ended.zip(latest.started_at).map_or(Duration::ZERO, |(ended, started)| ended.since(started));
    let crashes = if ran >= BACK_OFF_RESET || has_new_image(container, latest) { 0 } else { latest.crashes };
    let delay = crashes.checked_sub(1).map(|doublings| back_off(FIRST_BACK_OFF, doublings, longest));
    let back_off = ended.zip(delay).map(|(ended, delay)| (ended.plus(delay), delay));
    Start { name, attempt: latest.attempt.saturating_add(1), crashes: crashes.saturating_add(1), back_off }
}

fn stop(spec: &PodSpec, observed: &Observed, instance: &Instance) -> Option<Stop> {
    let name = &instance.name;
    let stop = |message, must_restart| Some(Stop { instance: instance.clone(), message, must_restart });
    let Some((container, role)) = find(spec, name) else { return stop(format!("Stopping container {name}"), false) };
    let may_restart = restart_policy(spec, container, role) != "Never";
    if observed.sandbox().is_none_or(|sandbox| sandbox.id != instance.sandbox_id) {
        stop(format!("Stopping container {name}"), may_restart)
    } else if instance.is_superseded {
        stop(format!("Stopping container {name}"), role != Role::Ephemeral)
    } else if has_new_image(container, instance) {
        stop(format!("Container {name} definition changed, will be restarted"), true)
    } else {
        let consequence = if may_restart { ", will be restarted" } else { "" };
        stop(format!("Container {name} failed {} probe{consequence}", instance.failed_probe?), may_restart)
    }
}

pub(crate) fn plan(spec: &PodSpec, observed: &Observed, longest_back_off: Duration) -> Plan {
    let mut plan = Plan { outcome: outcome(spec, observed), ..Plan::default() };
    if plan.outcome.is_some() {
        return plan;
    }
    let running = observed.instances.iter().filter(|instance| instance.is_running());
    plan.stops = running.filter_map(|instance| stop(spec, observed, instance)).collect();
    let Some(sandbox) = observed.sandbox() else {
        // A new sandbox would run init containers again.
        let may_not_rerun = spec.restart_policy() == "Never" && !observed.instances.is_empty();
        plan.outcome = (plan.stops.is_empty() && may_not_rerun).then_some("Failed");
        plan.needs_sandbox = plan.stops.is_empty() && !may_not_rerun;
        return plan;
    };
    if plan.stops.iter().any(|stop| stop.instance.is_superseded) {
        return plan;
    }
    let is_here = |instance: &Instance| instance.sandbox_id == sandbox.id && !instance.is_superseded;
    let is_initialized = spec.containers().iter().any(|each| observed.latest(each.name()).is_some_and(is_here));
    let mut is_blocked = false;
    for (container, role) in containers(spec) {
        if (is_blocked && role != Role::Ephemeral) || (is_initialized && role == Role::Init) {
            continue;
        }
        let latest = observed.latest(container.name());
        let is_due = latest.is_none_or(|latest| {
            restarts(spec, container, role, latest) || (role == Role::Init && !latest.is_running() && !is_here(latest))
        });
        if is_due {
            plan.starts.push(start(container, latest, longest_back_off));
        }
        is_blocked |= match role {
            Role::Init => is_due || latest.is_some_and(Instance::is_running),
            Role::Sidecar => !is_initialized && (is_due || latest.is_some_and(|latest| !latest.is_started)),
            Role::Regular | Role::Ephemeral => false,
        };
    }
    plan
}
