//! Namespaces: nothing is made in one that is missing or ending, and some never end.
//!
//! NamespaceLifecycle says so; NamespaceAutoProvision makes what is missing, and NamespaceExists refuses more than creations.
//! Promises: a namespace that this server has begun to delete is looked up in the store, and not in a cache that may not know.
//! Source: apiserver `pkg/admission/plugin/namespace/lifecycle/admission.go`, k8s.io/kubernetes
//! `plugin/pkg/admission/namespace`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use fairlead_api::gvk::{GroupResource, GroupVersionKind};
use fairlead_api::object::{Map, Object};
use fairlead_api::status::{Reason, Status};
use fairlead_sync::Mutex;
use tokio::time::Instant;

use super::parts::{map, text};
use super::{Operation, Plugin, Review};
use crate::objects::Objects;

const NAMESPACES: GroupResource = GroupResource::of("", "namespaces");
const NAMESPACE: GroupVersionKind = GroupVersionKind::of("", "v1", "Namespace");
const IMMORTAL: [&str; 3] = ["default", "kube-system", "kube-public"];
/// How long a deletion is remembered, and how many are.
const ENDING_FOR: Duration = Duration::from_secs(30);
const ENDING_MAX: usize = 100;

fn is_namespace(review: &Review) -> bool {
    review.kind.group.is_empty() && review.kind.kind == "Namespace"
}

fn phase(namespace: &Object) -> &str {
    namespace.fields.map("status").map(|status| text(status, "phase")).unwrap_or_default()
}

/// NamespaceLifecycle.
#[derive(Debug)]
pub(super) struct Lifecycle {
    objects: Arc<dyn Objects>,
    ending: Mutex<VecDeque<(String, Instant)>>,
}

impl Lifecycle {
    pub(super) fn new(objects: Arc<dyn Objects>) -> Lifecycle {
        Lifecycle { objects, ending: Mutex::default() }
    }

    fn remember(&self, name: &str) {
        let mut ending = self.ending.lock();
        if ending.len() == ENDING_MAX {
            ending.pop_front();
        }
        ending.push_back((name.to_owned(), Instant::now()));
    }

    fn is_ending(&self, name: &str) -> bool {
        let ending = self.ending.lock();
        ending.iter().any(|(each, since)| each == name && since.elapsed() < ENDING_FOR)
    }
}

#[async_trait]
impl Plugin for Lifecycle {
    async fn admit(&self, review: &mut Review) -> Result<(), Status> {
        if is_namespace(review) {
            if review.operation == Operation::Delete {
                if IMMORTAL.contains(&review.name.as_str()) {
                    return Err(Status::forbidden(&NAMESPACES, &review.name, "this namespace may not be deleted"));
                }
                self.remember(&review.name);
            }
            return Ok(());
        }
        // Whether a namespace exists is not for everybody who may ask what he may.
        let asks = review.resource_group == "authorization.k8s.io" && review.resource == "localsubjectaccessreviews";
        if review.namespace.is_empty() || review.operation == Operation::Delete || asks {
            return Ok(());
        }
        let name = &review.namespace;
        let cached = self.objects.get(&NAMESPACES, "", name).await?;
        let namespace = match cached {
            Some(namespace) if phase(&namespace) != "Active" || !self.is_ending(name) => namespace,
            _ => {
                let live = self.objects.get_live(&NAMESPACES, "", name).await?;
                live.ok_or_else(|| Status::not_found(&NAMESPACES, name))?
            }
        };
        if review.operation != Operation::Create || phase(&namespace) != "Terminating" {
            return Ok(());
        }
        let why = format!("unable to create new content in namespace {name} because it is being terminated");
        let cause = format!("namespace {name} is being terminated");
        Err(review.forbidden(&why).with_cause("NamespaceTerminating", &cause, "metadata.namespace"))
    }
}

/// NamespaceExists.
#[derive(Debug)]
pub(super) struct Exists(pub(super) Arc<dyn Objects>);

#[async_trait]
impl Plugin for Exists {
    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        if review.namespace.is_empty() || is_namespace(review) || is_there(&*self.0, &review.namespace).await? {
            return Ok(());
        }
        Err(Status::not_found(&NAMESPACES, &review.namespace))
    }
}

async fn is_there(objects: &dyn Objects, name: &str) -> Result<bool, Status> {
    let is_cached = objects.get(&NAMESPACES, "", name).await?.is_some();
    Ok(is_cached || objects.get_live(&NAMESPACES, "", name).await?.is_some())
}

/// NamespaceAutoProvision.
#[derive(Debug)]
pub(super) struct AutoProvision(pub(super) Arc<dyn Objects>);

#[async_trait]
impl Plugin for AutoProvision {
    async fn admit(&self, review: &mut Review) -> Result<(), Status> {
        let is_meant = review.operation == Operation::Create && !review.namespace.is_empty() && !is_namespace(review);
        if !is_meant || review.dry_run || is_there(&*self.0, &review.namespace).await? {
            return Ok(());
        }
        let mut namespace = Object { kind: NAMESPACE, fields: Map::new() };
        namespace.set_name(&review.namespace);
        match self.0.create(&NAMESPACES, namespace).await {
            Err(status) if status.reason != Some(Reason::AlreadyExists) => Err(status),
            _ => Ok(()),
        }
    }
}

/// The labels of a namespace.
pub(super) fn labels(namespace: &Object) -> &Map {
    map(map(&namespace.fields, "metadata"), "labels")
}

#[cfg(test)]
mod tests {
    use super::super::testing::{deletion, objects, review, said};
    use super::*;

    const ALL: &str = "
{apiVersion: v1, kind: Namespace, metadata: {name: a}, status: {phase: Active}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: old}, status: {phase: Terminating}}";

    fn pod(namespace: &str) -> String {
        format!("{{apiVersion: v1, kind: Pod, metadata: {{name: p, namespace: {namespace}}}}}")
    }

    #[tokio::test]
    async fn nothing_is_made_where_there_is_no_namespace_or_it_is_ending() {
        let lifecycle = Lifecycle::new(objects(ALL).await);
        const ENDING: &str =
            r#"pods "p" is forbidden: unable to create new content in namespace old because it is being terminated"#;
        for (mut write, expected) in [
            (review(&pod("a"), None), ""),
            (review(&pod("old"), None), ENDING),
            (review(&pod("old"), Some(&pod("old"))), ""),
            (deletion(&pod("none")), ""),
            (review(&pod("none"), None), r#"namespaces "none" not found"#),
            (
                deletion("{apiVersion: v1, kind: Namespace, metadata: {name: default}}"),
                r#"namespaces "default" is forbidden: this namespace may not be deleted"#,
            ),
            (deletion("{apiVersion: v1, kind: Namespace, metadata: {name: a}}"), ""),
        ] {
            assert_eq!(said(&lifecycle, &mut write).await, expected, "{:?} {}", write.operation, write.namespace);
        }
        assert!(lifecycle.is_ending("a"));
    }

    #[tokio::test]
    async fn what_is_missing_is_made_or_refused() {
        let objects = objects(ALL).await;
        let exists = Exists(Arc::clone(&objects) as Arc<dyn Objects>);
        assert_eq!(said(&exists, &mut review(&pod("new"), None)).await, r#"namespaces "new" not found"#);
        let provision = AutoProvision(Arc::clone(&objects) as Arc<dyn Objects>);
        assert_eq!(said(&provision, &mut review(&pod("new"), None)).await, "");
        assert_eq!(said(&exists, &mut review(&pod("new"), None)).await, "");
    }
}
