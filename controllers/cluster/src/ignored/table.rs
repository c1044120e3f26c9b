//! The fields, annotations and labels that Kubernetes, k3s or MetalLB act on, and that Fairlead accepts without effect. No I/O.
//!
//! `docs/reference/ignored-settings.md` lists the same rows. A setting that fails its object with a reason does not belong here.

use fairlead_typed::core_v1::{PersistentVolume, Pod, Service};
use fairlead_typed::storage_v1::CSIDriver;
use fairlead_typed::{Kind, ResourceKind};

/// How an object has a setting.
pub(super) enum Setting<K> {
    /// An annotation or a label with this key.
    Key(&'static str),
    /// The same, on an object for which the function is true.
    KeyIf(&'static str, fn(&K) -> bool),
    /// The field's path, and whether it is set.
    Field(&'static str, fn(&K) -> bool),
}

use Setting::{Field, Key, KeyIf};

/// A kind with ignored settings.
pub(super) trait Table: ResourceKind + 'static {
    /// Each setting, and what happens instead.
    const ROWS: &'static [(Setting<Self>, &'static str)];
}

const NO_LIMIT: &str = "the pod's bandwidth is not limited";
const NO_HINTS: &str = "use spec.trafficDistribution";
const OWN_ADDRESSES: &str = "use the annotation fairlead.io/load-balancer-ips";
const ONE_POOL: &str = "there is only one pool";
const NOT_SHARED: &str = "Services never share an address of the pool";

impl Table for Pod {
    const ROWS: &'static [(Setting<Pod>, &'static str)] = &[
        (KeyIf("kubernetes.io/ingress-bandwidth", is_scheduled), NO_LIMIT),
        (KeyIf("kubernetes.io/egress-bandwidth", is_scheduled), NO_LIMIT),
    ];
}

impl Table for Service {
    const ROWS: &'static [(Setting<Service>, &'static str)] = &[
        (KeyIf("service.kubernetes.io/topology-mode", wants_hints), NO_HINTS),
        (KeyIf("service.kubernetes.io/topology-aware-hints", wants_hints), NO_HINTS),
        (KeyIf("metallb.io/loadBalancerIPs", is_served_without_metallb), OWN_ADDRESSES),
        (KeyIf("metallb.universe.tf/loadBalancerIPs", is_served_without_metallb), OWN_ADDRESSES),
        (KeyIf("metallb.io/address-pool", is_served_without_metallb), ONE_POOL),
        (KeyIf("metallb.universe.tf/address-pool", is_served_without_metallb), ONE_POOL),
        (KeyIf("metallb.io/allow-shared-ip", is_served_without_metallb), NOT_SHARED),
        (KeyIf("metallb.universe.tf/allow-shared-ip", is_served_without_metallb), NOT_SHARED),
        (Key("svccontroller.k3s.cattle.io/lbpool"), "every Service gets the addresses of the same nodes"),
    ];
}

impl Table for PersistentVolume {
    const ROWS: &'static [(Setting<PersistentVolume>, &'static str)] = &[
        (
            Field("spec.mountOptions", has_local_mount_options),
            "a local volume gets only the flags of a mount, and otherwise has the options of its file system",
        ),
        (Key("pv.beta.kubernetes.io/gid"), "add the group to the pod's supplementalGroups"),
    ];
}

impl Table for CSIDriver {
    const ROWS: &'static [(Setting<CSIDriver>, &'static str)] = &[(
        Field("spec.nodeAllocatableUpdatePeriodSeconds", |driver| {
            driver.spec().node_allocatable_update_period_seconds().is_some()
        }),
        "a node's limit of volumes is read only when the driver registers",
    )];
}

fn is_scheduled(pod: &Pod) -> bool {
    !pod.spec().node_name().is_empty() && !pod.is_finished()
}

fn wants_hints(service: &Service) -> bool {
    let mode = ["service.kubernetes.io/topology-aware-hints", "service.kubernetes.io/topology-mode"];
    mode.iter().find_map(|key| service.annotation(key)).is_some_and(|mode| mode.eq_ignore_ascii_case("auto"))
}

/// MetalLB annotates the Services that it has given an address.
fn is_served_without_metallb(service: &Service) -> bool {
    !service.status().load_balancer().ingress().is_empty()
        && !service.annotations().any(|(key, _)| key.ends_with("/ip-allocated-from-pool"))
}

fn has_local_mount_options(volume: &PersistentVolume) -> bool {
    const FLAGS: [&str; 10] =
        ["ro", "rw", "suid", "dev", "exec", "symfollow", "atime", "diratime", "relatime", "strictatime"];
    let mut options = volume.spec().mount_options().iter().flat_map(|list| list.split(','));
    volume.spec().local().is_some() && options.any(|option| !FLAGS.contains(&option.trim().trim_start_matches("no")))
}

impl<K: Kind> Setting<K> {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Key(name) | KeyIf(name, _) | Field(name, _) => name,
        }
    }

    fn is_on(&self, object: &K) -> bool {
        let has = |key| object.meta().annotations().get(key).or(object.meta().labels().get(key)).is_some();
        match self {
            Key(key) => has(key),
            KeyIf(key, applies) => has(key) && applies(object),
            Field(_, is_set) => is_set(object),
        }
    }
}

/// A message for each ignored setting of an object.
pub(super) fn messages<K: Table>(object: &K) -> Vec<String> {
    let rows = K::ROWS.iter().filter(|(setting, _)| setting.is_on(object));
    rows.map(|(setting, instead)| format!("{} has no effect in Fairlead: {instead}", setting.name())).collect()
}
