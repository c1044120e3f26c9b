//! Guarantees of one layer. The apiserver: reads, watches, writes and behaviour under load.

pub(super) mod bookmarks;
pub(super) mod changes_are_requested;
pub(super) mod consistent_reads;
pub(super) mod errors_are_true;
pub(super) mod event_delays;
pub(super) mod expiry_is_true;
pub(super) mod isolation;
pub(super) mod no_relist_storm;
mod pages;
pub(super) mod preconditions;
pub(super) mod read_versions;
pub(super) mod reads_match_store;
pub(super) mod request_kinds;
pub(super) mod requests_succeed;
mod stream;
pub(super) mod watch_complete;
pub(super) mod watch_ends_after_restore;
pub(super) mod watch_keeps_up;
pub(super) mod writes_apply_once;
pub(super) mod writes_are_journaled;
pub(super) mod writes_are_stored;
