//! Requests and caches with a Rust type per kind, from `fairlead_typed`.
//!
//! These are thin views of [`crate::rest::Api`] and [`crate::cache::Informer`], with the same guarantees. Fields that a newer
//! server sends and the types do not know are kept, and written back.

mod api;
mod informer;
mod lister;

pub use api::{Api, resource};
pub use informer::{Changes, Delta, Informer};
pub use lister::{Cached, Index, Lister};
