//! The group `discovery.k8s.io`: where the pods of services listen, in pieces.

mod endpoint_slice;

use crate::strategy::Strategy;

/// What decides about a resource of this group.
pub(crate) fn strategy(resource: &str) -> Option<&'static dyn Strategy> {
    (resource == "endpointslices").then_some(&endpoint_slice::EndpointSlice)
}
