//! certificates.k8s.io: requests for certificates, and whom to trust.

mod pem;
mod signer;
pub(crate) mod signing_request;
pub(crate) mod trust_bundle;

pub(crate) use pem::{Block, blocks, root_problem};
