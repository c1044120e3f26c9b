//! Simulated runs of each incident. Each passes, and violates its guarantee once its history is changed to that of a bad store.

use std::collections::BTreeSet;

use fairlead_chaos_tests::check::judge;
use fairlead_chaos_tests::fault::{DataFile, FileDamage, Spec};
use fairlead_chaos_tests::history::{Answer, Code, Event, Failure, FaultStep, History, Outcome, Request, WatchStep};
use fairlead_chaos_tests::run::{Ran, judge_history};
use fairlead_chaos_tests::simulation::{Blow, Plan, STEPS, Whom};
use fairlead_chaos_tests::traffic::etcd::{Crowd, Kind};

use super::Folder;
use super::operations::passes_twice_alike;
use super::uneven::{checked, passes, plan, witnessed};

fn incidents(members: usize, for_ms: u64, incidents: &[Spec]) -> Plan {
    let row = |incident: &Spec| (10, for_ms, Whom::Leader, Blow::Operation(incident.clone()));
    let crowds = vec![Crowd { kind: Kind::Register, clients: 3, pause_ms: 60 }];
    Plan { members, crowds, ..plan(1, &incidents.iter().map(row).collect::<Vec<_>>()) }
}

/// Asserts that a checker reports `expected` once `change` was applied to every event.
#[track_caller]
pub(super) fn assert_violated(ran: &Ran, checker: &str, expected: &str, mut change: impl FnMut(&mut Event)) {
    let (history, _) = judge_history(&ran.history).expect("it was written");
    let mut records = history.records().to_vec();
    records.iter_mut().for_each(|record| change(&mut record.event));
    let judged = judge(&History::new(history.header().clone(), records).expect("it is well-formed"));
    let verdict = &judged.iter().find(|judged| judged.checker == checker).expect("the checker exists").verdict;
    assert!(verdict.violation().is_some_and(|it| it.explanation.contains(expected)), "{checker}: {verdict}");
}

/// A change that fails the reads which `is_failed` selects by member and key.
fn failing_reads(is_failed: impl Fn(u64, &str) -> bool) -> impl FnMut(&mut Event) {
    let mut failed = BTreeSet::new();
    move |event| match event {
        Event::Invoke(it) if matches!(&it.request, Request::Range(range) if is_failed(it.member, &range.key)) => {
            failed.insert(it.op);
        }
        Event::Return(it) if failed.contains(&it.op) => {
            it.outcome = Outcome::Failed(Failure { code: Code::Other, message: "timed out".to_owned() });
        }
        _ => {}
    }
}

#[test]
fn single_member_refuses_each_damaged_file_and_loses_nothing() {
    let files = [DataFile::FlushedSegment, DataFile::NewestSegment, DataFile::Identity, DataFile::Generation];
    let damages = [FileDamage::ChangedByte, FileDamage::Missing, FileDamage::Empty, FileDamage::Cut];
    let all = files.map(|file| damages.map(|damage| Spec::DamagedFile { file, damage })).concat();
    let folder = Folder::new();
    let ran = passes(&incidents(1, 0, &all), &folder, "damaged-files");
    assert_eq!(witnessed(&ran, "starts"), 16 * 3);
    // A changed byte may be in padding.
    assert!(witnessed(&ran, "refused") >= 12 * 3);
    assert_violated(&ran, "damaged file", "0 of the members [1] served", failing_reads(|_, _| true));
    assert_violated(&ran, "damaged file", "without the acknowledged put of \"incident/1/0\"", |event| {
        if let Event::Return(returned) = event
            && let Outcome::Ok(response) = &mut returned.outcome
            && let Answer::Range(ranged) = &mut response.answer
        {
            ranged.kvs.retain(|kv| kv.key != "incident/1/0");
        }
    });
}

#[test]
fn rolled_back_follower_catches_up_and_the_run_is_deterministic() {
    let damage = Spec::DamagedFile { file: DataFile::NewestSegment, damage: FileDamage::Cut };
    let folder = Folder::new();
    let ran = passes_twice_alike(&incidents(3, 0, &[Spec::Rollback, Spec::Rollback, damage]), &folder, "rollback");
    assert_eq!(witnessed(&ran, "caught_up"), 2);
    assert_violated(&ran, "rollback", "2 of the members [1, 2, 3] served", failing_reads(|member, _| member == 2));
}

#[test]
fn old_copy_elects_nobody_while_the_only_other_holder_of_its_writes_is_down() {
    passes_twice_alike(&incidents(3, 6_000, &[Spec::HiddenRollback]), &Folder::new(), "durable");
}

#[test]
fn majority_serves_with_one_way_dialling_and_slow_syncs() {
    let all = [
        Spec::Dialling { leader: true, inbound: true },
        Spec::Dialling { leader: false, inbound: false },
        Spec::SlowSyncs { delay_ms: 400, restart: true },
    ];
    let folder = Folder::new();
    let ran = passes(&incidents(3, 500, &all), &folder, "majority");
    assert!(checked(&ran, "majority serves") >= 7);
    assert_violated(&ran, "majority serves", "could not be dialled; 2 must", failing_reads(|member, _| member != 1));
}

#[test]
fn one_slow_snapshot_suffices_under_writes() {
    let folder = Folder::new();
    let ran = passes(&incidents(3, 0, &[Spec::SlowSnapshot]), &folder, "slow-snapshot");
    assert_eq!(witnessed(&ran, "snapshots"), 1);
    assert_violated(&ran, "one snapshot", "needed 2 snapshots", |event| {
        if let Event::Fault(fault) = event
            && let FaultStep::Witnessed { figures } = &mut fault.step
        {
            figures.insert("snapshots".to_owned(), 2);
        }
    });
}

#[test]
fn member_that_starts_without_a_quorum_fails_no_client() {
    let folder = Folder::new();
    passes(&incidents(1, 0, &[Spec::StaggeredStart]), &folder, "single-restart");
    let ran = passes(&incidents(3, 3_000, &[Spec::IsolatedStart, Spec::StaggeredStart]), &folder, "lone-start");
    assert_violated(&ran, "starting member", "all endpoints", failing_reads(|_, key| key == "any-endpoint"));
    assert_violated(&ran, "starting member", "failed a watch", |event| {
        if let Event::Watch(watch) = event
            && let WatchStep::Closed(closed) = &mut watch.step
        {
            closed.reason = "etcdserver: no leader".to_owned();
        }
    });
}

#[test]
fn fifty_seeds_draw_every_kind_of_incident() {
    let plans: Vec<Plan> = (1..=50).map(|seed| Plan::of(seed, STEPS)).collect();
    let kinds: BTreeSet<&str> = plans.iter().flat_map(|plan| &plan.schedule).map(|it| it.blow.kind()).collect();
    assert!(
        ["F-23", "F-38", "F-63", "F-66", "F-67", "F-68", "F-69"].iter().all(|kind| kinds.contains(kind)),
        "{kinds:?}"
    );
    let stored = serde_json::to_value(&plans).expect("they serialize");
    assert_eq!(serde_json::from_value::<Vec<Plan>>(stored).ok(), Some(plans));
}
