//! What the Node should look like, and the patches that get it there. No I/O.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;

use fairlead_api::object::{Map, Value};
use fairlead_api::quantity::Format;
use fairlead_api::version::architecture;
use fairlead_client::rest::Patch;
use fairlead_typed::core_v1::{
    ContainerImage, Node, NodeAddress, NodeCondition, NodeFeatures, NodeRuntimeHandler, NodeRuntimeHandlerFeatures,
    NodeStatus, Taint,
};
use fairlead_typed::{Element as _, Instant, Kind as _, Quantity, Struct as _};

use super::owner::NODE_OWNER;
use super::runtime_state::RuntimeState;
use crate::config::NodeSettings;
use crate::eviction::thresholds::{Policy, Pressure, Pressures, Signal, bytes};
use crate::machine::Machine;

const NAMES_PER_IMAGE_MAX: usize = 5;
const ATTACH_ANNOTATION: &str = "volumes.kubernetes.io/controller-managed-attach-detach";
const PROVIDED_IP_ANNOTATION: &str = "alpha.kubernetes.io/provided-node-ip";

/// A condition's reason and message, and the reason of the event for reaching it.
struct Texts(&'static str, &'static str, &'static str);

/// Each condition's type, and its texts when true and when false.
const PRESSURES: [(Pressure, &str, Texts, Texts); 3] = [
    (
        Pressure::Memory,
        "MemoryPressure",
        Texts("KubeletHasInsufficientMemory", "kubelet has insufficient memory available", "NodeHasInsufficientMemory"),
        Texts("KubeletHasSufficientMemory", "kubelet has sufficient memory available", "NodeHasSufficientMemory"),
    ),
    (
        Pressure::Disk,
        "DiskPressure",
        Texts("KubeletHasDiskPressure", "kubelet has disk pressure", "NodeHasDiskPressure"),
        Texts("KubeletHasNoDiskPressure", "kubelet has no disk pressure", "NodeHasNoDiskPressure"),
    ),
    (
        Pressure::Pid,
        "PIDPressure",
        Texts("KubeletHasInsufficientPID", "kubelet has insufficient PID available", "NodeHasInsufficientPID"),
        Texts("KubeletHasSufficientPID", "kubelet has sufficient PID available", "NodeHasSufficientPID"),
    ),
];

/// What stays the same while the agent runs. All its nodes share it.
#[derive(Debug)]
pub(crate) struct Profile {
    pub(crate) settings: NodeSettings,
    pub(crate) machine: Machine,
    pub(crate) addresses: Vec<IpAddr>,
    capacity: BTreeMap<String, Quantity>,
    allocatable: BTreeMap<String, Quantity>,
}

/// What differs between nodes, or changes.
pub(super) struct Facts<'a> {
    pub(super) name: &'a str,
    pub(super) port: u16,
    pub(super) runtime: &'a RuntimeState,
    pub(super) pressures: &'a Pressures,
    /// The numbers of all and of healthy devices, by resource.
    pub(super) devices: BTreeMap<String, [u64; 2]>,
    /// Why pods cannot be managed.
    pub(super) pods_problem: Option<String>,
    pub(super) now: Instant,
}

fn integer(amount: u64) -> i64 {
    i64::try_from(amount).unwrap_or(i64::MAX)
}

impl Profile {
    pub(crate) fn new(
        settings: NodeSettings,
        machine: Machine,
        addresses: Vec<IpAddr>,
        eviction: &Policy,
    ) -> Result<Profile, String> {
        let margin = |signal, capacity| {
            if settings.reserves_eviction_thresholds { eviction.reserve(signal, capacity) } else { 0 }
        };
        let pods = match settings.pods_per_core {
            0 => settings.max_pods,
            per_core => settings.max_pods.min(per_core * machine.cpus),
        };
        let reserved = settings.reserved;
        let memory = reserved.memory.saturating_add(margin(Signal::Memory, machine.memory));
        let mut rows = vec![
            ("cpu".to_owned(), machine.cpus * 1000, reserved.millicores),
            ("memory".to_owned(), machine.memory, memory.saturating_add(machine.huge_pages.values().sum())),
            ("pods".to_owned(), pods, 0),
        ];
        if eviction.enforces_storage_limits {
            let storage = reserved.storage.saturating_add(margin(Signal::NodeFs, machine.storage));
            rows.push(("ephemeral-storage".to_owned(), machine.storage, storage));
        }
        rows.extend(machine.huge_pages.iter().map(|(size, total)| (format!("hugepages-{}", bytes(*size)), *total, 0)));
        let (mut capacity, mut allocatable) = (BTreeMap::new(), BTreeMap::new());
        for (name, total, reserved) in rows {
            let quantity = |amount: u64| match name.as_str() {
                "cpu" => Quantity::from_milli(integer(amount), Format::DecimalSi),
                "pods" => Quantity::from_i64(integer(amount), Format::DecimalSi),
                _ => bytes(amount),
            };
            let left = total.checked_sub(reserved).ok_or_else(|| {
                format!("the reservation of {} {name} exceeds the capacity of {}", quantity(reserved), quantity(total))
            })?;
            capacity.insert(name.clone(), quantity(total));
            allocatable.insert(name.clone(), quantity(left));
        }
        Ok(Profile { settings, machine, addresses, capacity, allocatable })
    }

    fn own_labels<'a>(&self, name: &'a str) -> [(&'static str, &'a str); 5] {
        [
            ("kubernetes.io/hostname", name),
            ("kubernetes.io/os", "linux"),
            ("kubernetes.io/arch", architecture()),
            ("beta.kubernetes.io/os", "linux"),
            ("beta.kubernetes.io/arch", architecture()),
        ]
    }

    /// The ID of the machine's present key, if it has one. It is read from the disk.
    pub(super) fn key_id(&self) -> Option<String> {
        self.settings.key_dir.as_deref().and_then(crate::stored_key_id)
    }

    fn own_annotations(&self) -> impl Iterator<Item = (&'static str, Option<String>)> {
        let given = self.settings.addresses.iter().filter(|address| !address.is_unspecified());
        let given = given.map(IpAddr::to_string).collect::<Vec<_>>().join(",");
        [
            (ATTACH_ANNOTATION, self.settings.controller_attaches_volumes.then(|| "true".to_owned())),
            (PROVIDED_IP_ANNOTATION, (self.settings.has_cloud_provider && !given.is_empty()).then_some(given)),
        ]
        .into_iter()
        .chain(self.settings.owner.clone().map(|owner| (NODE_OWNER, Some(owner))))
        .chain(self.key_id().map(|id| (fairlead_typed::well_known::NODE_KEY, Some(id))))
    }

    /// The Node to register, with its status, so that one request makes it ready.
    pub(super) fn new_node(&self, facts: &Facts<'_>) -> Node {
        let mut node = Node::named("", facts.name).with_status(self.status(&NodeStatus::default(), facts));
        node.metadata_mut().set_labels(self.own_labels(facts.name));
        for (key, value) in &self.settings.labels {
            node.metadata_mut().labels_mut().insert(key.as_str(), value.as_str());
        }
        let annotations = self.own_annotations().filter_map(|(key, value)| Some((key, value?)));
        node.metadata_mut().set_annotations(annotations);
        let uninitialized = self.settings.has_cloud_provider.then(|| {
            let taint = Taint::default().with_key("node.cloudprovider.kubernetes.io/uninitialized");
            taint.with_value("true").with_effect("NoSchedule")
        });
        node.spec_mut().set_taints(self.settings.taints.iter().cloned().chain(uninitialized));
        node.spec_mut().set_provider_id(self.settings.provider_id.as_str());
        node
    }

    /// Restores the labels and annotations that describe the machine. `--node-labels` and taints apply at creation only.
    pub(super) fn metadata_patch(&self, node: &Node) -> Option<Patch> {
        let (mut labels, mut annotations) = (Map::new(), Map::new());
        for (key, value) in self.own_labels(node.name()) {
            let value = self.settings.labels.get(key).map_or(value, String::as_str);
            if node.label(key) != Some(value) {
                labels.insert(key, value.to_owned());
            }
        }
        for (key, value) in self.own_annotations() {
            if node.annotation(key) != value.as_deref() {
                annotations.insert(key, value.map_or(Value::Null, Value::String));
            }
        }
        if labels.is_empty() && annotations.is_empty() {
            return None;
        }
        let mut patch = patch_for(node);
        patch.map_entry("metadata").insert("labels", Value::Map(labels));
        patch.map_entry("metadata").insert("annotations", Value::Map(annotations));
        Some(Patch::Merge(patch))
    }

    /// The status that the Node should have. What others own is kept, and so are heartbeat times.
    pub(super) fn status(&self, current: &NodeStatus, facts: &Facts<'_>) -> NodeStatus {
        let mut status = current.clone();
        let extended = || current.capacity().iter().filter(|(name, _)| name.contains('/'));
        let with_extended = |own: &BTreeMap<String, Quantity>| {
            own.clone()
                .into_iter()
                .chain(extended().map(|(name, amount)| (name.to_owned(), amount)))
                .collect::<Vec<_>>()
        };
        status.set_capacity(with_extended(&self.capacity));
        status.set_allocatable(with_extended(&self.allocatable));
        for (name, counts) in &facts.devices {
            let [all, healthy] = counts.map(|count| Quantity::from_i64(integer(count), Format::DecimalSi));
            status.capacity_mut().insert(name, all);
            status.allocatable_mut().insert(name, healthy);
        }
        if !self.settings.has_cloud_provider || current.addresses().is_empty() {
            let address = |type_, address: String| NodeAddress::default().with_type(type_).with_address(address);
            let internal = self.addresses.iter().map(|ip| address("InternalIP", ip.to_string()));
            let external = self.settings.external_addresses.iter().map(|ip| address("ExternalIP", ip.to_string()));
            status.set_addresses(internal.chain(external).chain([address("Hostname", facts.name.to_owned())]));
        }
        if facts.port == 0 {
            status.clear_daemon_endpoints();
        } else {
            status.daemon_endpoints_mut().kubelet_endpoint_mut().set_port(facts.port.into());
        }
        let version = Some(facts.runtime.version.as_str()).filter(|version| !version.is_empty());
        status.set_node_info(self.machine.info.clone().with_container_runtime_version(version.unwrap_or("Unknown")));
        self.describe_runtime(&mut status, facts.runtime);
        for (pressure, type_, on, off) in &PRESSURES {
            let is_on = facts.pressures.contains(pressure);
            let Texts(reason, message, _) = if is_on { on } else { off };
            set_condition(&mut status, type_, is_on, reason, message, facts.now);
        }
        match facts.runtime.problem.as_ref().or(facts.pods_problem.as_ref()) {
            None => {
                set_condition(&mut status, "Ready", true, "KubeletReady", "kubelet is posting ready status", facts.now)
            }
            Some(problem) => set_condition(&mut status, "Ready", false, "KubeletNotReady", problem, facts.now),
        }
        status
    }

    fn describe_runtime(&self, status: &mut NodeStatus, runtime: &RuntimeState) {
        let mut images: Vec<_> = runtime.images.iter().collect();
        images.sort_by_key(|image| (Reverse(image.size), &image.id));
        status.set_images(images.into_iter().take(self.settings.max_images).map(|image| {
            let mut names: Vec<&String> = image.repo_digests.iter().chain(&image.repo_tags).collect();
            names.sort_by_key(|name| (!name.contains('@'), *name));
            let names = names.into_iter().take(NAMES_PER_IMAGE_MAX).cloned();
            ContainerImage::default().with_names(names).with_size_bytes(integer(image.size))
        }));
        let mut handlers: Vec<_> = runtime.status.runtime_handlers.iter().collect();
        handlers.sort_by_key(|handler| &handler.name);
        status.set_runtime_handlers(handlers.into_iter().map(|handler| {
            let supported = handler.features.unwrap_or_default();
            let features = NodeRuntimeHandlerFeatures::default()
                .with_recursive_read_only_mounts(supported.recursive_read_only_mounts)
                .with_user_namespaces(supported.user_namespaces);
            NodeRuntimeHandler::default().with_name(handler.name.as_str()).with_features(features)
        }));
        match &runtime.status.features {
            Some(features) => status.set_features(
                NodeFeatures::default().with_supplemental_groups_policy(features.supplemental_groups_policy),
            ),
            None => status.clear_features(),
        }
    }
}

fn set_condition(status: &mut NodeStatus, type_: &str, is_true: bool, reason: &str, message: &str, now: Instant) {
    let heartbeat = status.condition(type_).and_then(NodeCondition::last_heartbeat_time).unwrap_or(now);
    let condition = NodeCondition::default().with_type(type_).with_status(if is_true { "True" } else { "False" });
    let condition = condition.with_reason(reason).with_message(message);
    status.set_condition(condition.with_last_heartbeat_time(heartbeat).with_last_transition_time(now));
}

/// An empty patch that fails on another Node of the same name.
fn patch_for(node: &Node) -> Map {
    let mut patch = Map::new();
    patch.map_entry("metadata").insert("uid", node.uid().to_owned());
    patch
}

/// The fields that differ, with a null for each that is gone.
fn difference(old: &Map, new: &Map) -> Map {
    let mut patch = new.filter_map(|key, value| match (old.get(key), value) {
        (Some(old), _) if old == value => None,
        (Some(Value::Map(old)), Value::Map(new)) => Some(Value::Map(difference(old, new))),
        _ => Some(value.clone()),
    });
    for (key, _) in old.iter().filter(|(key, _)| new.get(key).is_none()) {
        patch.insert(key.to_owned(), Value::Null);
    }
    patch
}

/// The patch from the Node's status to `wanted`. It renews the heartbeats of the agent's conditions and leaves the others alone.
pub(super) fn status_patch(node: &Node, wanted: &NodeStatus, now: Instant) -> Patch {
    let mut status = difference(node.status().as_map(), wanted.as_map());
    if let Some(Value::List(addresses)) = status.get_mut("addresses") {
        // They would be merged by type, which is not unique.
        addresses.push(Value::Map([("$patch", "replace".to_owned())].into_iter().collect()));
    }
    let own =
        PRESSURES.iter().map(|(_, type_, ..)| *type_).chain(["Ready"]).filter_map(|type_| wanted.condition(type_));
    let conditions = own.map(|condition| condition.clone().with_last_heartbeat_time(now).into_value());
    status.insert("conditions", Value::List(conditions.collect()));
    let mut patch = patch_for(node);
    patch.insert("status", Value::Map(status));
    Patch::Strategic(patch)
}

/// The reasons of the events for a change of status.
pub(super) fn transitions(old: &NodeStatus, new: &NodeStatus) -> Vec<&'static str> {
    let pressures = PRESSURES.iter().map(|(_, type_, on, off)| (*type_, on.2, off.2));
    let changed = pressures.chain([("Ready", "NodeReady", "NodeNotReady")]).filter_map(|(type_, on, off)| {
        let status = new.condition(type_)?.status();
        (old.condition(type_).map(NodeCondition::status) != Some(status)).then_some(if status == "True" {
            on
        } else {
            off
        })
    });
    changed.collect()
}
