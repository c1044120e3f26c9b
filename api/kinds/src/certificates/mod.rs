//! certificates.k8s.io: requests for certificates, and whom to trust.

mod pem;
mod signer;
mod signing_request;
mod trust_bundle;

pub(crate) use pem::{Block, blocks, root_problem};

use crate::strategy::Strategy;

pub(crate) fn strategy(resource: &str) -> Option<&'static dyn Strategy> {
    Some(match resource {
        "certificatesigningrequests" => &signing_request::SigningRequest,
        "clustertrustbundles" => &trust_bundle::ClusterTrustBundle,
        _ => return None,
    })
}
