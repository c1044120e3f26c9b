//! From samples to medians, ratios and verdicts. The JSON report is these types.

use std::collections::BTreeMap;

use fairlead_bench_report::{Bound, Machine, Ratio, Verdict, median};
use serde::Serialize;

use crate::workload::Workload;

pub(crate) const SIDES: [&str; 2] = ["fairlead", "upstream"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Figure {
    #[serde(rename = "cpu_us_per_pod")]
    CpuPerPod,
    #[serde(rename = "cpu_us_per_pod_at_tenth")]
    CpuPerPodAtTenth,
    Growth,
    PodsPerSecond,
    ScaleUpSeconds,
    RolloutSeconds,
    #[serde(rename = "rss_mib")]
    Rss,
    #[serde(rename = "pss_mib")]
    Pss,
    Millicores,
    Millis,
    SlowestMillis,
}

pub(crate) type Figures = BTreeMap<Figure, f64>;

/// One workload on one side, once.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Sample {
    Valid(Figures),
    /// With the reason.
    Invalid(String),
}

#[derive(Debug, Serialize)]
pub(crate) struct Row {
    pub(crate) figure: Figure,
    /// In the order of [`SIDES`]. A side with an invalid sample has none.
    pub(crate) medians: [Option<f64>; 2],
    pub(crate) ratio: Option<Ratio>,
    pub(crate) target: Option<(Bound, Verdict)>,
}

impl Row {
    fn new(figure: Figure, target: Option<Bound>, samples: &[Vec<Sample>; 2]) -> Row {
        let value = |sample: &Sample| match sample {
            Sample::Valid(figures) => figures.get(&figure).copied().filter(|value| value.is_finite()),
            Sample::Invalid(_) => None,
        };
        let values =
            samples.each_ref().map(|side| side.iter().map(value).collect::<Option<Vec<_>>>().unwrap_or_default());
        let ratio = Ratio::of(&values[0], &values[1]).filter(|_| !values[1].contains(&0.0));
        let target = target.map(|target| (target, target.verdict(ratio.map(|ratio| ratio.of_medians))));
        Row { figure, medians: values.map(|side| median(&side)), ratio, target }
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct Measured {
    pub(crate) workload: &'static str,
    pub(crate) description: String,
    pub(crate) rows: Vec<Row>,
    /// In the order of [`SIDES`].
    samples: [Vec<Sample>; 2],
}

impl Measured {
    pub(crate) fn new(workload: Workload, scale: f64, samples: [Vec<Sample>; 2]) -> Measured {
        let rows = workload.rows().iter().map(|&(figure, target)| Row::new(figure, target, &samples)).collect();
        Measured { workload: workload.name(), description: workload.description(scale), rows, samples }
    }

    /// The side and the reason of each invalid sample.
    pub(crate) fn invalid(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let samples =
            SIDES.into_iter().zip(&self.samples).flat_map(|(side, all)| all.iter().map(move |one| (side, one)));
        samples.filter_map(|(side, sample)| match sample {
            Sample::Valid(_) => None,
            Sample::Invalid(reason) => Some((side, reason.as_str())),
        })
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.invalid().next().is_none()
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct Report {
    sides: [&'static str; 2],
    pub(crate) versions: Vec<String>,
    pub(crate) scale: f64,
    pub(crate) repetitions: u16,
    #[serde(flatten)]
    pub(crate) machine: Machine,
    pub(crate) measured: Vec<Measured>,
}

impl Report {
    pub(crate) fn new(versions: Vec<String>, scale: f64, repetitions: u16) -> Report {
        Report { sides: SIDES, versions, scale, repetitions, machine: Machine::read(), measured: Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(target: Bound, ours: &[Option<f64>], upstream: &[Option<f64>]) -> (Row, Verdict) {
        let sample = |value: &Option<f64>| match value {
            Some(value) => Sample::Valid(Figures::from([(Figure::Millis, *value)])),
            None => Sample::Invalid("timed out".to_owned()),
        };
        let row =
            Row::new(Figure::Millis, Some(target), &[ours, upstream].map(|side| side.iter().map(sample).collect()));
        let verdict = row.target.unwrap().1;
        (row, verdict)
    }

    #[test]
    fn the_ratio_is_ours_to_upstreams() {
        let (row, _) = row(Bound::AtMost(1.0), &[1.0, 2.0, 6.0].map(Some), &[8.0, 4.0, 8.0].map(Some));
        assert_eq!(row.ratio, Some(Ratio { of_medians: 0.25, least: 0.125, most: 0.75 }));
    }

    #[test]
    fn a_target_is_met_up_to_its_bound() {
        let verdict = |target, ours| row(target, &[Some(ours)], &[Some(100.0)]).1;
        assert_eq!([25.0, 25.1].map(|ours| verdict(Bound::AtMost(0.25), ours)), [Verdict::Met, Verdict::Missed]);
        assert_eq!([300.0, 299.0].map(|ours| verdict(Bound::AtLeast(3.0), ours)), [Verdict::Met, Verdict::Missed]);
    }

    #[test]
    fn one_invalid_sample_leaves_no_ratio() {
        let (row, verdict) = row(Bound::AtMost(1.0), &[Some(1.0), Some(1.0)], &[Some(9.0), None]);
        assert_eq!((row.medians, row.ratio, verdict), ([Some(1.0), None], None, Verdict::Unknown));
    }

    #[test]
    fn nothing_is_divided_by_zero() {
        for ours in [0.0, 1.0] {
            assert_eq!(row(Bound::AtLeast(3.0), &[Some(ours)], &[Some(0.0)]).1, Verdict::Unknown);
        }
    }
}
