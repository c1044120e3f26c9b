//! Bisects a condition's ladder for one harm, over the trials so far.
//!
//! A harm counts at a level only if two trials show it. So no point gets a third trial, and a later trial never changes a step
//! that the search has taken.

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
    let (mut low, mut high, mut found) = (0, ladder.len(), Search::Never);
    while low < high {
        let middle = low.midpoint(high);
        let point = Point { condition, level: ladder[middle], kills: harm == Harm::NoLeader };
        let tried: Vec<&Trial> = trials.iter().filter(|it| it.point == point).collect();
        if tried.iter().any(|it| !it.observed.harms.contains(&harm)) {
            low = middle + 1;
        } else if tried.len() < REPEATS {
            return Search::Try(point);
        } else {
            (high, found) = (middle, Search::First(tried[0]));
        }
    }
    found
}
