//! The controllers that approve, sign and clean up CertificateSigningRequests.

use fairlead_client::cache::Key;
use fairlead_client::controller::Controller;
use fairlead_client::typed::Lister;
use fairlead_typed::Instant;
use fairlead_typed::certificates_v1::{CertificateSigningRequest, CertificateSigningRequestCondition};

pub(crate) mod approver;
pub(crate) mod cleaner;
pub(crate) mod signer;

mod authority;
mod der;
mod policy;
mod request;

#[cfg(test)]
mod certificates_test;

pub(crate) use policy::Signer;

const ACCOUNT: &str = "certificate-controller";
const WORKERS: usize = 5;

fn watch(controller: &mut Controller<Key>) -> Lister<CertificateSigningRequest> {
    controller.watch::<CertificateSigningRequest>(|delta, queue| queue.add(delta.key()))
}

fn has_condition(csr: &CertificateSigningRequest, name: &str) -> bool {
    csr.status().condition(name).is_some()
}

fn condition(name: &str, reason: &str, message: &str, now: Instant) -> CertificateSigningRequestCondition {
    let condition = CertificateSigningRequestCondition::default().with_type(name).with_status("True");
    condition.with_reason(reason).with_message(message).with_last_update_time(now)
}

/// Parses any bytes as the DER of a certificate request.
#[cfg(fuzzing)]
pub fn fuzz_request(bytes: &[u8]) {
    drop(request::Request::parse(fairlead_tls::pem::encode("CERTIFICATE REQUEST", bytes).as_bytes()));
    drop(request::Request::unverified(bytes).map(|request| request.subject_der()));
}
