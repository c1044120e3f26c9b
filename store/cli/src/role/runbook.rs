//! The pages of the manual that the operator's commands name. `tidy` checks that each page and heading exists.

/// The table of the doctor's checks, for a failure that has no runbook of its own.
pub(super) const DOCTOR: &str = "docs/runbooks/troubleshooting.md#run-the-doctor";
pub(super) const CONNECTION: &str = "docs/runbooks/README.md#what-the-commands-assume";
pub(super) const ALARM: &str = "docs/runbooks/alerts.md#fairleadalarm";
pub(super) const NO_LEADER: &str = "docs/runbooks/alerts.md#fairleadnoleader";
pub(super) const UNFIT_MEMBER: &str = "docs/runbooks/alerts.md#fairleadmemberunfit";
pub(super) const DAMAGED_MEMBER: &str = "docs/runbooks/damaged-member.md";
pub(super) const EXPIRED_CERTIFICATE: &str = "docs/runbooks/expired-certificate.md";
pub(super) const FAILING_ARCHIVE: &str = "docs/runbooks/failing-archive.md";
pub(super) const ARCHIVE_WARNING: &str = "docs/runbooks/alerts.md#fairleadarchiveneedsattention";
pub(super) const NO_SPACE: &str = "docs/runbooks/full-disk.md";
pub(super) const FULL_DISK: &str = "docs/runbooks/full-disk.md#the-disk-is-full";
pub(super) const FULL_QUOTA: &str = "docs/runbooks/full-disk.md#the-quota-is-reached";
pub(super) const SLOW_OR_FULL: &str = "docs/runbooks/slow-or-full.md";
pub(super) const LOST_DISK: &str = "docs/runbooks/lost-disk.md";
pub(super) const LOST_QUORUM: &str = "docs/runbooks/lost-quorum.md";
pub(super) const RESTORE_ARCHIVE: &str = "docs/runbooks/restore-store.md#from-an-archive";
pub(super) const RESTORE_CHART: &str = "docs/helm.md#restore";
pub(super) const BACK_TO_ETCD: &str = "docs/back-to-etcd.md";
