//! Recognizes the errors that a healthy store returns too, such as for an expired lease or a compacted revision.
//!
//! This is for counting only. A history records a lock whose lease expired as unknown, and the checkers go by that.

use super::{Code, Outcome};

/// The lock and election services report an expired lease without a gRPC code of its own.
pub(crate) const LEASE_EXPIRED: [&str; 4] =
    ["requested lease not found", "session is expired", "election: not leader", "lost before its token"];

impl Outcome {
    /// Whether this is an error that a healthy store returns too.
    pub(crate) fn is_expected_rejection(&self) -> bool {
        let is_expired = |error: &str| LEASE_EXPIRED.iter().any(|text| error.contains(text));
        match self {
            Outcome::Ok(_) => false,
            Outcome::Failed(failure) => failure.code != Code::Other || is_expired(&failure.message),
            Outcome::Unknown(error) => is_expired(error),
        }
    }
}
