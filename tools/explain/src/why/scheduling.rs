//! Pods without a node: which constraint excludes which nodes, and the nearest fit.
//!
//! The scheduler's message counts nodes by the first filter that each fails. Constraints that depend only on the pod and the
//! node are evaluated again here, to name the nodes and values. The others are taken from the message.

use std::collections::BTreeMap;

use fairlead_typed::core_v1::{Node, NodeSelectorTerm, Pod, PodAffinityTerm, PodSpec, Taint, Toleration};
use fairlead_typed::{Kind as _, List, Quantity};

use super::context::last_change;
use super::workloads::of_pods;
use super::{Context, Report, Risk, Verdict, between, id, names, nodes, pods, problem, progressing, symptom, volumes};

/// The most nodes whose pods are listed to find their free resources.
const NODES_MEASURED_MAX: usize = 5;

/// What keeps a pod off a node.
pub(super) enum Obstacle<'a> {
    NotReady,
    Cordoned,
    Taint(&'a Taint),
    Label(&'a str, &'a str),
    Affinity(String),
    TooSmall(String, Quantity),
}

impl Obstacle<'_> {
    pub(super) fn describe(&self) -> String {
        match self {
            Obstacle::NotReady => "not Ready".to_owned(),
            Obstacle::Cordoned => "cordoned".to_owned(),
            Obstacle::Taint(taint) => format!("untolerated taint {}", taint_text(taint)),
            Obstacle::Label(key, value) => format!("no label {key}={value} for the nodeSelector"),
            Obstacle::Affinity(terms) => format!("no match for the node affinity {terms}"),
            Obstacle::TooSmall(resource, request) => format!("less than the requested {request} of {resource} in all"),
        }
    }

    /// A node that the pod does not select is a worse fit than one that it selects but cannot use.
    fn distance(&self) -> usize {
        match self {
            Obstacle::NotReady | Obstacle::Cordoned => 2,
            Obstacle::TooSmall(..) => 3,
            Obstacle::Taint(_) => 4,
            Obstacle::Label(..) | Obstacle::Affinity(_) => 10,
        }
    }
}

fn taint_text(taint: &Taint) -> String {
    let equals = if taint.value().is_empty() { "" } else { "=" };
    format!("{}{equals}{}:{}", taint.key(), taint.value(), taint.effect())
}

pub(super) fn terms_text(terms: List<'_, NodeSelectorTerm>) -> String {
    let term = |term: &NodeSelectorTerm| {
        let requirements = term.match_expressions().iter().chain(term.match_fields());
        let texts = requirements.map(|each| match each.values().is_empty() {
            true => format!("{} {}", each.key(), each.operator()),
            false => format!("{} {} ({})", each.key(), each.operator(), names(each.values())),
        });
        texts.collect::<Vec<_>>().join(" and ")
    };
    terms.iter().map(term).collect::<Vec<_>>().join(", or ")
}

pub(super) fn obstacles<'a>(spec: &'a PodSpec, node: &'a Node) -> Vec<Obstacle<'a>> {
    let unmet = spec.node_selector().iter().filter(|(key, value)| node.label(key) != Some(value));
    let mut found: Vec<Obstacle> = unmet.map(|(key, value)| Obstacle::Label(key, value)).collect();
    let affinity = spec.required_node_affinity().filter(|selector| !selector.matches(node));
    found.extend(affinity.map(|selector| Obstacle::Affinity(terms_text(selector.node_selector_terms()))));
    let cordon = Taint::default().with_key("node.kubernetes.io/unschedulable").with_effect("NoSchedule");
    if node.spec().unschedulable() && !spec.tolerates(&cordon) {
        found.push(Obstacle::Cordoned);
    }
    for taint in
        node.spec().taints().iter().filter(|taint| taint.effect() != "PreferNoSchedule" && !spec.tolerates(taint))
    {
        match taint.key().strip_prefix("node.kubernetes.io/") {
            Some("unschedulable") => {}
            Some("not-ready" | "unreachable") if found.iter().any(|each| matches!(each, Obstacle::NotReady)) => {}
            Some("not-ready" | "unreachable") => found.push(Obstacle::NotReady),
            _ => found.push(Obstacle::Taint(taint)),
        }
    }
    for (resource, request) in spec.requests() {
        if !request.is_zero() && node.status().allocatable().get(&resource).is_none_or(|total| total < request) {
            found.push(Obstacle::TooSmall(resource, request));
        }
    }
    found
}

pub(super) fn gated(cx: &Context, pod: &Pod) -> Option<Report> {
    let gates = Some(pod.spec().scheduling_gates()).filter(|gates| !gates.is_empty())?;
    let fix = cx.patch(pod, &serde_json::json!({"spec": {"schedulingGates": null}})).risk(Risk::SkipsSafeguard);
    Some(
        problem(
            "SchedulingGated",
            format!("the pod has the scheduling gate {}", names(gates.iter().map(|gate| gate.name()))),
        )
        .fix(fix),
    )
}

pub(super) fn unscheduled(cx: &Context, pod: &Pod) -> Report {
    if let Some(report) = gated(cx, pod) {
        return report;
    }
    let message = pod.status().condition("PodScheduled").map_or("", |condition| condition.message());
    let of_volumes = volumes::of_pod(cx, pod);
    let report = match of_volumes {
        Some(report)
            if report.verdict == Verdict::Problem
                || message.contains("unbound immediate")
                || message.contains("ephemeral volume controller") =>
        {
            report
        }
        _ if message.is_empty() => {
            of_volumes.filter(|report| report.reason == volumes::PROVISIONING).unwrap_or_else(|| unseen(cx, pod))
        }
        _ if !pod.status().nominated_node_name().is_empty() => preempting(cx, pod),
        _ => {
            let filters = message.split(" preemption: ").next().unwrap_or_default();
            unschedulable(cx, pod, filters.trim_end_matches(" no new claims to deallocate,"))
        }
    };
    report.evidence((!message.is_empty()).then(|| format!("scheduler: {message}")))
}

fn preempting(cx: &Context, pod: &Pod) -> Report {
    let node = pod.status().nominated_node_name();
    let summary = format!("the pod waits for preempted pods to leave node/{node}");
    let mut leaving = cx.pods_on(node).unwrap_or_default();
    leaving.retain(|other| other.is_terminating());
    match of_pods(cx, &leaving) {
        Some(report) => Report { summary: format!("{summary}: {}", report.summary), ..report },
        None => pods::waiting(cx, last_change(pod), summary),
    }
}

fn unseen(cx: &Context, pod: &Pod) -> Report {
    let (scheduler, created) = (pod.spec().scheduler_name(), pod.creation_timestamp());
    let summary = format!("the scheduler {scheduler:?} has not acted on the pod in {}", cx.age(created));
    if scheduler != "default-scheduler" && cx.seconds_since(created) >= 10 {
        return problem("SchedulerAbsent", summary)
            .fix(cx.edit_pod(pod, "remove schedulerName, or run that scheduler"));
    }
    nodes::stopped_component(cx, "kube-scheduler").unwrap_or_else(|| pods::waiting(cx, created, summary))
}

fn eligible<'a>(pod: &Pod, nodes: &[&'a Node]) -> Vec<&'a Node> {
    nodes.iter().copied().filter(|node| obstacles(pod.spec(), node).is_empty()).collect()
}

/// What keeps a pod off every node, whichever other pods run.
pub(super) fn without_place(cx: &Context, pod: &Pod) -> Option<Report> {
    let nodes = cx.all::<Node>("")?;
    volumes::pinned(cx, pod, &nodes).or_else(|| nearest(cx, pod, &nodes))
}

/// What keeps a pod off the best of these nodes.
pub(super) fn nearest(cx: &Context, pod: &Pod, nodes: &[&Node]) -> Option<Report> {
    if nodes.iter().any(|node| obstacles(pod.spec(), node).is_empty()) {
        return None;
    }
    let distance = |(node, obstacles): &(&Node, Vec<Obstacle>)| {
        let size = obstacles.iter().find_map(|each| match each {
            Obstacle::TooSmall(resource, _) => node.status().allocatable().get(resource),
            _ => None,
        });
        (obstacles.iter().map(Obstacle::distance).sum::<usize>(), std::cmp::Reverse(size))
    };
    let Some((node, obstacles)) = nodes.iter().map(|node| (*node, obstacles(pod.spec(), node))).min_by_key(distance)
    else {
        return Some(problem("NoNodes", "the cluster has no nodes".to_owned()));
    };
    let line = format!("nearest fit: {} ({})", id(node), names(obstacles.iter().map(Obstacle::describe)));
    Some(by_obstacle(cx, pod, node, obstacles.first()?).evidence([line]))
}

fn unschedulable(cx: &Context, pod: &Pod, message: &str) -> Report {
    let quoted = || symptom("Unschedulable", format!("no node fits: {message}"));
    let Some(nodes) = cx.all::<Node>("") else { return by_message(cx, pod, message, &[]).unwrap_or_else(quoted) };
    let mut excluded: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for node in &nodes {
        obstacles(pod.spec(), node)
            .iter()
            .for_each(|obstacle| excluded.entry(obstacle.describe()).or_default().push(node.name()));
    }
    let report = without_place(cx, pod).unwrap_or_else(|| {
        let eligible = eligible(pod, &volumes::homes(cx, pod, &nodes).0);
        let names = names(eligible.iter().map(|node| node.name()));
        by_message(cx, pod, message, &eligible)
            .unwrap_or_else(quoted)
            .evidence([format!("otherwise eligible: {names}")])
    });
    let line = |(text, each): (&String, &Vec<&str>)| {
        format!("{} of {} nodes, {text}: {}", each.len(), nodes.len(), names(each))
    };
    report.evidence(excluded.iter().take(10).map(line))
}

/// The tolerations of a template, with one more. A patch replaces the whole list.
pub(super) fn tolerating(template: &PodSpec, taint: &Taint) -> PodSpec {
    let new = Toleration::default().with_key(taint.key()).with_value(taint.value()).with_effect(taint.effect());
    PodSpec::default().with_tolerations(template.tolerations().iter().cloned().chain([new]))
}

fn by_obstacle(cx: &Context, pod: &Pod, node: &Node, obstacle: &Obstacle) -> Report {
    let nearest = format!("no node fits; the nearest, {},", id(node));
    match obstacle {
        Obstacle::NotReady => nodes::not_ready(cx, node)
            .map(|mut report| {
                // Deleting the node would not give this pod one.
                report.remedies.retain(|fix| fix.risk == Risk::ReadOnly);
                report
            })
            .unwrap_or_else(|| progressing(format!("{nearest} is still tainted as not Ready"))),
        Obstacle::Cordoned => problem("NodeCordoned", format!("{nearest} is cordoned")).fix(nodes::uncordon(cx, node)),
        Obstacle::Taint(taint) => {
            nodes::pressure(cx, node).filter(|_| taint.key().starts_with("node.kubernetes.io/")).unwrap_or_else(|| {
                problem(
                    "TaintNotTolerated",
                    format!("{nearest} has the taint {}, which the pod does not tolerate", taint_text(taint)),
                )
                .fix(cx.patch_pod(pod, "add a toleration", &|template| Some(tolerating(template, taint))))
            })
        }
        Obstacle::Label(key, value) => {
            let report = problem(
                "NodeSelectorUnmet",
                format!("{nearest} lacks the label {key}={value} of the pod's nodeSelector"),
            )
            .evidence(node.label(key).map(|actual| format!("{} has {key}={actual}", id(node))))
            .fix(cx.edit_pod(pod, "correct nodeSelector"));
            // A label with a prefix belongs to the node itself or to a controller, and others rely on one that is set.
            if key.contains('/') || node.label(key).is_some() {
                return report;
            }
            // The trial judges what was read, and a new label can exclude a pod too.
            cx.in_depth(|| cx.pods_on(node.name()));
            let mut patch = Node::default();
            patch.meta_mut().labels_mut().insert(*key, *value);
            let label = cx.on("label", node, &[&format!("{key}={value}")]).advice("only if that is true of the node");
            report.fix(label.effect(node, &super::fix::as_patch(&patch.fields)))
        }
        Obstacle::Affinity(terms) => {
            problem("NodeAffinityUnmet", format!("{nearest} does not match the pod's node affinity: {terms}"))
                .fix(cx.edit_pod(pod, "correct affinity.nodeAffinity"))
        }
        Obstacle::TooSmall(resource, request) => {
            let total =
                node.status().allocatable().get(resource).map_or("none".to_owned(), |total| format!("{total} in all"));
            lower_request(
                cx,
                pod,
                resource,
                format!(
                    "insufficient {resource}: the pod requests {request}, and the nearest fit, {}, has {total}",
                    id(node)
                ),
            )
        }
    }
}

fn lower_request(cx: &Context, pod: &Pod, resource: &str, summary: String) -> Report {
    // The request of a device or of huge pages must equal its limit.
    if !matches!(resource, "cpu" | "memory" | "ephemeral-storage") {
        return problem("InsufficientResources", summary).fix(cx.edit_pod(pod, "lower the limit, or add a node"));
    }
    let largest = pod.spec().all_containers().max_by_key(|each| each.resources().requests().get(resource));
    let flag = format!("--requests={resource}=AMOUNT");
    problem("InsufficientResources", summary).fix(cx.set_resources(
        pod,
        largest.map_or("", |each| each.name()),
        &flag,
        "lower the request, or add a node",
    ))
}

fn pod_terms(terms: Option<List<'_, PodAffinityTerm>>) -> String {
    names(terms.into_iter().flatten().map(|term| {
        let selector = term.label_selector().and_then(|selector| selector.parse().ok());
        format!("{} in its {}", selector.map(|selector| selector.to_string()).unwrap_or_default(), term.topology_key())
    }))
}

/// The filters in the reverse of the scheduler's order: the node that got furthest is the nearest fit.
fn by_message(cx: &Context, pod: &Pod, message: &str, eligible: &[&Node]) -> Option<Report> {
    let (spec, has) = (pod.spec(), |words| message.contains(words));
    let report = |reason, summary, advice| Some(problem(reason, summary).fix(cx.edit_pod(pod, advice)));
    if has("existing pods anti-affinity") {
        let summary = "the anti-affinity of other pods keeps this pod off every eligible node".to_owned();
        report("PodAntiAffinity", summary, "change the labels that they select, or add a node")
    } else if has("pod anti-affinity") {
        let terms = pod_terms(
            spec.affinity()?.pod_anti_affinity().map(|each| each.required_during_scheduling_ignored_during_execution()),
        );
        let summary = format!("the pod's anti-affinity excludes every eligible node: each has a pod with {terms}");
        report("PodAntiAffinity", summary, "make the rule preferred, allow maxUnavailable, or add a node")
    } else if has("pod affinity") {
        let terms = pod_terms(
            spec.affinity()?.pod_affinity().map(|each| each.required_during_scheduling_ignored_during_execution()),
        );
        report(
            "PodAffinity",
            format!("the pod's affinity needs a pod with {terms}, and no eligible node has one"),
            "correct affinity.podAffinity",
        )
    } else if has("topology spread") {
        let hard =
            spec.topology_spread_constraints().iter().filter(|each| each.when_unsatisfiable() == "DoNotSchedule");
        let keys = names(hard.map(|each| format!("{} (maxSkew {})", each.topology_key(), each.max_skew())));
        let cause = if has("missing required label") {
            "nodes lack that label"
        } else {
            "every eligible node would exceed the skew"
        };
        report(
            "TopologySpread",
            format!("the pod's topology spread constraint on {keys} cannot be met: {cause}"),
            "set whenUnsatisfiable to ScheduleAnyway",
        )
    } else if has("ReadWriteOncePod") {
        volumes::exclusive(cx, pod)
    } else if has("Insufficient ") {
        let mut resources = message.split_inclusive(", ").filter_map(|part| between(part, "Insufficient ", " "));
        resources.find_map(|resource| insufficient(cx, pod, resource.trim_end_matches([',', '.']), eligible))
    } else if has("Too many pods") {
        let limits = eligible
            .iter()
            .filter_map(|node| Some(format!("{} {}", node.name(), node.status().allocatable().get("pods")?)));
        Some(
            problem("TooManyPods", "every eligible node already runs its maximum of pods".to_owned())
                .evidence([format!("maxPods: {}", names(limits))]),
        )
    } else if has("free ports") {
        let host_ports = |pod: &Pod| -> Vec<i64> {
            pod.spec()
                .all_containers()
                .flat_map(|each| each.ports())
                .map(|port| port.host_port())
                .filter(|port| *port != 0)
                .collect()
        };
        let wanted = host_ports(pod);
        let neighbours = eligible.first().and_then(|node| cx.pods_on(node.name())).unwrap_or_default();
        let holder = neighbours.into_iter().find(|other| host_ports(other).iter().any(|port| wanted.contains(port)));
        let holder = holder
            .map(|other| format!("; on {} by pod {}/{}", other.spec().node_name(), other.namespace(), other.name()));
        let summary = format!(
            "hostPort {} is in use on every eligible node{}",
            names(wanted.iter().map(i64::to_string)),
            holder.unwrap_or_default()
        );
        report("HostPortInUse", summary, "remove hostPort or hostNetwork, or run fewer replicas")
    } else {
        None
    }
}

fn insufficient(cx: &Context, pod: &Pod, resource: &str, eligible: &[&Node]) -> Option<Report> {
    let request = pod.spec().requests().remove(resource)?;
    let mut largest = eligible.to_vec();
    largest.sort_by_key(|node| std::cmp::Reverse(node.status().allocatable().get(resource)));
    let free = largest.iter().take(NODES_MEASURED_MAX).filter_map(|node| {
        let requests =
            cx.pods_on(node.name())?.into_iter().filter_map(|other| other.spec().requests().remove(resource));
        Some((requests.fold(node.status().allocatable().get(resource)?, |free, used| free.minus(&used)), node.name()))
    });
    let among = if largest.len() > NODES_MEASURED_MAX {
        format!(" of the {NODES_MEASURED_MAX} largest nodes")
    } else {
        String::new()
    };
    let nearest = match free.max() {
        Some((free, _)) if free >= request => return None,
        Some((free, node)) => format!(", and the nearest fit{among}, node/{node}, has {free} that is not requested"),
        None => String::new(),
    };
    Some(lower_request(cx, pod, resource, format!("insufficient {resource}: the pod requests {request}{nearest}")))
}
