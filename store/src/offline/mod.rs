//! What works on files and needs no running member: checks, backups, restores, repairs, and conversion to and from etcd.

pub mod backup;
pub mod integrity;
pub mod migration;
pub mod recovery;
pub mod restore;
