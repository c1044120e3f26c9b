//! Compares and copies the resources of versions of one pod. No I/O.

use fairlead_client::typed::Cached;
use fairlead_typed::core_v1::{Container, Pod, ResourceRequirements};

use crate::observed::container_statuses;

/// Whether two sets of requirements have the same amounts of a resource, by value.
fn agree(one: &ResourceRequirements, other: &ResourceRequirements, name: &str) -> bool {
    one.requests().get(name) == other.requests().get(name) && one.limits().get(name) == other.limits().get(name)
}

fn is_resized(one: &ResourceRequirements, other: &ResourceRequirements) -> bool {
    one != other && !(agree(one, other, "cpu") && agree(one, other, "memory"))
}

pub(crate) fn differ(one: &Pod, other: &Pod) -> bool {
    let (one, other, none) = (one.spec(), other.spec(), ResourceRequirements::default());
    is_resized(one.resources().unwrap_or(&none), other.resources().unwrap_or(&none))
        || one.all_containers().zip(other.all_containers()).any(|(a, b)| is_resized(a.resources(), b.resources()))
}

fn with_resources<'a>(
    pod: &Cached<Pod>,
    of_pod: Option<&ResourceRequirements>,
    of_container: &dyn Fn(&str) -> Option<&'a ResourceRequirements>,
) -> Pod {
    let mut pod = pod.to_mut();
    let set = |container: &mut Container| {
        if let Some(resources) = of_container(container.name()) {
            container.set_resources(resources.clone());
        }
    };
    pod.spec_mut().containers_mut().iter_mut().for_each(set);
    pod.spec_mut().init_containers_mut().iter_mut().for_each(set);
    match of_pod {
        Some(resources) => pod.spec_mut().set_resources(resources.clone()),
        None => pod.spec_mut().clear_resources(),
    }
    pod
}

/// `pod` with the resources of another version of it.
pub(crate) fn sized_as(pod: &Cached<Pod>, model: &Pod) -> Cached<Pod> {
    if !differ(pod, model) {
        return pod.clone();
    }
    let of_container =
        |name: &str| model.spec().all_containers().find(|it| it.name() == name).map(Container::resources);
    with_resources(pod, model.spec().resources(), &of_container).into()
}

/// `pod` with the resources in its status, from which a restarted agent continues.
pub(crate) fn as_reported(pod: &Cached<Pod>) -> Cached<Pod> {
    let of_container = |name: &str| container_statuses(pod.status()).find(|it| it.name() == name)?.resources();
    let of_pod = pod.spec().resources().map(|own| pod.status().resources().unwrap_or(own));
    sized_as(pod, &with_resources(pod, of_pod, &of_container))
}

/// The containers whose `resizePolicy` asks for a restart at this change.
pub(crate) fn restarted<'a>(old: &Pod, new: &'a Pod) -> Vec<&'a str> {
    let needs_restart = |(before, after): &(&Container, &Container)| {
        let limit = |pod: &Pod, container: &Container, name: &str| {
            container.resources().limits().get(name).or_else(|| pod.spec().resources()?.limits().get(name))
        };
        let policies = after.resize_policy().iter().filter(|policy| policy.restart_policy() == "RestartContainer");
        policies.map(|policy| policy.resource_name()).any(|name| {
            !agree(before.resources(), after.resources(), name) || limit(old, before, name) != limit(new, after, name)
        })
    };
    old.spec()
        .all_containers()
        .zip(new.spec().all_containers())
        .filter(needs_restart)
        .map(|(_, it)| it.name())
        .collect()
}
