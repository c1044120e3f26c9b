//! The Gateway API: GatewayClasses, Gateways, routes, BackendTLSPolicies and ReferenceGrants, once their CRDs are installed.

mod address;
mod listener;
mod objects;
mod optional;
mod policy;
mod route;
mod rule;
mod service;
mod status;

use std::collections::HashSet;
use std::time::Duration;

use fairlead_client::cache::{Informer, InformerOptions, Key};
use fairlead_client::controller::Context;
use fairlead_client::rest::{Client, ListOptions, Resource, Selection};
use fairlead_client::typed;
use fairlead_typed::core_v1::Namespace;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use self::address::Placement;
use self::objects::{ClassSpec, GrantSpec, Parsed, RouteKind};
pub(crate) use self::optional::{GRPC_ROUTES, TLS_POLICIES, TLS_ROUTES};
use self::optional::{Source, State};
pub use self::service::keep_gateway_services;
use self::status::Condition;
pub(crate) use self::status::Outcome;
#[cfg(test)]
pub(crate) use self::{address::is_managed, service::keep_services};
use crate::config::CONTROLLER;
use crate::plan::{Compiler, oldest_first};
use crate::table;

const GROUP: &str = "gateway.networking.k8s.io";
pub(crate) const CLASSES: Resource = Resource::cluster(GROUP, "v1", "gatewayclasses", "GatewayClass");
pub(crate) const GATEWAYS: Resource = Resource::namespaced(GROUP, "v1", "gateways", "Gateway");
pub(crate) const ROUTES: Resource = Resource::namespaced(GROUP, "v1", "httproutes", "HTTPRoute");
/// In the version that every release since 1.0 serves.
pub(crate) const GRANTS: Resource = Resource::namespaced(GROUP, "v1beta1", "referencegrants", "ReferenceGrant");
pub(crate) const CRDS: Resource =
    Resource::cluster("apiextensions.k8s.io", "v1", "customresourcedefinitions", "CustomResourceDefinition");
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const FAILURES_BEFORE_WARNING: u64 = 10;

pub(crate) struct Informers {
    classes: Informer,
    gateways: Informer,
    routes: Informer,
    grants: Informer,
    namespaces: typed::Informer<Namespace>,
    policies: Source,
    grpc_routes: Source,
    tls_routes: Source,
    /// Whether the CRDs are older than 1.2, which changed the type of `supportedFeatures`.
    is_before_features: bool,
}

/// An informer, not yet running, of one CRD of the Gateway API.
fn crd_informer(client: &Client, plural: &str) -> Informer {
    let selection = Selection { fields: format!("metadata.name={plural}.{GROUP}"), ..Selection::default() };
    Informer::new(client.api(&CRDS).metadata(), InformerOptions { selection, ..InformerOptions::default() })
}

impl Informers {
    /// Waits until the Gateway API is installed, and returns synced informers. `settled` is notified as soon as it is known
    /// that there are no Gateways to wait for.
    pub(crate) async fn start(context: &Context, settled: &Notify) -> Informers {
        let crd = crd_informer(context.client(), "httproutes");
        let mut changes = crd.changes(None);
        let installed = async {
            crd.synced().await;
            if crd.lister().is_empty() {
                settled.notify_one();
            }
            changes.next().await
        };
        tokio::select! {
            () = crd.run(CancellationToken::new()) => {}
            _ = installed => {}
        }
        // Informers back off for long, and the CRDs may not all be established yet.
        let resources = [CLASSES, GATEWAYS, ROUTES, GRANTS];
        for resource in &resources {
            let (api, first, mut failures) =
                (context.client().api(resource), ListOptions { limit: 1, ..ListOptions::default() }, 0_u64);
            while let Err(error) = api.list(&first).await {
                failures += 1;
                if failures == FAILURES_BEFORE_WARNING {
                    tracing::warn!(resource = %resource.name, %error, "not serving Gateways until this resource can be listed");
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
        let [classes, gateways, routes, grants] = resources.map(|resource| context.untyped_informer(&resource));
        let is_before_features = crd.lister().list().iter().any(|crd| {
            let release = fairlead_typed::metadata(crd).annotations().get("gateway.networking.k8s.io/bundle-version");
            release.is_some_and(|it| it.starts_with("v1.0.") || it.starts_with("v1.1."))
        });
        let informers = Informers {
            classes,
            gateways,
            routes,
            grants,
            namespaces: context.informer(),
            policies: Source::new(TLS_POLICIES),
            grpc_routes: Source::new(GRPC_ROUTES),
            tls_routes: Source::new(TLS_ROUTES),
            is_before_features,
        };
        for informer in informers.all() {
            informer.synced().await;
        }
        informers
    }

    pub(crate) fn optional(&self) -> [Source; 3] {
        [&self.policies, &self.grpc_routes, &self.tls_routes].map(Clone::clone)
    }

    pub(crate) fn all(&self) -> Vec<Informer> {
        [&self.classes, &self.gateways, &self.routes, &self.grants, self.namespaces.untyped()].map(Clone::clone).into()
    }
}

struct Grants(Vec<Parsed<GrantSpec>>);

impl Grants {
    /// Whether a Gateway API object of `from_kind` in `from_namespace` may refer to an object of the core group.
    fn allow(&self, from_kind: &str, from_namespace: &str, kind: &str, key: &Key) -> bool {
        from_namespace == key.namespace()
            || self.0.iter().filter(|grant| grant.object.namespace() == key.namespace()).any(
                |Parsed { spec, .. }| {
                    spec.from
                        .iter()
                        .any(|it| it.group == GROUP && it.kind == from_kind && it.namespace == from_namespace)
                        && spec.to.iter().any(|it| {
                            it.group.is_empty()
                                && it.kind == kind
                                && it.name.as_ref().is_none_or(|name| name == key.name())
                        })
                },
            )
    }
}

/// The objects of an informer, oldest first. One that does not fit its type gets an event.
fn parse_all<T: serde::de::DeserializeOwned>(compiler: &mut Compiler<'_>, informer: &Informer) -> Vec<Parsed<T>> {
    let parse = |object| match Parsed::new(&object) {
        Ok(parsed) => Some(parsed),
        Err(error) => {
            compiler.plan.warn(&object, "InvalidSpec", format!("failed to read the spec: {error}"));
            None
        }
    };
    oldest_first(informer.lister().list(), |object| object).into_iter().filter_map(parse).collect()
}

/// Adds our Gateways and their routes to the plan, which already has the Ingresses' ports.
pub(crate) fn compile(compiler: &mut Compiler<'_>, informers: &Informers) -> Outcome {
    let (mut outcome, mut classes) = (Outcome::default(), HashSet::new());
    for Parsed { object, spec } in parse_all::<ClassSpec>(compiler, &informers.classes) {
        if spec.controller_name == CONTROLLER {
            let accepted = match spec.parameters_ref {
                Some(_) => Condition::no("Accepted", "InvalidParameters", "parametersRef is not supported"),
                None => {
                    classes.insert(object.name().to_owned());
                    Condition::yes("Accepted")
                }
            };
            outcome.classes.push((object, accepted));
        }
    }
    let grants = Grants(parse_all(compiler, &informers.grants));
    let mut gateways = parse_all::<objects::GatewaySpec>(compiler, &informers.gateways);
    gateways.retain(|gateway| classes.contains(&gateway.spec.gateway_class_name));
    let mut placed: Vec<_> = address::place(&gateways, &compiler.backends.services).into_iter().zip(gateways).collect();
    // Node ports come first, so that no listener on the nodes' addresses can take one.
    placed.sort_by_key(|(placement, _)| matches!(placement, Placement::Nodes));
    for (placement, gateway) in placed {
        outcome.gateways.push(listener::compile(compiler, &grants, gateway, placement));
    }
    outcome.gateways.iter().for_each(|gateway| listener::reserve_hostnames(compiler, gateway));
    outcome.policies = policy::Policies::read(compiler, &informers.policies);
    outcome.lists_features = !informers.is_before_features;
    for (kind, state) in [
        (RouteKind::Http, State::Watched(ROUTES, informers.routes.clone())),
        (RouteKind::Grpc, informers.grpc_routes.state()),
        (RouteKind::Tls, informers.tls_routes.state()),
    ] {
        let State::Watched(resource, informer) = state else { continue };
        for route in parse_all(compiler, &informer) {
            let parents = route::attach(compiler, &grants, &informers.namespaces.lister(), &mut outcome, kind, &route);
            outcome.routes.push((resource.clone(), route.object, parents));
        }
    }
    for listener in compiler.plan.tables.values_mut().flat_map(|table| table.listeners.values_mut()) {
        table::sort(&mut listener.rules);
    }
    outcome
}
