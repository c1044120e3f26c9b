//! Tolerations that pods get without asking: DefaultTolerationSeconds, so that a node may be away for some minutes, and
//! ExtendedResourceToleration, so that nodes with devices can be kept for those who need them.
//!
//! Source: k8s.io/kubernetes `plugin/pkg/admission/{defaulttolerationseconds,extendedresourcetoleration}`,
//! `pkg/util/tolerations/tolerations.go`.

use std::collections::BTreeSet;

use async_trait::async_trait;
use fairlead_api::object::{Map, Value};
use fairlead_api::status::Status;
use fairlead_kinds::check::resources::is_extended;

use super::parts::{list, map, text};
use super::{Operation, Plugin, Review};

/// The taint of nodes that are not ready.
pub(super) const NOT_READY: &str = "node.kubernetes.io/not-ready";
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";

fn toleration(key: &str, effect: &str) -> Map {
    [("key", key), ("operator", "Exists"), ("effect", effect)].into_iter().collect()
}

fn pod(review: &mut Review) -> Option<&mut Map> {
    let is_meant = review.is_of("", "pods") && matches!(review.operation, Operation::Create | Operation::Update);
    Some(review.object.as_mut().filter(|_| is_meant)?.fields.map_entry("spec"))
}

/// How long pods stay on nodes that are not ready, and on those that cannot be reached.
#[derive(Debug)]
pub(super) struct DefaultTolerationSeconds {
    pub(super) not_ready: i64,
    pub(super) unreachable: i64,
}

#[async_trait]
impl Plugin for DefaultTolerationSeconds {
    async fn admit(&self, review: &mut Review) -> Result<(), Status> {
        let Some(spec) = pod(review) else { return Ok(()) };
        for (key, seconds) in [(NOT_READY, self.not_ready), (UNREACHABLE, self.unreachable)] {
            let covers = |each: &Map| {
                ["", key].contains(&text(each, "key")) && ["", "NoExecute"].contains(&text(each, "effect"))
            };
            if !spec.maps("tolerations").any(covers) {
                let mut added = toleration(key, "NoExecute");
                added.insert("tolerationSeconds", seconds);
                list(spec, "tolerations").push(Value::Map(added));
            }
        }
        Ok(())
    }
}

/// Lets pods onto nodes that are tainted with the devices they ask for.
#[derive(Debug)]
pub(super) struct ExtendedResourceToleration;

#[async_trait]
impl Plugin for ExtendedResourceToleration {
    async fn admit(&self, review: &mut Review) -> Result<(), Status> {
        let Some(spec) = pod(review) else { return Ok(()) };
        let containers = ["containers", "initContainers"].into_iter().flat_map(|field| spec.maps(field));
        let asked = containers.flat_map(|container| map(map(container, "resources"), "requests").iter());
        let devices: BTreeSet<String> =
            asked.map(|(name, _)| name).filter(|name| is_extended(name)).map(str::to_owned).collect();
        for device in devices {
            let added = toleration(&device, "NoSchedule");
            let is_same = |each: &Map| {
                ["key", "operator", "effect", "value"].iter().all(|field| text(each, field) == text(&added, field))
            };
            if !spec.maps("tolerations").any(is_same) {
                list(spec, "tolerations").push(Value::Map(added));
            }
        }
        Ok(())
    }
}

/// Whether one toleration tolerates all that another does.
pub(super) fn covers(one: &Map, other: &Map) -> bool {
    let (key, effect, operator) = (text(one, "key"), text(one, "effect"), text(one, "operator"));
    let seconds = |each: &Map| each.get("tolerationSeconds").and_then(Value::as_int);
    let is_shorter =
        effect == "NoExecute" && seconds(one).is_some_and(|most| seconds(other).is_none_or(|wanted| wanted > most));
    if one == other {
        return true;
    }
    (key == text(other, "key") || (key.is_empty() && operator == "Exists"))
        && (effect == text(other, "effect") || effect.is_empty())
        && !is_shorter
        && match operator {
            "Exists" => true,
            "" | "Equal" => operator == text(other, "operator") && text(one, "value") == text(other, "value"),
            _ => false,
        }
}

/// Two lists as one, without what others in it cover.
pub(super) fn merged(one: &[Value], other: &[Value]) -> Vec<Value> {
    let all: Vec<&Value> = one.iter().chain(other).collect();
    let covers =
        |one: &Value, other: &Value| one.as_map().zip(other.as_map()).is_some_and(|(one, other)| covers(one, other));
    let mut merged: Vec<Value> = Vec::new();
    for (at, each) in all.iter().enumerate() {
        let is_covered = merged.iter().any(|kept| covers(kept, each))
            || all[at + 1..].iter().any(|later| later != each && covers(later, each));
        if !is_covered {
            merged.push((*each).clone());
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use fairlead_api::json;

    use super::super::testing::{changed, json as shown, review, said};
    use super::*;

    fn pod(spec: &str) -> Review {
        review(&format!("{{apiVersion: v1, kind: Pod, metadata: {{name: p}}, spec: {{{spec}}}}}"), None)
    }

    #[tokio::test]
    async fn pods_stay_for_some_minutes_unless_they_say_otherwise() {
        let plugin = DefaultTolerationSeconds { not_ready: 300, unreachable: 60 };
        for (given, expected) in [
            (
                "",
                concat!(
                    r#"[{"effect":"NoExecute","key":"node.kubernetes.io/not-ready","operator":"Exists","tolerationSeconds":300},"#,
                    r#"{"effect":"NoExecute","key":"node.kubernetes.io/unreachable","operator":"Exists","tolerationSeconds":60}]"#
                ),
            ),
            ("tolerations: [{operator: Exists}]", r#"[{"operator":"Exists"}]"#),
        ] {
            let mut write = pod(given);
            assert_eq!(said(&plugin, &mut write).await, "");
            assert_eq!(shown(changed(&write), &["spec", "tolerations"]), expected);
        }
    }

    #[tokio::test]
    async fn who_asks_for_a_device_may_go_where_it_is() {
        let mut write = pod("containers: [{name: c, resources: {requests: {example.com/gpu: 1, cpu: 1}}}]");
        assert_eq!(said(&ExtendedResourceToleration, &mut write).await, "");
        assert_eq!(said(&ExtendedResourceToleration, &mut write).await, "");
        assert_eq!(
            shown(changed(&write), &["spec", "tolerations"]),
            r#"[{"effect":"NoSchedule","key":"example.com/gpu","operator":"Exists"}]"#
        );
    }

    #[test]
    fn what_others_cover_is_left_out() {
        let list = |text: &str| json::decode_value(text.as_bytes()).unwrap().as_list().unwrap().to_vec();
        for (one, other, expected) in [
            (r#"[{"key":"a","value":"b"}]"#, r#"[{"key":"a","value":"b"}]"#, r#"[{"key":"a","value":"b"}]"#),
            (r#"[{"key":"a","value":"b"}]"#, r#"[{"operator":"Exists"}]"#, r#"[{"operator":"Exists"}]"#),
            (r#"[{"key":"a"}]"#, r#"[{"key":"b"}]"#, r#"[{"key":"a"},{"key":"b"}]"#),
        ] {
            assert_eq!(merged(&list(one), &list(other)), list(expected), "{one} {other}");
        }
    }
}
