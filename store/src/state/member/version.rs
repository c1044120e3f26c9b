//! Versions of the peer protocol and of the log's entries.
//!
//! A member reports its version with every peer call and response. The cluster version is replicated: it is raised only
//! after every member has reported the new version, and an entry that needs a higher one does not get into the log.

/// The version of a member that reports none, and of a cluster whose state records none.
pub(crate) const FIRST: u32 = 1;
/// From this version on, a member serves the stream of ReadIndex rounds.
pub(crate) const READ_STREAM: u32 = 2;
/// From this version on, a member applies the record that sets the cluster version.
pub(crate) const VERSION_RECORD: u32 = 2;
/// From this version on, a member applies changes of the members and of auth.
pub(crate) const OPERATIONS: u32 = 3;
/// From this version on, a member applies Txns with request IDs.
pub(crate) const REQUEST_IDS: u32 = 4;
/// From this version on, a member applies entries with a leader's stamp.
pub(crate) const STAMPS: u32 = 6;
/// From this version on, a member skips a tracked batch that it has applied.
pub(crate) const TRACKED_BATCHES: u32 = 7;
/// From this version on, a member does not take the note of an idle lease for a checkpoint.
pub(crate) const LEASE_NOTES: u32 = 7;
/// From this version on, a member applies the archive's record, and reads packed segments and backups.
pub(crate) const ARCHIVE_RECORD: u32 = 8;
/// From this version on, a member applies a grant by etcd's rule, which only an import writes.
pub(crate) const ETCD_GRANT: u32 = 8;
/// From this version on, a member applies the fence.
pub(crate) const FENCE: u32 = 8;
/// From this version on, a member applies jumps of the revision, and accepts their gaps in a history.
pub(crate) const JUMPS: u32 = 10;

/// The version of this binary. From 5 on, a member reads states of format 3, and from 9 on of format 4.
pub(crate) const CURRENT: u32 = 10;
