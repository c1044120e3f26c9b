//! The workloads: their names, sizes and targets, and how one sample of each is taken.

use std::time::Duration;

use fairlead_bench_common::error::{Error, Result, require};
use fairlead_bench_common::sandbox::Sandbox;
use fairlead_bench_report::Bound;
use fairlead_bench_report::text::number;

use crate::objects::Placement;
use crate::programs::{Programs, Side};
use crate::report::{Figure, Figures, Sample};
use crate::{deployment, one_node, pod_start, schedule};

/// For one sandbox, from its first program to the last figure.
const SAMPLE_TIME_MAX: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Workload {
    Schedule(Placement),
    Deployment,
    PodStart,
    Idle,
    Start,
}

const ALL: [Workload; 7] = [
    Workload::Schedule(Placement::Plain),
    Workload::Schedule(Placement::Spread),
    Workload::Schedule(Placement::AntiAffinity),
    Workload::Deployment,
    Workload::PodStart,
    Workload::Idle,
    Workload::Start,
];

/// The workloads whose names begin with one of the prefixes, or all if there is none.
pub(crate) fn select(prefixes: &[String]) -> Result<Vec<Workload>> {
    let matches = |workload: &Workload, prefix: &String| workload.name().starts_with(prefix);
    for prefix in prefixes {
        require(
            !prefix.is_empty() && ALL.iter().any(|workload| matches(workload, prefix)),
            format_args!("--only: {prefix:?} is none of {}", ALL.map(Workload::name).join(", ")),
        )?;
    }
    let is_selected =
        |workload: &Workload| prefixes.is_empty() || prefixes.iter().any(|prefix| matches(workload, prefix));
    Ok(ALL.into_iter().filter(is_selected).collect())
}

impl Workload {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Workload::Schedule(Placement::Plain) => "schedule-plain",
            Workload::Schedule(Placement::Spread) => "schedule-spread",
            Workload::Schedule(Placement::AntiAffinity) => "schedule-anti-affinity",
            Workload::Deployment => "deployment",
            Workload::PodStart => "pod-start",
            Workload::Idle => "idle",
            Workload::Start => "start",
        }
    }

    pub(crate) fn runs_a_node(self) -> bool {
        matches!(self, Workload::PodStart | Workload::Idle | Workload::Start)
    }

    /// The number of pods, or of idle seconds.
    fn size(self, scale: f64) -> usize {
        let (full, least) = match self {
            Workload::Schedule(_) => (10_000.0, 10),
            Workload::Deployment => (5_000.0, 5),
            Workload::PodStart => (15.0, 3),
            Workload::Idle => (20.0, 2),
            Workload::Start => (0.0, 0),
        };
        ((full * scale).round() as usize).max(least)
    }

    pub(crate) fn description(self, scale: f64) -> String {
        let size = self.size(scale);
        let count = |count: usize| if count < 100 { count.to_string() } else { number(count as f64) };
        match self {
            Workload::Schedule(placement) => {
                format!(
                    "{} pods on {} nodes, {}",
                    count(size),
                    count(schedule::nodes_for(size)),
                    placement.description()
                )
            }
            Workload::Deployment => {
                format!("from 0 to {} pods, then a rolling update; memory with {} pods", count(size), count(2 * size))
            }
            Workload::PodStart => format!("pod created to Running, image present, median of {size} pods"),
            Workload::Idle => format!("all processes of an idle one-node cluster, over {size} s"),
            Workload::Start => "a one-node cluster from its first process to a Ready node".to_owned(),
        }
    }

    /// The rows of the report, in order.
    pub(crate) fn rows(self) -> &'static [(Figure, Option<Bound>)] {
        use Bound::{AtLeast, AtMost};
        match self {
            Workload::Schedule(_) => &[
                (Figure::CpuPerPod, Some(AtMost(0.1))),
                (Figure::PodsPerSecond, Some(AtLeast(3.0))),
                (Figure::Rss, Some(AtMost(0.5))),
                (Figure::CpuPerPodAtTenth, None),
                (Figure::Growth, Some(AtMost(1.0))),
            ],
            Workload::Deployment => &[
                (Figure::CpuPerPod, Some(AtMost(0.17))),
                (Figure::ScaleUpSeconds, None),
                (Figure::RolloutSeconds, None),
                (Figure::Rss, Some(AtMost(0.5))),
                (Figure::CpuPerPodAtTenth, None),
                (Figure::Growth, Some(AtMost(1.0))),
            ],
            Workload::PodStart => &[(Figure::Millis, Some(AtMost(0.25))), (Figure::SlowestMillis, None)],
            Workload::Idle => &[(Figure::Pss, Some(AtMost(0.25))), (Figure::Millicores, Some(AtMost(0.2)))],
            Workload::Start => &[(Figure::Millis, Some(AtMost(0.1)))],
        }
    }

    pub(crate) async fn sample(self, programs: &Programs, side: Side, scale: f64) -> Sample {
        let figures = async {
            if self.runs_a_node() {
                return self.measure(programs, side, scale).await;
            }
            let tenth = self.measure(programs, side, scale / 10.0).await;
            let tenth = tenth.map_err(|error| Error::new(format!("at a tenth of the size: {error}")))?;
            with_growth(self.measure(programs, side, scale).await?, &tenth)
        };
        figures.await.map_or_else(|error| Sample::Invalid(error.to_string()), Sample::Valid)
    }

    async fn measure(self, programs: &Programs, side: Side, scale: f64) -> Result<Figures> {
        let (sandbox, size) = (Sandbox::new(self.runs_a_node())?, self.size(scale));
        let sample = async {
            match self {
                Workload::Schedule(placement) => schedule::measure(&sandbox, programs, side, placement, size).await,
                Workload::Deployment => deployment::measure(&sandbox, programs, side, size).await,
                Workload::PodStart => pod_start::measure(&sandbox, programs, side, size).await,
                Workload::Idle => one_node::idle(&sandbox, programs, side, Duration::from_secs(size as u64)).await,
                Workload::Start => one_node::start(&sandbox, programs, side).await,
            }
        };
        sandbox.supervise(SAMPLE_TIME_MAX, Box::pin(sample)).await
    }
}

/// Adds by what factor the cost per pod has grown from a tenth of the size.
fn with_growth(mut full: Figures, tenth: &Figures) -> Result<Figures> {
    let cost = |figures: &Figures| figures.get(&Figure::CpuPerPod).copied().filter(|cost| *cost > 0.0);
    let (large, small) =
        cost(&full).zip(cost(tenth)).ok_or_else(|| Error::new("no CPU time was measured".to_owned()))?;
    full.extend([(Figure::CpuPerPodAtTenth, small), (Figure::Growth, large / small)]);
    Ok(full)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workloads_are_selected_by_prefix() {
        let names = |prefixes: &[&str]| {
            let prefixes: Vec<_> = prefixes.iter().map(ToString::to_string).collect();
            select(&prefixes).map(|selected| selected.into_iter().map(Workload::name).collect::<Vec<_>>())
        };
        assert_eq!(names(&["start", "schedule-s", "start"]).unwrap(), ["schedule-spread", "start"]);
        assert_eq!(names(&[]).unwrap().len(), ALL.len());
        assert!(
            names(&["idle", "pods"])
                .unwrap_err()
                .to_string()
                .starts_with("--only: \"pods\" is none of schedule-plain, ")
        );
        names(&[""]).unwrap_err();
    }

    #[test]
    fn a_tenth_is_a_tenth_down_to_the_smallest_scale() {
        for workload in [Workload::Schedule(Placement::Plain), Workload::Deployment] {
            for scale in [1.0, 0.3, 0.01] {
                assert_eq!(workload.size(scale), 10 * workload.size(scale / 10.0));
            }
        }
    }

    #[test]
    fn growth_is_the_factor_between_the_costs() {
        let cost = |cost| Figures::from([(Figure::CpuPerPod, cost)]);
        let figures = with_growth(cost(300.0), &cost(200.0)).unwrap();
        assert_eq!((figures[&Figure::Growth], figures[&Figure::CpuPerPodAtTenth]), (1.5, 200.0));
        with_growth(cost(300.0), &cost(0.0)).unwrap_err();
    }
}
