//! MVCC: every key at every revision that is not compacted.
//!
//! ```text
//! apply ──▶ Writer ──begin──▶ Group (overlay) ──commit──▶ engine (one batch) ──▶ events for the hub
//! rpc, watch ──▶ Mvcc ──read──▶ View (engine snapshot)
//! compactor ──▶ Base, Graves, History (rows that no readable revision needs)
//! ```
//! Promises: one change is one revision; a revision and its rows are seen together or not at all; what was readable at a
//! revision stays the same until it is compacted. Synchronous, no clock, no disk but an [`crate::storage::engine::Engine`].
//! Does not: know who may do what, raft, or leases but for the keys that hang on them.
//! Source: etcd `server/storage/mvcc`.

mod apart;
mod bump;
mod change;
mod compact;
mod compacted_hash;
mod consistency;
mod cost;
mod count;
mod crc;
mod deferred;
mod earlier;
mod error;
mod events;
mod export;
mod fence;
mod graves;
mod hash;
mod header_cache;
mod import;
mod jumps;
mod key_range;
mod key_row;
mod layout;
mod live;
mod lookup;
mod lost_values;
mod metrics;
mod oldest;
mod overlay;
mod past;
mod postponed;
mod range;
mod read_cache;
mod rebuild;
mod record;
mod revision;
mod rows;
mod search;
mod size;
mod stages;
mod store;
mod txn;
mod usage;
mod view;
mod watch_source;
mod writer;

#[cfg(test)]
mod apart_test;
#[cfg(test)]
mod compact_test;
#[cfg(test)]
mod consistency_test;
#[cfg(test)]
mod deferred_test;
#[cfg(test)]
mod hash_test;
#[cfg(test)]
mod import_test;
#[cfg(test)]
mod jumps_test;
#[cfg(test)]
mod model;
#[cfg(test)]
mod model_test;
#[cfg(test)]
mod read_cache_test;
#[cfg(test)]
mod rules_test;

pub(crate) use apart::live_record;
pub(crate) use bump::bump_revision;
pub(crate) use compact::Compactor;
pub use compact::removal_of;
pub(crate) use consistency::Consistency;
pub use error::Error;
pub(crate) use export::{StoredVersion, export, export_lengths};
pub use hash::Hashed;
pub(crate) use import::{ImportError, Importer};
pub(crate) use jumps::Jumps;
pub(crate) use lost_values::LostValues;
pub use metrics::Metrics;
pub(crate) use postponed::Postponed;
pub(crate) use range::{Ranged, Spliced};
pub(crate) use rebuild::{has_history_after, inline_values, rebuild, rebuild_without};
pub use revision::Revision;
pub(crate) use revision::State;
pub(crate) use revision::revision_of;
pub use size::Sizes;
pub(crate) use store::bytes_in_use;
pub use store::{Config, Mvcc};
pub(crate) use txn::is_cut;
pub(crate) use usage::Mark;
pub use view::View;
pub(crate) use writer::Group;
pub use writer::Writer;
