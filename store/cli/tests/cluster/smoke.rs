//! The chaos suite itself, on our store: all that the profile `smoke` does, recorded, judged, and replayable.
//!
//! Without a floor for the traffic's rate, so that it says the same on a busy machine. The real thing is
//! `fairlead chaos run smoke`. `make test` plays only `mixed`; the simulation has the other scenarios' faults.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use fairlead_chaos_tests::history::{Event, FaultStep, History, MemberStep};
use fairlead_chaos_tests::run::target::Candidate;
use fairlead_chaos_tests::run::{Options, Verdict, judge_history, replay_plan, run};
use fairlead_chaos_tests::scenario::{PROFILES, Setting, find};

const SEED: u64 = 7;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_scenario_of_the_smoke_profile_is_survived_recorded_and_leaves_nothing() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let smoke = PROFILES.iter().find(|profile| profile.name == "smoke").expect("there is one");
    let is_quick = std::env::var_os("FAIRLEAD_QUICK").is_some();
    for name in smoke.scenarios.iter().filter(|name| !is_quick || **name == "mixed") {
        play(name, folder.path(), None).await?;
    }
    Ok(())
}

/// The older binary is a script that logs which member it starts (`store --name NAME`) and then runs the present one.
///
/// A member may start on it twice: the leader that is killed halfway may be the one that is not upgraded yet.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_member_starts_on_the_older_binary_until_it_is_upgraded() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let (older, program) = (folder.path().join("older"), candidate(folder.path())?.program);
    std::os::unix::fs::symlink(fs::canonicalize(program.program())?, folder.path().join("older.real"))?;
    fs::write(&older, "#!/bin/sh\necho \"$3\" >> \"$0.log\"\nexec \"$0.real\" \"$@\"\n")?;
    fs::set_permissions(&older, fs::Permissions::from_mode(0o755))?;
    let history = play("upgrade", folder.path(), Some(&older)).await?;

    // In this scenario only an upgrade stops a member by other means than SIGKILL.
    let (mut upgraded, mut expected) = (BTreeSet::new(), Vec::new());
    for record in history.records() {
        let Event::Member(member) = &record.event else { continue };
        match &member.step {
            MemberStep::Started if !upgraded.contains(&member.id) => expected.push(format!("n{}", member.id)),
            MemberStep::Ended { status, .. } if !status.contains("SIGKILL") => {
                upgraded.insert(member.id);
            }
            _ => {}
        }
    }
    assert_eq!(upgraded, BTreeSet::from([1, 2, 3]));
    let log = fs::read_to_string(folder.path().join("older.log"))?;
    let mut started: Vec<&str> = log.lines().collect();
    started.sort_unstable();
    expected.sort_unstable();
    assert_eq!(started, expected);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restores_from_an_archive_equal_the_history() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let judged = fairlead_chaos_tests::check::judge(&play("archive-short", folder.path(), None).await?);
    let verdicts: Vec<_> = judged.iter().filter(|it| ["archive", "backup"].contains(&it.checker)).collect();
    assert!(verdicts.len() == 2 && verdicts.iter().all(|it| it.verdict.is_valid()), "{verdicts:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_planted_bug_in_restores_from_an_archive_is_found() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let (script, sound) = (folder.path().join("planted"), candidate(folder.path())?);
    std::os::unix::fs::symlink(fs::canonicalize(sound.program.program())?, script.with_extension("real"))?;
    fs::write(&script, "#!/bin/sh\nexport FAIRLEAD_PLANTED=restore-whole-batch\nexec \"$0.real\" \"$@\"\n")?;
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755))?;
    let planted = Candidate { program: fairlead_chaos_tests::cluster::process::Target::Fairlead(script), ..sound };
    let plan = find("archive-short").and_then(|it| it.plan(&Setting { seed: SEED, ours: true }, None));
    let mut plan = plan.expect("there is a plan");
    plan.limits.rate_floor = 0;
    let ran = run(&plan, &planted, &options("planted", folder.path())).await?;
    let found: Vec<_> = ran.violated().map(|it| format!("{}: {}", it.checker, it.verdict)).collect();
    assert!(found.iter().any(|it| it.starts_with("archive") && it.contains("differs from the history")), "{found:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promoted_standby_shares_nothing_with_the_old_site() -> anyhow::Result<()> {
    use fairlead_chaos_tests::history::{Answer, Answered, Event, History, KeyValue, Outcome, Return};
    let folder = tempfile::tempdir()?;
    let history = play("standby", folder.path(), None).await?;
    // Changes the standby's responses, which are those with a bumped revision.
    let verdict = |change: fn(&mut Answered)| {
        let mut events: Vec<_> = history.records().iter().map(|it| (it.at, it.event.clone())).collect();
        for (_, event) in &mut events {
            match event {
                Event::Return(Return { outcome: Outcome::Ok(it), .. }) if it.revision > 1_000_000_000 => change(it),
                _ => {}
            }
        }
        let judged =
            fairlead_chaos_tests::check::judge(&History::from_events(history.header().clone(), events).unwrap());
        judged.into_iter().find(|it| it.checker == "standby").unwrap().verdict.to_string()
    };
    fn keys(response: &mut Answered, is_first: bool) -> Option<&mut Vec<KeyValue>> {
        let Answer::Range(read) = &mut response.answer else { return None };
        (read.kvs.iter().any(|it| it.mod_revision > 1_000_000_000) != is_first).then_some(&mut read.kvs)
    }
    assert_eq!(verdict(|_| {}), "valid (1 checked)");
    assert!(verdict(|it| it.revision = 2).contains("which the old site has used"));
    assert!(verdict(|it| drop(keys(it, true).map(Vec::pop))).contains("differs from the history"));
    assert!(verdict(|it| drop(keys(it, false).map(Vec::pop))).contains("it has lost"));
    let foreign = verdict(|it| {
        let Some(keys) = keys(it, false) else { return };
        keys.push(KeyValue { key: "incident/old".to_owned(), ..keys[0].clone() });
    });
    assert!(foreign.contains("only the old site was sent"), "{foreign}");
    Ok(())
}

/// One round of `rejected-forward`, which has a DROP, a REJECT and a reset rule. Each has to stop packets.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forwarded_put_is_applied_once_behind_a_rejecting_firewall() -> anyhow::Result<()> {
    if !rustix::process::geteuid().is_root() {
        fairlead_dev::skip!("network namespaces need root");
        return Ok(());
    }
    let folder = tempfile::tempdir()?;
    let plan = find("rejected-forward").and_then(|it| it.plan(&Setting { seed: SEED, ours: true }, None));
    let mut plan = plan.expect("there is a plan");
    plan.schedule.truncate(1);
    plan.limits.rate_floor = 0;
    plan.safety_ms = plan.schedule[0].at_ms + 1_000;
    let ran = run(&plan, &candidate(folder.path())?, &options("firewall", folder.path())).await?;
    let not_valid: Vec<_> = ran.judged.iter().filter(|it| !it.verdict.is_valid()).collect();
    assert_eq!(ran.verdict(), Verdict::Pass, "{:?} {not_valid:#?}", ran.doubts);
    Ok(())
}

pub(super) fn candidate(cache: &Path) -> anyhow::Result<Candidate> {
    Ok(Candidate::find(&format!("fairlead={}", crate::settings::ours().program().display()), cache)?)
}

pub(super) fn options(name: &str, folder: &Path) -> Options {
    Options {
        history: folder.join(format!("{name}.jsonl")),
        ledgers: folder.join("ledgers"),
        argv: Vec::new(),
        keep: None,
    }
}

async fn play(name: &str, folder: &Path, upgrade_from: Option<&Path>) -> anyhow::Result<History> {
    let candidate = candidate(folder)?;
    let plan = find(name).and_then(|scenario| scenario.plan(&Setting { seed: SEED, ours: true }, upgrade_from));
    let Some(mut plan) = plan else { anyhow::bail!("there is a plan") };
    plan.limits.rate_floor = 0;
    if upgrade_from.is_some() {
        // Lagging takes thousands of writes, and `S-08` covers it.
        plan.schedule.retain(|planned| planned.fault.id() != "F-73");
    }
    let ran = run(&plan, &candidate, &options(name, folder)).await?;
    let violated: Vec<_> = ran.violated().collect();
    assert!(violated.is_empty(), "{name}: {violated:#?}");
    assert_ne!(ran.verdict(), Verdict::Violated, "{name}");
    assert!(ran.doubts.is_empty(), "{name}: {:?}", ran.doubts);
    assert!(ran.counted.succeeded > 100, "{name}: {:?}", ran.counted);
    assert_eq!(fs::read_dir(folder.join("ledgers"))?.count(), 0, "{name}: the ledger is closed");

    let (history, _) = judge_history(&ran.history)?;
    let witnessed = history.records().iter().filter(
        |record| matches!(&record.event, Event::Fault(fault) if matches!(fault.step, FaultStep::Witnessed { .. })),
    );
    assert_eq!(witnessed.count(), plan.schedule.len(), "{name}");
    assert_eq!(replay_plan(&ran.history)?, plan, "the history holds the whole plan");
    Ok(history)
}
