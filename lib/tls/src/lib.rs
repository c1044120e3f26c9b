//! Certificates, keys and TLS verification for the store, the apiserver, the client and the controllers.
//!
//! ```text
//! pem ─▶ Certificate ─▶ Roots::verify ─▶ ClientVerifier, ServerVerifier     (for rustls)
//!     └▶ PrivateKey  ─▶ certified_key (for rustls), sign_jws (for tokens)
//! ```
//! Accepts and rejects what Go's `crypto/x509` and `crypto/tls` do, so that the files of an existing cluster work. rustls' own verifier
//! cannot serve: it rejects X.509 version 1, CA certificates as leaves and P-521, and does not check the root's validity. The few
//! differences from Go are listed in `docs/store/certificates.md`.
//! x509-parser parses; ring signs and verifies, with RustCrypto's curves for what ring lacks. Does no I/O and checks no revocation.

mod certificate;
mod chain;
pub mod client;
mod constraints;
mod error;
mod hostname;
mod issuing;
pub mod pem;
mod policies;
mod private_key;
mod provider;
mod signature;
mod verifier;

pub use certificate::Certificate;
pub use chain::{Purpose, Roots};
pub use error::{Error, VerifyError};
pub use issuing::{IssuingKey, generate_key, generate_self_signed};
pub use private_key::{PrivateKey, certified_key};
pub use provider::{TLS12_SUITES, provider};
pub use signature::{Curve, JwsAlgorithm, PublicKey};
pub use verifier::{ClientVerifier, ServerVerifier};

#[cfg(test)]
mod chain_test;
#[cfg(test)]
mod handshake_test;
