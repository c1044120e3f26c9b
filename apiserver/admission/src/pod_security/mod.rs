//! PodSecurity: how much a namespace's pods may take of their node, by the namespace's labels and a file of settings.
//!
//! ```text
//! pod-security.kubernetes.io/enforce: restricted        refuses pods
//! pod-security.kubernetes.io/warn, audit                tell the client and the audit log, for pods and what makes them
//! ```
//! Promises: decisions and words of upstream's checks for each version that a label can name.
//! Source: k8s.io/pod-security-admission `admission/admission.go`.

mod containers;
mod existing;
mod policy;
mod privileges;
mod profiles;
mod rules;
pub(super) mod settings;
mod tenants;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use async_trait::async_trait;
use fairlead_api::field;
use fairlead_api::gvk::GroupResource;
use fairlead_api::object::{Map, Object};
use fairlead_api::status::Status;
use fairlead_api::text::quote;

use super::namespaces::labels;
use super::parts::{containers as all_containers, map, spec, text};
use super::{Operation, Plugin, Review};
use crate::authz::Authorizer;
use crate::objects::Objects;
use policy::{Level, Policy};
use rules::{Subject, Verdict, judge};
use settings::{Exemptions, Settings};
pub use tenants::node_access;

const NAMESPACES: GroupResource = GroupResource::of("", "namespaces");
const PREFIX: &str = "pod-security.kubernetes.io/";

/// Judges pods by their namespace's labels.
#[derive(Debug)]
pub(super) struct PodSecurity {
    objects: Arc<dyn Objects>,
    authorizer: Arc<dyn Authorizer>,
    /// What holds where labels say nothing.
    usual: Policy,
    /// Whether the settings have chosen its level.
    has_usual_level: bool,
    exempt: Exemptions,
}

/// What the object would run: metadata and spec of a pod, or of the template that pods are made from.
fn subject<'o>(object: &'o Object, resource: &GroupResource) -> Option<Subject<'o>> {
    let template = match (resource.group.as_ref(), resource.resource.as_ref()) {
        ("", "pods") => &object.fields,
        ("", "podtemplates") => object.fields.map("template")?,
        ("", "replicationcontrollers")
        | ("apps", "replicasets" | "deployments" | "statefulsets" | "daemonsets")
        | ("batch", "jobs") => spec(object).map("template")?,
        ("batch", "cronjobs") => spec(object).map("jobTemplate")?.map("spec")?.map("template")?,
        _ => return None,
    };
    Some(Subject { metadata: map(template, "metadata"), spec: map(template, "spec") })
}

/// Whether an update of a pod brings an image; nothing else that matters can change.
fn has_new_images(new: &Object, old: &Object) -> bool {
    let images = |pod: &Object| -> Vec<(String, String)> {
        all_containers(spec(pod)).map(|each| (text(each, "name").to_owned(), text(each, "image").to_owned())).collect()
    };
    let (new, old) = (images(new), images(old));
    new.iter().any(|image| !old.contains(image)) || new.len() != old.len()
}

impl PodSecurity {
    /// With these settings.
    ///
    /// # Errors
    /// What is wrong with them.
    pub(super) fn new(
        objects: Arc<dyn Objects>,
        authorizer: Arc<dyn Authorizer>,
        settings: Settings,
    ) -> Result<PodSecurity, String> {
        let has_usual_level = settings.has_level();
        let (usual, exempt) = settings.read()?;
        Ok(PodSecurity { objects, authorizer, usual, has_usual_level, exempt })
    }

    async fn namespace(&self, name: &str) -> Result<Arc<Object>, Status> {
        let found = match self.objects.get(&NAMESPACES, "", name).await? {
            Some(namespace) => Some(namespace),
            None => self.objects.get_live(&NAMESPACES, "", name).await?,
        };
        found.ok_or_else(|| Status::internal(&format!("failed to lookup namespace {}", quote(name))))
    }

    async fn judge_namespace(&self, review: &mut Review) -> Result<(), Status> {
        let Some(namespace) = &review.object else { return Ok(()) };
        let (policy, errors) = Policy::read(labels(namespace), self.usual);
        let before = review.old.as_ref().map(|old| Policy::read(labels(old), self.usual));
        let (before, old_errors) = before.unwrap_or_default();
        if !errors.is_empty() && (review.old.is_none() || errors != old_errors) {
            return Err(Status::invalid(&review.kind, &review.name, &errors));
        }
        let (new, old) = (policy.enforce, before.enforce);
        let is_relaxed = new.level == Level::Privileged || (new.version == old.version && new.level <= old.level);
        if self.exempt.namespaces.contains(&review.name) {
            if !policy.is_open() && policy != self.usual && (review.old.is_none() || !is_relaxed) {
                review.warnings.push(format!(
                    "namespace {} is exempt from Pod Security, and the policy ({}) will be ignored",
                    quote(&review.name),
                    policy.asked(labels(namespace))
                ));
            }
        } else if review.operation == Operation::Update && !is_relaxed {
            let warnings = existing::warnings(&*self.objects, &review.name, new, &self.exempt.runtime_classes).await?;
            review.warnings.extend(warnings);
        }
        Ok(())
    }

    /// Why no rule binds this write, if the settings say so.
    fn exemption(&self, review: &Review, runtime_class: &str) -> Option<&'static str> {
        let exempt = [
            ("namespace", &self.exempt.namespaces, review.namespace.as_str()),
            ("user", &self.exempt.usernames, review.user.name.as_str()),
            ("runtimeClass", &self.exempt.runtime_classes, runtime_class),
        ];
        exempt.into_iter().find(|(_, list, name)| list.iter().any(|each| each == name)).map(|(why, ..)| why)
    }

    async fn judge_pod(&self, review: &mut Review) -> Result<(), Status> {
        const SPARED: [&str; 8] = ["exec", "attach", "binding", "eviction", "log", "portforward", "proxy", "status"];
        let (resource, is_pod) = (review.group_resource(), review.resource == "pods");
        let is_spared =
            if is_pod { SPARED.contains(&review.subresource.as_ref()) } else { !review.subresource.is_empty() };
        let object = review.object.as_ref().filter(|_| !is_spared);
        let Some((object, subject)) = object.and_then(|object| Some((object, subject(object, &resource)?))) else {
            return Ok(());
        };
        if is_pod && review.old.as_ref().is_some_and(|old| !has_new_images(object, old)) {
            return Ok(());
        }
        if let Some(why) = self.exemption(review, text(subject.spec, "runtimeClassName")) {
            review.annotations.push((format!("{PREFIX}exempt"), why.to_owned()));
            return Ok(());
        }
        let namespace = self.namespace(&review.namespace).await?;
        let (policy, errors) = Policy::read(labels(&namespace), self.usual);
        let (mut annotations, mut warnings, mut refused) = (Vec::new(), Vec::new(), None);
        let mut annotate = |key: &str, value: String| annotations.push((format!("{PREFIX}{key}"), value));
        if !errors.is_empty() {
            let said = field::join(errors.iter().map(ToString::to_string));
            annotate("error", format!("Failed to parse policy: {said}"));
        }
        if is_pod {
            annotate("enforce-policy", policy.enforce.to_string());
            refused = Verdict::details(&judge(policy.enforce, &subject));
        }
        if let Some(details) = Verdict::details(&judge(policy.audit, &subject)) {
            annotate(
                "audit-violations",
                format!("would violate PodSecurity {}: {details}", quote(&policy.audit.to_string())),
            );
        }
        if refused.is_none()
            && let Some(details) = Verdict::details(&judge(policy.warn, &subject))
        {
            warnings.push(format!("would violate PodSecurity {}: {details}", quote(&policy.warn.to_string())));
        }
        review.annotations.extend(annotations);
        review.warnings.extend(warnings);
        match refused {
            None => Ok(()),
            Some(details) => {
                let why = format!("violates PodSecurity {}: {details}", quote(&policy.enforce.to_string()));
                Err(review.forbidden(&why))
            }
        }
    }
}

#[async_trait]
impl Plugin for PodSecurity {
    async fn admit(&self, review: &mut Review) -> Result<(), Status> {
        self.judge_author(review).await
    }

    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        match review.operation {
            Operation::Create | Operation::Update if review.is_of("", "namespaces") => {
                self.judge_namespace(review).await
            }
            Operation::Create | Operation::Update => self.judge_pod(review).await,
            _ => Ok(()),
        }
    }
}

/// The maps of a security context, of the pod and of each container.
fn context(of: &Map) -> &Map {
    map(of, "securityContext")
}

/// Names of containers that a question says yes to.
fn names(spec: &Map, ask: impl Fn(&Map) -> bool) -> Vec<&str> {
    all_containers(spec).filter(|container| ask(container)).map(|container| text(container, "name")).collect()
}

/// The ports of a container.
fn ports(container: &Map) -> impl Iterator<Item = &Map> {
    container.maps("ports")
}
