//! Draws an operator's work, to be laid over a schedule of other faults so that those strike in the middle of it.

use crate::fault::Spec;
use crate::model::random::Random;

/// A cluster of three stays within this many voters.
const VOTERS_MIN: u64 = 3;
const VOTERS_MAX: u64 = 5;
/// Shorter schedules get no operations.
const LENGTH_MS_MIN: u64 = 2_000;

/// Operations for a cluster of three and a safety phase of `length_ms`, as (at, for, operation).
///
/// No schedule has both auth and a restore: which entries of a log were denied is worked out from an empty auth state.
pub(crate) fn draw_operations(seed: u64, length_ms: u64) -> Vec<(u64, u64, Spec)> {
    let (mut random, mut drawn) = (Random::new(seed ^ 0x6f70_6572_6174_6f72), Vec::new());
    if length_ms < LENGTH_MS_MIN {
        return drawn;
    }
    let (mut voters, mut at_ms) = (VOTERS_MIN, 0);
    let changes = if random.chance(700) { random.between(1, 3) } else { 0 };
    for _ in 0..changes {
        at_ms += random.below(length_ms * 3 / 4 / changes);
        drawn.push((at_ms, 0, membership_change(&mut random, &mut voters)));
    }
    let at_ms = random.below(length_ms / 2);
    match random.below(10) {
        0..4 => drawn.push((at_ms, random.between(length_ms / 8, length_ms / 2), Spec::Auth)),
        4..7 => drawn.push((at_ms, random.between(300, length_ms / 4), Spec::Restore { bump: random.chance(500) })),
        _ => {}
    }
    drawn
}

fn membership_change(random: &mut Random, voters: &mut u64) -> Spec {
    let leader = random.chance(500);
    match random.below(10) {
        0..4 if *voters > VOTERS_MIN => {
            *voters -= 1;
            Spec::RemoveMember { leader }
        }
        0..2 | 4 if *voters < VOTERS_MAX => {
            *voters += 1;
            Spec::AddVoter
        }
        0..7 => {
            let promote = *voters < VOTERS_MAX && random.chance(700);
            *voters += u64::from(promote);
            Spec::AddLearner { isolate: random.chance(500), promote }
        }
        7 => Spec::UpdatePeerUrl { leader },
        _ => Spec::ReplaceMember { leader },
    }
}
