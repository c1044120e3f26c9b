//! The labels and annotations on which controllers and nodes must agree: those that tie EndpointSlices and load balancers'
//! addresses to a Service, and those of a federation. Also the set of addresses that a node's proxies avoid.

mod unreachable;

use fairlead_api::time::{Instant, Precision};
use fairlead_client::cache::Key;
use fairlead_client::typed::{Cached, Index, Lister};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Pod;
use fairlead_typed::discovery_v1::EndpointSlice;

pub use unreachable::Unreachable;

/// The label that names the controller of an IPAddress object.
pub const ADDRESS_MANAGER_LABEL: &str = "ipaddress.kubernetes.io/managed-by";
/// Its value for the addresses that the bare-metal provider assigns. Nodes announce only those.
pub const BARE_METAL_MANAGER: &str = "load-balancer.fairlead.io";

/// Labels what is derived from a multi-cluster Service. The value is its name under `clusterset.local`.
pub const IMPORT_LABEL: &str = "federation.fairlead.io/import";
/// Labels an imported EndpointSlice with the cluster of its endpoints.
pub const SOURCE_CLUSTER_LABEL: &str = "multicluster.kubernetes.io/source-cluster";
/// The ConfigMap in `kube-system` with the nodes of other clusters: by cluster, lines of `POD-CIDR ADDRESS [WIREGUARD-KEY]`.
pub const ROUTES_CONFIG_MAP: &str = "fairlead-clusterset";
/// Annotates a Node with the ports that its own programs and its pods use, as in `22/TCP 80/TCP@shop 7001/TCP+web`. After `@` stands
/// the namespace of a pod with that host port, and after `+` that of a Service that had the port first.
pub const USED_PORTS: &str = "fairlead.io/used-ports";
/// Annotates a Node with its WireGuard public key.
pub const WIREGUARD_KEY: &str = "fairlead.io/wireguard-public-key";
/// Annotates a pod with the time at which its node stops it for good.
pub const RUN_UNTIL: &str = "federation.fairlead.io/run-until";
/// The reason in the status of a pod that was stopped then.
pub const PERMIT_EXPIRED: &str = "PermitExpired";

/// The TTL with which the ingress proxy connects. No packet that a node has forwarded leaves it with this TTL (RFC 5082), so
/// NetworkPolicy can tell the proxy of another node from the clients that it masquerades.
pub const INGRESS_TTL: u8 = 255;
/// The mark of the ingress proxy's sockets, by which NetworkPolicy recognizes its connections on its own node.
pub const INGRESS_MARK: u32 = 0x51;

/// The time in [`RUN_UNTIL`]. One that cannot be read has passed.
pub fn run_until(pod: &Pod) -> Option<Instant> {
    pod.annotation(RUN_UNTIL).map(|time| Instant::parse(time, Precision::Micros).unwrap_or(Instant::MIN))
}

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

/// Whether a value of [`USED_PORTS`] keeps a Service of `namespace` from a port.
pub fn is_port_taken(used: &str, port: i64, protocol: &str, namespace: &str) -> bool {
    let wanted = format!("{port}/{protocol}");
    used.split(' ')
        .map(|word| word.split(['@', '+']))
        .any(|mut parts| parts.next() == Some(&wanted) && !parts.any(|allowed| allowed == namespace))
}
