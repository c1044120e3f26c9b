//! A long run: rounds of random faults, each with its own seed and cluster.
//!
//! Only one round's history is in memory at a time, and on disk only those that did not pass are kept.

use std::time::{Duration, Instant};

use fairlead_chaos_tests::run::Verdict;

use crate::scenario::long_round;
use crate::{Error, Places, Ran, Target, run};

/// Long enough for the check of memory growth, which needs processes that live for five minutes.
const ROUND: Duration = Duration::from_secs(360);
const ROUND_MIN: Duration = Duration::from_secs(20);

/// The totals of a long run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Soaked {
    /// The worst of all rounds.
    pub verdict: Verdict,
    /// How many rounds there were.
    pub rounds: u64,
    /// Changes of objects in the store.
    pub writes: u64,
    /// Witnessed faults.
    pub faults: u64,
    /// Why a round could not be carried out, which ended the run.
    pub failure: Option<String>,
}

/// Runs rounds for about `length`, starting with `seed`, and calls `report` after each.
///
/// # Errors
/// If the first round could not be carried out.
pub async fn soak(
    seed: u64,
    length: Duration,
    target: &Target,
    places: &Places,
    report: impl Fn(&Ran),
) -> Result<Soaked, Error> {
    let (begun, mut soaked) =
        (Instant::now(), Soaked { verdict: Verdict::Pass, rounds: 0, writes: 0, faults: 0, failure: None });
    while soaked.rounds == 0 || begun.elapsed() + ROUND_MIN < length {
        let time = length.saturating_sub(begun.elapsed()).clamp(ROUND_MIN, ROUND);
        let plan = long_round(seed.wrapping_add(soaked.rounds), time);
        let ran = match run(&plan, target, &places.options(&plan, target)).await {
            Err(error) if soaked.rounds > 0 => {
                let verdict = soaked.verdict.max(Verdict::Inconclusive);
                return Ok(Soaked { verdict, failure: Some(error.to_string()), ..soaked });
            }
            ran => ran?,
        };
        report(&ran);
        soaked.verdict = soaked.verdict.max(ran.verdict());
        soaked.rounds += 1;
        soaked.writes += ran.writes;
        soaked.faults += ran.faults;
        if ran.verdict() == Verdict::Pass {
            ran.remove_histories()?;
        }
    }
    Ok(soaked)
}
