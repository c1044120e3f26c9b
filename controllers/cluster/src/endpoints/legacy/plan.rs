//! The Endpoints object of a Service, from its pods.

use std::collections::BTreeMap;

use fairlead_client::typed::Cached;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{EndpointAddress, EndpointSubset, Endpoints, Pod, Service};

use crate::endpoints::HEADLESS_LABEL;
use crate::endpoints::backends::{self, Port, sorted};

pub(super) const MANAGER_LABEL: &str = "endpoints.kubernetes.io/managed-by";
pub(super) const MANAGER: &str = "endpoint-controller";
const OVER_CAPACITY_ANNOTATION: &str = "endpoints.kubernetes.io/over-capacity";
const ADDRESSES_MAX: usize = 1000;

/// Addresses with their readiness, by IP and pod UID.
type Addresses = BTreeMap<(String, String), (bool, EndpointAddress)>;

/// Addresses by ports. The order within an Endpoints object has no meaning.
#[derive(Default, PartialEq)]
struct Subsets(BTreeMap<Vec<Port>, Addresses>);

impl Subsets {
    fn of(endpoints: &Endpoints) -> Subsets {
        let mut subsets = Subsets::default();
        for subset in endpoints.subsets() {
            let ports = sorted(subset.ports().iter().map(Port::from_subset));
            for (is_ready, addresses) in [(true, subset.addresses()), (false, subset.not_ready_addresses())] {
                addresses.iter().for_each(|address| subsets.add(ports.clone(), is_ready, address.clone()));
            }
        }
        subsets
    }

    fn add(&mut self, ports: Vec<Port>, is_ready: bool, address: EndpointAddress) {
        let key = (address.ip().to_owned(), address.target_ref().map_or("", |target| target.uid()).to_owned());
        self.0.entry(ports).or_default().insert(key, (is_ready, address));
    }

    fn into_list(self) -> impl Iterator<Item = EndpointSubset> {
        self.0.into_iter().map(|(ports, addresses)| {
            let mut subset = EndpointSubset::default().with_ports(ports.iter().map(Port::for_subset));
            for (is_ready, address) in addresses.into_values() {
                if is_ready { subset.addresses_mut() } else { subset.not_ready_addresses_mut() }.push(address);
            }
            subset
        })
    }
}

/// What to write; `None` if `old` is up to date.
pub(super) fn next(service: &Service, pods: &[Cached<Pod>], old: Option<&Endpoints>) -> Option<Endpoints> {
    let mut members: Vec<_> = pods.iter().filter_map(|pod| member(service, pod)).collect();
    let is_truncated = members.len() > ADDRESSES_MAX;
    members.sort_by_key(|(_, is_ready, _)| !is_ready);
    let mut subsets = Subsets::default();
    for (ports, is_ready, address) in members.into_iter().take(ADDRESSES_MAX) {
        subsets.add(ports, is_ready, address);
    }

    let mut new = old.cloned().unwrap_or_else(|| Endpoints::named(service.namespace(), service.name()));
    let metadata = new.metadata_mut();
    metadata.set_labels(service.metadata().labels().iter());
    metadata.labels_mut().insert(MANAGER_LABEL, MANAGER);
    if backends::is_headless(service) {
        metadata.labels_mut().insert(HEADLESS_LABEL, "");
    } else {
        metadata.labels_mut().remove(HEADLESS_LABEL);
    }
    if is_truncated {
        metadata.annotations_mut().insert(OVER_CAPACITY_ANNOTATION, "truncated");
    } else {
        metadata.annotations_mut().remove(OVER_CAPACITY_ANNOTATION);
    }
    let is_current = old.is_some_and(|old| old.metadata() == new.metadata() && Subsets::of(old) == subsets);
    (!is_current).then(|| new.with_subsets(subsets.into_list()))
}

/// A pod's ports, readiness and address in the Service's primary family.
fn member(service: &Service, pod: &Pod) -> Option<(Vec<Port>, bool, EndpointAddress)> {
    let publishes_all = service.spec().publish_not_ready_addresses();
    let ports = backends::ports(service, pod);
    if (pod.is_terminating() && !publishes_all) || (ports.is_empty() && !service.spec().ports().is_empty()) {
        return None;
    }
    let ip = backends::address(pod, *backends::families(service).first()?)?;
    let mut address = EndpointAddress::default()
        .with_ip(ip)
        .with_hostname(backends::hostname(service, pod).unwrap_or(""))
        .with_target_ref(backends::reference(pod));
    if !pod.spec().node_name().is_empty() {
        address.set_node_name(pod.spec().node_name());
    }
    Some((ports, publishes_all || pod.is_ready(), address))
}
