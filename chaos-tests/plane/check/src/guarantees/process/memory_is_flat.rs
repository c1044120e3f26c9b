//! Compares the memory of each long-lived process late in its life with that early in it.
//!
//! Medians are compared, so that peaks do not count. Store members are left out, since their data grows.

use std::collections::BTreeMap;

use fairlead_plane_history::{Event, Role};

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Run, ms};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-58",
    name: "memory-is-flat",
    statement: "No component's memory grows beyond the limit from the second quarter of its life to the last.",
    check,
};

const SAMPLES_MIN: usize = 8;

fn check(run: &Run<'_>, found: &mut Findings) {
    let mut incarnations = BTreeMap::<_, Vec<(u64, usize)>>::new();
    for (pos, _, event) in run.events() {
        if let Event::Memory(memory) = event
            && let Some(incarnation) = run.incarnation(&memory.name, pos).filter(|it| it.info.role != Role::Store)
        {
            incarnations.entry((&memory.name, incarnation.start)).or_default().push((memory.bytes, pos));
        }
    }
    for ((name, _), samples) in incarnations.iter().filter(|(_, samples)| samples.len() >= SAMPLES_MIN) {
        if run.at(samples[samples.len() - 1].1).saturating_sub(run.at(samples[0].1)) < ms(run.limits.memory_window_ms) {
            continue;
        }
        found.case();
        let median = |quarter: usize| {
            let mut part = samples[samples.len() * quarter / 4..samples.len() * (quarter + 1) / 4].to_vec();
            part.sort_unstable();
            part[part.len() / 2]
        };
        let (early, first) = median(1);
        let (late, last) = median(3);
        let summary = format!("{name} went from {} MiB to {} MiB", early >> 20, late >> 20);
        let allowed =
            (early / 100).saturating_mul(run.limits.memory_growth_percent).max(run.limits.memory_growth_bytes);
        match late.saturating_sub(early) > allowed {
            true => found.violation(last, [first], summary),
            false => found.note(summary),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::Memory;

    #[test]
    fn warm_up_and_peaks_are_no_growth() {
        detects(&GUARANTEE, |h, bad| {
            for (sample, flat) in (0..).zip([10, 50, 90, 100, 100, 100, 100, 100, 100, 100, 900, 110]) {
                h.record(Memory { name: "api".into(), bytes: if bad { 100 + 50 * sample } else { flat } << 20 });
                h.wait(60_000);
            }
        });
    }
}
