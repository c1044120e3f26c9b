//! Members by id: names, URLs, and whether they learn.
//!
//! Membership is raft's; attributes are here, in `Family::Members`, written by apply in the entry's own batch.

mod change;
mod id;
mod settings;
mod table;
pub(crate) mod version;

pub(crate) use change::{Answer, Change, apply, publish};
pub use id::{cluster_id, member_id};
pub use settings::Settings;
pub(crate) use table::Seat;
pub use table::{Error, Members, key, record};
