//! DefaultStorageClass and DefaultIngressClass: who names no class gets the newest one that is marked as default.
//!
//! Source: k8s.io/kubernetes `plugin/pkg/admission/{storage/storageclass/setdefault,network/defaultingressclass}`.

use std::cmp::Reverse;
use std::sync::Arc;

use async_trait::async_trait;
use fairlead_api::gvk::GroupResource;
use fairlead_api::object::Object;
use fairlead_api::status::Status;

use super::parts::{annotation, spec};
use super::{Plugin, Review};
use crate::objects::Objects;

/// Fills in one kind's class.
#[derive(Debug)]
pub(super) struct DefaultClass {
    objects: Arc<dyn Objects>,
    /// Whose classes, and which.
    of: GroupResource,
    classes: GroupResource,
    /// Where the class is named: a field of the spec, and an annotation from before there was one.
    field: &'static str,
    annotation: &'static str,
    /// Annotations that mark a default, when true.
    marks: &'static [&'static str],
}

impl DefaultClass {
    /// For claims.
    pub(super) fn storage(objects: Arc<dyn Objects>) -> DefaultClass {
        DefaultClass {
            objects,
            of: GroupResource::of("", "persistentvolumeclaims"),
            classes: GroupResource::of("storage.k8s.io", "storageclasses"),
            field: "storageClassName",
            annotation: "volume.beta.kubernetes.io/storage-class",
            marks: &["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"],
        }
    }

    /// For ingresses.
    pub(super) fn ingress(objects: Arc<dyn Objects>) -> DefaultClass {
        DefaultClass {
            objects,
            of: GroupResource::of("networking.k8s.io", "ingresses"),
            classes: GroupResource::of("networking.k8s.io", "ingressclasses"),
            field: "ingressClassName",
            annotation: "kubernetes.io/ingress.class",
            marks: &["ingressclass.kubernetes.io/is-default-class"],
        }
    }

    fn is_default(&self, class: &Object) -> bool {
        self.marks.iter().any(|mark| annotation(class, mark) == Some("true"))
    }
}

#[async_trait]
impl Plugin for DefaultClass {
    async fn admit(&self, review: &mut Review) -> Result<(), Status> {
        let Some(object) = review.created(&self.of.group, &self.of.resource) else { return Ok(()) };
        if spec(object).get(self.field).is_some() || annotation(object, self.annotation).is_some() {
            return Ok(());
        }
        let all = self.objects.list(&self.classes, "").await?;
        let defaults = all.iter().filter(|class| self.is_default(class));
        let newest =
            defaults.min_by_key(|class| (Reverse(class.creation_timestamp().map(|time| time.seconds)), class.name()));
        if let Some(class) = newest {
            object.fields.map_entry("spec").insert(self.field, class.name());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{changed, json, objects, review, said};
    use super::*;

    #[tokio::test]
    async fn the_newest_default_is_taken() {
        let class = |name: &str, year: u32, mark: &str| {
            format!(
                "{{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: x, metadata: {{name: {name}, \
                 creationTimestamp: '{year}-01-01T00:00:00Z', annotations: {{storageclass.kubernetes.io/is-default-class: '{mark}'}}}}}}"
            )
        };
        let all = [class("a", 2020, "true"), class("b", 2021, "true"), class("c", 2022, "false")].join("\n---\n");
        let plugin = DefaultClass::storage(objects(&all).await);
        for (spec, expected) in
            [("", r#"{"storageClassName":"b"}"#), ("storageClassName: ''", r#"{"storageClassName":""}"#)]
        {
            let claim =
                format!("{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: c}}, spec: {{{spec}}}}}");
            let mut write = review(&claim, None);
            assert_eq!(said(&plugin, &mut write).await, "");
            assert_eq!(json(changed(&write), &["spec"]), expected);
        }
    }

    #[tokio::test]
    async fn an_ingress_may_name_its_class_the_old_way() {
        let class = "{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: a, annotations: {ingressclass.kubernetes.io/is-default-class: 'true'}}}";
        let plugin = DefaultClass::ingress(objects(class).await);
        for (metadata, expected) in [("", r#""a""#), (", annotations: {kubernetes.io/ingress.class: x}", "")] {
            let ingress =
                format!("{{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {{name: i{metadata}}}}}");
            let mut write = review(&ingress, None);
            assert_eq!(said(&plugin, &mut write).await, "");
            assert_eq!(json(changed(&write), &["spec", "ingressClassName"]), expected);
        }
    }
}
