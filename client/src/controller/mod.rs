//! A reconcile loop that is safe on a cache that lags.
//!
//! A [`Context`] holds what controllers share. [`Context::controller`] gives a [`Controller`], which is told what to watch and
//! then runs a [`Reconciler`]. All writes go through the [`Writer`] that each reconcile is given:
//!
//! - a key is not reconciled again until the controller's caches contain that key's last writes; no timer ends the wait;
//! - a write with an unknown outcome is repeated until the outcome is known, and creates nothing twice;
//! - deletes, patches and status writes carry the UID.
//!
//! `client/examples/controller.rs` is a whole controller.

mod claim;
mod context;
mod error;
mod merge_patch;
mod run;
mod writer;

pub use claim::{claim, claim_with};
pub use context::{Context, QueueMetrics};
pub use error::Error;
pub use run::{Controller, Next, Reconciler};
pub use writer::Writer;

/// Runs a controller with its settings until its context shuts down. One that they disable returns at once.
pub type Start<S> = fn(Context, std::sync::Arc<S>) -> fairlead_task::BoxFuture<'static, Result<(), Error>>;
