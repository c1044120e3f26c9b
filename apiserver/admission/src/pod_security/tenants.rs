//! Keeps a tenant off the nodes unless the level `privileged` was chosen: only whoever could have it anyway may ask for more than `baseline`.
//!
//! It judges the author of a pod or of a template, since the controllers may create pods anywhere. It runs before the mutating
//! webhooks, whose additions are the administrator's. Only what a write adds counts, so an existing workload can still be updated.

use fairlead_api::gvk::GroupResource;
use fairlead_api::object::Object;
use fairlead_api::status::Status;
use fairlead_typed::core_v1::{PodSpec, Service};
use fairlead_typed::{Kind as _, Struct as _};

use super::policy::{Level, Policy};
use super::privileges::{added_to_pod, added_to_service};
use super::{NAMESPACES, PREFIX, PodSecurity, labels, subject};
use crate::authz::{Attributes, Decision};
use crate::{Operation, Review};

const PODS: GroupResource = GroupResource::of("", "pods");
const SERVICES: GroupResource = GroupResource::of("", "services");
const SYSTEM: &str = "kube-system";

/// The access to the nodes that a tenant would be refused if they created this pod, workload or Service.
pub fn node_access(object: &Object) -> Option<String> {
    // Each kind with a pod or a template has a regular plural.
    let plural = format!("{}s", object.kind.kind.to_lowercase());
    let resource = GroupResource { group: object.kind.group.clone(), resource: plural.into() };
    added(&resource, object, None)
}

fn added(resource: &GroupResource, object: &Object, old: Option<&Object>) -> Option<String> {
    match subject(object, resource) {
        Some(pod) => added_to_pod(&pod, old.and_then(|old| subject(old, resource))),
        None if *resource == SERVICES => added_to_service(Service::from_ref(object), old.map(Service::from_ref)),
        None => None,
    }
}

impl PodSecurity {
    pub(super) async fn judge_author(&self, review: &Review) -> Result<(), Status> {
        let is_write = matches!(review.operation, Operation::Create | Operation::Update)
            && matches!(&*review.subresource, "" | "ephemeralcontainers");
        let Some(object) = review.object.as_ref().filter(|_| is_write && review.rounds.number() == 0) else {
            return Ok(());
        };
        let resource = review.group_resource();
        let Some(added) = added(&resource, object, review.old.as_deref()) else { return Ok(()) };
        let runtime_class = subject(object, &resource).and_then(|pod| PodSpec::from_map(pod.spec).runtime_class_name());
        if self.exemption(review, runtime_class.unwrap_or_default()).is_some() || self.has_it_anyway(review).await? {
            return Ok(());
        }
        let (namespace, label) = (self.namespace(&review.namespace).await?, format!("{PREFIX}enforce"));
        let is_chosen = self.has_usual_level || labels(&namespace).get(&label).is_some();
        // A stricter level refuses a pod in its own words. A template would wait for the label's removal.
        if is_chosen
            && (review.resource == "pods"
                || Policy::read(labels(&namespace), self.usual).0.enforce.level == Level::Privileged)
        {
            return Ok(());
        }
        let (name, plural) = (&review.namespace, &review.resource);
        Err(review.forbidden(&format!(
            "asks for access to the nodes: {added}. That needs the label {label}=privileged on the namespace {name}, or an author \
             who may label it, or may write {plural} in {SYSTEM}"
        )))
    }

    /// Whether the author may label the namespace, or could do the same where nothing is enforced.
    async fn has_it_anyway(&self, review: &Review) -> Result<bool, Status> {
        let (user, resource) = (&review.user, review.group_resource());
        let in_system =
            |verb, resource: &GroupResource, part| Attributes::of_object(user, verb, resource, part).named(SYSTEM, "");
        let labelling =
            |verb| Attributes::of_object(user, verb, &NAMESPACES, "").named(&review.namespace, &review.namespace);
        let rights = (["create", "update", "patch"].into_iter())
            .map(|verb| in_system(verb, &resource, &review.subresource))
            .chain([in_system("create", &PODS, ""), labelling("update"), labelling("patch")]);
        let mut failure = None;
        for right in rights.collect::<Vec<_>>() {
            match self.authorizer.authorize(&right).await {
                Decision::Allow(_) => return Ok(true),
                Decision::Failed { why, .. } => failure = Some(why),
                Decision::Deny(_) | Decision::NoOpinion(_) => {}
            }
        }
        failure.map_or(Ok(false), |why| Err(Status::internal(&why)))
    }
}
