//! The downward API: a pod's own fields and resources as text, for files and environment variables.

use std::fmt::Write as _;

use fairlead_typed::core_v1::{Container, Node, Pod, ResourceFieldSelector};
use fairlead_typed::{Entries, Kind as _, Quantity};

/// Quotes as Go's `%q` does, which is the format that programs parse.
fn quote(text: &str) -> String {
    let mut quoted = String::from('"');
    for character in text.chars() {
        // Writing to a string cannot fail.
        let _ = match character {
            '"' | '\\' => write!(quoted, "\\{character}"),
            '\n' => quoted.write_str("\\n"),
            '\r' => quoted.write_str("\\r"),
            '\t' => quoted.write_str("\\t"),
            _ if character.is_ascii_control() => write!(quoted, "\\x{:02x}", u32::from(character)),
            _ if character.is_control() => write!(quoted, "\\u{:04x}", u32::from(character)),
            _ => quoted.write_char(character),
        };
    }
    quoted + "\""
}

fn lines(entries: Entries<'_, String>) -> String {
    entries.iter().map(|(key, value)| format!("{key}={}", quote(value))).collect::<Vec<_>>().join("\n")
}

/// The value of a `fieldRef`.
///
/// # Errors
/// If the path is not one that the downward API has.
pub fn field(pod: &Pod, path: &str) -> Result<String, String> {
    let status = pod.status();
    if let Some((map, key)) = path.strip_suffix("']").and_then(|path| path.split_once("['")) {
        return match map {
            "metadata.labels" => Ok(pod.label(key).unwrap_or_default().into()),
            "metadata.annotations" => Ok(pod.annotation(key).unwrap_or_default().into()),
            _ => Err(format!("fieldPath {path:?} does not support subscript")),
        };
    }
    Ok(match path {
        "metadata.name" => pod.name().into(),
        "metadata.namespace" => pod.namespace().into(),
        "metadata.uid" => pod.uid().into(),
        "metadata.labels" => lines(pod.meta().labels()),
        "metadata.annotations" => lines(pod.meta().annotations()),
        "spec.nodeName" => pod.spec().node_name().into(),
        "spec.serviceAccountName" => pod.spec().service_account_name().into(),
        "status.hostIP" => status.host_ip().into(),
        "status.hostIPs" => status.host_ips().iter().map(|each| each.ip()).collect::<Vec<_>>().join(","),
        "status.podIP" => status.pod_ip().into(),
        "status.podIPs" => status.pod_ips().iter().map(|each| each.ip()).collect::<Vec<_>>().join(","),
        _ => return Err(format!("unsupported fieldPath: {path}")),
    })
}

/// The value of a `resourceFieldRef`, rounded up. A limit that is not set is the pod's, or else what the node can allocate.
///
/// # Errors
/// If the container or the resource is unknown.
pub fn resource(
    pod: &Pod,
    own: Option<&Container>,
    selector: &ResourceFieldSelector,
    node: Option<&Node>,
) -> Result<String, String> {
    let container = match selector.container_name() {
        "" => own,
        name => pod.spec().all_containers().find(|container| container.name() == name),
    };
    let container = container.ok_or_else(|| format!("container {} not found", selector.container_name()))?;
    let set = |amount: Option<Quantity>| amount.filter(|amount| !amount.is_zero());
    let (name, amount) = match selector.resource().split_once('.') {
        Some(("requests", name)) => (name, container.resources().requests().get(name)),
        Some(("limits", name)) => {
            let of_pod = || set(pod.spec().resources()?.limits().get(name));
            let of_node = || node?.status().allocatable().get(name);
            (name, set(container.resources().limits().get(name)).or_else(of_pod).or_else(of_node))
        }
        _ => return Err(format!("unsupported container resource : {}", selector.resource())),
    };
    let (scale, one): (fn(&Quantity) -> i64, u64) =
        if name == "cpu" { (Quantity::milli_value, 1000) } else { (Quantity::value, 1) };
    let units = |amount: Quantity| scale(&amount).unsigned_abs();
    Ok(amount.map_or(0, units).div_ceil(set(selector.divisor()).map_or(one, units).max(1)).to_string())
}
