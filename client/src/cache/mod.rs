//! Objects at hand, and news of them: what every controller stands on.
//!
//! ```text
//! API server ─▶ Reflector ─▶ Informer ─▶ Indexer ─▶ Lister           what there is
//!                               └──────▶ DeltaFifo ─▶ Changes         what is different, one queue a reader
//! ```
//!
//! An [`Informer`] keeps the objects of one resource as the server has them, [`Lister`]s read them, and each reader of
//! [`Changes`] is told of differences at its own speed. Nobody waits for a slow reader, and no queue grows beyond the number of
//! objects by more than a constant. The promises stand on the types.

mod delta_fifo;
mod indexer;
mod informer;
mod key;
mod lister;
mod processor;
mod reflector;
mod staleness;

pub use delta_fifo::Delta;
pub use indexer::Index;
pub use informer::{Changes, Informer, InformerOptions};
pub use key::Key;
pub use lister::Lister;
pub use processor::{HandlerFailed, Processor};
pub use reflector::{Change, Reflector};
pub use staleness::staleness_metric;

#[cfg(test)]
mod cache_test;
