//! storagemigration.k8s.io: writing again what was stored in an older version.

pub(crate) mod storage_version_migration;
