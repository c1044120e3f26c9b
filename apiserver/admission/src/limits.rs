//! LimitRanger: what containers ask for lies between what the namespace's limit ranges say, which also fill in what is missing.
//!
//! Source: k8s.io/kubernetes `plugin/pkg/admission/limitranger/admission.go`.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use fairlead_api::field::join;
use fairlead_api::gvk::GroupResource;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::quantity::Quantity;
use fairlead_api::status::Status;
use fairlead_kinds::check::resources::quantity;
use fairlead_kinds::pod_needs;

use super::parts::{map, spec, text};
use super::{Operation, Plugin, Review};
use crate::objects::Objects;

const LIMIT_RANGES: GroupResource = GroupResource::of("", "limitranges");
const ANNOTATION: &str = "kubernetes.io/limit-ranger";

type Amounts<'v> = BTreeMap<&'v str, Quantity>;

/// Fills in and enforces limit ranges.
#[derive(Debug)]
pub(super) struct LimitRanger(pub(super) Arc<dyn Objects>);

/// What a write is about, if limits have a say in it.
fn is_meant(review: &Review) -> bool {
    let is_new = review.operation == Operation::Create;
    let is_update = review.operation == Operation::Update;
    let is_ending = review.old.as_ref().is_some_and(|old| old.deletion_timestamp().is_some());
    let (resource, part) = (review.resource.as_ref(), review.subresource.as_ref());
    let is_kind = match (resource, part) {
        ("pods", "") => is_new,
        ("pods", "resize") => is_update,
        ("persistentvolumeclaims", "") => is_new || is_update,
        _ => false,
    };
    is_kind && review.resource_group.is_empty() && !is_ending
}

#[async_trait]
impl Plugin for LimitRanger {
    async fn admit(&self, review: &mut Review) -> Result<(), Status> {
        if !is_meant(review) || review.resource != "pods" {
            return Ok(());
        }
        let ranges = self.0.list(&LIMIT_RANGES, &review.namespace).await?;
        if let Some(pod) = &mut review.object {
            ranges.iter().for_each(|range| fill_in(range, pod));
        }
        Ok(())
    }

    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        let Some(object) = review.object.as_ref().filter(|_| is_meant(review)) else { return Ok(()) };
        for range in self.0.list(&LIMIT_RANGES, &review.namespace).await? {
            let mut said = Vec::new();
            for limit in spec(&range).maps("limits") {
                match (text(limit, "type"), review.resource.as_ref()) {
                    ("Container", "pods") => containers(limit, object, &mut said),
                    ("Pod", "pods") => {
                        let spec = object.fields.get("spec").unwrap_or(&Value::Null);
                        within(limit, &pod_needs(spec, "requests"), &pod_needs(spec, "limits"), &mut said);
                    }
                    ("PersistentVolumeClaim", "persistentvolumeclaims") => claim(limit, object, &mut said),
                    _ => {}
                }
            }
            if !said.is_empty() {
                return Err(review.forbidden(&join(said)));
            }
        }
        Ok(())
    }
}

/// Gives containers what a range has for those that do not say, and notes it down.
fn fill_in(range: &Object, pod: &mut Object) {
    let (mut requests, mut limits) = (BTreeMap::new(), BTreeMap::new());
    for limit in spec(range).maps("limits").filter(|limit| text(limit, "type") == "Container") {
        requests.extend(map(limit, "defaultRequest").iter());
        limits.extend(map(limit, "default").iter());
    }
    let mut notes = Vec::new();
    let pod_spec = pod.fields.map_entry("spec");
    for (field, kind) in [("containers", "container"), ("initContainers", "init container")] {
        for container in pod_spec.maps_mut(field) {
            let name = text(container, "name").to_owned();
            for (what, list, defaults) in [("request", "requests", &requests), ("limit", "limits", &limits)] {
                let known = map(map(container, "resources"), list);
                let missing: Vec<_> = defaults.iter().filter(|(resource, _)| known.get(resource).is_none()).collect();
                if missing.is_empty() {
                    continue;
                }
                let names: Vec<&str> = missing.iter().map(|(resource, _)| **resource).collect();
                notes.push(format!("{} {what} for {kind} {name}", names.join(", ")));
                let amounts = container.map_entry("resources").map_entry(list);
                missing.into_iter().for_each(|(resource, amount)| {
                    amounts.insert((*resource).to_owned(), (*amount).clone());
                });
            }
        }
    }
    if !notes.is_empty() {
        let note = format!("LimitRanger plugin set: {}", notes.join("; "));
        pod.metadata_mut().map_entry("annotations").insert(ANNOTATION, note);
    }
}

fn amounts<'m>(of: &'m Map, list: &str) -> Amounts<'m> {
    map(of, list).iter().filter_map(|(name, amount)| Some((name, quantity(amount)?))).collect()
}

fn containers(limit: &Map, pod: &Object, said: &mut Vec<String>) {
    for container in ["containers", "initContainers"].into_iter().flat_map(|field| spec(pod).maps(field)) {
        let resources = map(container, "resources");
        within(limit, &amounts(resources, "requests"), &amounts(resources, "limits"), said);
    }
}

fn claim(limit: &Map, claim: &Object, said: &mut Vec<String>) {
    let requests = amounts(map(spec(claim), "resources"), "requests");
    for (name, least) in amounts(limit, "min") {
        said.extend(at_least(limit, name, &least, requests.get(name), None));
    }
    for (name, most) in amounts(limit, "max") {
        let head = format!("maximum {name} usage per PersistentVolumeClaim is {most}");
        match requests.get(name) {
            None => said.push(format!("{head}.  No request is specified")),
            Some(request) if *request > most => said.push(format!("{head}, but request is {request}")),
            Some(_) => {}
        }
    }
}

fn at_least(
    limit: &Map,
    name: &str,
    least: &Quantity,
    request: Option<&Quantity>,
    most: Option<&Quantity>,
) -> Option<String> {
    let head = format!("minimum {name} usage per {} is {least}", text(limit, "type"));
    match (request, most) {
        (None, _) => Some(format!("{head}.  No request is specified")),
        (Some(request), _) if request < least => Some(format!("{head}, but request is {request}")),
        (_, Some(most)) if most < least => Some(format!("{head}, but limit is {most}")),
        _ => None,
    }
}

fn within(limit: &Map, requests: &Amounts<'_>, limits: &Amounts<'_>, said: &mut Vec<String>) {
    let kind = text(limit, "type");
    for (name, least) in amounts(limit, "min") {
        said.extend(at_least(limit, name, &least, requests.get(name), limits.get(name)));
    }
    for (name, most) in amounts(limit, "max") {
        let head = format!("maximum {name} usage per {kind} is {most}");
        match (limits.get(name), requests.get(name)) {
            (None, _) => said.push(format!("{head}.  No limit is specified")),
            (Some(limit), _) if *limit > most => said.push(format!("{head}, but limit is {limit}")),
            (_, Some(request)) if *request > most => said.push(format!("{head}, but request is {request}")),
            _ => {}
        }
    }
    for (name, ratio) in amounts(limit, "maxLimitRequestRatio") {
        let head = format!("{name} max limit to request ratio per {kind} is {ratio}, but");
        let some =
            |amounts: &Amounts<'_>| amounts.get(name).filter(|amount| !amount.is_zero()).map(Quantity::milli_value);
        match (some(requests), some(limits)) {
            (None, _) => said.push(format!("{head} no request is specified or request is 0")),
            (_, None) => said.push(format!("{head} no limit is specified or limit is 0")),
            (Some(request), Some(limit)) => {
                let provided = limit as f64 / request as f64;
                if provided * 1000.0 > ratio.milli_value() as f64 {
                    said.push(format!("{head} provided ratio is {provided:.6}"));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{changed, json, objects, review, said};
    use super::*;

    async fn ranger(limits: &str) -> LimitRanger {
        let range = format!(
            "{{apiVersion: v1, kind: LimitRange, metadata: {{name: r, namespace: a}}, spec: {{limits: [{limits}]}}}}"
        );
        LimitRanger(objects(&range).await)
    }

    fn pod(resources: &str) -> Review {
        review(
            &format!(
                "{{apiVersion: v1, kind: Pod, metadata: {{name: p, namespace: a}}, spec: {{containers: [{{name: c, resources: {{{resources}}}}}]}}}}"
            ),
            None,
        )
    }

    #[tokio::test]
    async fn containers_get_what_they_do_not_say() {
        let ranger = ranger("{type: Container, default: {cpu: 500m, memory: 1Gi}, defaultRequest: {cpu: 100m}}").await;
        let mut write = pod("limits: {memory: 2Gi}");
        assert_eq!(said(&ranger, &mut write).await, "");
        assert_eq!(
            json(changed(&write), &["spec", "containers"]),
            r#"[{"name":"c","resources":{"limits":{"cpu":"500m","memory":"2Gi"},"requests":{"cpu":"100m"}}}]"#
        );
        assert_eq!(
            json(changed(&write), &["metadata", "annotations"]),
            r#"{"kubernetes.io/limit-ranger":"LimitRanger plugin set: cpu request for container c; cpu limit for container c"}"#
        );
    }

    #[tokio::test]
    async fn bounds_are_kept() {
        for (limits, resources, expected) in [
            (
                "type: Container, min: {cpu: 100m}",
                "",
                "minimum cpu usage per Container is 100m.  No request is specified",
            ),
            (
                "type: Container, min: {cpu: 100m}",
                "requests: {cpu: 50m}",
                "minimum cpu usage per Container is 100m, but request is 50m",
            ),
            (
                "type: Container, max: {cpu: 1}",
                "requests: {cpu: 50m}",
                "maximum cpu usage per Container is 1.  No limit is specified",
            ),
            ("type: Pod, max: {cpu: 1}", "limits: {cpu: 2}", "maximum cpu usage per Pod is 1, but limit is 2"),
            (
                "type: Container, maxLimitRequestRatio: {cpu: 2}",
                "requests: {cpu: 1}, limits: {cpu: 3}",
                "cpu max limit to request ratio per Container is 2, but provided ratio is 3.000000",
            ),
            (
                "type: Container, max: {cpu: 1, memory: 1Gi}",
                "limits: {cpu: 2, memory: 2Gi}",
                "[maximum cpu usage per Container is 1, but limit is 2, maximum memory usage per Container is 1Gi, but limit is 2Gi]",
            ),
        ] {
            let said = said(&ranger(&format!("{{{limits}}}")).await, &mut pod(resources)).await;
            assert_eq!(said, format!(r#"pods "p" is forbidden: {expected}"#), "{limits} {resources}");
        }
        let claim = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: c, namespace: a}, spec: {resources: {requests: {storage: 5Gi}}}}";
        let said =
            said(&ranger("{type: PersistentVolumeClaim, max: {storage: 1Gi}}").await, &mut review(claim, None)).await;
        let expected = "maximum storage usage per PersistentVolumeClaim is 1Gi, but request is 5Gi";
        assert_eq!(said, format!(r#"persistentvolumeclaims "c" is forbidden: {expected}"#));
    }
}
