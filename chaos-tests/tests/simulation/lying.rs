//! No safety guarantee rests on the failure detector: with one that answers at random, only the stability of terms is lost.

use anyhow::ensure;
use fairlead_chaos_tests::simulation::{Plan, run_with_lying_detector};

use super::{all_runs_pass, seeds};

const STEPS: u64 = 10_000;
/// I-12, liveness, and I-15, steady delay: both promise that no election happens without a cause.
const STABILITY: [u8; 2] = [12, 15];
/// The faults of a plan alone cause about half as many.
const LEADERS_MIN: usize = 8;

#[test]
fn safety_holds_with_a_lying_detector() {
    all_runs_pass("lying_detector", seeds(1..2, 1..11, 1..301), &|seed, file| {
        let mut ran = run_with_lying_detector(&Plan::of(seed, STEPS), file)?;
        let leaders = std::fs::read_to_string(file)?.matches("\"leader\"").count();
        ensure!(leaders >= LEADERS_MIN, "the lies had no effect: {leaders} leaders");
        ran.judged.retain(|judged| !STABILITY.contains(&judged.invariant.0));
        Ok(ran)
    });
}
