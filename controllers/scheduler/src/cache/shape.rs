//! The scheduling constraints of a pod, parsed once and shared by all pods that have the same.

use std::borrow::Cow;
use std::sync::Arc;

use fairlead_typed::Quantity;
use fairlead_typed::core_v1::{
    Container, ContainerPort, ContainerStatus, Pod, PodAffinityTerm, PodSpec, TopologySpreadConstraint,
};

use super::intern::Fingerprint;
use super::resources::Amounts;
use super::topology::PodSelector;

/// What a container without a request counts as when nodes are scored.
const ASSUMED_REQUESTS: [(&str, &str); 2] = [("cpu", "100m"), ("memory", "200Mi")];

/// Everything of a pod that plugins with shared results may read.
#[derive(Debug)]
pub(crate) struct Shape {
    pub(crate) namespace: String,
    pub(crate) requests: Amounts,
    /// With [`ASSUMED_REQUESTS`].
    pub(crate) scoring_requests: Amounts,
    /// Only the node selector, the node affinity and the tolerations.
    pub(crate) placement: Arc<PodSpec>,
    pub(crate) ports: Vec<ContainerPort>,
    pub(crate) images: Vec<String>,
    pub(crate) spread: Vec<TopologySpreadConstraint>,
    pub(crate) terms: Vec<Arc<Term>>,
}

/// A term of pod affinity or anti-affinity.
#[derive(Debug, PartialEq)]
pub(crate) struct Term {
    pub(crate) force: Force,
    pub(crate) pods: PodSelector,
    pub(crate) topology_key: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Force {
    Affinity,
    AntiAffinity,
    /// The weight is negative for anti-affinity.
    Preference(i64),
}

impl Shape {
    /// Writes every input of [`Shape::new`].
    pub(super) fn describe(namespace: &str, spec: &PodSpec, print: &mut Fingerprint) {
        print.text(namespace);
        print.entries(spec.node_selector());
        print.structs(spec.affinity());
        print.structs(spec.tolerations());
        print.structs(spec.topology_spread_constraints());
        print.structs(spec.resources());
        print.structs(host_ports(spec));
        for (name, amount) in spec.overhead().iter() {
            print.text(&format!("overhead {name} {amount}"));
        }
        for (role, containers) in [("init", spec.init_containers()), ("main", spec.containers())] {
            for container in containers {
                print.text(if container.is_sidecar() { "sidecar" } else { role });
                print.structs([container.resources()]);
            }
        }
        print.text("images");
        images(spec).for_each(|image| print.text(image));
    }

    pub(super) fn new(namespace: &str, spec: &PodSpec) -> Shape {
        let mut placement = PodSpec::default();
        placement.set_node_selector(spec.node_selector().iter());
        placement.set_tolerations(spec.tolerations().iter().cloned());
        if let Some(affinity) = spec.affinity().and_then(|affinity| affinity.node_affinity()) {
            placement.affinity_mut().set_node_affinity(affinity.clone());
        }
        Shape {
            namespace: namespace.to_owned(),
            requests: Amounts::of(spec.requests()),
            scoring_requests: scoring_requests(spec),
            placement: Arc::new(placement),
            ports: host_ports(spec).cloned().collect(),
            images: images(spec).map(with_tag).collect(),
            spread: spec.topology_spread_constraints().iter().cloned().collect(),
            terms: terms(namespace, spec),
        }
    }

    pub(crate) fn terms_of(&self, force: Force) -> impl Iterator<Item = &Arc<Term>> {
        self.terms.iter().filter(move |term| term.force == force)
    }
}

/// The spec, with the larger of the desired and the actual requests while a resize is in progress.
pub(super) fn effective_spec(pod: &Pod) -> Cow<'_, PodSpec> {
    let mut spec = Cow::Borrowed(pod.spec());
    let is_infeasible = pod.status().condition("PodResizePending").is_some_and(|each| each.reason() == "Infeasible");
    for status in pod.status().init_container_statuses().iter().chain(pod.status().container_statuses()) {
        let is_it = |container: &Container| container.name() == status.name();
        let Some(desired) = pod.spec().all_containers().find(|each| is_it(each)) else { continue };
        let changes = resized(desired, status, is_infeasible);
        if !changes.is_empty() {
            edit_containers(spec.to_mut(), |container| {
                if is_it(container) {
                    for (name, amount) in &changes {
                        container.resources_mut().requests_mut().insert(*name, amount.clone());
                    }
                }
            });
        }
    }
    spec
}

fn resized(desired: &Container, status: &ContainerStatus, is_infeasible: bool) -> Vec<(&'static str, Quantity)> {
    let Some(actual) = status.resources() else { return Vec::new() };
    let change = |name: &'static str| {
        let held = [actual.requests().get(name), status.allocated_resources().get(name)];
        let held = held.into_iter().flatten().reduce(|a, b| if a < b { b } else { a })?;
        let wanted = desired.resources().requests().get(name);
        (is_infeasible || wanted.is_none_or(|wanted| wanted < held)).then_some((name, held))
    };
    ["cpu", "memory"].into_iter().filter_map(change).collect()
}

fn edit_containers(spec: &mut PodSpec, mut edit: impl FnMut(&mut Container)) {
    spec.init_containers_mut().iter_mut().for_each(&mut edit);
    spec.containers_mut().iter_mut().for_each(edit);
}

fn scoring_requests(spec: &PodSpec) -> Amounts {
    let mut spec = spec.clone();
    edit_containers(&mut spec, |container| {
        for (name, amount) in ASSUMED_REQUESTS {
            if !container.resources().requests().contains_key(name) {
                let amount = Quantity::parse(amount).expect("the constant is a quantity");
                container.resources_mut().requests_mut().insert(name, amount);
            }
        }
    });
    Amounts::of(spec.requests())
}

fn host_ports(spec: &PodSpec) -> impl Iterator<Item = &ContainerPort> {
    let running = spec.init_containers().iter().filter(|each| each.is_sidecar()).chain(spec.containers());
    running.flat_map(|container| container.ports()).filter(|port| port.host_port() > 0)
}

fn images(spec: &PodSpec) -> impl Iterator<Item = &str> {
    let volumes = spec.volumes().iter().filter_map(|volume| Some(volume.image()?.reference()));
    spec.all_containers().map(Container::image).chain(volumes)
}

fn with_tag(image: &str) -> String {
    let has_tag = image.rsplit('/').next().is_some_and(|last| last.contains(':'));
    if has_tag { image.to_owned() } else { format!("{image}:latest") }
}

fn terms(namespace: &str, spec: &PodSpec) -> Vec<Arc<Term>> {
    let Some(affinity) = spec.affinity() else { return Vec::new() };
    let attracting = affinity.pod_affinity().map(|each| {
        let required = each.required_during_scheduling_ignored_during_execution();
        (Force::Affinity, 1, required, each.preferred_during_scheduling_ignored_during_execution())
    });
    let repelling = affinity.pod_anti_affinity().map(|each| {
        let required = each.required_during_scheduling_ignored_during_execution();
        (Force::AntiAffinity, -1, required, each.preferred_during_scheduling_ignored_during_execution())
    });
    let mut terms = Vec::new();
    for (force, sign, required, preferred) in attracting.into_iter().chain(repelling) {
        terms.extend(required.iter().map(|each| term(namespace, force, each)));
        for each in preferred {
            terms.push(term(namespace, Force::Preference(sign * each.weight()), each.pod_affinity_term()));
        }
    }
    terms
}

/// The API server has merged `matchLabelKeys` and `mismatchLabelKeys` into the selector.
fn term(namespace: &str, force: Force, term: &PodAffinityTerm) -> Arc<Term> {
    let mut namespaces: Vec<String> = term.namespaces().iter().map(str::to_owned).collect();
    if namespaces.is_empty() && term.namespace_selector().is_none() {
        namespaces.push(namespace.to_owned());
    }
    let (namespace_selector, labels) = (term.namespace_selector().cloned(), term.label_selector().cloned());
    let pods = PodSelector { namespaces, namespace_selector, labels };
    Arc::new(Term { force, pods, topology_key: term.topology_key().to_owned() })
}
