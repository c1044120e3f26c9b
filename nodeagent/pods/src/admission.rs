//! Decides whether a new pod may run on this node. A rejection is final, so one that rests on the Node is made only after a
//! live read of it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fairlead_client::typed::{Api, Cached};
use fairlead_errors::chain;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Node, Pod, Taint};

use crate::config::security;
use crate::shared::{Shared, Slot, Stage, Verdict};

const CRITICAL_PRIORITY: i64 = 2_000_000_000;
const NODE_READ_TIMEOUT: Duration = Duration::from_secs(10);

/// After this time a worker that waits for earlier pods looks at its own pod again, which may have been deleted.
const EARLIER_PODS_WAIT: Duration = Duration::from_secs(1);
const SAFE_SYSCTLS: [&str; 12] = [
    "kernel.shm_rmid_forced",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.ping_group_range",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.tcp_wmem",
];

/// A reason and a message.
pub(crate) type Rejection = (&'static str, String);

pub(crate) enum Decision {
    Admitted,
    Rejected(Rejection),
    /// The Node cannot be read at the moment, or an earlier pod may need the same share.
    Undecided,
}

pub(crate) fn is_critical(pod: &Pod, is_static: bool) -> bool {
    is_static || pod.spec().priority().is_some_and(|priority| priority >= CRITICAL_PRIORITY)
}

fn check_sysctls(pod: &Pod, allowed: &[String]) -> Result<(), Rejection> {
    let spec = pod.spec();
    for sysctl in spec.security_context().into_iter().flat_map(|context| context.sysctls()) {
        let name = security::dotted(sysctl.name());
        let allows =
            |pattern: &str| pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix));
        let is_network = name.starts_with("net.");
        let is_ipc =
            ["kernel.shm", "kernel.msg", "kernel.sem", "fs.mqueue."].iter().any(|prefix| name.starts_with(prefix));
        let is_allowed =
            SAFE_SYSCTLS.contains(&name.as_str()) || allowed.iter().any(|each| allows(&security::dotted(each)));
        let problem = if !is_allowed || !(is_network || is_ipc) {
            "not allowlisted"
        } else if is_network && spec.host_network() {
            "not allowed with host net enabled"
        } else if is_ipc && spec.host_ipc() {
            "not allowed with host ipc enabled"
        } else {
            continue;
        };
        return Err(("SysctlForbidden", format!("forbidden sysctl: {name:?} {problem}")));
    }
    Ok(())
}

pub(crate) fn check_security_modules(pod: &Pod) -> Result<(), Rejection> {
    let has_apparmor =
        || std::fs::read("/sys/module/apparmor/parameters/enabled").is_ok_and(|text| text.starts_with(b"Y"));
    if security::needs_apparmor(pod) && !has_apparmor() {
        return Err(("AppArmor", "Cannot enforce AppArmor: AppArmor is not enabled on the host".into()));
    }
    Ok(())
}

fn check_pressure(pod: &Pod, pressure: &[&str]) -> Result<(), Rejection> {
    let taint = Taint::default().with_key("node.kubernetes.io/memory-pressure").with_effect("NoSchedule");
    let stands_memory_pressure = pod.spec().qos_class() != "BestEffort" || pod.spec().tolerates(&taint);
    if pressure.is_empty() || (pressure == ["MemoryPressure"] && stands_memory_pressure) {
        return Ok(());
    }
    Err(("Evicted", format!("The node had condition: [{}]. ", pressure.join(" "))))
}

/// The checks that do not depend on the Node or on other pods.
fn check_locally(shared: &Shared, pod: &Pod, is_static: bool) -> Result<(), Rejection> {
    if *shared.is_shutting_down.borrow() {
        return Err(("NodeShutdown", "Pod was rejected as the node is shutting down.".into()));
    }
    if pod.spec().os().is_some_and(|os| os.name() != "linux") {
        return Err(("PodOSNotSupported", "Failed to admit pod as the OS field doesn't match node OS".into()));
    }
    if !is_critical(pod, is_static) {
        check_pressure(pod, &shared.pressure.lock())?;
    }
    check_sysctls(pod, &shared.settings.allowed_unsafe_sysctls)?;
    if shared.settings.fake {
        return Ok(());
    }
    if !pod.spec().resource_claims().is_empty() {
        return Err(("UnexpectedAdmissionError", "this node cannot prepare resource claims".into()));
    }
    check_security_modules(pod)
}

/// A pod's requests: CPU in millicores, others in whole units.
fn demand(pod: &Pod) -> BTreeMap<String, i64> {
    let requests = pod.spec().requests().into_iter();
    let amounts =
        requests.map(|(name, amount)| (if name == "cpu" { amount.milli_value() } else { amount.value() }, name));
    amounts.filter(|(amount, _)| *amount > 0).map(|(amount, name)| (name, amount)).chain([("pods".into(), 1)]).collect()
}

/// The first resource that does not suffice, and the rejection for it.
fn shortage(pod: &Pod, others: &[Cached<Pod>], node: &Node) -> Option<(String, Rejection)> {
    let others: Vec<_> = others.iter().map(|other| demand(other)).collect();
    let mut wanted: Vec<_> = demand(pod).into_iter().collect();
    wanted.sort_by_key(|(name, _)| name != "pods");
    wanted.into_iter().find_map(|(name, requested)| {
        // A resource that the node does not list is managed elsewhere.
        let allocatable = node.status().allocatable().get(&name);
        if allocatable.is_none() && !name.starts_with("hugepages-") {
            return None;
        }
        let capacity =
            allocatable.map_or(0, |amount| if name == "cpu" { amount.milli_value() } else { amount.value() });
        let used =
            others.iter().filter_map(|other| other.get(&name)).fold(0_i64, |sum, each| sum.saturating_add(*each));
        let reason = match name.as_str() {
            "cpu" => "OutOfcpu",
            "memory" => "OutOfmemory",
            "pods" => "OutOfpods",
            "ephemeral-storage" => "OutOfephemeral-storage",
            _ => "UnexpectedAdmissionError",
        };
        (used.saturating_add(requested) > capacity).then(|| {
            let message = format!(
                "Node didn't have enough resource: {name}, requested: {requested}, used: {used}, capacity: {capacity}"
            );
            (name, (reason, message))
        })
    })
}

fn host_ports(pod: &Pod) -> Vec<(i64, &str, &str)> {
    let lasting = pod.spec().init_containers().iter().filter(|each| each.is_sidecar()).chain(pod.spec().containers());
    let ports = lasting.flat_map(|container| container.ports()).filter(|port| port.host_port() > 0);
    ports
        .map(|port| {
            (port.host_port(), if port.protocol().is_empty() { "TCP" } else { port.protocol() }, port.host_ip())
        })
        .collect()
}

fn check_placement(pod: &Pod, others: &[Cached<Pod>], node: &Node) -> Result<(), Rejection> {
    let fail = |reason: &'static str, cause: &str| Err((reason, format!("Predicate {reason} failed: {cause}")));
    if !pod.spec().selects_node(node) {
        return fail("NodeAffinity", "node(s) didn't match Pod's node affinity/selector");
    }
    let wanted = host_ports(pod);
    let is_any = |ip: &str| ["", "0.0.0.0"].contains(&ip);
    let collides = |(port, protocol, ip): (i64, &str, &str)| {
        wanted.iter().any(|own| (own.0, own.1) == (port, protocol) && (own.2 == ip || is_any(own.2) || is_any(ip)))
    };
    if !wanted.is_empty() && others.iter().flat_map(|other| host_ports(other)).any(collides) {
        return fail("NodePorts", "node(s) didn't have free ports for the requested pod ports");
    }
    if node.spec().taints().iter().any(|taint| taint.effect() == "NoExecute" && !pod.spec().tolerates(taint)) {
        return fail("TaintToleration", "node(s) had taints that the pod didn't tolerate");
    }
    Ok(())
}

fn fits(pod: &Pod, others: &[Arc<Slot>], node: &Node) -> Result<(), Rejection> {
    let others: Vec<_> = others.iter().map(|slot| slot.allocated()).collect();
    check_placement(pod, &others, node)?;
    shortage(pod, &others, node).map_or(Ok(()), |(_, rejection)| Err(rejection))
}

/// The pods whose removal makes room for a critical one, lowest QoS class and largest first; `None` if none would.
fn victims(pod: &Pod, mut others: Vec<Arc<Slot>>, node: &Node) -> Option<Vec<Arc<Slot>>> {
    let mut chosen = Vec::new();
    loop {
        let pods: Vec<_> = others.iter().map(|slot| slot.allocated()).collect();
        check_placement(pod, &pods, node).ok()?;
        let Some((resource, _)) = shortage(pod, &pods, node) else { return Some(chosen) };
        let candidates = pods.iter().enumerate().filter(|(at, other)| !is_critical(other, others[*at].is_static));
        let ranked =
            candidates.filter_map(|(at, other)| Some((other.spec().qos_class(), -demand(other).get(&resource)?, at)));
        // The classes' names sort in the order of their importance.
        chosen.push(others.swap_remove(ranked.min()?.2));
    }
}

fn holders(shared: &Shared) -> Vec<Arc<Slot>> {
    shared.slots().into_iter().filter(|other| other.stage() == Stage::Admitted && !other.is_removed()).collect()
}

/// Whether an admitted pod may have other resources. The caller holds `admitting`. Requests that do not grow always fit.
pub(crate) fn check_resize(shared: &Shared, old: &Pod, new: &Pod) -> Result<(), Rejection> {
    let node = shared.node().ok_or(("Deferred", "the node is not registered".to_owned()))?;
    let others: Vec<_> =
        holders(shared).iter().filter(|it| it.uid != new.uid()).map(|it| demand(&it.allocated())).collect();
    let (before, mut result) = (demand(old), Ok(()));
    for (name, requested) in demand(new).into_iter().filter(|(name, amount)| before.get(name) < Some(amount)) {
        let Some(capacity) = node.status().allocatable().get(&name) else { continue };
        let capacity = if name == "cpu" { capacity.milli_value() } else { capacity.value() };
        let used =
            others.iter().filter_map(|other| other.get(&name)).fold(0_i64, |sum, each| sum.saturating_add(*each));
        let wanted = format!("{name}, requested: {requested}");
        if requested > capacity {
            return Err(("Infeasible", format!("Node didn't have enough capacity: {wanted}, capacity: {capacity}")));
        } else if used.saturating_add(requested) > capacity {
            result = Err((
                "Deferred",
                format!("Node didn't have enough resource: {wanted}, used: {used}, capacity: {capacity}"),
            ));
        }
    }
    result
}

/// Waits until a pod cannot take the share of one that arrived earlier and is undecided. Workers run in any order.
async fn wait_for_earlier_pods(shared: &Shared, slot: &Slot, pod: &Pod) {
    let mut others = shared.slots();
    others.retain(|other| match other.stage() {
        // A pod that has ended is never admitted, and stays `New` for as long as its sandbox cannot be stopped.
        Stage::New => {
            let earlier = other.pod();
            other.arrival < slot.arrival && !other.is_removed() && !earlier.is_finished() && !earlier.is_terminating()
        }
        stage => stage == Stage::Admitted && !other.is_removed(),
    });
    if others.iter().any(|other| other.stage() == Stage::New)
        && shared.node().is_none_or(|node| fits(pod, &others, &node).is_err())
    {
        for other in others {
            other.reached(Stage::Admitted).await;
        }
    }
}

/// Admits a pod, which from then on holds its share of the node, or says why not.
pub(crate) async fn admit(shared: &Shared, slot: &Slot, pod: &Pod) -> Decision {
    if let Err(rejection) = check_locally(shared, pod, slot.is_static) {
        return Decision::Rejected(rejection);
    }
    // A critical pod would preempt the earlier ones anyway.
    if !is_critical(pod, slot.is_static)
        && tokio::time::timeout(EARLIER_PODS_WAIT, wait_for_earlier_pods(shared, slot, pod)).await.is_err()
    {
        return Decision::Undecided;
    }
    let _turn = shared.admitting.lock().await;
    let cached = shared.node();
    if cached.is_none() && !slot.is_static {
        return Decision::Undecided;
    }
    if cached.is_some_and(|node| fits(pod, &holders(shared), &node).is_err()) {
        let nodes = Api::<Node>::new(&shared.client);
        let read = tokio::time::timeout(NODE_READ_TIMEOUT, nodes.get(&shared.settings.node_name)).await;
        match read.map(|result| result.map_err(|error| chain(&error))) {
            Ok(Ok(Some(node))) => {
                if let Err(rejection) = fits(pod, &holders(shared), &node) {
                    let chosen = is_critical(pod, slot.is_static).then(|| victims(pod, holders(shared), &node));
                    let Some(chosen) = chosen.flatten() else { return Decision::Rejected(rejection) };
                    preempt(shared, chosen).await;
                }
            }
            // A static pod does not wait for the API server.
            _ if slot.is_static => {}
            failure => {
                tracing::warn!(pod = pod.name(), ?failure, "cannot read the Node to admit a pod");
                return Decision::Undecided;
            }
        }
    }
    slot.advance(Stage::Admitted);
    Decision::Admitted
}

async fn preempt(shared: &Shared, victims: Vec<Arc<Slot>>) {
    const MESSAGE: &str = "Preempted in order to admit critical pod";
    let mut evictions = Vec::new();
    for victim in &victims {
        let pod = victim.pod();
        if !pod.is_terminating() {
            shared.warn(&pod, "Preempting", MESSAGE);
        }
        evictions.push(victim.evict(Verdict { is_disruption: true, ..Verdict::new("Preempting", MESSAGE) }));
    }
    futures::future::join_all(evictions).await;
}
