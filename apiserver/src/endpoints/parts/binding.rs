//! Binding a pod to a node: `pods/{name}/binding`, and `bindings` as old schedulers post them.
//!
//! Source: k8s.io/kubernetes `pkg/registry/core/pod/storage/storage.go` (`BindingREST`), `pkg/apis/core/validation`
//! (`ValidatePodBinding`).

use axum::body::Body;
use fairlead_api::field::{self, Path};
use fairlead_api::gvk::{GroupResource, GroupVersionKind};
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::schema::Definition;
use fairlead_api::status::Status;
use fairlead_api::text::quote;
use fairlead_kinds::Part;
use http::Response;

use super::super::negotiate::{Offer, body_form, negotiate};
use super::super::parameters::WriteOptions;
use super::super::{Ask, decode, respond};
use super::condition;
use crate::admission::Operation;
use crate::registry::errors::plain;

/// What is posted.
pub(in crate::endpoints) const BINDING: GroupVersionKind = GroupVersionKind::of("", "v1", "Binding");
/// How errors name what is asked for.
const RESOURCE: GroupResource = GroupResource::of("", "pods/binding");

/// `pods` is the definition of pods, whichever way the request came.
pub(in crate::endpoints) async fn bind(ask: &Ask, pods: &Definition, body: Body) -> Result<Response<Body>, Status> {
    let wish = negotiate(&ask.headers, &ask.parameters, Offer { protobuf: true, table: false }, false)?;
    let (form, bytes) = (body_form(&ask.headers)?, ask.read(body).await?);
    let options = WriteOptions::read(&ask.parameters, "CreateOptions", Vec::new())?;
    let terms = ask.terms(Part::Main, &options)?;
    let mut binding = decode::object(&bytes, form, &BINDING, options.validation, &terms)?;
    let mut place = ask.place(&pods.resource.kind);
    if place.name.is_empty() {
        place.name = binding.name().to_owned();
    }
    if place.name != binding.name() {
        return Err(Status::bad_request("name in URL does not match name in Binding object"));
    }
    crate::registry::metadata::place(&mut binding, &place.namespace)?;
    check(&binding)?;
    let reviewed = crate::registry::terms::Place { kind: BINDING, ..place.clone() };
    let binding = terms.admit(&reviewed, Operation::Create, binding, None).await?;
    let binding = terms.judge(&reviewed, Operation::Create, binding, None).await?;
    place.resource = GroupResource::of("", "pods");
    let store = ask.store(&pods.resource)?;
    store.adjust(&place, &terms, &|pod| assign(pod, &binding, store.now())).await?;
    let status = Status { code: 201, ..Status::success(None) };
    Ok(respond::made(201, &status.to_object(), wish))
}

fn text<'o>(object: &'o Object, path: [&str; 2]) -> &'o str {
    let value = object.fields.get(path[0]).and_then(|value| value.at(&path[1..]));
    value.and_then(Value::as_str).unwrap_or_default()
}

fn check(binding: &Object) -> Result<(), Status> {
    let (path, mut errors) = (Path::new("target"), Vec::new());
    let (kind, name) = (text(binding, ["target", "kind"]), text(binding, ["target", "name"]));
    if !matches!(kind, "" | "Node") {
        errors.push(field::Error::not_supported(&path.child("kind"), kind, &["Node", "<empty>"]));
    }
    if name.is_empty() {
        errors.push(field::Error::required(&path.child("name"), ""));
    }
    match errors.is_empty() {
        true => Ok(()),
        false => Err(plain(field::join(errors.iter().map(ToString::to_string)))),
    }
}

fn assign(pod: &mut Object, binding: &Object, now: fairlead_api::time::Instant) -> Result<(), Status> {
    let name = pod.name().to_owned();
    let conflict = |why: String| Err(Status::conflict(&RESOURCE, &name, &why));
    for (what, wanted, found) in
        [("UID", binding.uid(), pod.uid()), ("ResourceVersion", binding.resource_version(), pod.resource_version())]
    {
        if !wanted.is_empty() && wanted != found {
            return conflict(format!(
                "Precondition failed: {what} in precondition: {wanted}, {what} in object meta: {found}"
            ));
        }
    }
    if pod.deletion_timestamp().is_some() {
        return conflict(format!("pod {name} is being deleted, cannot be assigned to a host"));
    }
    let node = text(pod, ["spec", "nodeName"]);
    if !node.is_empty() {
        return conflict(format!("pod {name} is already assigned to node {}", quote(node)));
    }
    let gates = pod.fields.get("spec").and_then(|spec| spec.at(&["schedulingGates"])?.as_list());
    if gates.is_some_and(|gates| !gates.is_empty()) {
        return conflict(format!("pod {name} has non-empty .spec.schedulingGates"));
    }
    pod.fields.map_entry("spec").insert("nodeName", text(binding, ["target", "name"]));
    // Upstream's gate ClearingNominatedNodeNameAfterBinding, on by default since 1.35.
    pod.fields.map_entry("status").remove("nominatedNodeName");
    for field in ["annotations", "labels"] {
        let added = binding.metadata().and_then(|metadata| metadata.get(field)?.as_map());
        for (key, value) in added.into_iter().flat_map(Map::iter) {
            pod.metadata_mut().map_entry(field.to_owned()).insert(key.to_owned(), value.clone());
        }
    }
    condition::set(pod, "PodScheduled", "", "", now);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binding_clears_the_nominated_node() {
        let mut pod = Object { kind: GroupVersionKind::of("", "v1", "Pod"), fields: Map::new() };
        pod.fields.map_entry("status").insert("nominatedNodeName", "hoped-for");
        let mut binding = Object { kind: BINDING, fields: Map::new() };
        binding.fields.map_entry("target").insert("name", "chosen");
        assign(&mut pod, &binding, fairlead_api::time::Instant { seconds: 0, nanos: 0 }).unwrap();
        assert_eq!((text(&pod, ["spec", "nodeName"]), text(&pod, ["status", "nominatedNodeName"])), ("chosen", ""));
    }
}
