//! The whole way once: tiny workloads against members of ours and, where one is installed, of a real etcd; and against our
//! apiserver.
//!
//! Asserts that the figures are there and sane, and nothing about their size: the machine is shared, and ours a debug build.

use std::fs;
use std::path::Path;
use std::time::Duration;

use fairlead_bench::aim::AIMS;
use fairlead_bench::report::{Measured, Outcome, Report, text};
use fairlead_bench::run::{Options, run};
use fairlead_bench::sample::Figure;
use fairlead_bench::target::Target;
use fairlead_bench::workload::{self, Settings};
use fairlead_chaos_tests::cluster::process;

const REPETITIONS: usize = 2;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_short_run_has_sane_figures_of_both_targets() -> anyhow::Result<()> {
    let cache = Path::new("no cache is needed");
    let mut targets = vec![Target::find("fairlead", cache)?];
    if process::Target::etcd().is_ok() {
        targets.push(Target::find("etcd", cache)?);
    }
    let options = Options {
        workloads: workload::ALL.iter().filter(|it| ["put-64", "watch-100-flat"].contains(&it.name)).collect(),
        repetitions: REPETITIONS,
        settings: Settings { length: Duration::from_millis(600), members: 3, keys: 1_000 },
        targets,
    };
    let mut told = 0;
    let report = run(&options, |_| told += 1).await?;
    assert_eq!((told, report.measured.len(), report.targets.len()), (2, 2, options.targets.len()));
    assert_sane(&report, REPETITIONS);
    let puts = &report.measured[0];
    let syncs = &puts.row_of(Figure::Syncs).expect("a target shows that it syncs").medians;
    assert!(syncs.iter().all(|syncs| syncs.is_some_and(|syncs| syncs > 0.0)), "{syncs:?}");
    let shown = text::markdown(&report);
    assert!(shown.contains("| put-64 | puts/s | "), "{shown}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_short_run_has_sane_figures_of_an_apiserver_and_leaves_none_behind() -> anyhow::Result<()> {
    let targets = vec![Target::find("kube", Path::new("no cache is needed"))?];
    let workloads = workload::chosen(&[], &targets)?;
    let options = Options {
        workloads,
        repetitions: 1,
        // More pods than a page has.
        settings: Settings { length: Duration::from_millis(500), members: 1, keys: 600 },
        targets,
    };
    let report = run(&options, |_| {}).await?;
    assert_eq!(report.measured.len(), options.workloads.len());
    assert_sane(&report, 1);
    let footprint = report.measured.last().expect("workloads were measured");
    for figure in [Figure::Start, Figure::Idle, Figure::Loaded] {
        assert!(medians(footprint, figure)[0] > 1.0, "{figure:?}: {:?}", footprint.rows);
    }
    assert_eq!(apiservers_of_ours(), Vec::<String>::new());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_step_of_every_scenario_has_figures_at_a_tiny_scale() -> anyhow::Result<()> {
    assert_figures(&["aged", "delay", "queue", "expiry", "cold", "pods-mix", "archive-put", "archive-restore"]).await?;
    // Apart from those, since an election makes a sample of `mass` invalid.
    assert_figures(&["upkeep", "updated", "big", "cost", "wide", "file", "stored-pods", "mass"]).await
}

/// Runs the scenarios at the same time.
async fn assert_figures(scenarios: &[&str]) -> anyhow::Result<()> {
    let targets = vec![Target::find("fairlead", Path::new("no cache is needed"))?];
    let mut runs = tokio::task::JoinSet::new();
    for &scenario in scenarios {
        let options = Options {
            workloads: workload::chosen(&[scenario.to_owned()], &targets)?,
            repetitions: 1,
            settings: Settings { length: Duration::from_millis(50), members: 1, keys: 500 },
            targets: targets.clone(),
        };
        runs.spawn(async move { (options.workloads.len(), run(&options, |_| {}).await) });
    }
    for (rows, report) in runs.join_all().await {
        let report = report?;
        assert_eq!(report.measured.len(), rows);
        for measured in &report.measured {
            let (name, notes) = (measured.workload, measured.notes());
            assert!(notes.is_empty() && !measured.rows.is_empty(), "{name}: {notes:?}");
            assert!(measured.rows.iter().all(|row| row.medians[0].is_some_and(f64::is_finite)), "{measured:?}");
            for aim in AIMS.iter().filter(|aim| aim.workload == name) {
                assert!(medians(measured, aim.figure)[0] > 0.0, "{measured:?}");
            }
        }
    }
    Ok(())
}

/// The median of each target.
fn medians(measured: &Measured, figure: Figure) -> Vec<f64> {
    measured.row_of(figure).map(|row| row.medians.iter().copied().flatten().collect()).unwrap_or_default()
}

/// Every repetition was measured and proves something, and its figures can be.
fn assert_sane(report: &Report, repetitions: usize) {
    let targets = report.targets.len();
    for measured in &report.measured {
        assert!(measured.is_valid(), "{}: {:?}", measured.workload, measured.notes());
        for outcome in measured.outcomes.iter().flatten() {
            assert!(matches!(outcome, Outcome::Measured(_)), "{}: {outcome:?}", measured.workload);
        }
        assert_eq!(measured.outcomes.iter().flatten().count(), repetitions * targets);
        for figure in [Figure::Rate, Figure::P50, Figure::P99, Figure::Cpu] {
            let seen = medians(measured, figure);
            assert_eq!(seen.len(), targets, "{} {figure:?}", measured.workload);
            assert!(seen.iter().all(|it| it.is_finite() && *it > 0.0), "{} {figure:?} {seen:?}", measured.workload);
        }
        let (half, most) = (medians(measured, Figure::P50), medians(measured, Figure::P99));
        assert!(half.iter().zip(&most).all(|(half, most)| half <= most), "{half:?} {most:?}");
    }
}

/// Command lines of apiservers that this process has started and that are still there.
fn apiservers_of_ours() -> Vec<String> {
    let processes = fs::read_dir("/proc").expect("Linux has it").filter_map(|entry| Some(entry.ok()?.path()));
    let is_ours = |process: &Path| {
        let status = fs::read_to_string(process.join("status")).unwrap_or_default();
        status.lines().any(|line| line.strip_prefix("PPid:\t") == Some(&std::process::id().to_string()))
    };
    let command = |process: &Path| fs::read_to_string(process.join("cmdline")).unwrap_or_default().replace('\0', " ");
    let ours = processes.filter(|process| is_ours(process)).map(|process| command(&process));
    ours.filter(|command| command.contains(" apiserver ")).collect()
}
