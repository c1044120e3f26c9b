//! Decides whether a process's resources are flat after the warm-up. No I/O.
//!
//! The first third of the samples is compared with the last. Growth is the lower quartile of the last less the upper quartile of
//! the first, so that neither a peak nor the sawtooth of a compaction counts.

use std::fmt;

use fairlead_chaos_tests::run::Verdict;

/// Long enough for Events to expire, and for the journal, the Raft log and RocksDB's memtables to reach their limits.
const WARM_UP_SECONDS: u64 = 30 * 60;
const SAMPLES_MIN: usize = 12;
/// Growth up to this share of the early value is flat.
const GROWTH_PERCENT_MAX: u64 = 10;

/// The name of each resource, and the growth that is flat however small the early value is.
pub(super) const RESOURCES: [(&str, u64); 5] =
    [("memory_kib", 1_024), ("descriptors", 2), ("threads", 2), ("tasks", 4), ("disk_kib", 256)];

/// What a process held at one time.
pub(super) struct Sample {
    pub(super) seconds: u64,
    pub(super) pid: u32,
    /// In the order of [`RESOURCES`].
    pub(super) values: [Option<u64>; 5],
}

/// How one resource of one process has developed.
#[derive(Clone, Debug)]
pub struct Trend {
    /// Violated if it grew; inconclusive with too few samples.
    pub verdict: Verdict,
    description: String,
}

impl fmt::Display for Trend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.description)
    }
}

fn quartiles(values: &[u64]) -> [u64; 3] {
    let mut sorted = values.to_vec();
    sorted.sort_unstable();
    let (last, quarter) = (sorted.len() - 1, sorted.len() / 4);
    [quarter, last / 2, last - quarter].map(|index| sorted[index])
}

fn compare(values: &[u64], allowance: u64) -> (Verdict, String) {
    if values.len() < SAMPLES_MIN {
        return (Verdict::Inconclusive, format!("{} of {SAMPLES_MIN} samples after the warm-up", values.len()));
    }
    let third = values.len() / 3;
    let ([_, early, high], [low, late, _]) = (quartiles(&values[..third]), quartiles(&values[values.len() - third..]));
    let grew = low.saturating_sub(high) > allowance.max(early * GROWTH_PERCENT_MAX / 100);
    (if grew { Verdict::Violated } else { Verdict::Pass }, format!("{early} -> {late}"))
}

/// The trend of each resource. Of a process that faults restart, only the disk can show one.
pub(super) fn trends(process: &str, is_spared: bool, samples: &[Sample]) -> Vec<Trend> {
    let was_restarted = samples.windows(2).any(|pair| pair[0].pid != pair[1].pid);
    let trend = |(index, (resource, allowance)): (usize, (&str, u64))| {
        let warm = samples.iter().filter(|sample| sample.seconds >= WARM_UP_SECONDS);
        let (verdict, detail) = match is_spared && was_restarted {
            true => (Verdict::Inconclusive, "it was restarted".to_owned()),
            false => compare(&Vec::from_iter(warm.filter_map(|sample| sample.values[index])), allowance),
        };
        Trend { verdict, description: format!("{process:14} {resource:12} {detail}") }
    };
    RESOURCES.into_iter().enumerate().filter(|(_, (name, _))| is_spared || *name == "disk_kib").map(trend).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEADY: [u64; 5] = [30_000, 20, 4, 200, 2_000];

    /// Two hours of samples, in which one resource is so many percent of its steady value at each minute.
    fn samples(resource: usize, percent: fn(u64) -> u64) -> Vec<Sample> {
        let sample = |minute| {
            let mut values = STEADY;
            values[resource] = values[resource] * percent(minute) / 100;
            Sample { seconds: minute * 60, pid: 1, values: values.map(Some) }
        };
        (0..120).step_by(2).map(sample).collect()
    }

    fn verdicts(samples: &[Sample]) -> Vec<Verdict> {
        trends("a", true, samples).iter().map(|trend| trend.verdict).collect()
    }

    #[test]
    fn a_leak_of_any_resource_is_a_violation() {
        for resource in 0..RESOURCES.len() {
            let mut expected = [Verdict::Pass; 5];
            expected[resource] = Verdict::Violated;
            assert_eq!(verdicts(&samples(resource, |minute| 100 + 2 * minute)), expected);
        }
        assert_eq!(verdicts(&samples(0, |minute| 100 + minute / 3))[0], Verdict::Violated, "6 MB an hour");
        assert_eq!(verdicts(&samples(0, |minute| 100 + minute + minute % 7 * 5))[0], Verdict::Violated);
    }

    #[test]
    fn warm_up_peaks_and_a_sawtooth_are_flat() {
        let shapes: [fn(u64) -> u64; 3] = [
            |minute| minute.min(30) * 10,
            |minute| if minute > 114 { 900 } else { 100 },
            |minute| 100 + minute % 23 * 9,
        ];
        for shape in shapes {
            assert_eq!(verdicts(&samples(0, shape)), [Verdict::Pass; 5]);
        }
    }

    #[test]
    fn a_short_run_or_a_restart_is_inconclusive() {
        let mut flat = samples(0, |_| 100);
        assert_eq!(verdicts(&flat[..20]), [Verdict::Inconclusive; 5]);
        flat[59].pid = 2;
        assert_eq!(verdicts(&flat), [Verdict::Inconclusive; 5]);
    }
}
