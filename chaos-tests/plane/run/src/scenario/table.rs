//! The tables of scenarios and profiles.

use std::time::Duration;

use fairlead_plane_history::Part;

use super::{How, Profile, SMOKE, Scenario, control, election, list_watch, matrix, nodes, random};

macro_rules! scenarios {
    ($($name:expr, $aliases:literal, $how:expr, $about:literal;)*) => {
        &[$(Scenario { name: $name, aliases: $aliases, about: $about, how: $how }),*]
    };
}

use How::{Fixed, Seeded};

/// Every scenario of the control plane.
pub static ALL: &[Scenario] = scenarios! {
    SMOKE, "", Fixed(control::short),
        "an apiserver is killed, events are withheld, a leader is paused";
    "plane-mixed", "", Seeded(|seed| random::mix(seed, Duration::from_secs(60))),
        "random faults in every layer at once, under most workloads";
    "listwatch-mixed", "", Seeded(random::list_watch_mix),
        "random faults of store, apiservers and watches";
    "lost-delete-event", "S-32", Fixed(list_watch::lost_delete_event),
        "an informer misses deletes, and a relist has to report them (kubernetes#123072)";
    "watch-during-cache-reset", "S-33", Fixed(list_watch::watch_during_cache_reset),
        "watches start while a cache reloads after a compaction (kubernetes#116122)";
    "lagging-apiserver", "S-34", Fixed(list_watch::lagging_apiserver),
        "clients move to an apiserver whose cache is frozen (kubernetes#91073)";
    "apiserver-rolling-restart", "S-35", Fixed(list_watch::apiserver_rolling_restart),
        "three apiservers restart under 21 informers, without a relist storm (kubernetes#86483)";
    "initial-events-end-withheld", "S-36", Fixed(list_watch::initial_events_end_withheld),
        "streaming lists do not end (kubernetes#140890)";
    "half-open-watch", "S-37", Fixed(list_watch::half_open_watch),
        "watches and connections fall silent (client-go#856)";
    "undecodable-event", "S-38", Fixed(list_watch::undecodable_event),
        "an event cannot be decoded, or is an error (kubernetes#128867)";
    "consistent-list-slow-store", "S-39", Fixed(list_watch::consistent_list_slow_store),
        "consistent lists from the cache while store members lag (kine#577)";
    "disordered-events", "", Fixed(list_watch::disordered_events),
        "events come twice, or out of order";
    "api-errors", "", Fixed(list_watch::api_errors),
        "410, 429, 500, 503, and lost responses to writes that took effect";
    "stalled-watchers", "P-1", Fixed(list_watch::stalled_watchers),
        "watchers that never read must not stop other clients";
    "paused-member", "P-2", Fixed(list_watch::paused_member),
        "a paused follower of the store must not keep failing writes";
    "restore-under-apiserver", "P-3", Fixed(list_watch::restore_under_apiserver),
        "the store is restored from a backup while the apiserver runs (kubernetes#107457)";
    "restore-with-bump", "", Fixed(list_watch::restore_with_bump),
        "the same with --bump-revision and --mark-compacted";
    "large-objects", "", Fixed(list_watch::large_objects),
        "an apiserver restarts and watches resume, with objects of up to 1 MB behind links of 100 Mbit/s";
    "converted-kinds", "", Fixed(list_watch::converted_kinds),
        "custom resources are selected in two versions, while their CRD changes and their conversion webhook fails";
    "lease-update-fails", "S-40", Fixed(election::lease_update_fails),
        "a leader's renewals fail or hang (kubernetes#23731)";
    "uneven-lease-durations", "S-41", Fixed(election::uneven_lease_durations),
        "candidates have leases of 4 and 10 s (kubernetes#47671)";
    "clock-jumps", "S-42", Fixed(election::clock_jumps),
        "a leader's wall clock jumps by an hour, which must not matter; needs libfaketime";
    "new-leader-stale-cache", "rule-2", Fixed(election::new_leader_stale_cache),
        "a controller manager takes over while its watches lag";
    "paused-leader", "rule-3", Fixed(election::paused_leader),
        "a leader is paused past its Lease with a write in flight (kubernetes#12338)";
    "crashed-leader", "", Fixed(election::crashed_leader),
        "a leader is killed with a write in flight";
    "clean-stop", "rule-4", Fixed(election::clean_stop),
        "a leader gets SIGTERM while its writes are slow";
    "prompt-takeover", "", Fixed(election::prompt_takeover),
        "leaders with a Lease of 15 s are killed and stopped, with and without a standby";
    "false-death", "", Fixed(election::false_death),
        "a leader's connection is cut while it goes on writing";
    "unfenced-apiserver", "", Fixed(election::unfenced_apiserver),
        "the same, while its writes reach an apiserver that does not fence";
    "elector-endings", "", Fixed(election::elector_endings),
        "the client library's electors stop, crash and pause";
    "200-elections", "", Fixed(election::two_hundred_elections),
        "200 leaders are deposed, each with a write in flight; about 4 minutes";
    "withheld-pod-events", "S-30 rule-1", Fixed(control::withheld_pod_events),
        "a ReplicaSet controller does not see its own pods (kubernetes#129795)";
    "withheld-pod-events-long", "", Fixed(control::withheld_pod_events_long),
        "the same for longer than upstream's expectations last; 6 minutes";
    "stale-controller-cache", "S-43 rule-5", Fixed(control::stale_controller_cache),
        "controllers see an earlier object of the same name (Sieve's stale state)";
    "controller-crash-after-write", "S-44", Fixed(control::controller_crash_after_write),
        "the controller manager is killed between two writes (Sieve's intermediate state)";
    "unobserved-events", "S-45", Fixed(control::unobserved_events),
        "controllers never see some changes (Sieve's unobserved state)";
    "job-caches-lag", "S-46", Fixed(control::job_caches_lag),
        "the Job controller's pods lag, then its Jobs (kubernetes#105200)";
    "bind-outcome-unknown", "S-47 rule-7", Fixed(control::bind_outcome_unknown),
        "binds fail, or time out after they took effect (kubernetes#26043)";
    "stale-scheduler-cache", "S-48", Fixed(control::stale_scheduler_cache),
        "a scheduler takes over full nodes while its pods lag (kubernetes#137308)";
    "preemption-stale-cache", "", Fixed(control::preemption_stale_cache),
        "preemption while the scheduler's pods lag, and across a fail-over";
    "stale-owner", "S-50 rule-6", Fixed(control::stale_owner),
        "the garbage collector does not see the owners (kubernetes#65200)";
    "cronjob-lost-write", "rule-9", Fixed(control::cronjob_lost_write),
        "a CronJob's status is not written after its Job was created";
    "conflict-storm", "", Fixed(control::conflict_storm),
        "every second update of controllers and nodes is a conflict";
    "silent-webhook", "", Fixed(control::silent_webhook),
        "an admission webhook for pods times out";
    "flipped-owner", "S-54", Fixed(control::flipped_owner),
        "a pod's owner reference is damaged in the store (Mutiny)";
    "apiserver-crashes", "", Fixed(control::apiserver_crashes),
        "apiservers are killed under writes, and the change journal has to report what it lost";
    "overload", "", Fixed(control::overload),
        "twice the writes that the control plane can complete must cost no leader and no node";
    "starved-apiserver", "S-55", Fixed(control::starved_apiserver),
        "the apiserver runs for a tenth of the time, and the cluster has to recover";
    "rolling-restart", "", Fixed(control::rolling_restart),
        "every process of the cluster restarts in turn";
    "node-restart-stale-cache", "S-31", Fixed(nodes::node_restart_stale_cache),
        "a node agent restarts against a stale cache (kubernetes#59848)";
    "node-restart-without-api", "rule-8", Fixed(nodes::node_restart_without_api),
        "a node agent restarts while it is cut off, and must keep its pods";
    "node-readded", "S-49", Fixed(nodes::node_readded),
        "Nodes are deleted and added again under their names (kubernetes#63262)";
    "all-nodes-cut-off", "S-51", Fixed(nodes::all_nodes_cut_off),
        "all nodes are unreachable at once, and nothing may be evicted (kubernetes#28832)";
    "crash-while-node-fails", "S-52", Fixed(nodes::crash_while_node_fails),
        "the controller manager is killed just after it marks a node unknown (kubernetes#50067)";
    "static-pod-changed", "S-53", Fixed(nodes::static_pod_changed),
        "a static pod's manifest changes while the agent is down (kubernetes#112814)";
    "stuck-lease-cache", "", Fixed(nodes::stuck_lease_cache),
        "the controller manager does not see a healthy node's heartbeats";
    "force-delete", "", Fixed(nodes::force_delete),
        "pods are force-deleted while their node is unreachable";
    "hanging-runtime", "", Fixed(nodes::hanging_runtime),
        "a container runtime hangs, also across a restart of the agent";
    "drain-and-flap", "", Fixed(nodes::drain_and_flap),
        "nodes are drained, flap, pause and are cut off";
    "matrix-member", "", Seeded(|seed| matrix::row(Part::Member, seed)),
        "behind haproxy, the only member of an apiserver dies, hangs, is cut off and only fails (kubernetes#89488)";
    "matrix-apiserver", "", Seeded(|seed| matrix::row(Part::Apiserver, seed)),
        "behind haproxy, an apiserver dies, hangs, is cut off and only fails";
    "matrix-balancer", "", Seeded(|seed| matrix::row(Part::Balancer, seed)),
        "haproxy dies, hangs, is cut off and only fails";
    "matrix-webhook", "", Seeded(|seed| matrix::row(Part::Webhook, seed)),
        "behind haproxy, a conversion webhook dies, hangs, is cut off and only fails";
    "matrix-store", "", Seeded(|seed| matrix::row(Part::Store, seed)),
        "behind haproxy, all members die, hang, are cut off and only fail";
    "matrix-bad-objects", "", Fixed(matrix::bad_objects),
        "behind haproxy, objects that cannot be decoded or converted are stored and deleted";
    "haproxy", "", Seeded(matrix::haproxy),
        "with the manual's configuration of haproxy, a member or an apiserver dies, hangs or is cut off";
    "haproxy-short", "", Seeded(matrix::haproxy_short),
        "with the manual's configuration of haproxy, a member dies";
    "containers-agent-crash", "", Fixed(nodes::containers_agent_crash),
        "real containers are killed and their pods deleted, also while their agent is down";
    "containers-node-lost", "", Fixed(nodes::containers_node_lost),
        "a node with real containers is cut off until its pods are evicted, and restarts against a stale cache";
};

/// The profiles of the control plane.
pub static PROFILES: &[Profile] = &[
    Profile {
        name: "listwatch",
        about: "apiservers, watches and informers; at most 9 minutes",
        scenarios: &[
            "lost-delete-event",
            "watch-during-cache-reset",
            "lagging-apiserver",
            "apiserver-rolling-restart",
            "initial-events-end-withheld",
            "half-open-watch",
            "undecodable-event",
            "consistent-list-slow-store",
            "api-errors",
            "stalled-watchers",
            "restore-under-apiserver",
            "disordered-events",
            "large-objects",
            "converted-kinds",
            "listwatch-mixed",
        ],
    },
    Profile {
        name: "election",
        about: "leader election; at most 5 minutes",
        scenarios: &[
            "elector-endings",
            "paused-leader",
            "crashed-leader",
            "clean-stop",
            "prompt-takeover",
            "false-death",
            "unfenced-apiserver",
            "lease-update-fails",
            "uneven-lease-durations",
            "new-leader-stale-cache",
        ],
    },
    Profile {
        name: "plane",
        about: "controllers, scheduler and nodes; at most 22 minutes, or with --for random faults for that long",
        scenarios: &[
            "withheld-pod-events",
            "stale-controller-cache",
            "controller-crash-after-write",
            "unobserved-events",
            "job-caches-lag",
            "bind-outcome-unknown",
            "stale-scheduler-cache",
            "preemption-stale-cache",
            "stale-owner",
            "cronjob-lost-write",
            "conflict-storm",
            "silent-webhook",
            "flipped-owner",
            "starved-apiserver",
            "overload",
            "apiserver-crashes",
            "paused-member",
            "restore-with-bump",
            "rolling-restart",
            "node-restart-stale-cache",
            "node-restart-without-api",
            "node-readded",
            "all-nodes-cut-off",
            "crash-while-node-fails",
            "static-pod-changed",
            "stuck-lease-cache",
            "force-delete",
            "hanging-runtime",
            "drain-and-flap",
            "plane-mixed",
        ],
    },
    Profile {
        name: "matrix",
        about: "each apiserver on its own store member, behind a load balancer; needs haproxy; at most 25 minutes",
        scenarios: &[
            "matrix-member",
            "matrix-apiserver",
            "matrix-balancer",
            "matrix-webhook",
            "matrix-store",
            "matrix-bad-objects",
            "haproxy",
        ],
    },
    Profile {
        name: "containers",
        about: "nodes with real containers, whose processes are compared with the history; needs root; at most 3 minutes",
        scenarios: &["containers-agent-crash", "containers-node-lost"],
    },
];
