//! Keeps the Service and the EndpointSlice of each Gateway that needs an address of its own.
//!
//! It runs beside the control plane, since nodes may not create Services. Writes are conditional, so several copies may run.
//! The garbage collector deletes both objects with their Gateway.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_client::cache::Informer;
use fairlead_client::controller::Context;
use fairlead_client::events::{Reference, Severity};
use fairlead_client::rest::{self, Client, Selection};
use fairlead_client::typed::{Api, Cached, Lister};
use fairlead_errors::chain;
use fairlead_typed::core_v1::{Node, Service, ServicePort};
use fairlead_typed::discovery_v1::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice};
use fairlead_typed::meta_v1::OwnerReference;
use fairlead_typed::{Kind as _, ResourceKind};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::address::{MANAGER, MANAGER_LABEL, Placement, place, service_name};
use super::listener::unsupported;
use super::objects::{ClassSpec, GatewaySpec, Parsed, field};
use super::{GROUP, RETRY_INTERVAL};
use crate::config::CONTROLLER;
use crate::control::notify_of;
use crate::plan::oldest_first;

/// The API's limit for one EndpointSlice.
const ENDPOINTS_MAX: usize = 1000;
/// The least time between two passes.
const PAUSE: Duration = Duration::from_millis(200);

/// Gives a Service to each Gateway that cannot share the nodes' addresses. The caller runs the informers of GatewayClasses and
/// Gateways. It never returns.
#[fairlead_task::compiled_once]
pub async fn keep_gateway_services(context: Context, classes: Informer, gateways: Informer) {
    let managed = Selection { labels: format!("{MANAGER_LABEL}={MANAGER}"), ..Selection::default() };
    keep_services(context, classes, gateways, managed).await;
}

/// `managed` selects at least the Gateways' Services and EndpointSlices.
pub(crate) async fn keep_services(context: Context, classes: Informer, gateways: Informer, managed: Selection) {
    futures::join!(classes.synced(), gateways.synced());
    let services = context.partial_informer::<Service>("", managed.clone());
    let (slices, nodes) = (context.partial_informer::<EndpointSlice>("", managed), context.informer::<Node>());
    futures::join!(services.synced(), slices.synced(), nodes.synced());
    let (recorder, changed) = (context.recorder("ingress", context.client()), Notify::new());
    let reconcile_all = async {
        loop {
            let (ours, mut pause) = (our_gateways(&classes, &gateways), PAUSE);
            for (gateway, placement) in ours.iter().zip(place(&ours, &services.lister())) {
                let Placement::Service(service) = placement else { continue };
                let result = reconcile(context.client(), gateway, service, &slices.lister(), &nodes.lister()).await;
                let Err(error) = result else { continue };
                if !error.is_conflict() && !error.is_already_exists() {
                    let message =
                        format!("failed to write Service {}: {}", service_name(&gateway.object), chain(&error));
                    recorder.record(
                        Reference::from(&*gateway.object),
                        Severity::Warning,
                        "AddressNotAssigned",
                        message,
                    );
                }
                pause = RETRY_INTERVAL;
                changed.notify_one();
            }
            futures::join!(sleep(pause), changed.notified());
        }
    };
    let all = [&classes, &gateways, services.untyped(), slices.untyped(), nodes.untyped()].map(Clone::clone);
    futures::join!(notify_of(all.into(), &changed), reconcile_all);
}

fn our_gateways(classes: &Informer, gateways: &Informer) -> Vec<Parsed<GatewaySpec>> {
    let is_ours = |spec: ClassSpec| spec.controller_name == CONTROLLER && spec.parameters_ref.is_none();
    let mut classes = classes.lister().list();
    classes.retain(|class| field(class, "spec").is_ok_and(is_ours));
    let all = oldest_first(gateways.lister().list(), |object| object);
    let parsed = all.iter().filter_map(|object| Parsed::<GatewaySpec>::new(object).ok());
    parsed.filter(|it| classes.iter().any(|class| class.name() == it.spec.gateway_class_name)).collect()
}

async fn reconcile(
    client: &Client,
    Parsed { object, spec }: &Parsed<GatewaySpec>,
    service: Option<Cached<Service>>,
    slices: &Lister<EndpointSlice>,
    nodes: &Lister<Node>,
) -> Result<(), rest::Error> {
    let is_deleted = fairlead_typed::metadata(object).deletion_timestamp().is_some();
    if is_deleted || unsupported(spec).is_some() || spec.supported_listeners().next().is_none() {
        return Ok(());
    }
    let wanted = with_listeners(service.as_ref().map_or_else(|| new_service(object), Cached::to_mut), spec);
    write(client, service.as_deref(), &wanted).await?;
    let Some(service) = service.filter(|service| !service.is_terminating()) else { return Ok(()) };
    let slice = slices.named(service.namespace(), service.name());
    let wanted = slice.as_ref().map_or_else(|| new_slice(&service), Cached::to_mut);
    write(client, slice.as_deref(), &with_nodes(wanted, &service, &nodes.list())).await
}

async fn write<K: ResourceKind + PartialEq>(
    client: &Client,
    current: Option<&K>,
    wanted: &K,
) -> Result<(), rest::Error> {
    let api = Api::<K>::new(client).within(wanted.namespace());
    match current {
        Some(current) if current == wanted => Ok(()),
        Some(_) => api.update(wanted).await.map(drop),
        None => api.create(wanted).await.map(drop),
    }
}

fn new_service(gateway: &Object) -> Service {
    let mut service = Service::named(gateway.namespace(), &service_name(gateway));
    let owner = OwnerReference::default().with_api_version(format!("{GROUP}/v1")).with_kind("Gateway");
    service
        .meta_mut()
        .set_owner_references([owner.with_name(gateway.name()).with_uid(gateway.uid()).with_controller(true)]);
    service.meta_mut().set_labels([(MANAGER_LABEL, MANAGER)]);
    let spec = service.spec_mut();
    spec.set_type("LoadBalancer");
    spec.set_ip_families(["IPv4"]);
    // Every node serves it, and the proxy sees the client's address.
    spec.set_external_traffic_policy("Local");
    spec.set_internal_traffic_policy("Local");
    service
}

/// Keeps the node ports, and whatever else a user has set.
fn with_listeners(mut service: Service, gateway: &GatewaySpec) -> Service {
    let mut missing: BTreeSet<_> = gateway.supported_listeners().map(|listener| i64::from(listener.port)).collect();
    let spec = service.spec_mut();
    spec.ports_mut().retain(|port| missing.remove(&port.port()));
    for port in missing {
        spec.ports_mut().push(ServicePort::default().with_name(format!("port-{port}")).with_port(port));
    }
    let requested = gateway.static_addresses().next().map_or("", |address| &address.value);
    if spec.load_balancer_ip() != requested {
        spec.set_load_balancer_ip(requested);
    }
    service
}

fn new_slice(service: &Service) -> EndpointSlice {
    let mut slice = EndpointSlice::named(service.namespace(), service.name()).with_address_type("IPv4");
    slice.meta_mut().set_owner_references([service.controller_reference()]);
    slice.meta_mut().set_labels([
        (MANAGER_LABEL, MANAGER),
        ("endpointslice.kubernetes.io/managed-by", MANAGER),
        ("kubernetes.io/service-name", service.name()),
    ]);
    slice
}

fn with_nodes(slice: EndpointSlice, service: &Service, nodes: &[Cached<Node>]) -> EndpointSlice {
    let endpoints = nodes.iter().filter_map(|node| {
        let mut addresses = node.status().addresses().iter().filter(|each| each.type_() == "InternalIP");
        let address = addresses.find_map(|each| each.address().parse::<Ipv4Addr>().ok());
        // The API would reject the whole slice for one such address.
        let address = address.filter(|it| !it.is_loopback() && !it.is_link_local() && !it.is_unspecified())?;
        let endpoint = Endpoint::default().with_addresses([address.to_string()]).with_node_name(node.name());
        Some(endpoint.with_conditions(EndpointConditions::default().with_ready(node.is_ready())))
    });
    let ports = service.spec().ports().iter().filter(|port| port.node_port() != 0);
    let ports = ports
        .map(|port| EndpointPort::default().with_name(port.name()).with_protocol("TCP").with_port(port.node_port()));
    slice.with_endpoints(endpoints.take(ENDPOINTS_MAX)).with_ports(ports)
}
