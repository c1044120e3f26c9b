//! Priority: the class that a pod names becomes a number, and there is one default class at most.
//!
//! Source: k8s.io/kubernetes `plugin/pkg/admission/priority/admission.go`.

use std::sync::Arc;

use async_trait::async_trait;
use fairlead_api::gvk::GroupResource;
use fairlead_api::object::{Object, Value};
use fairlead_api::status::Status;

use super::parts::{spec, text};
use super::{Operation, Plugin, Review};
use crate::objects::Objects;

const CLASSES: GroupResource = GroupResource::of("scheduling.k8s.io", "priorityclasses");
const PREEMPTS: &str = "PreemptLowerPriority";

/// Gives pods their priority.
#[derive(Debug)]
pub(super) struct Priority(pub(super) Arc<dyn Objects>);

fn value(class: &Object) -> i64 {
    class.fields.get("value").and_then(Value::as_int).unwrap_or_default()
}

fn is_default(class: &Object) -> bool {
    class.fields.get("globalDefault").and_then(Value::as_bool) == Some(true)
}

impl Priority {
    /// Of several the lowest.
    async fn default(&self) -> Result<Option<Arc<Object>>, Status> {
        let all = self.0.list(&CLASSES, "").await?;
        Ok(all.into_iter().filter(|class| is_default(class)).min_by_key(|class| value(class)))
    }

    async fn class(&self, review: &Review, name: &str) -> Result<Option<Arc<Object>>, Status> {
        if name.is_empty() {
            return self.default().await;
        }
        let found = match self.0.get(&CLASSES, "", name).await? {
            Some(class) => Some(class),
            None => self.0.get_live(&CLASSES, "", name).await?,
        };
        let missing = || review.forbidden(&format!("no PriorityClass with name {name} was found"));
        found.ok_or_else(missing).map(Some)
    }
}

/// Sets a pod's priority and whom it displaces; what it says itself must be the same.
fn set(pod: &mut Object, class: Option<&Object>) -> Result<(), String> {
    let spec = pod.fields.map_entry("spec");
    let priority = class.map(value).unwrap_or_default();
    if let Some(class) = class {
        spec.insert("priorityClassName", class.name());
    }
    if let Some(said) = spec.get("priority").and_then(Value::as_int).filter(|said| *said != priority) {
        return Err(format!(
            "the integer value of priority ({said}) must not be provided in pod spec; priority admission controller \
             computed {priority} from the given PriorityClass name"
        ));
    }
    spec.insert("priority", priority);
    let policy = class.map_or(PREEMPTS, |class| class.fields.text("preemptionPolicy").unwrap_or(PREEMPTS));
    if let Some(said) = spec.text("preemptionPolicy").filter(|said| *said != policy) {
        return Err(format!(
            "the string value of PreemptionPolicy ({said}) must not be provided in pod spec; priority admission \
             controller computed {policy} from the given PriorityClass name"
        ));
    }
    spec.insert("preemptionPolicy", policy);
    Ok(())
}

#[async_trait]
impl Plugin for Priority {
    async fn admit(&self, review: &mut Review) -> Result<(), Status> {
        if !review.is_of("", "pods") {
            return Ok(());
        }
        if review.operation == Operation::Update {
            // Old clients drop what they do not know, and it cannot be changed anyway.
            if let (Some(pod), Some(old)) = (&mut review.object, &review.old) {
                for field in ["priority", "preemptionPolicy"] {
                    if let (None, Some(was)) = (spec(pod).get(field), spec(old).get(field)) {
                        pod.fields.map_entry("spec").insert(field, was.clone());
                    }
                }
            }
            return Ok(());
        }
        let Some(pod) = review.created("", "pods") else { return Ok(()) };
        let name = text(spec(pod), "priorityClassName").to_owned();
        let class = self.class(review, &name).await?;
        let done = review.created("", "pods").map_or(Ok(()), |pod| set(pod, class.as_deref()));
        done.map_err(|why| review.forbidden(&why))
    }

    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        let is_write = matches!(review.operation, Operation::Create | Operation::Update);
        let Some(class) = review
            .object
            .as_ref()
            .filter(|class| is_write && review.is_of(&CLASSES.group, &CLASSES.resource) && is_default(class))
        else {
            return Ok(());
        };
        match self.default().await? {
            Some(default) if review.operation == Operation::Create || default.name() != class.name() => {
                let name = default.name();
                Err(review.forbidden(&format!(
                    "PriorityClass {name} is already marked as default. Only one default can exist"
                )))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{changed, json, objects, review, said};
    use super::*;

    const CLASSES: &str = "
{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}, value: 1000, preemptionPolicy: Never}
---
{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: usual}, value: 10, globalDefault: true}";

    fn pod(spec: &str) -> Review {
        review(&format!("{{apiVersion: v1, kind: Pod, metadata: {{name: p}}, spec: {{{spec}}}}}"), None)
    }

    #[tokio::test]
    async fn a_class_becomes_a_number() {
        let priority = Priority(objects(CLASSES).await);
        for (given, expected) in [
            ("priorityClassName: high", r#"{"preemptionPolicy":"Never","priority":1000,"priorityClassName":"high"}"#),
            ("", r#"{"preemptionPolicy":"PreemptLowerPriority","priority":10,"priorityClassName":"usual"}"#),
        ] {
            let mut write = pod(given);
            assert_eq!(said(&priority, &mut write).await, "");
            assert_eq!(json(changed(&write), &["spec"]), expected, "{given}");
        }
        let mut write = pod("");
        assert_eq!(said(&Priority(objects("").await), &mut write).await, "");
        assert_eq!(json(changed(&write), &["spec"]), r#"{"preemptionPolicy":"PreemptLowerPriority","priority":0}"#);
    }

    #[tokio::test]
    async fn nobody_sets_his_own_and_there_is_one_default() {
        let priority = Priority(objects(CLASSES).await);
        for (given, expected) in [
            ("priorityClassName: none", "no PriorityClass with name none was found"),
            (
                "priority: 5",
                "the integer value of priority (5) must not be provided in pod spec; priority admission controller computed 10 from the given PriorityClass name",
            ),
            (
                "priorityClassName: high, preemptionPolicy: PreemptLowerPriority",
                "the string value of PreemptionPolicy (PreemptLowerPriority) must not be provided in pod spec; priority admission controller computed Never from the given PriorityClass name",
            ),
        ] {
            assert_eq!(
                said(&priority, &mut pod(given)).await,
                format!(r#"pods "p" is forbidden: {expected}"#),
                "{given}"
            );
        }
        let class = "{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: two}, value: 1, globalDefault: true}";
        assert_eq!(
            said(&priority, &mut review(class, None)).await,
            r#"priorityclasses.scheduling.k8s.io "two" is forbidden: PriorityClass usual is already marked as default. Only one default can exist"#
        );
    }
}
