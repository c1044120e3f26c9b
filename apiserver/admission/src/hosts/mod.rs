//! Keeps a host name with the namespace that had it first: only whoever may write there too can add to it from another one.
//! Once two namespaces have it, that holds for both, because nothing records which one had it first.
//!
//! The ingress merges the rules of all namespaces, and cannot know their authors, so this is decided when they are written.

mod claims;
mod listeners;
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
pub use self::listeners::keeping;
use crate::authz::{Attributes, Authorizer, Decision};
use crate::objects::Objects;
use crate::{Operation, Plugin, Review};

const GATEWAY_API: &str = "gateway.networking.k8s.io";
const CLASSES: GroupResource = GroupResource::of("networking.k8s.io", "ingressclasses");
const NAMESPACES: GroupResource = GroupResource::of("", "namespaces");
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

impl Holder {
    fn is_gateway(&self) -> bool {
        self.object.kind.kind == "Gateway"
    }

    fn is_route(&self) -> bool {
        self.object.kind.kind.ends_with("Route")
    }
}

/// What decides which hosts a namespace's routes can gain.
struct Gateways<'o> {
    all: Vec<&'o Object>,
    namespaces: HashMap<&'o str, &'o Object>,
}

impl Gateways<'_> {
    fn keeping(&self, namespace: &str, host: &str) -> Vec<&Object> {
        keeping(&self.all, namespace, self.namespaces.get(namespace).copied(), host)
    }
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

    /// All Ingresses, routes and Gateways.
    async fn with_hosts(&self) -> Result<Vec<Arc<Object>>, Status> {
        let mut objects = Vec::new();
        for resource in JUDGED.iter().chain(&[GATEWAYS]) {
            objects.extend(self.list(resource).await?);
        }
        Ok(objects)
    }

    async fn controllers(&self) -> Result<Controllers, Status> {
        let entry = |class: &IngressClass| (class.name().to_owned(), class.spec().controller().to_owned());
        Ok(Controllers(self.list(&CLASSES).await?.iter().map(|class| entry(IngressClass::from_ref(class))).collect()))
    }
}

#[async_trait]
impl Plugin for HostOwnership {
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
        let objects = self.with_hosts().await?;
        let all = Vec::from_iter(objects.iter().map(|it| &**it).filter(|it| it.kind.kind == "Gateway"));
        let namespaces = if all.is_empty() { Vec::new() } else { self.list(&NAMESPACES).await? };
        let gateways = Gateways { all, namespaces: namespaces.iter().map(|it| (it.name(), &**it)).collect() };
        let mut holders = Vec::new();
        for object in &objects {
            holders.extend(claims::held(object).into_iter().map(|host| Holder { host, object: object.clone() }));
        }
        holders.retain(|it| !it.is_route() || gateways.keeping(it.object.namespace(), &it.host).is_empty());
        let is_route = review.group_resource() != INGRESSES;
        let (own, foreign): (Vec<_>, Vec<_>) = holders.iter().partition(|it| it.object.namespace() == review.namespace);
        for other in foreign.into_iter().filter(|it| controllers.may_share(object, &it.object)) {
            // A namespace that has an exact name keeps it below another's wildcard. What a Gateway lends to a route is no
            // right to serve the host past that Gateway.
            let has = |host: &str| {
                let mut same = own.iter().filter(|it| it.host == host && !(it.is_route() && other.is_gateway()));
                same.any(|it| controllers.may_share(&it.object, &other.object))
            };
            // A Gateway says itself which namespaces may attach routes to its hosts.
            let is_lent = |host: &str| {
                is_route
                    && other.is_gateway()
                    && !gateways.keeping(&review.namespace, host).iter().any(|it| std::ptr::eq(*it, &*other.object))
            };
            let takes = |host: &&str| {
                if *host == other.host || claims::covers(object, host, &other.host) {
                    !is_lent(&other.host)
                } else {
                    claims::covers(&other.object, &other.host, host) && !has(host) && !is_lent(host)
                }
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
