//! What a leader's client asks before each write, and the headers with which a server fences that write.

use std::fmt;
use std::sync::Arc;

use futures::future::BoxFuture;
use http::header::{HeaderName, HeaderValue};

use super::Activity;

/// The header of writes that a leader sends: the Lease it holds and how often that changed hands, as
/// `namespace/name/transitions`. A server that knows it refuses those of former leaders.
pub const FENCE_HEADER: HeaderName = HeaderName::from_static("fairlead-lease-epoch");

/// Accompanies [`FENCE_HEADER`] with the leader's identity, URL-encoded. It is separate because servers that do not compare the
/// holder reject a fourth part in that header.
pub const FENCE_HOLDER_HEADER: HeaderName = HeaderName::from_static("fairlead-lease-holder");

/// The `Accept` header of a write that must be fenced. A server that compares both fencing headers responds with JSON.
/// Any other, upstream's included, does not know this type and responds 406 before it writes anything.
pub const FENCED_MEDIA_TYPE: &str = "application/vnd.fairlead.fenced+json";

/// Allows writes, or no longer does.
pub trait Permit: Send + Sync + fmt::Debug {
    /// Asked before each write. The value is sent as [`FENCE_HEADER`].
    ///
    /// # Errors
    /// Why writing is over.
    fn ask(&self) -> Result<Option<HeaderValue>, String>;

    /// The value of [`FENCE_HOLDER_HEADER`].
    fn holder(&self) -> Option<HeaderValue> {
        None
    }

    /// Called when a [tracked](super::Client::tracking_writes) write has ended without a response, or with 502 or 504, so that it may still take effect.
    fn write_abandoned(&self) {}

    /// Whether writes accept only [`FENCED_MEDIA_TYPE`]. Once false, it stays false.
    fn requires_fence(&self) -> bool {
        false
    }

    /// Called when a server has rejected a write for that reason. The write is tried again when the future ends.
    fn fence_refused(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }

    /// Where the clients with this permit report whether they reach the API.
    #[doc(hidden)]
    fn activity(&self) -> Option<Arc<Activity>> {
        None
    }
}
