//! The group `discovery.k8s.io`: where the pods of services listen, in pieces.

pub(crate) mod endpoint_slice;
