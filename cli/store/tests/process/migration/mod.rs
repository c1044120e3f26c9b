//! Moving from etcd and back, and scheduled backups. etcd is the one in `FAIRLEAD_ETCD_BIN`, or else on the `PATH`.

mod ahead;
mod archive;
mod back;
mod backups;
mod config_file;
mod directories;
mod effects;
mod harness;
mod newer_etcd;
mod rolling;
mod served;
mod snapshots;
mod timelines;
mod trial;
mod upgrade;

crate::flags::scenarios! {
    archive::backups_only => "archive-to archive-interval archive-retention";
    backups::scheduled_backups => "backup-dir backup-interval backup-retention";
    timelines::encryption => "archive-key-file archive-name";
}
