//! Services and Ingresses that lead nowhere.

use fairlead_api::object::Object;
use fairlead_typed::apps_v1::{DaemonSet, Deployment, StatefulSet};
use fairlead_typed::core_v1::{ContainerPort, Pod, PodTemplateSpec, Secret, Service, ServicePort};
use fairlead_typed::discovery_v1::EndpointSlice;
use fairlead_typed::networking_v1::{Ingress, IngressClass, IngressServiceBackend};
use fairlead_typed::{IntOrString, metadata};

use super::context::{Lookup, resource};
use super::references::{missing, name_or_placeholder};
use super::workloads::{lagging, of_pods};
use super::{Context, Report, Verdict, best, examine, id, names, pairs, pods, problem};
use crate::text::similar;

const SERVICE_LABEL: &str = "kubernetes.io/service-name";

/// The root cause, if the Service that `user` calls has no endpoints.
pub(super) fn backend(cx: &Context, namespace: &str, name: &str, user: &str) -> Option<Report> {
    by_name(cx, namespace, name, user).filter(|report| report.verdict == Verdict::Problem)
}

fn by_name(cx: &Context, namespace: &str, name: &str, user: &str) -> Option<Report> {
    match cx.get::<Service>(namespace, name) {
        Lookup::Found(service) => cx.visit(service, &|| without_endpoints(cx, service)),
        Lookup::Absent => Some(absent(cx, namespace, name, user)),
        Lookup::Unreadable => None,
    }
}

pub(super) fn absent(cx: &Context, namespace: &str, name: &str, user: &str) -> Report {
    missing(cx, "Service.v1.", namespace, name, user)
        .evidence(super::deletion::elsewhere(cx, resource::<Service>(), name))
        .fix(cx.apply(namespace, "create the Service, or correct the name"))
}

pub(super) fn endpoints(cx: &Context, object: &Object) -> Option<Report> {
    by_name(cx, object.namespace(), metadata(object).labels().get(SERVICE_LABEL).unwrap_or(object.name()), &id(object))
}

pub(super) fn service(cx: &Context, service: &Service) -> Option<Report> {
    let ports = service.spec().ports().iter().filter_map(|port| target_port(cx, service, port));
    best(ports.chain(without_endpoints(cx, service)).chain(load_balancer(cx, service)))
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
        Some(0) => Some(problem("ScaledToZero", format!("{} is scaled to 0 replicas", id(workload))).fix(cx.on(
            "scale",
            workload,
            &["--replicas=1"],
        ))),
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
        .evidence(nearest.map(|pod| format!("nearest: {} has {}", id(pod), pairs(metadata(pod).labels()))))
        .fix(cx.on("set selector", service, &["KEY=VALUE"]))
    })
}

pub(super) fn declared_ports(pod: &Pod) -> impl Iterator<Item = &ContainerPort> {
    pod.spec().all_containers().flat_map(|container| container.ports())
}

pub(super) fn target_port(cx: &Context, service: &Service, port: &ServicePort) -> Option<Report> {
    let pods = selected(cx, service)?;
    let target = port.target_port()?;
    let is_target = |each: &ContainerPort| {
        each.protocol() == port.protocol()
            && [each.container_port().to_string().as_str(), each.name()].contains(&target.to_string().as_str())
    };
    if pods.iter().flat_map(|pod| declared_ports(pod)).any(is_target) {
        return None;
    }
    let pod = pods.first()?;
    let declared = names(
        declared_ports(pod)
            .map(|each| format!("{} {}/{}", each.name(), each.container_port(), each.protocol()).trim().to_owned()),
    );
    let summary = format!(
        "port {} of {} has the targetPort {target}/{}, but its pods declare {declared}",
        port.port(),
        id(service),
        port.protocol()
    );
    let report = match target {
        // A process may listen on a port that it does not declare.
        IntOrString::Int(_) if declared_ports(pod).next().is_none() || service.spec().cluster_ip() == "None" => {
            return None;
        }
        IntOrString::Int(_) => Report::new(Verdict::Unknown, "TargetPortUndeclared", summary)
            .evidence(["connections are refused unless the pods listen on that port too, which the API does not show"
                .to_owned()]),
        _ => problem("TargetPortMissing", summary),
    };
    Some(report.fix(cx.edit(service, "correct targetPort or protocol")))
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

fn ingress_backend(cx: &Context, ingress: &Ingress, backend: &IngressServiceBackend) -> Option<Report> {
    let port = if backend.port().name().is_empty() {
        backend.port().number().to_string()
    } else {
        backend.port().name().to_owned()
    };
    // AWS's controller reads this backend from an annotation.
    if port == "use-annotation" {
        return None;
    }
    let service = match cx.get::<Service>(ingress.namespace(), backend.name()) {
        Lookup::Absent => return Some(absent(cx, ingress.namespace(), backend.name(), &id(ingress))),
        other => other.found().filter(|service| service.spec().type_() != "ExternalName")?,
    };
    let report = match find_port(service, &port).next() {
        Some(port) => best(target_port(cx, service, port).into_iter().chain(without_endpoints(cx, service)))?,
        None => no_such_port(service, &port).fix(cx.edit(ingress, "correct the port of the backend")),
    };
    Some(report.via(ingress, &format!("routes to {}:{port}", service.name())))
}

pub(super) fn ingress(cx: &Context, ingress: &Ingress) -> Option<Report> {
    let (spec, namespace) = (ingress.spec(), ingress.namespace());
    let has_address = !ingress.status().load_balancer().ingress().is_empty();
    let paths = spec.rules().iter().filter_map(|rule| rule.http()).flat_map(|http| http.paths());
    let backends =
        paths.map(|path| path.backend()).chain(spec.default_backend()).filter_map(|backend| backend.service());
    let secrets = spec.tls().iter().map(|tls| tls.secret_name());
    let secrets =
        secrets.filter(|name| !name.is_empty() && cx.get::<Secret>(namespace, name).is_absent()).map(|name| {
            missing(cx, "Secret.v1.", namespace, name, &format!("the TLS section of {}", id(ingress))).fix(cx.kubectl(
                namespace,
                &["create", "secret", "tls", name_or_placeholder(name), "--cert=FILE", "--key=FILE"],
            ))
        });
    // The built-in class needs no object.
    let class = spec
        .ingress_class_name()
        .filter(|name| !has_address && *name != "fairlead" && cx.get::<IngressClass>("", name).is_absent());
    let class = class.map(|name| {
        missing(cx, "IngressClass.v1.networking.k8s.io", "", name, &id(ingress))
            .fix(cx.patch(ingress, &serde_json::json!({"spec": {"ingressClassName": "CLASS"}})))
    });
    best(backends.filter_map(|backend| ingress_backend(cx, ingress, backend)).chain(secrets).chain(class)).or_else(
        || {
            let summary = format!("no Ingress controller has given {} an address", id(ingress));
            (!has_address).then(|| pods::waiting(cx, ingress.creation_timestamp(), summary))
        },
    )
}
