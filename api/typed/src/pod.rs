//! What controllers, the scheduler and the node agent all need to know about pods.

use std::collections::BTreeMap;

use fairlead_api::quantity::Quantity;
use fairlead_api::time::Instant;

use crate::collections::Entries;
use crate::core_v1::{Container, EphemeralContainer, Node, Pod, PodSpec, PodTemplateSpec, ResourceRequirements};
use crate::element::Struct as _;
use crate::kind::Kind;

/// Amounts by resource name.
pub type Resources = BTreeMap<String, Quantity>;

impl Pod {
    /// A pod of `owner`, with `generateName` set to the owner's name and a dash.
    pub fn from_template(template: &PodTemplateSpec, owner: &impl Kind) -> Pod {
        let mut pod = Pod::named(owner.namespace(), "").with_spec(template.spec().clone());
        let metadata = pod.metadata_mut();
        metadata.set_generate_name(format!("{}-", owner.name()));
        metadata.set_labels(template.metadata().labels().iter());
        metadata.set_annotations(template.metadata().annotations().iter());
        metadata.set_finalizers(template.metadata().finalizers());
        metadata.set_owner_references([owner.controller_reference()]);
        pod
    }

    /// Whether its phase is `Succeeded` or `Failed`.
    pub fn is_finished(&self) -> bool {
        matches!(self.status().phase(), "Succeeded" | "Failed")
    }

    /// Whether it is neither finished nor terminating.
    pub fn is_active(&self) -> bool {
        !self.is_finished() && !self.is_terminating()
    }

    /// Whether its `Ready` condition is true.
    pub fn is_ready(&self) -> bool {
        self.status().condition("Ready").is_some_and(|ready| ready.status() == "True")
    }

    /// Since when it is ready; `None` if it is not, or does not say.
    pub fn ready_since(&self) -> Option<Instant> {
        self.status().condition("Ready").filter(|ready| ready.status() == "True")?.last_transition_time()
    }

    /// Whether it mirrors a static pod.
    pub fn is_mirror(&self) -> bool {
        self.annotation("kubernetes.io/config.mirror").is_some()
    }
}

impl Node {
    /// Whether its `Ready` condition is true.
    pub fn is_ready(&self) -> bool {
        self.status().condition("Ready").is_some_and(|ready| ready.status() == "True")
    }
}

impl Container {
    /// For an init container: whether it keeps running beside the others.
    pub fn is_sidecar(&self) -> bool {
        self.restart_policy() == Some("Always")
    }
}

impl EphemeralContainer {
    /// The fields that it shares with a regular container.
    pub fn as_container(&self) -> &Container {
        Container::from_map(self.as_map())
    }
}

impl PodSpec {
    /// The init containers, then the regular ones.
    pub fn all_containers(&self) -> impl Iterator<Item = &Container> {
        self.init_containers().iter().chain(self.containers())
    }

    /// The most that the pod requests at any time, overhead included. Pod-level requests override the containers'.
    pub fn requests(&self) -> Resources {
        let mut total = self.peak(ResourceRequirements::requests);
        add(&mut total, self.overhead());
        total
    }

    /// Like [`PodSpec::requests`], for limits. Overhead is added only to resources that have a limit.
    pub fn limits(&self) -> Resources {
        let mut total = self.peak(ResourceRequirements::limits);
        for (name, amount) in &mut total {
            if let Some(overhead) = self.overhead().get(name) {
                *amount = amount.plus(&overhead);
            }
        }
        total
    }

    fn peak(&self, amounts: fn(&ResourceRequirements) -> Entries<'_, Quantity>) -> Resources {
        let (mut running, mut peak) = (Resources::new(), Resources::new());
        for container in self.init_containers() {
            let mut with_it = running.clone();
            add(&mut with_it, amounts(container.resources()));
            if container.is_sidecar() {
                running.clone_from(&with_it);
            }
            raise(&mut peak, with_it);
        }
        self.containers().iter().for_each(|container| add(&mut running, amounts(container.resources())));
        raise(&mut peak, running);
        let pod_level = self.resources().into_iter().flat_map(|resources| amounts(resources).iter());
        peak.extend(pod_level.map(|(name, amount)| (name.to_owned(), amount)));
        peak
    }

    /// `Guaranteed`, `Burstable` or `BestEffort`, as the apiserver computes it. Pod-level resources replace the containers', even
    /// if they are empty, as in Kubernetes 1.36.
    pub fn qos_class(&self) -> &'static str {
        let all: Vec<&ResourceRequirements> = match self.resources() {
            Some(resources) => vec![resources],
            None => self.all_containers().map(Container::resources).collect(),
        };
        let (mut any, mut guaranteed) = (false, true);
        for resources in all {
            for name in ["cpu", "memory"] {
                let amount = |amounts: Entries<'_, Quantity>| amounts.get(name).filter(|amount| amount.sign() > 0);
                let (request, limit) = (amount(resources.requests()), amount(resources.limits()));
                any |= request.is_some() || limit.is_some();
                guaranteed &= limit.is_some() && request == limit;
            }
        }
        match (any, guaranteed) {
            (false, _) => "BestEffort",
            (true, true) => "Guaranteed",
            (true, false) => "Burstable",
        }
    }
}

fn add(total: &mut Resources, amounts: Entries<'_, Quantity>) {
    for (name, amount) in amounts.iter() {
        match total.get_mut(name) {
            Some(sum) => *sum = sum.plus(&amount),
            None => drop(total.insert(name.to_owned(), amount)),
        }
    }
}

fn raise(peak: &mut Resources, amounts: Resources) {
    for (name, amount) in amounts {
        if peak.get(&name).is_none_or(|most| *most < amount) {
            peak.insert(name, amount);
        }
    }
}
