//! storagemigration.k8s.io: writing again what was stored in an older version.

mod storage_version_migration;

use crate::strategy::Strategy;

pub(crate) fn strategy(resource: &str) -> Option<&'static dyn Strategy> {
    match resource {
        "storageversionmigrations" => Some(&storage_version_migration::StorageVersionMigration),
        _ => None,
    }
}
