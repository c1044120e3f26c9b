//! A connection from a pod to a Service: the port, the selector, and the NetworkPolicies of both ends.

use std::net::IpAddr;

use fairlead_typed::core_v1::{ConfigMap, Namespace, Node, Pod, PodSpec, Service, ServicePort};
use fairlead_typed::networking_v1::{NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort};
use fairlead_typed::well_known::{NETWORK_BACKEND, SETTINGS, SYSTEM};
use fairlead_typed::{IntOrString, Kind as _, List};
use ipnet::IpNet;

use super::context::Lookup;
use super::workloads::selector_text;
use super::{Context, Report, Verdict, best, examine, id, names, pairs, ports, problem, services, suspect, unknown};

/// The labels that the built-in ingress has for a policy, which are those of k3s's.
const PROXY_LABELS: [(&str, &str); 2] =
    [("app.kubernetes.io/name", "traefik"), ("app.kubernetes.io/instance", "traefik-kube-system")];
const ADD_CLIENTS: &str = "add a rule for the clients and this port";

/// The destination of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Connection {
    service: String,
    namespace: Option<String>,
    port: String,
    protocol: String,
}

impl std::str::FromStr for Connection {
    type Err = String;

    /// Reads `SERVICE[.NAMESPACE]:PORT[/PROTOCOL]`.
    fn from_str(text: &str) -> Result<Connection, String> {
        let bare = ["svc/", "service/"].iter().find_map(|prefix| text.strip_prefix(prefix)).unwrap_or(text);
        let (host, port) = bare.split_once(':').unwrap_or_default();
        let (port, protocol) = port.split_once('/').unwrap_or((port, ""));
        let mut labels = host.split('.');
        let (service, namespace, protocol) =
            (labels.next().unwrap_or_default(), labels.next(), protocol.to_uppercase());
        let is_name =
            |word: &str| !word.is_empty() && word.chars().all(|each| each.is_ascii_alphanumeric() || each == '-');
        let is_valid = is_name(service)
            && is_name(port)
            && namespace.is_none_or(is_name)
            && labels.next().is_none_or(|label| label == "svc");
        if !is_valid || !matches!(&*protocol, "" | "TCP" | "UDP" | "SCTP") {
            return Err("expected SERVICE[.NAMESPACE]:PORT[/PROTOCOL], such as db:5432".to_owned());
        }
        Ok(Connection {
            service: service.to_owned(),
            namespace: namespace.map(str::to_owned),
            port: port.to_owned(),
            protocol,
        })
    }
}

/// One end of a connection. An endpoint outside the cluster, or on a host's network, is no pod to a policy.
#[derive(Clone, Copy)]
struct End<'a> {
    pod: Option<&'a Pod>,
    address: &'a str,
}

impl<'a> End<'a> {
    fn of(pod: &'a Pod) -> End<'a> {
        End { pod: Some(pod).filter(|pod| !pod.spec().host_network()), address: pod.status().pod_ip() }
    }
}

/// A connection after the Service's address is translated, which is what policies see.
struct Flow<'a> {
    from: End<'a>,
    to: End<'a>,
    port: i64,
    protocol: &'a str,
}

pub(super) fn explain(cx: &Context, from: &Pod, to: &Connection) -> Report {
    let namespace = to.namespace.as_deref().unwrap_or(from.namespace());
    let service = match cx.get::<Service>(namespace, &to.service) {
        Lookup::Found(service) => service,
        Lookup::Absent => return services::absent(cx, namespace, &to.service, "the connection"),
        Lookup::Unreadable => return unknown(format!("service/{} cannot be read", to.service)),
    };
    if service.spec().type_() == "ExternalName" {
        return services::alias(cx, service).unwrap_or_else(|| {
            unknown(format!("{} is only a DNS alias of {}", id(service), service.spec().external_name()))
        });
    }
    // A headless Service translates no port.
    let direct = to.port.parse::<i64>().ok().filter(|_| service.spec().cluster_ip() == "None").map(|port| {
        ServicePort::default()
            .with_port(port)
            .with_target_port(IntOrString::Int(port))
            .with_protocol(if to.protocol.is_empty() { "TCP" } else { &to.protocol })
    });
    let ports =
        services::find_port(service, &to.port).filter(|port| [port.protocol(), ""].contains(&to.protocol.as_str()));
    let Some(port) = direct.as_ref().or(ports.min_by_key(|port| port.protocol() != "TCP")) else {
        let port = format!("{}/{}", to.port, to.protocol);
        return services::no_such_port(service, port.trim_end_matches('/'))
            .fix(cx.edit(service, "add the port, or connect to another"));
    };
    if from.status().pod_ip().is_empty() || from.is_finished() {
        return examine(cx, from).unwrap_or_else(|| problem("NotRunning", format!("{} is not running", id(from))));
    }
    let checks: [&dyn Fn() -> Option<Report>; 7] = [
        &|| untranslated(service, &to.port),
        &|| {
            ports::target_port(cx, service, port)
                .filter(|report| report.verdict.is_lead() && report.reason != "HeadlessPort")
        },
        &|| services::without_endpoints(cx, service),
        &|| locality(cx, from, service),
        &|| policies(cx, from, service, port),
        &|| dns_policy(cx, from),
        &|| name_lookup(cx, from),
    ];
    best(checks.iter().filter_map(|check| check())).unwrap_or_else(|| {
        let summary = format!(
            "no policy, port or selector blocks {} from {}:{}/{}",
            id(from),
            service.name(),
            port.port(),
            port.protocol()
        );
        let report = if cx.is_complete() {
            Report::new(Verdict::Healthy, "Healthy", summary)
        } else {
            unknown(summary + ", in what could be read")
        };
        report.evidence([
            "not examined: whether the process listens, and policies of other kinds than NetworkPolicy".to_owned()
        ])
    })
}

fn untranslated(service: &Service, port: &str) -> Option<Report> {
    let listed =
        services::find_port(service, port).find(|it| service.spec().cluster_ip() == "None" && it.name() != port)?;
    let target = ports::number(None, &listed.target_port()?).filter(|target| *target != listed.port())?;
    Some(problem(
        "HeadlessPort",
        format!("{} is headless and translates no port: connect to its targetPort {target}, not {port}", id(service)),
    ))
}

pub(super) fn dns_policy(cx: &Context, pod: &Pod) -> Option<Report> {
    let (policy, is_host) = (pod.spec().dns_policy(), pod.spec().host_network());
    let (verdict, how): (fn(&str, String) -> Report, _) = match policy {
        "ClusterFirst" if is_host => (problem, " with hostNetwork, so it asks the node's resolver"),
        "Default" => (problem, ", so it asks the node's resolver"),
        "None" => (suspect, ", so it asks the servers in dnsConfig"),
        _ => return None,
    };
    let wanted = if is_host { "ClusterFirstWithHostNet" } else { "ClusterFirst" };
    let change = |_: &PodSpec| Some(PodSpec::default().with_dns_policy(wanted));
    let summary = format!("{} has the dnsPolicy {policy}{how}; the names of Services need {wanted}", id(pod));
    Some(verdict("DNSPolicy", summary).fix(cx.patch_pod(pod, "correct dnsPolicy", &change)))
}

/// A report if policies isolate a Service's pods, and no rule for its port has a peer that `counts`.
fn unadmitted(
    cx: &Context,
    service: &Service,
    port: &ServicePort,
    whom: &str,
    counts: &dyn Fn(&NetworkPolicyPeer) -> bool,
    advice: &'static str,
) -> Option<Report> {
    let pod = services::selected(cx, service)?.into_iter().find(|pod| pod.is_ready() && !pod.spec().host_network())?;
    let policies = isolating(cx, pod, "Ingress");
    let (first, all) = (*policies.first()?, names(policies.iter().map(|policy| id(policy))));
    let flow = Flow {
        from: End::of(pod),
        to: End::of(pod),
        port: ports::number(Some(pod), &port.target_port()?)?,
        protocol: port.protocol(),
    };
    let mut rules =
        policies.iter().flat_map(|policy| policy.spec().ingress()).filter(|rule| allows_port(rule.ports(), &flow));
    if rules.any(|rule| rule.from().is_empty() || rule.from().iter().any(counts)) {
        cx.intend(format!("{all} decides who may connect, which --from and --to check"));
        return None;
    }
    let summary =
        format!("no ingress rule of {all} admits {whom} to port {}/{} of {}", flow.port, flow.protocol, id(pod));
    Some(suspect("NetworkPolicy", summary).fix(cx.edit(first, advice)))
}

pub(super) fn closed(cx: &Context, service: &Service, port: &ServicePort) -> Option<Report> {
    unadmitted(cx, service, port, "any client", &|_| true, ADD_CLIENTS)
}

/// An ingress controller usually runs outside the namespace.
pub(super) fn closed_to_others(cx: &Context, service: &Service, port: &ServicePort) -> Option<Report> {
    let counts = |peer: &NetworkPolicyPeer| peer.ip_block().is_some() || peer.namespace_selector().is_some();
    unadmitted(cx, service, port, "a proxy outside the namespace", &counts, ADD_CLIENTS)
}

/// Like [`closed_to_others`], for the built-in ingress.
pub(super) fn closed_to_built_in(cx: &Context, service: &Service, port: &ServicePort) -> Option<Report> {
    let nodes = cx.all::<Node>("").unwrap_or_default();
    let mut proxy = Pod::named("kube-system", "ingress");
    proxy.meta_mut().set_labels(PROXY_LABELS);
    let admits = |peer: &NetworkPolicyPeer| match peer.ip_block() {
        None => may_match(cx, peer, service.namespace(), End { pod: Some(&proxy), address: "" }),
        Some(_) => {
            let is_covered = |address| may_match(cx, peer, "", End { pod: None, address });
            nodes.is_empty() || proxy_addresses(cx, &nodes).into_iter().any(is_covered)
        }
    };
    let advice = "add a rule for this port with the peer {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: \
                  kube-system}}, podSelector: {matchLabels: {app.kubernetes.io/name: traefik}}}";
    let report = unadmitted(cx, service, port, "the built-in ingress", &admits, advice)?;
    Some(report.evidence([
        "the ingress responds with 502".to_owned(),
        "selectors see the ingress as Traefik in kube-system".to_owned(),
        "an ipBlock must cover the first address of each pod CIDR, or without a tunnel the nodes' addresses".to_owned(),
    ]))
}

/// The sources of the built-in ingress: the first address of each pod CIDR, or without a tunnel the nodes' addresses. Both count
/// if the backend is not known, and on a cluster's only node.
fn proxy_addresses<'f>(cx: &Context, nodes: &[&'f Node]) -> Vec<&'f str> {
    let settings = cx.aside(|| cx.get::<ConfigMap>(SYSTEM, SETTINGS).found()).filter(|_| nodes.len() > 1);
    let is_routed =
        settings.map(|it| matches!(it.data().get(NETWORK_BACKEND), Some("host-gw" | "bgp" | "none" | "cni")));
    let tunnels = nodes.iter().filter_map(|node| Some(node.spec().pod_cidr().split_once('/')?.0));
    let own = nodes.iter().flat_map(|node| node.status().addresses()).filter(|it| it.type_() == "InternalIP");
    let own = own.map(|it| it.address()).filter(|_| is_routed != Some(false));
    tunnels.filter(|_| is_routed != Some(true)).chain(own).collect()
}

pub(super) fn policy(cx: &Context, policy: &NetworkPolicy) -> Report {
    let selector = selector_text(Some(policy.spec().pod_selector()));
    if !selector.is_empty() && cx.list::<Pod>(policy.namespace(), &selector, "").is_some_and(|pods| pods.is_empty()) {
        let summary = format!("the podSelector {selector} of {} matches no pod, so it has no effect", id(policy));
        return suspect("SelectorMatchesNothing", summary).fix(cx.edit(policy, "correct podSelector"));
    }
    super::unchecked(format!("{} selects pods; to check its rules, name a connection with --from and --to", id(policy)))
}

fn locality(cx: &Context, from: &Pod, service: &Service) -> Option<Report> {
    let node = from.spec().node_name();
    service.spec().internal_traffic_policy().filter(|policy| *policy == "Local")?;
    (!services::selected(cx, service)?.iter().any(|pod| pod.is_ready() && pod.spec().node_name() == node)).then(|| {
        problem(
            "NoLocalEndpoint",
            format!("{} has the internalTrafficPolicy Local, and no ready pod on node/{node}", id(service)),
        )
        .fix(cx.patch(service, &serde_json::json!({"spec": {"internalTrafficPolicy": "Cluster"}})))
    })
}

/// Where cluster DNS runs in pods, an egress policy must allow them too. A pod may always reach its own node.
pub(super) fn name_lookup(cx: &Context, from: &Pod) -> Option<Report> {
    if !from.spec().dns_policy().starts_with("ClusterFirst") || isolating(cx, from, "Egress").is_empty() {
        return None;
    }
    let dns = cx.get::<Service>("kube-system", "kube-dns").found().filter(|dns| !dns.spec().selector().is_empty())?;
    let report = policies(cx, from, dns, services::find_port(dns, "53").find(|port| port.protocol() == "UDP")?)?;
    Some(Report { summary: format!("DNS lookups are blocked: {}", report.summary), ..report })
}

fn policies(cx: &Context, from: &Pod, service: &Service, port: &ServicePort) -> Option<Report> {
    let flow = |to, number| Flow { from: End::of(from), to, port: number, protocol: port.protocol() };
    let mut flows = Vec::new();
    if service.spec().selector().is_empty() {
        for slice in services::slices(cx, service)? {
            let number = slice
                .ports()
                .iter()
                .find(|each| each.name().unwrap_or_default() == port.name())
                .and_then(|each| each.port());
            let addresses = slice.endpoints().iter().filter_map(|endpoint| endpoint.addresses().first());
            flows.extend(addresses.filter_map(|address| Some(flow(End { pod: None, address }, number?))));
        }
    } else {
        let pods = services::selected(cx, service)?
            .into_iter()
            .filter(|pod| pod.is_ready() || service.spec().publish_not_ready_addresses());
        flows.extend(pods.filter_map(|pod| Some(flow(End::of(pod), ports::number(Some(pod), &port.target_port()?)?))));
    }
    let mut blocked =
        flows.iter().filter_map(|flow| blocks(cx, flow, "Egress").or_else(|| blocks(cx, flow, "Ingress")));
    let first = blocked.next()?;
    Some(first.evidence([format!("{} of {} endpoints are blocked", blocked.count() + 1, flows.len())]))
}

pub(super) fn isolating<'f>(cx: &Context<'f>, pod: &Pod, direction: &str) -> Vec<&'f NetworkPolicy> {
    let mut policies = cx.all::<NetworkPolicy>(pod.namespace()).unwrap_or_default();
    policies.retain(|policy| {
        policy.spec().policy_types().contains(direction) && policy.spec().pod_selector().matches(pod.meta().labels())
    });
    policies
}

fn blocks(cx: &Context, flow: &Flow, direction: &str) -> Option<Report> {
    let is_egress = direction == "Egress";
    let (pod, peer) = if is_egress { (flow.from.pod?, flow.to) } else { (flow.to.pod?, flow.from) };
    if peer.pod.map_or(peer.address == pod.status().host_ip(), |peer| peer.uid() == pod.uid()) {
        return None;
    }
    let policies = isolating(cx, pod, direction);
    let (mut nearest, mut lines) = (*policies.first()?, Vec::new());
    for policy in &policies {
        let rules: Vec<_> = match is_egress {
            true => policy.spec().egress().iter().map(|rule| (rule.to(), rule.ports())).collect(),
            false => policy.spec().ingress().iter().map(|rule| (rule.from(), rule.ports())).collect(),
        };
        for (peers, ports) in rules {
            let has_peer = peers.is_empty() || peers.iter().any(|each| may_match(cx, each, policy.namespace(), peer));
            match (has_peer, allows_port(ports, flow)) {
                (true, true) => return None,
                (true, false) => {
                    let text = |each: &NetworkPolicyPort| {
                        format!(
                            "{}/{}",
                            each.port().map_or("any".to_owned(), |port| port.to_string()),
                            each.protocol().unwrap_or("TCP")
                        )
                    };
                    lines.push(format!(
                        "{} allows this peer only the pod's ports {}",
                        id(policy),
                        names(ports.iter().map(text))
                    ));
                }
                (false, _) => lines.push(format!("{} allows only {}", id(policy), names(peers.iter().map(peer_text)))),
            }
            nearest = policy;
        }
    }
    let [from, to] = [flow.from, flow.to].map(|end| end.pod.map_or(end.address.to_owned(), |pod| id(pod)));
    let (policies, direction) = (names(policies.iter().map(|policy| id(policy))), direction.to_lowercase());
    let summary = format!(
        "no {direction} rule of {policies} allows {from} to reach {to} on port {}/{}",
        flow.port, flow.protocol
    );
    Some(
        problem("NetworkPolicy", summary)
            .evidence(lines.into_iter().take(10))
            .evidence(peer.pod.map(|pod| {
                format!(
                    "{} is in namespace {}, with the labels [{}]",
                    id(pod),
                    pod.namespace(),
                    pairs(pod.meta().labels())
                )
            }))
            .fix(cx.edit(nearest, "add a rule for this peer and port")),
    )
}

fn allows_port(ports: List<'_, NetworkPolicyPort>, flow: &Flow) -> bool {
    let covers = |each: &NetworkPolicyPort| {
        each.port().is_none_or(|port| {
            ports::number(flow.to.pod, &port)
                .is_some_and(|first| (first..=each.end_port().unwrap_or(first)).contains(&flow.port))
        })
    };
    ports.is_empty() || ports.iter().any(|each| each.protocol().unwrap_or("TCP") == flow.protocol && covers(each))
}

/// True also if the labels of the namespace cannot be read.
fn may_match(cx: &Context, peer: &NetworkPolicyPeer, namespace: &str, end: End) -> bool {
    if let Some(block) = peer.ip_block() {
        let covers = |range: &str| matches!((range.parse::<IpNet>(), end.address.parse::<IpAddr>()), (Ok(range), Ok(address)) if range.contains(&address));
        return covers(block.cidr()) && !block.except().iter().any(covers);
    }
    let Some(pod) = end.pod else { return false };
    peer.pod_selector().is_none_or(|selector| selector.matches(pod.meta().labels()))
        && peer.namespace_selector().map_or(pod.namespace() == namespace, |selector| {
            selector.is_empty()
                || cx
                    .get::<Namespace>("", pod.namespace())
                    .found()
                    .is_none_or(|each| selector.matches(each.meta().labels()))
        })
}

fn peer_text(peer: &NetworkPolicyPeer) -> String {
    let pods = format!("pods [{}]", selector_text(peer.pod_selector()));
    match (peer.ip_block(), peer.namespace_selector()) {
        (Some(block), _) => format!("{} except {}", block.cidr(), names(block.except())),
        (None, None) => format!("{pods} of its own namespace"),
        (None, selector) => format!("{pods} of namespaces [{}]", selector_text(selector)),
    }
}
