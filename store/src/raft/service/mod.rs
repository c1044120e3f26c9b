//! The called side of the peer protocol. It keeps no state, and passes each call to the part that owns its subject.

mod files;
pub(super) mod server;
mod syncing;
