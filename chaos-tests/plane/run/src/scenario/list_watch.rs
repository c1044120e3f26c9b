//! Scenarios for apiservers, their caches, and informers. They need no controller.

use fairlead_chaos_tests::fault::Spec;
use fairlead_chaos_tests::nemesis::Role;
use fairlead_plane_history::Verb;
use fairlead_plane_proxy::{Action, EventType, Failure, Rule};
use fairlead_plane_workload::{Kind, Workload};

use super::build::{apiservers, fail, informer, list_watch, partition, plan, proxy, store, withhold};
use crate::{Fault, Layout, Plan, Step};

const INFORMERS: &str = "informer-*";

fn three_members(apiserver_count: usize) -> Layout {
    Layout { members: 3, store_clients: true, ..apiservers(apiserver_count) }
}

fn probes_and_writer() -> Vec<Workload> {
    vec![Workload::new(Kind::Probe).clients(2), Workload::new(Kind::Writer), informer()]
}

pub(super) fn lost_delete_event() -> Plan {
    let dropped = Rule::new(Action::DropEvents).events(&[EventType::Deleted]).limit(1);
    let relist = proxy(Rule::new(Action::ErrorEvent(Failure::Gone)).limit(1), "informer-1", 0);
    let steps = [
        proxy(dropped, "informer-1", 0).once_effective().during([relist]),
        Step::new(Fault::ProxyLosing(withhold("configmaps")), INFORMERS, 3_000).after(1_000),
    ];
    plan(apiservers(2), list_watch(), steps, &["informer-converges", "informer-deletes"])
}

pub(super) fn watch_during_cache_reset() -> Plan {
    let compact = store(Role::All, Spec::Compact { every_ms: 300 }, 4_000);
    let reset = |apiserver| Step::new(Fault::FreezeCache, apiserver, 0).during([compact.clone()]);
    plan(apiservers(2), list_watch(), [reset("apiserver-2"), reset("apiserver-1").after(3_000)], &["watch-complete"])
}

pub(super) fn lagging_apiserver() -> Plan {
    let visit = |clients| Step::new(Fault::Move("apiserver-2".to_owned()), clients, 1_500).after(1_000);
    let steps = [
        Step::new(Fault::FreezeCache, "apiserver-2", 0).during([
            visit(INFORMERS),
            visit("lister-*"),
            visit("watcher-*"),
        ]),
        proxy(fail(Failure::TooLargeResourceVersion).verbs(&[Verb::List, Verb::Watch]), INFORMERS, 0)
            .during([proxy(Rule::new(Action::CloseWatch).limit(3), INFORMERS, 2_000)])
            .after(1_000),
    ];
    plan(apiservers(2), list_watch(), steps, &["read-versions", "no-relist-storm", "informer-order"])
}

pub(super) fn apiserver_rolling_restart() -> Plan {
    let steps = (1..=3).map(|number| Step::new(Fault::Terminate, &*format!("apiserver-{number}"), 500).after(1_500));
    let mut workloads = probes_and_writer();
    workloads.push(informer().clients(20).period_ms(3_000));
    plan(apiservers(3), workloads, steps.collect::<Vec<_>>(), &["no-relist-storm", "informer-converges"])
}

pub(super) fn initial_events_end_withheld() -> Plan {
    let steps = [proxy(Rule::new(Action::WithholdInitialEventsEnd), "*", 7_000)];
    plan(apiservers(1), list_watch(), steps, &["bookmarks", "informer-syncs-fresh"])
}

pub(super) fn half_open_watch() -> Plan {
    let steps = [proxy(Rule::new(Action::HalfOpenWatch), INFORMERS, 5_000), partition(INFORMERS, 4_000).after(2_000)];
    plan(apiservers(1), list_watch(), steps, &["informer-converges"])
}

pub(super) fn undecodable_event() -> Plan {
    let broken = |action| proxy(Rule::new(action).every(5).limit(4), INFORMERS, 2_500).after(1_000);
    let steps = [Action::CorruptEvents, Action::ErrorEvent(Failure::Internal)].map(broken);
    plan(apiservers(1), list_watch(), steps, &["informer-converges"])
}

pub(super) fn disordered_events() -> Plan {
    let disorder = |action| proxy(Rule::new(action).every(4), INFORMERS, 3_000).after(500);
    plan(
        apiservers(1),
        list_watch(),
        [Action::DuplicateEvents, Action::ReorderEvents].map(disorder),
        &["informer-order"],
    )
}

pub(super) fn consistent_list_slow_store() -> Plan {
    let slow = |on| store(on, Spec::Delay { ms: 150, jitter_ms: 100 }, 4_000);
    plan(three_members(2), list_watch(), [slow(Role::Follower(0)), slow(Role::Leader)], &["consistent-reads"])
}

pub(super) fn api_errors() -> Plan {
    let failures = [Failure::TooManyRequests { retry_after_seconds: 1 }, Failure::Internal, Failure::Unavailable];
    let mut steps: Vec<Step> = failures.map(|failure| proxy(fail(failure).every(2), "*", 1_500)).into();
    steps.push(proxy(fail(Failure::Gone).verbs(&[Verb::Watch]).limit(4), "*", 1_500));
    let lose_response = |action| proxy(Rule::new(action).writes().every(2), "writer-*", 3_000);
    steps.extend([Action::TimeoutAfterEffect, Action::ResetAfterEffect].map(lose_response));
    // Only a create with a generated name shows when it is sent twice.
    let generated = Rule::new(Action::ResetAfterEffect).verbs(&[Verb::Create]).name("").limit(2);
    steps.push(proxy(generated, "writer-*", 0));
    plan(apiservers(1), list_watch(), steps, &["writes-apply-once", "informer-converges"])
}

pub(super) fn stalled_watchers() -> Plan {
    // The target is not the apiserver, whose other clients would then be allowed to suffer.
    let steps = [Step::new(Fault::StalledWatchers(12), "stalled-watchers", 12_000)];
    let mut plan = plan(apiservers(1), probes_and_writer(), steps, &["isolation"]);
    plan.limits.detect_ms = 1_000;
    plan
}

pub(super) fn paused_member() -> Plan {
    let steps = [store(Role::Follower(0), Spec::Pause, 30_000)];
    let mut plan = plan(three_members(1), probes_and_writer(), steps, &["isolation"]);
    // A read that is sent to the paused member is repeated elsewhere after 3 s.
    plan.limits.stall_ms = 2_500;
    plan
}

pub(super) fn restore_under_apiserver() -> Plan {
    let mut plan = plan(
        apiservers(1),
        list_watch(),
        [Step::new(Fault::Restore(0), "store", 6_000)],
        &["consistent-reads", "informer-converges"],
    );
    plan.calm_ms = 8_000;
    plan
}

pub(super) fn restore_with_bump() -> Plan {
    Plan { waves: vec![vec![vec![Step::new(Fault::Restore(100_000), "store", 4_000)]]], ..restore_under_apiserver() }
}

pub(super) fn large_objects() -> Plan {
    let mut workloads = vec![Workload::new(Kind::Writer).period_ms(100).size(100)];
    workloads.extend(list_watch().into_iter().map(|it| Workload { period_ms: 2 * it.period_ms, ..it.clients(1) }));
    let steps = [Step::new(Fault::Kill, "apiserver-1", 500).after(15_000)];
    let mut plan = plan(apiservers(1), workloads, steps, &["requests-succeed", "expiry-is-true", "watch-keeps-up"]);
    // The 60 MB take 5 s to load, and a request may queue behind several MB.
    (plan.limits.catch_up_ms, plan.limits.slow_ms, plan.calm_ms) = (12_000, 3_000, 25_000);
    plan
}

pub(super) fn converted_kinds() -> Plan {
    let workloads = list_watch().into_iter().map(|it| if it.kind == Kind::Writer { it.clients(1) } else { it });
    let steps = [
        Step::new(Fault::Kill, "apiserver-2", 500).after(2_000),
        Step::new(Fault::ChangeStorageVersion, "apiserver-*", 0).after(2_000),
        Step::new(Fault::FailConversion, "apiserver-*", 1_500).after(7_000),
    ];
    let required = ["requests-succeed", "reads-match-store", "watch-complete", "informer-converges"];
    Plan { calm_ms: 8_000, ..plan(apiservers(2), workloads.collect(), steps, &required) }
}
