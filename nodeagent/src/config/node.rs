//! The settings that shape the Node and its heartbeats.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use fairlead_api::selector::label_words::{key_problems, value_problems};
use fairlead_typed::core_v1::Taint;
use ipnet::IpNet;

use super::resources::Reserved;
use super::values::{Values, invalid};

/// The labels in Kubernetes' own domains that NodeRestriction lets a node set, beside those in [`LABEL_DOMAINS`].
const LABELS: [&str; 11] = [
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "beta.kubernetes.io/os",
    "beta.kubernetes.io/arch",
    "beta.kubernetes.io/instance-type",
    "node.kubernetes.io/instance-type",
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
];
const LABEL_DOMAINS: [&str; 2] = ["kubelet.kubernetes.io", "node.kubernetes.io"];

#[derive(Clone, Debug)]
pub(crate) struct NodeSettings {
    pub(crate) register: bool,
    pub(crate) owner: Option<String>,
    /// The directory of the machine's key, which may change while the agent runs.
    pub(crate) key_dir: Option<PathBuf>,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) taints: Vec<Taint>,
    pub(crate) provider_id: String,
    pub(crate) has_cloud_provider: bool,
    pub(crate) controller_attaches_volumes: bool,
    /// As given: empty, an unspecified address that names a family, or one address per family.
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) external_addresses: Vec<IpAddr>,
    /// Used until the Node has its own.
    pub(crate) pod_cidrs: String,
    pub(crate) max_pods: u64,
    pub(crate) pods_per_core: u64,
    pub(crate) reserved: Reserved,
    pub(crate) reserves_eviction_thresholds: bool,
    pub(crate) max_images: usize,
    pub(crate) update_frequency: Duration,
    pub(crate) report_frequency: Duration,
    pub(crate) lease_seconds: u32,
}

impl NodeSettings {
    pub(super) fn from_values(values: &Values) -> Result<NodeSettings, String> {
        let most = i32::MAX.into();
        let pod_cidrs = values.string("podCIDR");
        if !pod_cidrs.is_empty() && pod_cidrs.split(',').any(|cidr| cidr.parse::<IpNet>().is_err()) {
            return Err(invalid("podCIDR", "must be CIDRs separated by commas"));
        }
        Ok(NodeSettings {
            register: values.is_on("registerNode"),
            owner: Some(values.string("node-owner").to_owned()).filter(|owner| !owner.is_empty()),
            key_dir: None,
            labels: labels(values)?,
            taints: taints(values)?,
            provider_id: values.string("providerID").to_owned(),
            has_cloud_provider: values.choice("cloud-provider", &["", "external"])? == "external",
            controller_attaches_volumes: values.is_on("enableControllerAttachDetach"),
            addresses: addresses(values)?,
            external_addresses: values.parsed_list("node-external-ip")?,
            pod_cidrs: pod_cidrs.to_owned(),
            max_pods: values.number("maxPods", 0, most)?,
            pods_per_core: values.number("podsPerCore", 0, most)?,
            reserved: Reserved::from_values(values)?,
            reserves_eviction_thresholds: !values.is_on("experimental-allocatable-ignore-eviction"),
            max_images: values.number::<i64>("nodeStatusMaxImages", -1, most)?.try_into().unwrap_or(usize::MAX),
            update_frequency: values.period("nodeStatusUpdateFrequency")?,
            report_frequency: values.period("nodeStatusReportFrequency")?,
            lease_seconds: values.number("nodeLeaseDurationSeconds", 1, most)?,
        })
    }
}

/// Whether a key and a value have the syntax of a label.
fn is_label(key: &str, value: &str) -> bool {
    key_problems(key).is_empty() && value_problems(value).is_empty()
}

fn labels(values: &Values) -> Result<BTreeMap<String, String>, String> {
    let labels = values.map("node-labels");
    for (key, value) in &labels {
        let domain = key.split_once('/').map_or("", |(domain, _)| domain);
        let is_in =
            |parent: &&str| domain.strip_suffix(parent).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
        if !is_label(key, value) {
            return Err(invalid("node-labels", format!("{key}={value} is not a valid label")));
        }
        if ["kubernetes.io", "k8s.io"].iter().any(is_in)
            && !LABEL_DOMAINS.iter().any(is_in)
            && !LABELS.contains(&key.as_str())
        {
            return Err(invalid("node-labels", format!("a node may not set {key} on itself; use kubectl label")));
        }
    }
    Ok(labels)
}

fn taints(values: &Values) -> Result<Vec<Taint>, String> {
    let taint = |taint: &serde_json::Value| {
        let [key, value, effect] = ["key", "value", "effect"].map(|name| taint[name].as_str().unwrap_or_default());
        if !is_label(key, value) || !["NoSchedule", "PreferNoSchedule", "NoExecute"].contains(&effect) {
            return Err(invalid("registerWithTaints", format!("{key}={value}:{effect} is not a valid taint")));
        }
        Ok(Taint::default().with_key(key).with_value(value).with_effect(effect))
    };
    values.get("registerWithTaints").as_array().into_iter().flatten().map(taint).collect()
}

fn addresses(values: &Values) -> Result<Vec<IpAddr>, String> {
    let addresses: Vec<IpAddr> = values.parsed_list("node-ip")?;
    match addresses[..] {
        [] | [_] => Ok(addresses),
        [a, b] if a.is_ipv4() != b.is_ipv4() && !a.is_unspecified() && !b.is_unspecified() => Ok(addresses),
        _ => Err(invalid("node-ip", "must be one address, or one IPv4 and one IPv6 address")),
    }
}
