//! Bisects a condition's ladder for one harm, over the trials so far.
//!
//! A harm counts at a level if two of at most three trials show it. Every trial counts for every harm, so one that comes and
//! goes is also found below a level that the bisection has taken for harmless.

use super::journal::Trial;
use super::{Condition, Harm, Point};

const REPEATS: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Search<'t> {
    /// The search needs a trial of this point.
    Try(Point),
    /// A trial of the first level that has the harm.
    First(&'t Trial),
    /// Not even the last level has it.
    Never,
}

pub(super) fn search(condition: Condition, harm: Harm, trials: &[Trial]) -> Search<'_> {
    // Longer pauses make an election necessary, so only the first election can be a needless one.
    if (condition, harm) == (Condition::LeaderPause, Harm::NeedlessElection) {
        return match search(condition, Harm::AnyElection, trials) {
            Search::First(first) if !first.observed.harms.contains(&harm) => Search::Never,
            other => other,
        };
    }
    let ladder = condition.ladder();
    let point = |step: usize| Point { condition, level: ladder[step], kills: harm == Harm::NoLeader };
    let (mut low, mut high, mut found) = (0, ladder.len(), Search::Never);
    for step in 0..ladder.len() {
        let tried = trials.iter().filter(|it| it.point == point(step));
        let (with, without): (Vec<_>, Vec<_>) = tried.partition(|it| it.observed.harms.contains(&harm));
        match (with.len(), without.len()) {
            (0, 0) => {}
            (REPEATS.., _) => {
                (high, found) = (step, Search::First(with[0]));
                break;
            }
            (0, _) | (_, REPEATS..) => low = step + 1,
            _ => return Search::Try(point(step)),
        }
    }
    if low < high { Search::Try(point(low.midpoint(high))) } else { found }
}
