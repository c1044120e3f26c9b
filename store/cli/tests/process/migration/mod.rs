//! Moving from etcd and back, and scheduled backups. etcd is the one in `FAIRLEAD_ETCD_BIN`, or else on the `PATH`.

use fairlead_chaos_tests::cluster::process::Target;

mod ahead;
mod archive;
mod back;
mod backups;
mod compressed;
mod config_file;
mod directories;
mod disks;
mod effects;
mod newer_etcd;
mod omissions;
mod replay;
mod rolling;
mod served;
mod snapshots;
mod timelines;
mod trial;
mod upgrade;

/// The seeds of a generated test: `quick` of them in `make test`, and else `all`. `FAIRLEAD_SEEDS=17` or `17..20` chooses others.
fn seeds(quick: u64, all: u64) -> std::ops::Range<u64> {
    let Ok(chosen) = std::env::var("FAIRLEAD_SEEDS") else {
        return 0..if std::env::var_os("FAIRLEAD_QUICK").is_some() { quick } else { all };
    };
    let number = |text: &str| text.parse::<u64>().unwrap();
    chosen.split_once("..").map_or_else(|| number(&chosen)..number(&chosen) + 1, |(from, to)| number(from)..number(to))
}

crate::flags::scenarios! {
    archive::backups_only => "archive-to archive-interval archive-retention";
    backups::scheduled_backups => "backup-dir backup-interval backup-retention";
    omissions::dropped_v2_keys => "v2-deprecation";
    timelines::encryption => "archive-key-file archive-name";
}

fn real_etcd() -> Option<Target> {
    Target::etcd().inspect_err(|error| fairlead_dev::skip!("{error}")).ok()
}
