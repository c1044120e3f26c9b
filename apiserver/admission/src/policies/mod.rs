//! ValidatingAdmissionPolicy and MutatingAdmissionPolicy: rules in CEL that judge and change what is written.
//!
//! ```text
//! policies, bindings ─followed─▶ Hook: compiled, once a change
//! write ─▶ rules and selectors of policy and binding ─▶ parameters ─▶ conditions ─▶ validations: refuse, warn, write down
//!                                                                             ╰───▶ mutations: apply, patch; again if others change it
//! ```
//! Promises: a policy holds as soon as its watch tells of it, and costs nothing where it is not meant; one that cannot be asked refuses
//! the write, unless its failure policy lets it go.
//! Does not: judge policies themselves, so that a broken one can be removed; check types against schemas, which is a controller's.
//! Source: apiserver `pkg/admission/plugin/policy`.

mod hooks;
mod invocations;
mod mutating;
mod patch;
#[cfg(test)]
mod policies_test;
mod validating;
mod validations;

use std::collections::BTreeMap;
use std::sync::Arc;

use fairlead_api::gvk::GroupResource;
use fairlead_api::object::Object;
use fairlead_api::schema::Registry;
use fairlead_api::status::Status;

use super::followed::Followed;
use super::{Review, matching};
use crate::authz::Authorizer;
use crate::metrics;
use crate::objects::Objects;
use hooks::{Hook, Rules};
pub(super) use mutating::Mutating;
pub(super) use validating::Validating;

const GROUP: &str = "admissionregistration.k8s.io";

/// Resources that no policy is asked about.
const SPARED: [(&str, &[&str]); 3] = [
    (
        GROUP,
        &[
            "validatingadmissionpolicies",
            "validatingadmissionpolicybindings",
            "mutatingadmissionpolicies",
            "mutatingadmissionpolicybindings",
        ],
    ),
    ("authentication.k8s.io", &["selfsubjectreviews", "tokenreviews"]),
    (
        "authorization.k8s.io",
        &["localsubjectaccessreviews", "selfsubjectaccessreviews", "selfsubjectrulesreviews", "subjectaccessreviews"],
    ),
];

/// What policies of one kind work with.
#[derive(Debug)]
pub(super) struct Policies<R> {
    objects: Arc<dyn Objects>,
    authorizer: Arc<dyn Authorizer>,
    resources: Registry,
    followed: Followed<BTreeMap<String, Hook<R>>>,
    metrics: metrics::Admission,
}

impl<R: Rules> Policies<R> {
    pub(super) fn new(objects: Arc<dyn Objects>, authorizer: Arc<dyn Authorizer>, resources: Registry) -> Policies<R> {
        let followed = Followed::new(R::RESOURCES.map(|resource| GroupResource::of(GROUP, resource)));
        Policies { objects, authorizer, resources, followed, metrics: metrics::Admission::default() }
    }

    /// Has it counted what they say.
    pub(super) fn counted(self, metrics: &metrics::Admission) -> Policies<R> {
        Policies { metrics: metrics.clone(), ..self }
    }

    async fn follow(&self, end: &tokio_util::sync::CancellationToken) {
        self.followed.follow(&*self.objects, end, |known, before| hooks::make(known[0], known[1], before)).await;
    }

    /// The policies of now; `None` if the write is none of their business.
    async fn hooks(&self, review: &Review) -> Result<Option<Arc<BTreeMap<String, Hook<R>>>>, Status> {
        let is_spared = SPARED.iter().any(|(group, resources)| {
            review.resource_group == *group && resources.iter().any(|resource| review.resource == *resource)
        });
        if is_spared || review.updates_node_deletion() {
            return Ok(None);
        }
        Ok(Some(self.followed.now(review).await?).filter(|hooks| !hooks.is_empty()))
    }

    /// The namespace of a write, if it is in one.
    async fn namespace(&self, review: &Review) -> Result<Option<Arc<Object>>, Status> {
        let is_namespace = review.kind.kind == "Namespace" && review.kind.group.is_empty();
        match review.namespace.as_str() {
            "" => Ok(None),
            _ if is_namespace => Ok(None),
            name => matching::namespace(&*self.objects, name).await.map(Some),
        }
    }
}
