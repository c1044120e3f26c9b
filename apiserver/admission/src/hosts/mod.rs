//! Keeps a host name with the namespace that had it first: only whoever may write there too can add to it from another one.
//! Once two namespaces have it, that holds for both, because nothing records which one had it first.
//!
//! The ingress merges the rules of all namespaces, and cannot know their authors, so this is decided when they are written.

mod claims;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;

use async_trait::async_trait;
use fairlead_api::gvk::GroupResource;
use fairlead_api::object::Object;
use fairlead_api::status::{Reason, Status};
use fairlead_typed::Kind as _;
use fairlead_typed::networking_v1::IngressClass;

pub use self::claims::{covers, held};
use crate::authz::{Attributes, Authorizer, Decision};
use crate::objects::Objects;
use crate::{Operation, Plugin, Review};

const GATEWAY_API: &str = "gateway.networking.k8s.io";
const CLASSES: GroupResource = GroupResource::of("networking.k8s.io", "ingressclasses");
const INGRESSES: GroupResource = GroupResource::of("networking.k8s.io", "ingresses");
const GATEWAYS: GroupResource = GroupResource::of(GATEWAY_API, "gateways");
static JUDGED: [GroupResource; 4] = [
    INGRESSES,
    GroupResource::of(GATEWAY_API, "httproutes"),
    GroupResource::of(GATEWAY_API, "grpcroutes"),
    GroupResource::of(GATEWAY_API, "tlsroutes"),
];

/// Judges writes of Ingresses and of the Gateway API's routes.
#[derive(Debug)]
pub struct HostOwnership {
    /// Who tells whether the author may write in another namespace.
    pub authorizer: Arc<dyn Authorizer>,
    /// Where the other Ingresses and routes are.
    pub objects: Arc<dyn Objects>,
}

/// An object that has a host.
struct Holder {
    host: String,
    object: Arc<Object>,
}

/// The controller of each IngressClass.
struct Controllers(HashMap<String, String>);

impl Controllers {
    /// Whether one proxy may serve both. It may unless their classes show otherwise.
    fn may_share(&self, one: &Object, other: &Object) -> bool {
        let controller = |object| self.0.get(claims::class(object)?);
        controller(one).zip(controller(other)).is_none_or(|(one, other)| one == other)
    }
}

impl HostOwnership {
    /// Whether the author may create this kind of object in `namespace`, which is empty for all.
    async fn may_write(&self, review: &Review, namespace: &str) -> Result<bool, Status> {
        let right = Attributes::of_object(&review.user, "create", &review.group_resource(), "").named(namespace, "");
        match self.authorizer.authorize(&right).await {
            Decision::Allow(_) => Ok(true),
            Decision::Failed { why, .. } => Err(Status::internal(&why)),
            Decision::Deny(_) | Decision::NoOpinion(_) => Ok(false),
        }
    }

    async fn list(&self, resource: &GroupResource) -> Result<Vec<Arc<Object>>, Status> {
        match self.objects.list(resource, "").await {
            // The Gateway API is not installed.
            Err(status) if status.reason == Some(Reason::NotFound) => Ok(Vec::new()),
            listed => listed,
        }
    }

    async fn holders(&self, review: &Review) -> Result<Vec<Holder>, Status> {
        // A Gateway says itself which namespaces may attach routes to its hosts.
        let gateways = (review.group_resource() == INGRESSES).then_some(GATEWAYS);
        let mut holders = Vec::new();
        for resource in JUDGED.iter().chain(&gateways) {
            for object in self.list(resource).await? {
                holders.extend(claims::held(&object).into_iter().map(|host| Holder { host, object: object.clone() }));
            }
        }
        Ok(holders)
    }

    async fn controllers(&self) -> Result<Controllers, Status> {
        let entry = |class: &IngressClass| (class.name().to_owned(), class.spec().controller().to_owned());
        Ok(Controllers(self.list(&CLASSES).await?.iter().map(|class| entry(IngressClass::from_ref(class))).collect()))
    }
}

#[async_trait]
impl Plugin for HostOwnership {
    fn name(&self) -> &'static str {
        "HostOwnership"
    }

    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        let is_judged = matches!(review.operation, Operation::Create | Operation::Update)
            && JUDGED.iter().any(|it| review.is_of(&it.group, &it.resource));
        let Some(object) = review.object.as_ref().filter(|_| is_judged) else { return Ok(()) };
        let added = claims::added(object, review.old.as_deref());
        let certificates = claims::added_wildcard_certificates(object, review.old.as_deref());
        if (added.is_empty() && certificates.is_empty()) || self.may_write(review, "").await? {
            return Ok(());
        }
        let controllers = self.controllers().await?;
        let holders = self.holders(review).await?;
        let (own, foreign): (Vec<_>, Vec<_>) = holders.iter().partition(|it| it.object.namespace() == review.namespace);
        for other in foreign.into_iter().filter(|it| controllers.may_share(object, &it.object)) {
            // A namespace that has an exact name keeps it below another's wildcard.
            let has =
                |host: &str| own.iter().any(|it| it.host == host && controllers.may_share(&it.object, &other.object));
            let takes = |host: &&str| {
                *host == other.host
                    || claims::covers(object, host, &other.host)
                    || claims::covers(&other.object, &other.host, host) && !has(host)
            };
            // A host without a certificate would get this one, and redirects to HTTPS.
            let certifies = |wildcard: &&str| {
                claims::covers(object, wildcard, &other.host) && !claims::is_certified(&other.object, &other.host)
            };
            let host =
                added.iter().map(String::as_str).find(takes).or_else(|| certificates.iter().copied().find(certifies));
            let namespace = other.object.namespace();
            if let Some(host) = host
                && !self.may_write(review, namespace).await?
            {
                return Err(review.forbidden(&format!(
                    "the host {host} would get requests for {}, which the namespace {namespace} has. That needs an author who \
                     may create {} there too",
                    other.host, review.resource
                )));
            }
        }
        Ok(())
    }
}
