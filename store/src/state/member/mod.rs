//! Members by id: names, URLs, and whether they learn.
//!
//! Membership is raft's; attributes are here, in `Family::Members`, written by apply in the entry's own batch.
//!
//! ```text
//! request ─▶ rules ─▶ entry with a Step ─▶ Roster::pending ─▶ the leader appends the membership ─▶ Roster::seats
//! ```
//! A change is decided by an ordinary entry, which the old quorum commits. Whichever member leads then appends the raft
//! membership that follows from it (`raft::membership`). Only one step is pending at a time.

mod change;
mod id;
mod listing;
mod membership_record;
mod roster;
pub(crate) mod rules;
mod table;
pub(crate) mod version;

pub(crate) use change::{Answer, Change, apply, membership_applied, publish};
pub use id::{cluster_id, member_id};
pub(crate) use listing::Listed;
pub(crate) use membership_record::MembershipRecord;
pub(crate) use roster::{Roster, Seat, Seats, Step};
pub use table::{Error, Members, key, record};
