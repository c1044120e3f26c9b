//! Profiles: lists of scenarios for an occasion.

/// A list of scenarios.
#[derive(Debug)]
pub struct Profile {
    /// Its name.
    pub name: &'static str,
    /// When it is for, and how long it takes.
    pub about: &'static str,
    /// What it runs, in this order.
    pub scenarios: &'static [&'static str],
    /// Whether the target is known to be bad: what it violates is held against the expectations of its version.
    pub is_control: bool,
}

/// The profiles. A soak is a scenario again and again; it is none of these.
pub static PROFILES: &[Profile] = &[
    Profile {
        name: "smoke",
        about: "for every change; about 4 minutes",
        scenarios: &["short", "S-08", "mixed", "uneven"],
        is_control: false,
    },
    Profile {
        name: "pr",
        about: "for every change, in more depth; at most 15 minutes",
        scenarios: &[
            "mixed",
            "S-01",
            "S-02",
            "S-04",
            "S-05",
            "S-07",
            "S-08",
            "S-10",
            "S-11",
            "S-13",
            "S-15",
            "S-16",
            "S-17",
            "S-20",
            "S-21",
            "S-23",
            "S-24",
            "S-26",
            "flags",
            "stale-read",
            "distance",
            "backup",
            "S-18",
            "S-28",
        ],
        is_control: false,
    },
    Profile {
        name: "rest",
        about: "before a release: the scenarios that `pr` omits; at most 12 minutes",
        scenarios: &["S-06", "S-09", "S-12", "S-14", "S-19", "S-22", "S-25", "S-29", "failover", "no-space", "clocks"],
        is_control: false,
    },
    Profile {
        name: "operator",
        about: "before a release: membership changes, auth, restores and the archive; at most 9 minutes",
        scenarios: &["members", "auth", "restore", "operations", "archive"],
        is_control: false,
    },
    Profile {
        name: "incidents",
        about: "before a release: damaged files, rollbacks, firewalls, slow disks and restarts; at most 5 minutes",
        scenarios: &[
            "damaged-log",
            "damaged-state",
            "damaged-member",
            "rollback",
            "hidden-rollback",
            "dialling",
            "slow-syncs",
            "slow-snapshot",
            "lone-start",
            "single-restart",
        ],
        is_control: false,
    },
    Profile {
        name: "sick-members",
        about: "before a release: bad disks, stalled apply and long outages in every role; at most 10 minutes",
        scenarios: &["hung-disk", "filled-disk", "failing-disk", "stalled-apply", "long-outage"],
        is_control: false,
    },
    Profile {
        name: "kernel-faults",
        about: "before a release, as root: real firewalls, and a rolling restart on slow disks; at most 5 minutes",
        scenarios: &["rejected-forward", "firewall", "preferred-cut-off", "preferred-link-down", "rolling-renewals"],
        is_control: false,
    },
    Profile {
        name: "neighbours",
        about: "before a release: a quiet client beside one that floods or fills the store; about 10 minutes",
        scenarios: &[
            "neighbour-writers",
            "neighbour-writers-kill",
            "neighbour-slow-link",
            "neighbour-slow-link-kill",
            "neighbour-lists",
            "neighbour-lists-kill",
            "neighbour-sorts",
            "neighbour-sorts-kill",
            "neighbour-watchers",
            "neighbour-watchers-kill",
            "neighbour-leases",
            "neighbour-leases-kill",
            "neighbour-quota",
            "neighbour-quota-kill",
        ],
        is_control: false,
    },
    Profile {
        name: "neighbours-long",
        about: "before a release: each neighbour for 10 minutes; about 75 minutes",
        scenarios: &[
            "neighbour-writers-long",
            "neighbour-slow-link-long",
            "neighbour-lists-long",
            "neighbour-sorts-long",
            "neighbour-watchers-long",
            "neighbour-leases-long",
            "neighbour-quota-long",
        ],
        is_control: false,
    },
    Profile {
        name: "control",
        about: "runs on etcd, whose known bugs must be detected; at most 10 minutes",
        scenarios: &["short", "S-01", "S-08", "S-12", "S-17"],
        is_control: true,
    },
];
