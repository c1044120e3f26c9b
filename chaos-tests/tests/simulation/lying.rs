//! No safety guarantee rests on the failure detector: with one that answers at random, only the stability of terms is lost.

use fairlead_chaos_tests::simulation::{Blow, Plan, run_with_lying_detector};

use super::{Folder, all_runs_pass, seeds};

const STEPS: u64 = 8_000;
/// I-12, liveness, and I-15, steady delay: both promise that no election happens without a cause.
const STABILITY: [u8; 2] = [12, 15];

/// The seed's plan without incidents. They have deadlines, and after a rolled-back disk any election can lose writes. Only every tenth
/// seed has an operator's work, which takes long.
fn plan(seed: u64) -> Plan {
    let mut plan = Plan::of(seed, STEPS);
    plan.schedule.retain(|strike| match &strike.blow {
        Blow::Operation(spec) if spec.is_incident() => false,
        Blow::Operation(_) => seed.is_multiple_of(10),
        _ => true,
    });
    plan
}

#[test]
fn safety_holds_with_a_lying_detector() {
    all_runs_pass("lying_detector", seeds(1..2, 1..11, 1..301), &|seed, file| {
        let mut ran = run_with_lying_detector(&plan(seed), file)?;
        ran.judged.retain(|judged| !STABILITY.contains(&judged.invariant.0));
        Ok(ran)
    });
}

#[test]
fn lies_alone_depose_leaders() {
    let (plan, folder) = (Plan { schedule: Vec::new(), ..Plan::of(1, 4_000) }, Folder::new());
    let ran = run_with_lying_detector(&plan, &folder.file("lies")).expect("it runs");
    let leaders = std::fs::read_to_string(ran.history).expect("it was written").matches(r#""leader":{"term""#).count();
    assert!(leaders > 2, "{leaders} leaders");
}
