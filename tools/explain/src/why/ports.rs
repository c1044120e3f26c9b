//! Whether the pods that a Service selects serve its port.

use std::collections::BTreeMap;

use fairlead_typed::core_v1::{ContainerPort, Pod, Service, ServicePort};
use fairlead_typed::{IntOrString, Kind as _};

use super::fix::as_patch;
use super::services::{selected, slices};
use super::{Context, Report, id, listeners, names, pairs, probes, problem, suspect, unchecked};

/// Labels that change with each rollout or pod.
const VOLATILE: &str = "hash|generation|pod-name|pod-index|version|chart";

pub(super) fn declared_ports(pod: &Pod) -> impl Iterator<Item = &ContainerPort> {
    pod.spec().all_containers().flat_map(|container| container.ports())
}

pub(super) fn number(pod: Option<&Pod>, port: &IntOrString) -> Option<i64> {
    match port {
        IntOrString::Int(number) => Some(*number),
        IntOrString::String(name) => declared_ports(pod?).find(|it| it.name() == name).map(|it| it.container_port()),
    }
}

fn is_probed(pod: &Pod, port: i64) -> bool {
    let mut containers = pod.spec().containers().iter();
    pod.is_ready()
        && containers.any(|it| it.readiness_probe().and_then(|probe| probes::port_number(it, probe)) == Some(port))
}

fn shows_port(pod: &Pod, port: i64) -> bool {
    declared_ports(pod).any(|each| each.container_port() == port)
        || is_probed(pod, port)
        || pod.spec().containers().iter().flat_map(|it| listeners::of(it, &[])).any(|it| it.port == Some(port))
}

pub(super) fn target_port(cx: &Context, service: &Service, port: &ServicePort) -> Option<Report> {
    if service.spec().selector().is_empty() {
        return unmatched_name(cx, service, port);
    }
    let (pods, target) = (selected(cx, service)?, port.target_port()?);
    let start = format!("port {} of {} has the targetPort {target}/{}", port.port(), id(service), port.protocol());
    let edit = || cx.edit(service, "correct targetPort or protocol");
    let fits = |pod: &&&Pod| number(Some(pod), &target).is_some_and(|number| shows_port(pod, number));
    let pod = *pods.iter().find(fits).or(pods.first())?;
    let text =
        |it: &ContainerPort| format!("{} {}/{}", it.name(), it.container_port(), it.protocol()).trim().to_owned();
    let undeclared = format!("{start}, but its pods declare {}", names(declared_ports(pod).map(text)));
    let number = number(Some(pod), &target);
    let is_declared =
        declared_ports(pod).any(|it| Some(it.container_port()) == number && it.protocol() == port.protocol());
    let Some(number) = number.filter(|_| is_declared || matches!(target, IntOrString::Int(_))) else {
        return Some(problem("TargetPortMissing", undeclared).fix(edit()));
    };
    if service.spec().cluster_ip() == "None" {
        let summary = format!("{start}, but a headless Service translates no port: clients must connect to {number}");
        return (number != port.port()).then(|| suspect("HeadlessPort", summary));
    }
    if let Some(report) = strangers(cx, service, &pods, number).filter(|_| matches!(target, IntOrString::Int(_))) {
        return Some(report);
    }
    if is_probed(pod, number) && port.protocol() == "TCP" {
        return None;
    }
    if pod.is_ready() && pod.spec().all_containers().all(listeners::is_idle) && !pod.spec().host_network() {
        let summary = format!(
            "{start}, but nothing listens: the command of {} only waits, and replaces that of its image",
            id(pod)
        );
        return Some(
            problem("NoServer", summary).fix(cx.edit_pod(pod, "start the server in command, or remove command")),
        );
    }
    let mut is_heard = false;
    for container in pod.spec().containers().iter().filter(|_| pod.is_ready()) {
        let log = cx.in_depth(|| Some(cx.log(pod, container.name(), false))).unwrap_or_default();
        let listeners = listeners::of(container, &log);
        if let Some(report) = listeners::loopback(cx, pod, container.name(), &listeners, number) {
            return Some(report);
        }
        // A program with several ports often names only one of them.
        let is_only = |other| {
            pod.spec().containers().len() == 1
                && service.spec().ports().len() == 1
                && !(is_declared && declared_ports(pod).any(|it| it.container_port() == other))
        };
        if let Some((other, source)) = listeners::elsewhere(&listeners, number).filter(|(other, _)| is_only(*other)) {
            let mut patch = Service::default();
            patch.spec_mut().set_ports([port.clone().with_target_port(IntOrString::Int(other))]);
            let verdict = if source.starts_with("its command") { problem } else { suspect };
            let summary = format!("{start}, but container {} listens on {other}: {source}", container.name());
            return Some(verdict("TargetPortWrong", summary).fix(cx.patch(service, &as_patch(&patch.fields))));
        }
        is_heard |= listeners.iter().any(|it| it.port == Some(number))
            || container.liveness_probe().and_then(|probe| probes::port_number(container, probe)) == Some(number);
        if is_heard && declared_ports(pod).all(|it| it.container_port() != number) {
            let summary = format!("{start}, and nothing shows that the server uses that protocol rather than TCP");
            return (port.protocol() != "TCP").then(|| suspect("TargetPortUndeclared", summary).fix(edit()));
        }
    }
    // A declared port need not be open.
    if is_declared || declared_ports(pod).next().is_none() {
        let summary = format!("{start}, and no probe, command or log shows whether its pods listen on {number}");
        return cx.in_depth(|| (pod.is_ready() && !is_heard).then(|| unchecked(summary).fix(listeners::show(cx, pod))));
    }
    let doubt = "connections are refused unless the pods listen on that port too, which the API does not show";
    Some(suspect("TargetPortUndeclared", undeclared).evidence([doubt.to_owned()]).fix(edit()))
}

/// Endpoints that are written by hand belong to a port by its name.
fn unmatched_name(cx: &Context, service: &Service, port: &ServicePort) -> Option<Report> {
    let slices = slices(cx, service).filter(|_| service.spec().cluster_ip() != "None")?;
    let known: Vec<&str> = slices.iter().flat_map(|it| it.ports()).map(|it| it.name().unwrap_or_default()).collect();
    (!known.is_empty() && !known.contains(&port.name())).then(|| {
        let summary = format!(
            "port {} of {} is named {:?}, but its endpoints name theirs {known:?}",
            port.port(),
            id(service),
            port.name()
        );
        problem("EndpointPortName", summary).fix(cx.edit(service, "give the port the same name"))
    })
}

/// Ready pods of another workload get their share of the connections.
fn strangers(cx: &Context, service: &Service, pods: &[&Pod], port: i64) -> Option<Report> {
    let ready: Vec<&Pod> = pods.iter().copied().filter(|pod| pod.is_ready()).collect();
    let by_owner: BTreeMap<_, _> =
        ready.iter().map(|pod| (pod.controller().map_or(pod.uid(), |it| it.uid()), *pod)).collect();
    if by_owner.len() < 2 {
        return None;
    }
    let workloads: BTreeMap<_, _> = by_owner.into_values().map(|pod| (cx.workload_of(pod), pod)).collect();
    let is_job = |pod: &Pod| pod.controller().is_some_and(|owner| owner.kind() == "Job");
    let fitness = |pod: &Pod| (shows_port(pod, port), shows_port(pod, port) || !is_job(pod));
    let (server, (workload, stranger)) =
        (*workloads.values().max_by_key(|pod| fitness(pod))?, workloads.iter().min_by_key(|(_, pod)| fitness(pod))?);
    let start = format!("the selector {} of {}", pairs(service.spec().selector()), id(service));
    let edit = cx.edit(service, "select a label that only the servers have");
    if fitness(server) == fitness(stranger) {
        let summary = format!("{start} spreads connections over {}", names(workloads.keys().map(ToString::to_string)));
        // A canary differs in the tag of its image.
        let program = |pod: &Pod| {
            let first = pod.spec().containers().first()?;
            let image = first.image().rsplit('/').next()?.split([':', '@']).next();
            Some(image.into_iter().chain(first.command()).chain(first.args()).collect::<String>())
        };
        if workloads.values().any(|pod| program(pod) != program(server)) {
            return Some(suspect("SelectorTooWide", summary + ", which run different programs").fix(edit));
        }
        if workloads.len() > 1 {
            cx.intend(summary);
        }
        return None;
    }
    let separates = |(key, value): &(&str, &str)| {
        !super::logs::mentions(key, VOLATILE)
            && pods.iter().all(|pod| (pod.label(key) == Some(value)) == (fitness(pod) == fitness(server)))
    };
    let fix = server.labels().find(separates).map_or(edit, |(key, value)| {
        let mut patch = Service::default();
        patch.spec_mut().selector_mut().insert(key, value);
        cx.patch(service, &as_patch(&patch.fields))
    });
    let verdict = if is_job(stranger) { problem } else { suspect };
    let summary =
        format!("{start} also matches {} of {workload}, which shows no sign of serving port {port}", id(stranger));
    Some(verdict("SelectorTooWide", summary).fix(fix))
}
