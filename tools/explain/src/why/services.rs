//! Services that lead nowhere.

use fairlead_api::object::Object;
use fairlead_typed::apps_v1::{DaemonSet, Deployment, StatefulSet};
use fairlead_typed::core_v1::{Pod, PodTemplateSpec, Service, ServicePort};
use fairlead_typed::discovery_v1::EndpointSlice;
use fairlead_typed::{IntOrString, metadata};

use super::context::{Lookup, resource};
use super::references::missing;
use super::workloads::{lagging, of_pods};
use super::{
    Context, Report, best, connection, dependencies, examine, id, names, pairs, pods, ports, problem, suspect,
};
use crate::text::similar;

const SERVICE_LABEL: &str = "kubernetes.io/service-name";

/// The root cause, if the Service that `user` calls has no endpoints.
pub(super) fn backend(cx: &Context, namespace: &str, name: &str, user: &str) -> Option<Report> {
    by_name(cx, namespace, name, user).filter(|report| report.verdict.is_lead())
}

fn by_name(cx: &Context, namespace: &str, name: &str, user: &str) -> Option<Report> {
    match cx.get::<Service>(namespace, name) {
        Lookup::Found(service) => cx.visit(service, &|| without_endpoints(cx, service)),
        Lookup::Absent => Some(absent(cx, namespace, name, user)),
        Lookup::Unreadable => None,
    }
}

pub(super) fn absent(cx: &Context, namespace: &str, name: &str, user: &str) -> Report {
    let mut report = missing(cx, "Service.v1.", namespace, name, user);
    report.summary.extend(super::deletion::elsewhere(cx, resource::<Service>(), name).map(|hint| format!("; {hint}")));
    report.fix(cx.apply(namespace, "create the Service, or correct the name"))
}

pub(super) fn endpoints(cx: &Context, object: &Object) -> Option<Report> {
    by_name(cx, object.namespace(), metadata(object).labels().get(SERVICE_LABEL).unwrap_or(object.name()), &id(object))
}

pub(super) fn service(cx: &Context, service: &Service) -> Option<Report> {
    let spec = service.spec();
    if spec.type_() == "ExternalName" {
        let unchecked = || {
            super::unchecked(format!(
                "{} is a DNS alias of {}, which was not looked up",
                id(service),
                spec.external_name()
            ))
        };
        return alias(cx, service).or_else(|| cx.in_depth(|| Some(unchecked())));
    }
    let policies = [
        ("externalTrafficPolicy", Some(spec.external_traffic_policy())),
        ("internalTrafficPolicy", spec.internal_traffic_policy()),
    ];
    for (field, _) in policies.iter().filter(|(_, policy)| *policy == Some("Local")) {
        let nodes: std::collections::BTreeSet<&str> =
            selected(cx, service).into_iter().flatten().map(|pod| pod.spec().node_name()).collect();
        cx.intend(format!("with the {field} Local it answers only on its pods' nodes: {}", names(nodes)));
    }
    if spec.session_affinity() == "ClientIP" {
        cx.intend("with the sessionAffinity ClientIP, a client always gets the same pod".to_owned());
    }
    let ports = spec.ports().iter().filter_map(|port| serving(cx, service, port));
    best(ports.chain(without_endpoints(cx, service)).chain(load_balancer(cx, service)))
}

/// What keeps a port from being served by all pods that are meant to.
pub(super) fn serving(cx: &Context, service: &Service, port: &ServicePort) -> Option<Report> {
    let partly = || {
        let mut pods = selected(cx, service)?;
        pods.retain(|pod| !pod.is_ready() || pod.status().container_statuses().iter().any(|it| it.restart_count() > 0));
        Some(of_pods(cx, &pods).filter(|report| report.verdict.is_lead())?.via(service, "has a pod in trouble"))
    };
    let checks: [&dyn Fn() -> Option<Report>; 3] =
        [&|| ports::target_port(cx, service, port), &|| without_endpoints(cx, service).or_else(partly), &|| {
            connection::closed(cx, service, port)
        }];
    best(checks.iter().filter_map(|check| check()))
}

pub(super) fn alias(cx: &Context, service: &Service) -> Option<Report> {
    let name = service.spec().external_name();
    let fix = cx.edit(service, "use a full DNS name, or a Service without a selector and an EndpointSlice");
    if name.parse::<std::net::IpAddr>().is_ok() {
        return Some(
            problem(
                "ExternalNameInvalid",
                format!("the externalName {name} is an address, but is looked up as a DNS name"),
            )
            .fix(fix),
        );
    }
    let (target, namespace) = cx.in_depth(|| dependencies::service_of(cx, name, service.namespace()))?;
    if !name.contains(".svc.") {
        return Some(
            suspect(
                "ExternalNameInvalid",
                format!("the externalName {name} is not a full name, and no search path applies to it"),
            )
            .fix(fix),
        );
    }
    backend(cx, namespace, target, &id(service))
}

pub(super) fn selected<'f>(cx: &Context<'f>, service: &Service) -> Option<Vec<&'f Pod>> {
    let selector = Some(pairs(service.spec().selector()))
        .filter(|text| !text.is_empty() && service.spec().type_() != "ExternalName")?;
    let mut pods = cx.list::<Pod>(service.namespace(), &selector, "")?;
    pods.retain(|pod| pod.is_active());
    Some(pods)
}

pub(super) fn slices<'f>(cx: &Context<'f>, service: &Service) -> Option<Vec<&'f EndpointSlice>> {
    cx.list(service.namespace(), &format!("{SERVICE_LABEL}={}", service.name()), "")
}

pub(super) fn without_endpoints(cx: &Context, service: &Service) -> Option<Report> {
    if service.spec().type_() == "ExternalName" {
        return None;
    }
    let slices = slices(cx, service);
    if slices.iter().flatten().flat_map(|slice| slice.endpoints()).any(|each| each.conditions().ready() != Some(false))
    {
        return None;
    }
    // An apiserver on loopback publishes no endpoints, and a selector here would divert every client of the API.
    if (service.namespace(), service.name()) == ("default", "kubernetes") {
        return cx.in_depth(|| {
            Some(super::unknown("the apiserver publishes no endpoints, so the way to it was not checked".to_owned()))
        });
    }
    let report = if service.spec().selector().is_empty() {
        slices?;
        problem("NoSelector", format!("{} has no selector, and no EndpointSlice with a ready address", id(service)))
            .fix(cx.on("set selector", service, &["KEY=VALUE"]))
    } else {
        match &selected(cx, service)?[..] {
            [] => no_pods(cx, service),
            pods if pods.iter().any(|pod| pod.is_ready()) => slices.map(|_| lagging(cx, service))?,
            pods => of_pods(cx, pods)?,
        }
    };
    Some(report.via(service, "has no ready endpoints"))
}

fn no_pods(cx: &Context, service: &Service) -> Report {
    let (namespace, selector) = (service.namespace(), service.spec().selector());
    let mut workloads: Vec<(&Object, &PodTemplateSpec, Option<i64>)> = Vec::new();
    workloads.extend(
        cx.all::<Deployment>(namespace)
            .into_iter()
            .flatten()
            .map(|each| (&**each, each.spec().template(), each.spec().replicas())),
    );
    workloads.extend(
        cx.all::<StatefulSet>(namespace)
            .into_iter()
            .flatten()
            .map(|each| (&**each, each.spec().template(), each.spec().replicas())),
    );
    workloads.extend(
        cx.all::<DaemonSet>(namespace).into_iter().flatten().map(|each| (&**each, each.spec().template(), None)),
    );
    workloads.retain(|(_, template, _)| selector.is_subset_of(template.metadata().labels()));
    workloads.sort_by_key(|(.., replicas)| *replicas == Some(0));
    let below = workloads.iter().find_map(|(workload, _, replicas)| match replicas {
        Some(0) => Some(problem("ScaledToZero", format!("{} is scaled to 0 replicas", id(workload))).fix(
            cx.on("scale", workload, &["--replicas=1"]).effect(workload, &serde_json::json!({"spec": {"replicas": 1}})),
        )),
        _ => examine(cx, workload),
    });
    below.unwrap_or_else(|| {
        let likeness = |pod: &&Object| -> usize {
            let score = |(key, value)| match metadata(pod).labels().get(key) {
                Some(actual) if actual == value => 3,
                Some(actual) => 1 + usize::from(similar(value, [actual]).is_some()),
                None => 2 * usize::from(pod.labels().any(|(_, actual)| actual == value)),
            };
            selector.iter().map(score).sum()
        };
        let nearest =
            cx.sample(resource::<Pod>(), namespace).iter().filter(|pod| likeness(pod) > 0).max_by_key(likeness);
        problem(
            "SelectorMatchesNothing",
            format!(
                "the selector {} of {} matches no running pod in namespace {namespace}",
                pairs(selector),
                id(service)
            ),
        )
        .evidence(cx.in_depth(|| {
            let other =
                cx.list::<Pod>("", &pairs(selector), "")?.into_iter().find(|pod| pod.namespace() != namespace)?;
            Some(format!("{} has these labels, but is in namespace {}", id(other), other.namespace()))
        }))
        .evidence(nearest.map(|pod| format!("nearest: {} has {}", id(pod), pairs(metadata(pod).labels()))))
        .fix(cx.on("set selector", service, &["KEY=VALUE"]))
    })
}

fn load_balancer(cx: &Context, service: &Service) -> Option<Report> {
    if service.spec().type_() != "LoadBalancer" || !service.status().load_balancer().ingress().is_empty() {
        return None;
    }
    let class = service.spec().load_balancer_class().map(|class| format!(" of class {class}")).unwrap_or_default();
    let silent = format!(
        "no LoadBalancer controller{class} has given {} an address in {}",
        id(service),
        cx.age(service.creation_timestamp())
    );
    // The controllers of endpoints and of cluster IPs also warn about Services.
    let is_unrelated = |reason: &str| ["Endpoint", "Topology", "ClusterIP"].iter().any(|word| reason.contains(word));
    let report = match cx
        .events(service)
        .into_iter()
        .find(|event| event.type_() == "Warning" && !is_unrelated(event.reason()))
    {
        Some(event) => problem("LoadBalancerFailed", format!("the LoadBalancer gets no address: {}", event.message()))
            .evidence([cx.cite(event)]),
        None if cx.seconds_since(service.creation_timestamp()) >= 15
            && cx.event(service, &["EnsuringLoadBalancer"]).is_none() =>
        {
            problem("LoadBalancerPending", silent)
        }
        None => return Some(pods::waiting(cx, service.creation_timestamp(), silent)),
    };
    Some(report.fix(cx.edit(service, "use the type NodePort, or run a load balancer controller")))
}

/// `port` is a number or a name.
pub(super) fn find_port<'a>(service: &'a Service, port: &str) -> impl Iterator<Item = &'a ServicePort> {
    service.spec().ports().iter().filter(move |each| each.name() == port || each.port().to_string() == port)
}

pub(super) fn no_such_port(service: &Service, port: &str) -> Report {
    let ports = service.spec().ports().iter();
    let ports = ports.map(|each| {
        format!(
            "{} {}/{} (targetPort {})",
            each.name(),
            each.port(),
            each.protocol(),
            each.target_port().unwrap_or(IntOrString::Int(each.port()))
        )
        .trim()
        .to_owned()
    });
    problem("ServicePortMissing", format!("{} has no port {port}; it has {}", id(service), names(ports)))
}
