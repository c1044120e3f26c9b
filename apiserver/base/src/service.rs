//! Where a Service is reached by who is outside of its network's rules: other apiservers and webhooks, asked by this one.
//!
//! Source: apiserver `pkg/util/proxy/proxy.go` (`ResolveCluster`, `ResolveEndpoint`).

use std::fmt;

use fairlead_api::gvk::GroupResource;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::status::Status;
use fairlead_api::text::quote;
use rand::seq::SliceRandom;

use crate::objects::Objects;

const SERVICES: GroupResource = GroupResource::of("", "services");
/// The resource of EndpointSlices.
pub const SLICES: GroupResource = GroupResource::of("discovery.k8s.io", "endpointslices");
const NAME_LABEL: &str = "kubernetes.io/service-name";

/// By which address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Routing {
    /// That of the Service.
    #[default]
    Cluster,
    /// That of one of its endpoints: upstream's `--enable-aggregator-routing`.
    Endpoints,
}

/// Why a Service cannot be reached, in upstream's words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unreachable(String);

impl From<Status> for Unreachable {
    fn from(status: Status) -> Unreachable {
        Unreachable(status.message)
    }
}

fn no(why: impl fmt::Display) -> Unreachable {
    Unreachable(why.to_string())
}

/// Whether a slice has endpoints of this Service, if it is in its namespace.
pub fn is_of(slice: &Object, service: &str) -> bool {
    slice.labels().any(|label| label == (NAME_LABEL, service))
}

/// The name of the port that a Service has under this number.
pub fn port_name(service: &Object, port: u16) -> Option<String> {
    let ports = service.fields.map("spec")?.maps("ports");
    let mut found = ports.filter(|each| each.get("port").and_then(Value::as_int) == Some(i64::from(port)));
    found.next().map(|port| port.text("name").unwrap_or_default().to_owned())
}

/// The slices of a Service's endpoints.
pub async fn slices(objects: &dyn Objects, namespace: &str, name: &str) -> Result<Vec<Slice>, Status> {
    let all = objects.list(&SLICES, namespace).await?;
    let of_service = all.into_iter().filter(|slice| is_of(slice, name));
    Ok(of_service.map(|slice| Slice::read(&slice)).collect())
}

/// Endpoints of one family that listen on the same ports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Slice {
    family: String,
    /// Names and numbers.
    ports: Vec<(String, u16)>,
    /// The first address of each endpoint that is ready.
    ready: Vec<String>,
}

impl Slice {
    fn read(slice: &Object) -> Slice {
        let maps = |name: &str| slice.fields.maps(name);
        let port = |port: &Map| {
            let number = u16::try_from(port.get("port")?.as_int()?).ok()?;
            Some((port.text("name")?.to_owned(), number))
        };
        let is_ready = |endpoint: &&Map| {
            let ready = endpoint.map("conditions").and_then(|conditions| conditions.get("ready")?.as_bool());
            ready.unwrap_or(true)
        };
        let address = |endpoint: &Map| endpoint.texts("addresses").next().map(str::to_owned);
        Slice {
            family: slice.fields.text("addressType").unwrap_or_default().to_owned(),
            ports: maps("ports").filter_map(port).collect(),
            ready: maps("endpoints").filter(is_ready).filter_map(address).collect(),
        }
    }

    /// Whether anybody listens on a port of this name.
    pub fn serves(&self, port: &str) -> bool {
        !self.ready.is_empty() && self.ports.iter().any(|(name, _)| name == port)
    }
}

/// Host and port at which a Service is reached now.
///
/// # Errors
/// That there is no such Service, or no way to it.
pub async fn resolve(
    objects: &dyn Objects,
    routing: Routing,
    namespace: &str,
    name: &str,
    port: u16,
) -> Result<(String, u16), Unreachable> {
    let service = objects.get(&SERVICES, namespace, name).await?;
    let service = service.ok_or_else(|| no(format!("service {} not found", quote(name))))?;
    let empty = Map::new();
    let spec = service.fields.map("spec").unwrap_or(&empty);
    let (kind, address) = (spec.text("type").unwrap_or_default(), spec.text("clusterIP").unwrap_or_default());
    let no_port = || no(format!("no service port {port} found for service {}", quote(name)));
    match (kind, routing) {
        ("ExternalName", Routing::Cluster) => Ok((spec.text("externalName").unwrap_or_default().to_owned(), port)),
        ("ClusterIP", Routing::Cluster) if address == "None" => {
            Err(no("cannot route to service with ClusterIP \"None\""))
        }
        ("ClusterIP" | "NodePort" | "LoadBalancer", Routing::Cluster) => {
            port_name(&service, port).map(|_| (address.to_owned(), port)).ok_or_else(no_port)
        }
        ("ClusterIP" | "NodePort" | "LoadBalancer", Routing::Endpoints) => {
            let port = port_name(&service, port).ok_or_else(no_port)?;
            let family = spec.texts("ipFamilies").next().unwrap_or_default();
            let slices = slices(objects, namespace, name).await?;
            one(slices, &port, family).ok_or_else(|| no(format!("no endpoints available for service {}", quote(name))))
        }
        _ => Err(no(format!("unsupported service type {}", quote(kind)))),
    }
}

/// Where a webhook's `clientConfig` leads: a URL, and the address if that is not the URL's own.
///
/// # Errors
/// The URL, and why its Service cannot be reached.
pub async fn of_webhook(
    objects: &dyn Objects,
    client: &Map,
) -> Result<(String, Option<(String, u16)>), (String, Unreachable)> {
    const PORT: u16 = 443;
    let Some(service) = client.map("service") else {
        return Ok((client.text("url").unwrap_or_default().to_owned(), None));
    };
    let [namespace, name, path] = ["namespace", "name", "path"].map(|field| service.text(field).unwrap_or_default());
    let port = service.get("port").and_then(Value::as_int).and_then(|port| u16::try_from(port).ok()).unwrap_or(PORT);
    let url = format!("https://{name}.{namespace}.svc:{port}/{}", path.trim_start_matches('/'));
    match resolve(objects, Routing::Cluster, namespace, name, port).await {
        Ok(address) => Ok((url, Some(address))),
        Err(why) => Err((url, why)),
    }
}

/// Any endpoint with this port, of the preferred family if there is one.
fn one(mut slices: Vec<Slice>, port: &str, family: &str) -> Option<(String, u16)> {
    let mut random = rand::rng();
    slices.shuffle(&mut random);
    slices.sort_by_key(|slice| slice.family != family);
    slices.iter_mut().find_map(|slice| {
        let (_, number) = slice.ports.iter().find(|(name, _)| name == port)?;
        slice.ready.shuffle(&mut random);
        Some((slice.ready.first()?.clone(), *number))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::memory::Memory;
    use crate::objects::testing::create;

    const ALL: &str = "
{apiVersion: v1, kind: Service, metadata: {name: web, namespace: a},
   spec: {type: ClusterIP, clusterIP: 10.0.0.9, ipFamilies: [IPv4], ports: [{name: https, port: 443}, {name: other, port: 80}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: bare, namespace: a}, spec: {type: ClusterIP, clusterIP: None, ports: [{port: 443}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: away, namespace: a}, spec: {type: ExternalName, externalName: example.com}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-1, namespace: a, labels: {kubernetes.io/service-name: web}},
   addressType: IPv4, ports: [{name: https, port: 8443}],
   endpoints: [{addresses: [10.1.0.1], conditions: {ready: false}}, {addresses: [10.1.0.2]}]}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-2, namespace: a, labels: {kubernetes.io/service-name: web}},
   addressType: IPv6, ports: [{name: https, port: 8443}], endpoints: [{addresses: ['fd00::2']}]}
";

    #[tokio::test]
    async fn a_service_is_reached_as_upstream_reaches_it() {
        let objects = Memory::default();
        create(&objects, ALL).await;
        let (cluster, endpoints) = (Routing::Cluster, Routing::Endpoints);
        for (routing, name, port, expected) in [
            (cluster, "web", 443, "10.0.0.9 443"),
            (cluster, "web", 444, r#"no service port 444 found for service "web""#),
            (cluster, "bare", 443, r#"cannot route to service with ClusterIP "None""#),
            (cluster, "away", 443, "example.com 443"),
            (cluster, "none", 443, r#"service "none" not found"#),
            (endpoints, "web", 443, "10.1.0.2 8443"),
            (endpoints, "web", 80, r#"no endpoints available for service "web""#),
            (endpoints, "bare", 443, r#"no endpoints available for service "bare""#),
            (endpoints, "away", 443, r#"unsupported service type "ExternalName""#),
        ] {
            let found = resolve(&objects, routing, "a", name, port).await;
            let found = found.map_or_else(|why| why.to_string(), |(host, port)| format!("{host} {port}"));
            assert_eq!(found, expected, "{routing:?} {name}");
        }
    }
}
