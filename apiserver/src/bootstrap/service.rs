//! The Service `kubernetes`, by which pods find the apiservers, and the range that its address comes from.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use fairlead_api::gvk::GroupResource;
use fairlead_api::object::{Object, Value};
use fairlead_api::status::{Reason, Status};
use fairlead_api::time::Precision;
use serde_json::json;

use super::Config;
use super::ensure::{Place, ensure, object, present};
use crate::objects::Objects;
use crate::registry::world::{Real, World as _};

static SERVICES: GroupResource = GroupResource::of("", "services");
static RANGES: GroupResource = GroupResource::of("networking.k8s.io", "servicecidrs");
/// The name of both.
pub(super) const NAME: &str = "kubernetes";

/// Why a range has no first address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FirstAddress {
    /// It is no range.
    #[error("{0:?} is not a CIDR such as 10.96.0.0/12")]
    Unreadable(String),
    /// It is too small for Services.
    #[error("the service cluster IP range must be at least 8 IP addresses, and {0} is smaller")]
    Small(String),
}

/// The first address of a range that a Service can have.
///
/// # Errors
/// [`FirstAddress`]
pub(crate) fn first_address(range: &str) -> Result<IpAddr, FirstAddress> {
    let unreadable = || FirstAddress::Unreadable(range.to_owned());
    let (address, bits) = range.split_once('/').ok_or_else(unreadable)?;
    let (address, bits): (IpAddr, u32) =
        (address.parse().map_err(|_| unreadable())?, bits.parse().map_err(|_| unreadable())?);
    let width = if address.is_ipv4() { 32 } else { 128 };
    let host = u32::checked_sub(width, bits).ok_or_else(unreadable)?;
    if host < 3 {
        return Err(FirstAddress::Small(range.to_owned()));
    }
    Ok(match address {
        IpAddr::V4(address) => {
            let start = address.to_bits() & u32::MAX.checked_shl(host).unwrap_or(0);
            Ipv4Addr::from_bits(start + 1).into()
        }
        IpAddr::V6(address) => {
            let start = address.to_bits() & u128::MAX.checked_shl(host).unwrap_or(0);
            Ipv6Addr::from_bits(start + 1).into()
        }
    })
}

pub(super) async fn ensure_service(objects: &dyn Objects, config: &Config) -> Result<(), Status> {
    let address = config.service_ranges.first().map(|range| first_address(range));
    let Some(Ok(address)) = address else { return Err(Status::internal("no service cluster IP range is configured")) };
    let mut port = json!({"name": "https", "protocol": "TCP", "port": 443, "targetPort": config.port});
    if config.node_port > 0 {
        port["nodePort"] = config.node_port.into();
    }
    let wanted = object(&json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {
            "name": NAME, "namespace": "default", "labels": {"provider": "kubernetes", "component": "apiserver"},
        },
        "spec": {
            "ports": [port], "clusterIP": address.to_string(), "clusterIPs": [address.to_string()],
            "ipFamilies": [if address.is_ipv4() { "IPv4" } else { "IPv6" }], "ipFamilyPolicy": "SingleStack",
            "sessionAffinity": "None", "type": if config.node_port > 0 { "NodePort" } else { "ClusterIP" },
        },
    }));
    ensure(objects, Place { resource: &SERVICES, namespace: "default", name: NAME }, present(wanted)).await
}

/// The range itself, and its condition: nobody else says that it can be used.
pub(super) async fn ensure_range(objects: &dyn Objects, config: &Config) -> Result<(), Status> {
    let wanted = object(&json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR", "metadata": {"name": NAME},
        "spec": {"cidrs": config.service_ranges},
    }));
    let place = Place { resource: &RANGES, namespace: "", name: NAME };
    ensure(objects, place, present(wanted.clone())).await?;
    let Some(now) = objects.get_live(&RANGES, "", NAME).await? else { return Ok(()) };
    let condition =
        |status: &Value| status.at(&["conditions"]).and_then(Value::as_list).is_some_and(|all| !all.is_empty());
    if now.fields.get("spec") != wanted.fields.get("spec") || now.fields.get("status").is_some_and(condition) {
        return Ok(());
    }
    match objects.update(&RANGES, "status", ready(&now)).await {
        Err(status) if status.reason != Some(Reason::Conflict) => Err(status),
        _ => Ok(()),
    }
}

fn ready(range: &Object) -> Object {
    let now = Real.now().format(Precision::Seconds);
    let status = object(&json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR",
        "status": {"conditions": [{
            "type": "Ready", "status": "True", "reason": "", "message": "Kubernetes default Service CIDR is ready",
            "lastTransitionTime": now,
        }]},
    }));
    let mut changed = range.clone();
    changed.fields.insert("status", status.fields.get("status").cloned().unwrap_or_default());
    changed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn our_own_service_has_the_first_address_of_the_range() {
        let first =
            |range: &str| first_address(range).map(|address| address.to_string()).map_err(|error| error.to_string());
        assert_eq!(first("10.96.0.0/12").as_deref(), Ok("10.96.0.1"));
        assert_eq!(first("10.0.0.77/24").as_deref(), Ok("10.0.0.1"));
        assert_eq!(first("fd00::/108").as_deref(), Ok("fd00::1"));
        assert!(first("10.0.0.0/30").unwrap_err().contains("at least 8"));
        for range in ["", "10.0.0.0", "10.0.0.0/33", "x/8", "10.0.0.0/x"] {
            assert!(first(range).unwrap_err().contains("such as 10.96.0.0/12"), "{range}");
        }
    }
}
