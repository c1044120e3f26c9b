//! What Fairlead promises beside etcd, three members with fsync, in the same run of one load generator.
//!
//! An aim is a bound on the ratio of medians (ours to etcd's) of one figure of one workload, or on our figure itself. Those of the
//! apiserver are ratios to kube-apiserver. One
//! that is missed stays as it is: `docs/performance.md` says why it is missed.

use fairlead_bench_report::{Bound, Ratio, Verdict};

use crate::sample::Figure;

/// One aim.
#[derive(Clone, Copy, Debug)]
pub struct Aim {
    /// Of which workload.
    pub workload: &'static str,
    /// Of which figure.
    pub figure: Figure,
    /// What it is to be.
    pub bound: Bound,
}

impl Aim {
    /// Whether it is reached, by our median and its ratio to etcd's.
    pub fn verdict(&self, ours: Option<f64>, ratio: Option<Ratio>) -> Verdict {
        self.bound.verdict(if self.bound.is_ours_alone() { ours } else { ratio.map(|ratio| ratio.of_medians) })
    }
}

const fn at_least(workload: &'static str, figure: Figure, bound: f64) -> Aim {
    Aim { workload, figure, bound: Bound::AtLeast(bound) }
}

const fn at_most(workload: &'static str, figure: Figure, bound: f64) -> Aim {
    Aim { workload, figure, bound: Bound::AtMost(bound) }
}

const fn ours_at_most(workload: &'static str, figure: Figure, bound: f64) -> Aim {
    Aim { workload, figure, bound: Bound::OursAtMost(bound) }
}

/// All aims.
pub const AIMS: &[Aim] = &[
    at_most("put-1", Figure::P50, 0.7),
    at_least("put-64", Figure::Rate, 2.3),
    at_most("put-64", Figure::Cpu, 0.38),
    at_most("put-64", Figure::P99, 0.5),
    at_least("put-256", Figure::Rate, 2.3),
    at_most("put-256", Figure::Cpu, 0.38),
    at_most("put-256", Figure::P99, 0.5),
    at_least("get-64", Figure::Rate, 2.3),
    at_most("get-64", Figure::Cpu, 0.4),
    at_least("get-256", Figure::Rate, 2.3),
    at_most("get-256", Figure::Cpu, 0.4),
    at_least("range-reply-1", Figure::Rate, 2.0),
    at_most("range-reply-1", Figure::Cpu, 0.4),
    at_least("range-reply-8", Figure::Rate, 2.0),
    at_most("range-reply-8", Figure::Cpu, 0.4),
    at_least("range-pages-1", Figure::Rate, 2.0),
    at_most("range-pages-1", Figure::Cpu, 0.4),
    at_least("range-pages-8", Figure::Rate, 2.0),
    at_most("range-pages-8", Figure::Cpu, 0.4),
    at_least("watch-1000-flat", Figure::Rate, 2.0),
    at_most("watch-1000-flat", Figure::Cpu, 0.4),
    at_most("watch-1000-flat", Figure::PutP50, 0.35),
    at_least("keep-alive-1000", Figure::Rate, 1.5),
    at_least("kube-mix-64", Figure::Rate, 2.3),
    at_most("kube-mix-64", Figure::Cpu, 0.38),
    at_most("kube-mix-64", Figure::P99, 0.5),
    at_most("get-under-puts", Figure::P99, 0.3),
    at_least("put-slow-disk", Figure::Rate, 1.3),
    at_most("footprint", Figure::Memory, 0.4),
    ours_at_most("footprint", Figure::Disk, 1.6),
    at_most("footprint", Figure::Restart, 0.3),
    at_most("restart-one", Figure::Restart, 0.3),
    at_most("aged-lock", Figure::P50, 1.0),
    at_most("aged-lock-compacted", Figure::P50, 1.0),
    at_most("aged-list-first", Figure::P50, 1.0),
    at_most("aged-list", Figure::P50, 1.0),
    at_most("aged-list-old", Figure::P50, 1.0),
    at_most("aged-create", Figure::P50, 1.0),
    at_least("aged-update", Figure::Rate, 1.8),
    at_most("aged-update-p999", Figure::P50, 1.0),
    at_most("aged-count", Figure::P50, 1.0),
    at_most("aged-page-old", Figure::P50, 1.0),
    at_most("aged-delete", Figure::P50, 1.0),
    at_most("aged-delete-wait", Figure::P50, 1.0),
    at_most("delay-put-leader", Figure::P50, 1.0),
    at_most("delay-put-follower", Figure::P50, 1.0),
    at_most("delay-get-leader", Figure::P50, 1.0),
    at_most("delay-get-follower", Figure::P50, 1.0),
    at_least("delay-put-32-leader", Figure::Rate, 1.0),
    at_least("delay-put-32-follower", Figure::Rate, 1.0),
    Aim { workload: "archive-put-ratio", figure: Figure::Rate, bound: Bound::OursAtLeast(0.9) },
    ours_at_most("archive-restore-ratio", Figure::Rate, 1.25),
    at_most("upkeep-catch-up", Figure::P50, 0.7),
    at_most("upkeep-catch-up", Figure::PutP99, 1.0),
    at_most("upkeep-list", Figure::P50, 1.0),
    at_most("upkeep-snapshot", Figure::P50, 1.0),
    at_most("upkeep-status", Figure::P50, 1.0),
    at_most("upkeep-alarm", Figure::P50, 1.0),
    at_most("upkeep-downgrade", Figure::P50, 1.0),
    at_most("upkeep-hash", Figure::P50, 1.0),
    at_most("upkeep-hash-kv", Figure::P50, 1.0),
    at_most("upkeep-compact", Figure::P50, 1.0),
    at_most("upkeep-defragment", Figure::P50, 1.0),
    at_most("upkeep-move-leader", Figure::P50, 1.0),
    at_most("updated-watch", Figure::P50, 1.0),
    at_most("updated-compact", Figure::P50, 1.0),
    at_most("big-compact", Figure::P50, 1.0),
    at_most("big-delete-half", Figure::P50, 1.0),
    at_most("big-delete-half", Figure::P99, 1.0),
    at_most("cost-count-restart", Figure::P50, 1.0),
    at_most("cost-count-restart", Figure::Cpu, 1.0),
    at_most("cost-revoke-restart", Figure::P50, 1.0),
    at_most("cost-revoke-restart", Figure::Cpu, 1.0),
    at_most("cost-count-old", Figure::P50, 1.0),
    at_most("cost-count-old", Figure::Cpu, 1.0),
    at_most("cost-hash-kv", Figure::P50, 1.0),
    at_most("cost-hash-kv", Figure::Cpu, 1.0),
    at_most("cost-compact-live", Figure::P50, 1.0),
    at_most("cost-compact-live", Figure::Cpu, 1.0),
    at_most("cost-delete-compacted", Figure::P50, 1.0),
    at_most("cost-delete-compacted", Figure::Cpu, 1.0),
    at_most("cost-start-count", Figure::Cpu, 1.0),
    at_most("wide-count", Figure::Cpu, 1.0),
    at_most("wide-txn-counts", Figure::Cpu, 1.0),
    at_most("wide-txn-put-count", Figure::Cpu, 1.0),
    at_most("wide-lease-keys-few", Figure::Cpu, 1.0),
    at_most("wide-lease-keys-many", Figure::Cpu, 1.0),
    at_most("wide-resume-few", Figure::Cpu, 1.0),
    at_most("wide-resume-many", Figure::Cpu, 1.0),
    at_most("wide-progress", Figure::Cpu, 1.0),
    at_most("file-status-small", Figure::P50, 1.0),
    at_most("file-restore-small", Figure::P50, 1.0),
    at_most("file-status-large", Figure::P50, 1.0),
    at_most("file-restore-large", Figure::P50, 1.0),
    at_most("stored-pods-compact-live", Figure::P50, 1.0),
    at_most("stored-pods-compact-load", Figure::P50, 1.0),
    Aim { workload: "stored-pods-rate-ratio", figure: Figure::Rate, bound: Bound::OursAtLeast(0.9) },
    ours_at_most("stored-pods-disk", Figure::Disk, 0.15),
    at_most("stored-pods-list", Figure::P50, 0.8),
    at_most("mass-delete", Figure::P50, 1.0),
    at_most("mass-revoke", Figure::P50, 1.0),
    at_most("api-lease-64", Figure::Cpu, 0.1),
    at_most("api-get-pod", Figure::Cpu, 0.1),
    at_most("api-list-json", Figure::Cpu, 0.1),
    at_most("api-list-protobuf", Figure::Cpu, 0.1),
    at_most("api-list-table", Figure::Cpu, 0.1),
    at_most("api-list-stream", Figure::Cpu, 0.1),
    at_most("api-create-pod", Figure::Cpu, 0.1),
    at_most("api-watch-100", Figure::Cpu, 0.1),
    at_most("api-watch-1000", Figure::Cpu, 0.1),
    at_most("api-footprint", Figure::Start, 0.1),
    at_most("api-footprint", Figure::Idle, 0.2),
    at_most("api-footprint", Figure::Loaded, 0.2),
];

/// The aim for a figure, if there is one.
pub fn find(workload: &str, figure: Figure) -> Option<&'static Aim> {
    AIMS.iter().find(|aim| aim.workload == workload && aim.figure == figure)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload;

    fn ratio(of_medians: f64) -> Option<Ratio> {
        Some(Ratio { of_medians, least: 0.0, most: 9.0 })
    }

    #[test]
    fn every_aim_is_one_of_a_workload_and_there_is_one_a_figure() {
        for aim in AIMS {
            assert!(workload::ALL.iter().any(|workload| workload.name == aim.workload), "{}", aim.workload);
            let same = AIMS.iter().filter(|other| other.workload == aim.workload && other.figure == aim.figure);
            assert_eq!(same.count(), 1, "{} {:?}", aim.workload, aim.figure);
        }
    }

    #[test]
    fn an_aim_is_judged_by_the_ratio_or_by_our_figure() {
        let rate = find("put-64", Figure::Rate).unwrap();
        assert_eq!(rate.verdict(Some(1.0), ratio(2.3)), Verdict::Met);
        assert_eq!(rate.verdict(Some(1.0), ratio(2.29)), Verdict::Missed);
        assert_eq!(rate.verdict(Some(1.0), None), Verdict::Unknown);
        let cpu = find("put-64", Figure::Cpu).unwrap();
        assert_eq!((cpu.verdict(None, ratio(0.38)), cpu.verdict(None, ratio(0.39))), (Verdict::Met, Verdict::Missed));
        let disk = find("footprint", Figure::Disk).unwrap();
        assert_eq!(
            (disk.verdict(Some(1.6), None), disk.verdict(Some(1.7), ratio(0.1))),
            (Verdict::Met, Verdict::Missed)
        );
        let events = Aim { bound: Bound::OursAtLeast(2e5), ..*rate };
        assert_eq!((events.verdict(Some(2e5), None), events.verdict(Some(1e5), None)), (Verdict::Met, Verdict::Missed));
        assert!(events.bound.is_ours_alone() && !rate.bound.is_ours_alone());
        assert!(find("put-1", Figure::Rate).is_none());
    }
}
