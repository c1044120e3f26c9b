//! A store that the operator runs, ours or etcd, in place of the embedded one.
//!
//! A cluster claims the store with one key, and its data directories record that claim. So a store is known by its content, and may
//! get other members or addresses, or be restored. Nothing here changes its members, and only [`former_servers`] changes a key
//! outside `/fairlead/`.

mod claim;
mod directory;
mod exposure;
pub(crate) mod former_servers;
pub(crate) mod options;
pub(crate) mod registration;
pub(crate) mod server;

pub(crate) use claim::if_unchanged;
pub use directory::Attachment;
pub(crate) use directory::{Owner, check_unbound};
pub use options::{Datastore, DatastoreOptions};
