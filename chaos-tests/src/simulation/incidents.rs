//! Draws the incidents of a simulated run.

use crate::fault::{DataFile, FileDamage, Spec};
use crate::model::random::Random;

/// Shorter schedules get no incidents.
const LENGTH_MS_MIN: u64 = 2_000;
/// 0.45 to 1 election timeout of the simulated members, like 450 ms to 1 s at the default flags.
const SYNC_DELAY_MS: (u64, u64) = (225, 500);

/// Incidents for a safety phase of `length_ms`, as (at, for, incident).
///
/// One that stops no member may run beside the other faults, where it tests safety. One of any kind follows them, on the
/// members, flags and files that they have left. It runs alone, so that its deadlines are checked.
pub(super) fn draw_incidents(seed: u64, length_ms: u64) -> Vec<(u64, u64, Spec)> {
    let (mut random, mut drawn) = (Random::new(seed ^ 0x696e_6369_6465_6e74), Vec::new());
    if length_ms < LENGTH_MS_MIN {
        return drawn;
    }
    if random.chance(400) {
        let incident = if random.chance(650) { dialling(&mut random) } else { slow_syncs(&mut random, false) };
        drawn.push((random.below(length_ms / 2), random.between(500, 3_000), incident));
    }
    let incident = match random.below(16) {
        0..4 => {
            let files = [DataFile::FlushedSegment, DataFile::NewestSegment, DataFile::Identity, DataFile::Generation];
            let (file, damage) = (files[random.below(4) as usize], FileDamage::ALL[random.below(4) as usize]);
            Spec::DamagedFile { file, damage }
        }
        4..7 => Spec::Rollback,
        7..10 => dialling(&mut random),
        10..12 => slow_syncs(&mut random, true),
        12..14 => Spec::SlowSnapshot,
        14 => Spec::StaggeredStart,
        _ => Spec::IsolatedStart,
    };
    let for_ms = random.between(500, 2_500);
    let cell = random.pick(&Spec::matrix()).cloned().filter(|_| random.chance(330));
    drawn.push((length_ms - 1, for_ms, cell.unwrap_or(incident)));
    drawn
}

fn dialling(random: &mut Random) -> Spec {
    Spec::Dialling { leader: random.chance(650), inbound: random.chance(650) }
}

fn slow_syncs(random: &mut Random, restart: bool) -> Spec {
    Spec::SlowSyncs { delay_ms: random.between(SYNC_DELAY_MS.0, SYNC_DELAY_MS.1), restart }
}
