//! Issues certificates: a CA in memory, kubeconfigs, and the directory that `fairlead certs` maintains.
//!
//! New keys are ECDSA P-256. A CA's key may also be RSA, P-384 or Ed25519. Does not: revoke certificates, or sign requests.

mod authority;
mod directory;
#[cfg(test)]
mod directory_test;
pub mod files;
mod kubeconfig;
mod subject;

pub use authority::{Authority, Pair, generate_key, public_key, unix_time};
pub use directory::{Directory, Entry, MEMBER_NAME};
pub use kubeconfig::{Credentials, kubeconfig};
pub use subject::{NO_MEMBER_URI, Subject};

/// One day.
pub const DAY: std::time::Duration = std::time::Duration::from_secs(86_400);

/// A failure, with the operation, the object and the cause.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

trait During<T> {
    fn during(self, operation: impl std::fmt::Display) -> Result<T, Error>;
}

impl<T, E: std::fmt::Display> During<T> for Result<T, E> {
    fn during(self, operation: impl std::fmt::Display) -> Result<T, Error> {
        self.map_err(|cause| Error(format!("cannot {operation}: {cause}")))
    }
}
