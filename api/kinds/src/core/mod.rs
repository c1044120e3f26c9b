//! The legacy group: pods, what they run on, and what they are given.

pub(crate) mod claim_spec;
mod component_status;
pub(crate) mod config_map;
pub(crate) mod endpoints;
pub(crate) mod event;
mod key_pair;
mod limit_range;
mod namespace;
mod node;
pub(crate) mod node_selector;
pub(crate) mod persistent_volume;
mod persistent_volume_claim;
pub(crate) mod pod;
mod pod_template;
mod replication_controller;
mod resource_quota;
mod secret;
mod service;
mod service_account;
pub(crate) mod volume_source;

pub use pod::{class as pod_class, needs as pod_needs};
pub use service::service_addresses;

use crate::strategy::Strategy;

/// What decides about a resource of this group.
pub(crate) fn strategy(resource: &str) -> Option<&'static dyn Strategy> {
    Some(match resource {
        "componentstatuses" => &component_status::ComponentStatus,
        "configmaps" => &config_map::ConfigMap,
        "endpoints" => &endpoints::Endpoints,
        "events" => &event::Event::Old,
        "limitranges" => &limit_range::LimitRange,
        "namespaces" => &namespace::Namespace,
        "nodes" => &node::Node,
        "persistentvolumeclaims" => &persistent_volume_claim::PersistentVolumeClaim,
        "persistentvolumes" => &persistent_volume::PersistentVolume,
        "pods" => &pod::Pod,
        "podtemplates" => &pod_template::PodTemplate,
        "replicationcontrollers" => &replication_controller::ReplicationController,
        "resourcequotas" => &resource_quota::ResourceQuota,
        "secrets" => &secret::Secret,
        "serviceaccounts" => &service_account::ServiceAccount,
        "services" => &service::Service,
        _ => return None,
    })
}

#[cfg(test)]
mod event_test;
