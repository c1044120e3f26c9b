//! The lists of a pod spec in which the API accepts a key twice and server-side apply does not, such as a port with two names.

use std::collections::HashSet;

use fairlead_api::object::{Map, Value};
use fairlead_typed::Struct as _;
use fairlead_typed::core_v1::{ContainerPort, HostAlias, LocalObjectReference};

fn key(list: &str, item: &Value) -> Option<String> {
    let item = item.as_map()?;
    match list {
        "hostAliases" => Some(HostAlias::from_map(item).ip().to_owned()),
        "imagePullSecrets" => Some(LocalObjectReference::from_map(item).name().to_owned()),
        "ports" => {
            // A Service's port has no such number.
            let port = Some(ContainerPort::from_map(item)).filter(|port| port.container_port() != 0)?;
            let protocol = if port.protocol().is_empty() { "TCP" } else { port.protocol() };
            Some(format!("{}/{protocol}", port.container_port()))
        }
        _ => None,
    }
}

/// Of the items that repeat an earlier one's key.
fn positions(list: &str, items: &[Value]) -> Vec<usize> {
    let mut seen = HashSet::new();
    (0..items.len()).filter(|at| key(list, &items[*at]).is_some_and(|key| !seen.insert(key))).collect()
}

/// What to leave out of a list with repeats.
#[derive(Clone, Copy)]
pub(super) enum Omit {
    Repeats,
    List,
}

pub(super) fn omit(fields: &mut Map, what: Omit) {
    fields.retain(|name, value| {
        match value {
            Value::Map(inner) => omit(inner, what),
            Value::List(items) => {
                for at in positions(name, items).into_iter().rev() {
                    match what {
                        Omit::Repeats => drop(items.remove(at)),
                        Omit::List => return false,
                    }
                }
                items.iter_mut().filter_map(Value::as_map_mut).for_each(|item| omit(item, what));
            }
            _ => {}
        }
        true
    });
}

/// Calls `change` with each list of `object`, its name, and the manifest's list. `object` may have more containers.
fn pair(object: &mut Map, manifest: &Map, change: fn(&str, &mut Vec<Value>, &[Value])) {
    for (name, value) in object.iter_mut() {
        match (value, manifest.get(name)) {
            (Value::Map(inner), Some(Value::Map(given))) => pair(inner, given, change),
            (Value::List(items), Some(Value::List(given))) => {
                for item in items.iter_mut().filter_map(Value::as_map_mut) {
                    let same = given.iter().filter_map(Value::as_map).find(|it| it.get("name") == item.get("name"));
                    if let Some(same) = same {
                        pair(item, same, change);
                    }
                }
                change(name, items, given);
            }
            _ => {}
        }
    }
}

/// Puts a manifest's repeats into the result of applying it without them.
pub(super) fn restore(result: &mut Map, manifest: &Map) {
    pair(result, manifest, |name, items, given| {
        for at in positions(name, given) {
            items.insert(at.min(items.len()), given[at].clone());
        }
    });
}

/// Puts a manifest's lists that have repeats in the place of the stored ones.
pub(super) fn replace(stored: &mut Map, manifest: &Map) {
    pair(stored, manifest, |name, items, given| {
        if !positions(name, given).is_empty() {
            given.clone_into(items);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(kind: &str, spec: &str) -> Map {
        let text = format!("{{apiVersion: v1, kind: {kind}, metadata: {{name: a}}, spec: {{{spec}}}}}");
        crate::manifests::parse(&text).unwrap().remove(0).fields
    }

    fn without(mut fields: Map, what: Omit) -> Map {
        omit(&mut fields, what);
        fields
    }

    #[test]
    fn a_ports_second_name_returns_to_its_place() {
        let pod = |sidecar: &str, repeat: &str| {
            let ports = format!("{{containerPort: 53, name: a}}, {repeat} {{containerPort: 53, protocol: UDP}}");
            fields("Pod", &format!("containers: [{sidecar} {{name: c, ports: [{ports}]}}]"))
        };
        let (sidecar, repeat) =
            ("{name: s, ports: [{containerPort: 53}]},", "{containerPort: 53, name: b, protocol: TCP},");
        assert_eq!(without(pod(sidecar, repeat), Omit::Repeats), pod(sidecar, ""));
        assert_eq!(without(pod("", repeat), Omit::List), fields("Pod", "containers: [{name: c}]"));
        let mut result = pod(sidecar, "");
        restore(&mut result, &pod("", repeat));
        assert_eq!(result, pod(sidecar, repeat));
    }

    #[test]
    fn aliases_and_pull_secrets_may_repeat_but_not_a_services_ports() {
        let pod = fields("Pod", "hostAliases: [{ip: a}, {ip: b}, {ip: a}], imagePullSecrets: [{name: a}, {name: a}]");
        assert_eq!(
            without(pod, Omit::Repeats),
            fields("Pod", "hostAliases: [{ip: a}, {ip: b}], imagePullSecrets: [{name: a}]")
        );
        let service = fields("Service", "ports: [{port: 1}, {port: 1}, {port: 2}]");
        assert_eq!(without(service.clone(), Omit::Repeats), service);
    }

    #[test]
    fn an_edit_of_a_list_with_repeats_is_put_before_the_apiserver() {
        let pod = |name: &str, sidecar: &str| {
            let ports = format!("{{containerPort: 53, name: a}}, {{containerPort: 53, name: {name}}}");
            fields("Pod", &format!("containers: [{sidecar} {{name: c, ports: [{ports}]}}]"))
        };
        let sidecar = "{name: s, ports: [{containerPort: 53}]},";
        for name in ["b", "edited"] {
            let mut stored = pod("b", sidecar);
            replace(&mut stored, &pod(name, ""));
            assert_eq!(stored, pod(name, sidecar));
        }
    }
}
