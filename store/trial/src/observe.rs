//! The schedule of a trial that has joined: catch up, compare at intervals, measure, and compare a last time.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::applier::Applier;
use crate::cluster::Etcd;
use crate::compare::{self, Round};
use crate::measure::{self, Measured};
use crate::report::{Report, Table, Verdict, seconds};
use crate::shared::Shared;
use crate::{Console, Settings};

/// How long the snapshot, its conversion and the backlog may take.
const CATCH_UP_MAX: Duration = Duration::from_secs(3_600);
/// A comparison is repeated for this long, if a member is down or a compaction comes between the hashes.
const RETRY_WINDOW: Duration = Duration::from_secs(60);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// The comparisons that the report lists; older ones are only counted.
const ROUNDS_LISTED_MAX: usize = 50;

/// The entries that the leader has committed and the state lacks.
#[derive(Debug, Default)]
struct Lag {
    samples: u64,
    sum: u64,
    max: u64,
    last: u64,
}

/// What has been found. It outlives an observation that is cancelled.
#[derive(Default)]
struct Findings {
    /// The time since the start, and the result.
    rounds: VecDeque<(Duration, Result<Round, String>)>,
    compared: usize,
    differences: Vec<String>,
    /// Whether a comparison has covered revisions that Fairlead wrote.
    has_compared_writes: bool,
    has_v2_keys: bool,
    measured: Option<Measured>,
}

pub(crate) struct Observer<'a> {
    settings: &'a Settings,
    console: &'a dyn Console,
    etcd: &'a Etcd<'a>,
    shared: &'a Shared,
    begun: Instant,
    caught_up: Option<Duration>,
    lag: Lag,
    findings: Findings,
}

fn lag(shared: &Shared) -> u64 {
    let progress = shared.progress();
    progress.leader_commit.saturating_sub(progress.applied.unwrap_or(0))
}

impl<'a> Observer<'a> {
    pub(crate) fn new(
        settings: &'a Settings,
        console: &'a dyn Console,
        etcd: &'a Etcd<'a>,
        shared: &'a Shared,
    ) -> Observer<'a> {
        let (lag, findings) = Default::default();
        Observer { settings, console, etcd, shared, begun: Instant::now(), caught_up: None, lag, findings }
    }

    /// Returns at the end of the trial's time, at the first difference, or with the reason to stop early.
    pub(crate) async fn observe(&mut self, applier: &Applier) -> Result<(), String> {
        let (shared, console, begun) = (self.shared, self.console, self.begun);
        let catching_up = async {
            let leader_commit =
                shared.progress.subscribe().wait_for(|it| it.leader_commit > 0).await.map(|it| it.leader_commit);
            shared.applied(leader_commit.unwrap_or(0)).await;
            // What was written during the conversion.
            shared.applied(shared.progress().leader_commit).await;
        };
        let waiting = async {
            loop {
                sleep(PROGRESS_INTERVAL).await;
                let doing = match shared.progress() {
                    progress if progress.applied.is_some() => format!("{} entries behind", lag(shared)),
                    progress if progress.committed > 0 => "converting etcd's snapshot".to_owned(),
                    _ => "waiting for the leader's snapshot or log".to_owned(),
                };
                console.show(&format!("{:>6} s  {doing}", begun.elapsed().as_secs()));
            }
        };
        tokio::select! {
            caught_up = timeout(CATCH_UP_MAX, catching_up) => caught_up.map_err(|_| "it did not catch up within an hour")?,
            () = waiting => {}
        }
        self.caught_up = Some(begun.elapsed());
        console.show(&format!(
            "{:>6} s  caught up at entry {}",
            begun.elapsed().as_secs(),
            shared.progress().committed
        ));

        let Observer { settings, etcd, lag: sampled, findings, .. } = self;
        let sampling = async {
            let mut show_at = Instant::now() + PROGRESS_INTERVAL;
            loop {
                let last = lag(shared);
                *sampled = Lag {
                    samples: sampled.samples + 1,
                    sum: sampled.sum.saturating_add(last),
                    max: sampled.max.max(last),
                    last,
                };
                if Instant::now() >= show_at {
                    show_at = Instant::now() + PROGRESS_INTERVAL;
                    let (time, entries) = (begun.elapsed().as_secs(), applier.counts().entries);
                    console.show(&format!("{time:>6} s  {entries} entries applied, {last} behind"));
                }
                sleep(SAMPLE_INTERVAL).await;
            }
        };
        let comparing = async {
            let (end, comparer) = (Instant::now() + settings.length, compare::Comparer { etcd, shared, applier });
            while Instant::now() < end {
                findings.compare(&comparer, console, begun).await.ok();
                if !findings.differences.is_empty() {
                    return Ok(());
                }
                findings.measured = measure::measure(settings, &comparer, None).await.ok().or(findings.measured.take());
                sleep_until(end.min(Instant::now() + settings.interval)).await;
            }
            // The last comparison then covers the state as it is after a restart.
            let restart = applier.restart().await.map_err(|error| format!("the state does not open again: {error}"))?;
            let compared = findings.compare(&comparer, console, begun).await;
            findings.measured =
                measure::measure(settings, &comparer, Some(restart)).await.ok().or(findings.measured.take());
            compared.map_err(|error| format!("the last comparison could not be made: {error}"))
        };
        tokio::select! {
            ended = comparing => ended,
            () = sampling => Ok(()),
        }
    }

    pub(crate) fn report(self, applier: Option<&Applier>, stop_reason: Option<String>) -> Report {
        let Observer { shared, lag, findings, .. } = self;
        let counts = applier.map(Applier::counts).unwrap_or_default();
        let mut facts = vec![
            ("Cluster", format!("{:x}, etcd {}", shared.cluster, shared.lock().record.version)),
            ("Duration", seconds(self.begun.elapsed())),
            ("Caught up after", self.caught_up.map_or("never".to_owned(), seconds)),
            ("Entries applied", counts.entries.to_string()),
            ("Comparisons", findings.compared.to_string()),
        ];
        if counts.snapshots > 0 {
            facts.push((
                "Snapshots",
                format!("{}, the last converted in {}", counts.snapshots, seconds(counts.conversion)),
            ));
        }
        if let Some(mean) = lag.sum.checked_div(lag.samples) {
            facts.push(("Lag in entries", format!("mean {mean}, most {}, last {}", lag.max, lag.last)));
        }
        let rows = findings.rounds.iter().map(|(at, round)| {
            vec![seconds(*at), round.as_ref().map_or_else(|error| format!("not compared: {error}"), Round::to_string)]
        });
        let mut report = Report {
            verdict: if findings.differences.is_empty() { Verdict::Pass } else { Verdict::Different },
            has_left_member: false,
            facts,
            differences: findings.differences,
            doubts: Vec::new(),
            hindrances: Vec::new(),
            notes: Vec::new(),
            resources: measure::table(findings.measured.as_ref()),
            comparisons: Table { head: vec!["After".to_owned(), "Result".to_owned()], rows: rows.collect() },
        };
        if findings.has_v2_keys {
            report.hindrances.push("etcd has keys of the v2 API, which Fairlead neither imports nor serves".to_owned());
        }
        report.hindrances.extend(findings.measured.into_iter().flat_map(|measured| measured.hindrances));
        if counts.snapshots > 1 {
            report
                .notes
                .push("the leader sent a snapshot more than once, so Fairlead did not apply every entry".to_owned());
        }
        match stop_reason {
            Some(reason) => report.doubt(format!("the trial ended early, because {reason}")),
            None if !findings.has_compared_writes && report.verdict == Verdict::Pass => {
                report.doubt("no key was written during the trial, so only the conversion was checked".to_owned());
            }
            None => {}
        }
        report
    }
}

impl Findings {
    async fn compare(
        &mut self,
        comparer: &compare::Comparer<'_>,
        console: &dyn Console,
        begun: Instant,
    ) -> Result<(), String> {
        let deadline = Instant::now() + RETRY_WINDOW;
        let round = loop {
            let attempt = Instant::now();
            match comparer.round(self.compared, &mut self.differences).await {
                // etcd spends at most half of the time on repeated hashes.
                Err(_) if self.differences.is_empty() && Instant::now() < deadline => {
                    sleep(attempt.elapsed().max(Duration::from_millis(500))).await;
                }
                round => break round,
            }
        };
        let time = begun.elapsed();
        match &round {
            Ok(round) => {
                self.compared += 1;
                self.has_compared_writes |= round.has_writes;
                self.has_v2_keys |= round.has_v2_keys;
                console.show(&format!("{:>6} s  {round}", time.as_secs()));
            }
            Err(error) => console.show(&format!("{:>6} s  not compared: {error}", time.as_secs())),
        }
        if self.rounds.len() == ROUNDS_LISTED_MAX {
            self.rounds.pop_front();
        }
        self.rounds.push_back((time, round.clone()));
        round.map(drop)
    }
}
