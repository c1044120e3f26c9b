//! Scenarios for controllers and the scheduler, which act on caches that may be behind.

use fairlead_chaos_tests::fault::Spec;
use fairlead_chaos_tests::nemesis::Role;
use fairlead_plane_history::Verb;
use fairlead_plane_proxy::{Action, Failure, Rule};
use fairlead_plane_workload::{Kind, Workload};

use super::build::{
    CONTROLLERS, SCHEDULERS, busy_replica_set, cluster, crash_after, delay, depose, fail, holder, informer, plan,
    proxy, store, withhold, work, workloads,
};
use crate::{Fault, Layout, Plan, Step, Timing};

const MANAGER: &str = "controllers-1";

fn pod_events_withheld(workloads: Vec<Workload>, withholding: Step) -> Plan {
    let mut plan = plan(cluster(1, 1, 1), workloads, [withholding], &["replica-set-bounded"]);
    plan.set_timing(Timing::patient());
    plan
}

pub(super) fn withheld_pod_events() -> Plan {
    pod_events_withheld(vec![busy_replica_set()], proxy(withhold("pods"), MANAGER, 12_000))
}

/// Outlasts the five minutes after which upstream's expectations expire. Nobody deletes pods, which would hide a surplus.
pub(super) fn withheld_pod_events_long() -> Plan {
    let touch = Step::new(Fault::TouchReplicaSet, "operator", 330_000);
    pod_events_withheld(Vec::new(), proxy(withhold("pods"), MANAGER, 0).during([touch]))
}

pub(super) fn stale_controller_cache() -> Plan {
    let restart = Step::new(Fault::Kill, MANAGER, 0);
    let lag = proxy(delay("pods", 3_000), MANAGER, 5_000).after(2_000);
    let steps = [
        Step::new(Fault::StaleCache(3_000), MANAGER, 7_000).during([restart]),
        Step::new(Fault::ProxyLosing(withhold("configmaps")), "informer-1", 7_000).during([lag]),
    ];
    let mut all = vec![Workload::new(Kind::StatefulSet).period_ms(1_000), informer()];
    // The informer has to miss a re-creation, and only a tenth of a writer's steps is one.
    all.extend([Workload::new(Kind::Garbage), Workload::new(Kind::Writer).clients(2)]);
    plan(cluster(1, 1, 2), all, steps, &["no-pod-runs-twice", "writes-carry-uid"])
}

pub(super) fn controller_crash_after_write() -> Plan {
    let crash = |skip| crash_after(work(Action::HangAfterEffect).skip(skip), CONTROLLERS).after(500);
    let all = workloads([Kind::Deployment, Kind::StatefulSet, Kind::Job]);
    plan(cluster(1, 1, 2), all, [0, 7, 15].map(crash), &["workloads-converge"])
}

pub(super) fn unobserved_events() -> Plan {
    let lose = |resource| Step::new(Fault::ProxyLosing(withhold(resource)), MANAGER, 3_500).after(500);
    let all = vec![busy_replica_set(), Workload::new(Kind::StatefulSet).period_ms(1_500)];
    plan(cluster(1, 1, 2), all, ["pods", "replicasets", "statefulsets"].map(lose), &["workloads-converge"])
}

pub(super) fn job_caches_lag() -> Plan {
    let lag = |resource| proxy(delay(resource, 2_000), MANAGER, 6_000);
    plan(cluster(1, 1, 1), vec![Workload::new(Kind::Job).period_ms(1_000)], ["pods", "jobs"].map(lag), &["job-bounded"])
}

pub(super) fn cronjob_lost_write() -> Plan {
    let creates = |action| Rule::new(action).resource("jobs").verbs(&[Verb::Create]);
    let steps = [
        proxy(fail(Failure::Internal).resource("cronjobs").writes(), MANAGER, 4_000),
        proxy(creates(Action::TimeoutAfterEffect), MANAGER, 3_000),
        crash_after(creates(Action::HangAfterEffect), CONTROLLERS),
    ];
    plan(cluster(1, 1, 1), vec![Workload::new(Kind::CronJob).period_ms(1_500)], steps, &["cron-job-runs-once"])
}

pub(super) fn stale_owner() -> Plan {
    let steps = [
        proxy(withhold("secrets"), MANAGER, 5_000),
        Step::new(Fault::StaleCache(1_500), "controllers-2", 4_000).during([depose(CONTROLLERS, Fault::Kill)]),
    ];
    let mut all = vec![Workload::new(Kind::Garbage).period_ms(500)];
    all.extend(workloads([Kind::Namespace]));
    plan(cluster(2, 1, 1), all, steps, &["owned-objects-survive"])
}

pub(super) fn conflict_storm() -> Plan {
    let conflicts = fail(Failure::Conflict).verbs(&[Verb::Update, Verb::Patch]).except_resource("leases").every(2);
    let all = workloads([Kind::Deployment, Kind::Job, Kind::DaemonSet]);
    let mut plan = plan(
        cluster(1, 1, 2),
        all,
        [proxy(conflicts.clone(), MANAGER, 8_000)],
        &["workloads-converge", "rollout-bounded"],
    );
    plan.beside(vec![proxy(conflicts, "node-*", 8_000)]);
    plan
}

pub(super) fn silent_webhook() -> Plan {
    plan(
        cluster(1, 1, 1),
        vec![busy_replica_set()],
        [Step::new(Fault::SilentWebhook, "apiserver-*", 5_000)],
        &["workloads-converge"],
    )
}

pub(super) fn flipped_owner() -> Plan {
    let flip = Step::new(Fault::FlipOwner, "store", 3_000);
    plan(cluster(1, 1, 1), workloads([Kind::ReplicaSet, Kind::StatefulSet]), vec![flip; 2], &["workloads-converge"])
}

pub(super) fn starved_apiserver() -> Plan {
    let mut all = workloads([Kind::Deployment, Kind::Job, Kind::Writer]);
    all.push(informer().clients(20).period_ms(3_000));
    plan(
        cluster(1, 1, 2),
        all,
        [Step::new(Fault::Throttle, "apiserver-1", 12_000)],
        &["no-relist-storm", "workloads-converge"],
    )
}

pub(super) fn overload() -> Plan {
    // These two would watch the flood's objects, which the history leaves out.
    let controller_flags = vec!["--controllers=*,-garbagecollector,-resourcequota".to_owned()];
    let floods = [false, true].map(|is_exempt| Step::new(Fault::Overload { is_exempt }, "flood", 20_000));
    plan(
        Layout { controller_flags, ..cluster(2, 2, 3) },
        workloads([Kind::Deployment, Kind::StatefulSet, Kind::Probe]),
        floods,
        &["overload-keeps-leaders", "overload-keeps-nodes", "isolation", "workloads-converge"],
    )
}

pub(super) fn bind_outcome_unknown() -> Plan {
    let binds = |action| proxy(Rule::new(action).subresource("binding").every(2), "scheduler-1", 3_000);
    let mut steps = [Action::TimeoutAfterEffect, Action::Fail(Failure::Internal)].map(binds).to_vec();
    // The scheduler learns neither from the response nor from an event that its pods are bound.
    let blind = proxy(Rule::new(Action::TimeoutAfterEffect).subresource("binding"), "scheduler-1", 7_000);
    steps.push(blind.during([proxy(delay("pods", 4_000), "scheduler-1", 7_000)]));
    plan(
        cluster(1, 1, 2),
        vec![Workload::new(Kind::Packing).period_ms(500)],
        steps,
        &["nodes-not-overcommitted", "pods-get-scheduled"],
    )
}

pub(super) fn stale_scheduler_cache() -> Plan {
    let takeover = |standby| {
        let stop = Step::new(Fault::Terminate, holder(SCHEDULERS), 0).until_elected(SCHEDULERS).after(4_000);
        proxy(delay("pods", 5_000), standby, 10_000).during([stop]).after(1_000)
    };
    let packing = Workload::new(Kind::Packing).size(12).period_ms(500);
    plan(cluster(1, 2, 3), vec![packing], ["scheduler-2", "scheduler-1"].map(takeover), &["nodes-not-overcommitted"])
}

pub(super) fn preemption_stale_cache() -> Plan {
    let steps = [proxy(delay("pods", 2_000), "scheduler-1", 5_000), depose(SCHEDULERS, Fault::Kill)];
    plan(cluster(1, 2, 2), workloads([Kind::Preemption]), steps, &["nodes-not-overcommitted", "preemption-has-cause"])
}

pub(super) fn rolling_restart() -> Plan {
    let layout = Layout { nodes: 2, store_clients: true, ..Layout::default() };
    let mut steps = vec![store(Role::All, Spec::Terminate, 0)];
    for (kind, count) in layout.kinds() {
        let restart = |number| Step::new(Fault::Terminate, &*format!("{}-{number}", kind.prefix()), 0).after(1_500);
        steps.extend((1..=count).map(restart));
    }
    let mut all = workloads([Kind::Deployment, Kind::StatefulSet, Kind::DaemonSet, Kind::Job, Kind::Writer]);
    all.push(informer());
    plan(layout, all, steps, &["workloads-converge", "rollout-bounded", "containers-start-once"])
}

/// One fault in each layer, with bounds that hold on a busy machine.
pub(super) fn short() -> Plan {
    let steps = [
        Step::new(Fault::Kill, "apiserver-1", 500),
        proxy(withhold("pods"), "controllers-*", 1_500),
        depose(CONTROLLERS, Fault::Pause),
    ];
    let all = vec![busy_replica_set(), Workload::new(Kind::Writer), Workload::new(Kind::Lister), informer()];
    let layout = Layout { apiservers: 2, store_clients: true, ..cluster(2, 1, 1) };
    let mut plan =
        plan(layout, all, steps, &["watch-complete", "informer-converges", "no-deposed-writes", "replica-set-bounded"]);
    plan.set_timing(Timing {
        lease_duration_ms: 10_000,
        renew_deadline_ms: 9_000,
        retry_period_ms: 500,
        ..Timing::patient()
    });
    (plan.limits.catch_up_ms, plan.limits.slack_ms) = (20_000, 15_000);
    plan
}

pub(super) fn apiserver_crashes() -> Plan {
    let steps =
        ["apiserver-1", "apiserver-2", "apiserver-1", "apiserver-2"].map(|name| Step::new(Fault::Kill, name, 500));
    let layout = Layout { apiservers: 2, ..cluster(1, 1, 1) };
    plan(layout, vec![busy_replica_set(), Workload::new(Kind::Writer)], steps, &["writes-are-stored"])
}
