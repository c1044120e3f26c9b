//! The chaos profile `neighbours`, with neighbours that are small enough for a development build.
//!
//! The real thing is `fairlead chaos run neighbours` on a release build.

use fairlead_chaos_tests::fault::Spec;
use fairlead_chaos_tests::run::target::Candidate;
use fairlead_chaos_tests::run::{Plan, Verdict, run};
use fairlead_chaos_tests::scenario::{Setting, find};
use fairlead_chaos_tests::traffic::etcd::Neighbour;

use super::smoke::{candidate, options};

fn small_plan(name: &str, candidate: &Candidate) -> Plan {
    let setting = Setting { seed: 1, ours: candidate.is_ours() };
    let mut plan = find(name).and_then(|scenario| scenario.plan(&setting, None)).expect("there is a plan");
    for planned in &mut plan.schedule {
        if let Spec::Neighbour(neighbour) = &mut planned.fault {
            *neighbour = match *neighbour {
                Neighbour::Writers { .. } => Neighbour::Writers { clients: 16 },
                Neighbour::Lists { .. } => Neighbour::Lists { clients: 2, keys: 100 },
                Neighbour::Sorts { .. } => Neighbour::Sorts { clients: 8, keys: 2_000 },
                Neighbour::Watchers { .. } => Neighbour::Watchers { watchers: 1_500 },
                Neighbour::Leases { .. } => Neighbour::Leases { leases: 1_000, seconds: 10 },
                Neighbour::Quota => Neighbour::Quota,
            };
        }
    }
    if name.contains("quota") {
        // Of two values of a flag, the later one holds.
        plan.flags.push(format!("--quota-backend-bytes={}", 16 << 20));
    }
    plan.limits.rate_floor = 0;
    plan
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quiet_client_survives_each_neighbour_and_the_death_of_the_leader() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let ours = candidate(folder.path())?;
    for neighbour in ["writers", "slow-link", "lists", "sorts", "watchers", "leases", "quota"] {
        let name = format!("neighbour-{neighbour}-kill");
        let ran = run(&small_plan(&name, &ours), &ours, &options(&name, folder.path())).await?;
        let not_valid: Vec<_> = ran.judged.iter().filter(|it| !it.verdict.is_valid()).collect();
        assert_eq!(ran.verdict(), Verdict::Pass, "{name}: {:?} {not_valid:#?}", ran.doubts);
        let delays = &ran.report.expect("a run of processes has one").1.delays;
        assert!(delays.len() >= 6 && delays.iter().all(|row| row.succeeded > 0), "{name}: {delays:#?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_etcd_loses_the_lease() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let etcd = Candidate::find("etcd", folder.path())?;
    let ran = run(&small_plan("neighbour-quota", &etcd), &etcd, &options("quota", folder.path())).await?;
    assert!(ran.violated().any(|it| it.checker == "quiet leader"), "{:?} {:#?}", ran.doubts, ran.judged);
    Ok(())
}
