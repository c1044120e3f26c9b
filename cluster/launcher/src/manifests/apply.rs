//! Applies one object, without the fields that a controller has set to other values.
//!
//! A person's edit is overwritten. So is any field of an object that the directory did not manage yet, except its scale.

use fairlead_api::object::{Map, Object, Value};
use fairlead_api::status::Cause;
use fairlead_client::rest::discovery::Discovery;
use fairlead_client::rest::{Client, Resource};
use fairlead_errors::chain;
use fairlead_typed::Struct as _;
use fairlead_typed::meta_v1::ObjectMeta;

use super::write::{FIELD_MANAGER, write};

/// An annotation that no controller takes over. A manager that has lost all its fields is forgotten, and the object would seem new.
const MARK: &str = "fairlead.io/from-manifest";
/// How the field managers of people's tools begin. Dashboards have a browser's.
const PEOPLE: [&str; 5] = ["kubectl", "helm", "k9s", "Mozilla", "before-first-apply"];

fn is_controllers(conflict: &Cause, is_managed: bool) -> bool {
    let manager = conflict.message.split('"').nth(1).unwrap_or_default();
    let is_scale = conflict.message.contains(r#"subresource "scale""#);
    (is_managed || is_scale) && manager != FIELD_MANAGER && !PEOPLE.iter().any(|tool| manager.starts_with(tool))
}

/// Whether an item has keys such as `port=80,protocol="TCP"`. One that it lacks has its default.
fn has_keys(item: &Map, keys: &str) -> bool {
    keys.split(',').filter_map(|key| key.split_once('=')).all(|(name, text)| match item.get(name) {
        Some(Value::String(value)) => value == text.trim_matches('"'),
        Some(Value::Int(value)) => value.to_string() == text,
        other => other.is_none(),
    })
}

/// Removes the field of a conflict, such as `.webhooks[name="a.b"].clientConfig.caBundle`. A name may have dots.
fn remove(fields: &mut Map, path: &str) -> bool {
    let Some(path) = path.strip_prefix('.') else { return false };
    fields.remove(path).is_some()
        || fields.iter_mut().any(|(name, value)| match (path.strip_prefix(name), value) {
            (Some(rest), Value::Map(inner)) => remove(inner, rest),
            (Some(rest), Value::List(items)) => {
                let Some((keys, rest)) = rest.strip_prefix('[').and_then(|it| it.split_once(']')) else { return false };
                items.iter_mut().filter_map(Value::as_map_mut).any(|item| has_keys(item, keys) && remove(item, rest))
            }
            _ => false,
        })
}

fn resource<'a>(discovery: &'a Discovery, object: &Object) -> Option<&'a Resource> {
    discovery.offers.iter().map(|offer| &offer.resource).find(|it| it.gvk() == object.kind && !it.name.contains('/'))
}

/// Equal for two definitions of one object, whatever their versions.
pub(super) fn identity(discovery: &Discovery, object: &Object) -> String {
    let name = format!("{}/{} {}", object.kind.group, object.kind.kind, object.name());
    let name = name.trim_start_matches('/');
    if matches!(object.namespace(), "" | "default") || resource(discovery, object).is_some_and(|it| !it.namespaced) {
        return name.to_owned();
    }
    format!("{name} in {}", object.namespace())
}

pub(super) async fn apply(client: &Client, discovery: &Discovery, mut object: Object) -> Result<(), String> {
    let resource = resource(discovery, &object).ok_or_else(|| format!("the cluster does not serve {}", object.kind))?;
    if !resource.namespaced {
        object.set_namespace("");
    } else if object.namespace().is_empty() {
        object.set_namespace("default");
    }
    ObjectMeta::from_map_mut(object.metadata_mut()).annotations_mut().insert(MARK, "true");
    let api = client.api(resource).keeping_unknown().within(object.namespace());
    let title = format!("{} {}", resource.kind, object.name());
    let failed = |error: fairlead_client::rest::Error| format!("{title}: {}", chain(&error));
    let refusal = match write(&api, &object, false).await {
        Err(error) if error.is_conflict() => error,
        applied => return applied.map_err(failed),
    };
    let conflicts = refusal.status().and_then(|status| status.details.clone()).unwrap_or_default().causes;
    if conflicts.is_empty() {
        return Err(failed(refusal));
    }
    let live = api.get(object.name()).await.map_err(failed)?;
    let is_managed =
        live.managed_fields().iter().filter_map(Value::as_map).any(|it| it.text("manager") == Some(FIELD_MANAGER));
    for Cause { field, message, .. } in conflicts.iter().filter(|conflict| is_controllers(conflict, is_managed)) {
        if !remove(&mut object.fields, field) {
            return Err(failed(refusal));
        }
        tracing::warn!(object = title, field, cause = message, "a manifest's field is left to its controller");
    }
    write(&api, &object, true).await.map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_field_of_a_conflict_is_removed() {
        let value = |text: &str| {
            fairlead_api::json::decode_value(&fairlead_api::yaml::to_json(text.as_bytes()).unwrap().json).unwrap()
        };
        let mut object = value("{a: {b: 1, b.c/d: 2}, l: [{k: p.q, v: 1}, {k: r, v: 2}], m: [{port: 1, v: 3}]}");
        let fields = object.as_map_mut().unwrap();
        for path in [".a.b.c/d", r#".l[k="r"].v"#, r#".m[port=1,protocol="TCP"].v"#] {
            assert!(remove(fields, path) && !remove(fields, path), "{path}");
        }
        assert_eq!(object, value("{a: {b: 1}, l: [{k: p.q, v: 1}, {k: r}], m: [{port: 1}]}"));
    }
}
