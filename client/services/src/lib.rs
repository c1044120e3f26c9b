//! The labels that tie EndpointSlices and load balancers' addresses to a Service, for the crates that must agree on them.

use fairlead_client::cache::Key;
use fairlead_client::typed::{Cached, Index, Lister};
use fairlead_typed::Kind as _;
use fairlead_typed::discovery_v1::EndpointSlice;

/// The label that names the controller of an IPAddress object.
pub const ADDRESS_MANAGER_LABEL: &str = "ipaddress.kubernetes.io/managed-by";
/// Its value for the addresses that the bare-metal provider assigns. Nodes announce only those.
pub const BARE_METAL_MANAGER: &str = "load-balancer.fairlead.io";

const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";
const BY_SERVICE: Index<EndpointSlice> =
    Index::new("served-service", |slice| service_of(slice).iter().map(Key::to_string).collect());

/// The Service that a slice belongs to.
pub fn service_of(slice: &EndpointSlice) -> Option<Key> {
    slice.label(SERVICE_NAME_LABEL).map(|name| Key::new(slice.namespace(), name))
}

/// The cached slices of a Service. All users of one informer share the index.
pub fn slices_of(slices: &Lister<EndpointSlice>, service: &Key) -> Vec<Cached<EndpointSlice>> {
    slices.indexed(&BY_SERVICE, &service.to_string())
}
