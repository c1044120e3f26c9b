//! `chaos run` on a target that is known to be bad: it passes when it violates what it is known to, and nothing else.

use std::io::{self, Write};

use fairlead_chaos_tests::run::target::Candidate;
use fairlead_chaos_tests::scenario::Expected;

use super::play::{Places, play};
use super::scenarios::{Reports, plan};
use super::{INCONCLUSIVE, VIOLATED, say, status};

/// How often a scenario may be run until what must be found is found.
const TRIES: u64 = 3;
/// Between the seeds of two tries, so that no try has the seed of another run.
const SEEDS_APART: u64 = 1_000;

/// Runs a scenario; its exit status.
pub(super) async fn control(
    name: &str,
    seed: u64,
    candidate: &Candidate,
    places: &Places,
    expected: &Expected,
    reports: &mut Reports,
) -> anyhow::Result<u8> {
    for again in 0..TRIES {
        let (ran, took) = play(&plan(name, seed + again * SEEDS_APART, candidate, None)?, candidate, places).await?;
        let mut out = io::stdout().lock();
        say::ran(&mut out, &ran, took)?;
        let (surprises, found, verdict) = (expected.surprises(&ran), ran.violated().count(), ran.verdict());
        let is_doubtful = !ran.doubts.is_empty();
        reports.extend(ran.report.map(|report| *report));
        for surprise in surprises.unexpected.iter().chain(&surprises.missing) {
            writeln!(out, "SURPRISE {name}: {surprise}")?;
        }
        if !surprises.unexpected.is_empty() {
            return Ok(VIOLATED);
        }
        if surprises.missing.is_empty() {
            if found == 0 {
                return Ok(status(verdict));
            }
            writeln!(
                out,
                "expected {name}: all violations are known bugs of {} {}",
                candidate.name, candidate.version
            )?;
            return Ok(if is_doubtful { INCONCLUSIVE } else { 0 });
        }
        if again + 1 < TRIES {
            writeln!(out, "         retrying: the known bug may not have been triggered")?;
        }
    }
    Ok(VIOLATED)
}
