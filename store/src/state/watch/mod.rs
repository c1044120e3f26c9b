//! Watch: committed events to watchers, without ever slowing apply. See `hub`.

mod batch;
mod config;
mod event;
#[cfg(test)]
pub(crate) mod fake;
mod group;
mod hub;
#[cfg(test)]
mod hub_test;
mod index;
mod interval;
mod many;
mod pass;
mod pipe;
mod range;
mod recent;
mod source;
mod stats;
mod stream;
mod watcher;

pub(crate) use batch::Delivery;
pub(crate) use batch::INLINE_EVENTS_MAX;
pub use batch::Output;
pub use config::Config;
pub use event::{Event, Kind, RevisionEvents};
pub use hub::Hub;
pub use range::{End, Filters, KeyRange};
pub use source::Source;
pub(crate) use source::SourceError;
pub use stream::{Refused, Stream};
pub use watcher::Spec;
