//! Converts the data directory of an etcd member while it runs, so that the import only has the end of its log left.
//!
//! ```text
//! member/snap/db ──copy──▶ member.ahead/db ──▶ member.ahead/state ──adopt──▶ member.importing/state
//! member/wal ─────follow: committed entries ──────────▲
//! ```
//! etcd's files are only read. No lock is taken on them and no request is sent, so etcd never waits for this.
//! Guarantees: the converted state is used only if [`adopt`] finds it on the log of the stopped member, and in agreement with
//! its database. It can be deleted at any time. Does not: hold anything that etcd's files do not.

mod adopt;
mod committed;
mod copy;
mod directory;
mod follow;
mod tip;

pub(super) use adopt::adopt;
pub(super) use directory::Ahead;
pub use follow::import_ahead;
