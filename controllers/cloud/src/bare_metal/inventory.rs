//! The machines that `--cloud-config` lists. The file is read again for each query, so an edit needs no restart.
//!
//! A machine counts as removed only if its entry says so: a missing entry or a broken file deletes no node.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use fairlead_sync::Mutex;
use fairlead_typed::core_v1::{Node, NodeAddress};
use serde::Deserialize;

use super::NAME;
use crate::provider::{Error, Instance, Instances, State};

const FILE_BYTES_MAX: usize = 4 << 20;

/// The contents of the bare-metal provider's `--cloud-config`.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Inventory {
    /// By node name.
    machines: BTreeMap<String, Machine>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Machine {
    state: State,
    instance_type: String,
    zone: String,
    region: String,
    #[serde(rename = "internalIPs")]
    internal_ips: Vec<IpAddr>,
    #[serde(rename = "externalIPs")]
    external_ips: Vec<IpAddr>,
    labels: BTreeMap<String, String>,
}

impl Inventory {
    /// Parses YAML or JSON.
    ///
    /// # Errors
    /// When the text is too long, is malformed or has an unknown key.
    pub fn parse(text: &[u8]) -> Result<Inventory, String> {
        if text.len() > FILE_BYTES_MAX {
            return Err(format!("the file is larger than {FILE_BYTES_MAX} bytes"));
        }
        let converted = fairlead_api::yaml::to_json(text).map_err(|error| error.to_string())?;
        if let Some(duplicates) = converted.duplicates {
            return Err(duplicates);
        }
        let value: serde_json::Value = serde_json::from_slice(&converted.json).map_err(|error| error.to_string())?;
        // By way of a value, so that errors cite no position in the converted text.
        serde_json::from_value(value).map_err(|error| error.to_string())
    }
}

pub(super) struct Machines {
    path: Option<PathBuf>,
    /// The text that was parsed last, and the result.
    parsed: Mutex<Option<(Vec<u8>, Inventory)>>,
}

impl Machines {
    pub(super) fn open(path: Option<PathBuf>) -> Result<Machines, String> {
        let machines = Machines { path, parsed: Mutex::default() };
        machines.find("").map(|_| machines)
    }

    /// The entry of a node; an empty one if there is none.
    fn find(&self, node: &str) -> Result<Machine, String> {
        let Some(path) = &self.path else { return Ok(Machine::default()) };
        let failed = |why: String| format!("cannot read --cloud-config {}: {why}", path.display());
        let text = read(path).map_err(|error| failed(error.to_string()))?;
        let mut parsed = self.parsed.lock();
        if parsed.as_ref().is_none_or(|(old, _)| *old != text) {
            let inventory = Inventory::parse(&text).map_err(failed)?;
            *parsed = Some((text, inventory));
        }
        Ok(parsed.as_ref().and_then(|(_, inventory)| inventory.machines.get(node).cloned()).unwrap_or_default())
    }
}

fn read(path: &Path) -> std::io::Result<Vec<u8>> {
    let mut text = Vec::new();
    std::fs::File::open(path)?.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut text)?;
    Ok(text)
}

#[async_trait]
impl Instances for Machines {
    async fn describe(&self, node: &Node) -> Result<Instance, Error> {
        let Machine { instance_type, zone, region, internal_ips, external_ips, labels, .. } =
            self.find(node.name()).map_err(Error::Other)?;
        let typed = |type_: &str, ip: &IpAddr| NodeAddress::default().with_type(type_).with_address(ip.to_string());
        let mut addresses: Vec<_> = internal_ips.iter().map(|ip| typed("InternalIP", ip)).collect();
        if addresses.is_empty() && !external_ips.is_empty() {
            addresses.extend(node.status().addresses().iter().filter(|each| each.type_() == "InternalIP").cloned());
        }
        addresses.extend(external_ips.iter().map(|ip| typed("ExternalIP", ip)));
        Ok(Instance {
            provider_id: format!("{NAME}://{}", node.name()),
            addresses,
            instance_type,
            zone,
            region,
            labels,
        })
    }

    async fn state(&self, node: &Node) -> Result<State, Error> {
        Ok(self.find(node.name()).map_err(Error::Other)?.state)
    }
}
