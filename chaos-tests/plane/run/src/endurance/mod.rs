//! An endurance run: one cluster lives through hours of churn and faults, and must not grow.
//!
//! ```text
//! round: new history ─▶ workloads, churn, faults ─▶ convergence ─▶ delete the workloads ─▶ checkers ─▶ sample
//! ```
//! Each round has a history of its own, which starts with the store's objects, so the harness holds one round at a time. The
//! samples are taken of an empty cluster, and so are comparable. Whatever a round's verdict is, the next one follows.

mod churn;
mod growth;
mod sample;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_chaos_tests::cluster::process::State;
use fairlead_chaos_tests::run::Verdict;
use fairlead_plane_history::{Event, Header, Phase};
use tokio::time::{Instant, sleep};

pub use growth::Trend;
use growth::{RESOURCES, Sample};

use crate::cluster::find_panic;
use crate::error::During as _;
use crate::fault::Nemesis;
use crate::scenario::endurance;
use crate::testbed::{converge, run_waves, start_workloads};
use crate::{Cluster, Error, Options, Places, Plan, Ran, Target, check_file, write_report};

/// How many histories of violated rounds stay on disk, and how many of inconclusive ones.
const HISTORIES_MAX: u64 = 10;

/// The pause before a sample, in which idle threads exit and allocators return free memory.
const REST: Duration = Duration::from_secs(60);

/// The totals of an endurance run.
#[derive(Clone, Debug, Default)]
pub struct Endured {
    /// The number of rounds with each verdict.
    pub rounds: BTreeMap<Verdict, u64>,
    /// Changes of objects in the store.
    pub writes: u64,
    /// Witnessed faults.
    pub faults: u64,
    /// How each resource of each process has developed.
    pub trends: Vec<Trend>,
    /// What went wrong outside the rounds' histories.
    pub failures: Vec<(Verdict, String)>,
    /// The CSV file of all samples.
    pub samples: PathBuf,
}

impl Endured {
    /// The worst verdict of all rounds, trends and failures.
    pub fn verdict(&self) -> Verdict {
        let others = self.trends.iter().map(|trend| trend.verdict).chain(self.failures.iter().map(|it| it.0));
        self.rounds.keys().copied().chain(others).max().unwrap_or(Verdict::Inconclusive)
    }
}

struct Endurance<'a> {
    cluster: &'a Cluster,
    begun: Instant,
    csv: File,
    samples: BTreeMap<&'a str, Vec<Sample>>,
    totals: Endured,
}

/// Runs rounds on one cluster until `length` has passed, and calls `report` after each.
///
/// # Errors
/// If the cluster does not start, or the file of samples cannot be created.
pub async fn endure(
    seed: u64,
    length: Duration,
    target: &Target,
    places: &Places,
    report: &dyn Fn(&Ran),
) -> Result<Endured, Error> {
    // The components inherit this, as under `fairlead server`. Memory in steps of 2 MiB would hide a small leak.
    nix::sys::prctl::set_thp_disable(true).during("turn transparent huge pages off")?;
    let first = endurance::round(seed, 0);
    let options = places.options(&first, target);
    let stem = options.history.with_extension("");
    let options = Options { history: stem.with_extension("start.plane.jsonl"), ..options };
    let cluster = Cluster::start(&first.layout, target, &options, first.header()?).await?;
    let targets = target.versions(first.layout.kinds().map(|(kind, _)| kind))?;
    let totals = Endured { samples: stem.with_extension("csv"), ..Endured::default() };
    let mut csv = File::create(&totals.samples).during(format_args!("create {}", totals.samples.display()))?;
    writeln!(csv, "seconds,process,pid,{}", RESOURCES.map(|(name, _)| name).join(",")).during("write the samples")?;
    let mut run = Endurance { cluster: &cluster, begun: Instant::now(), csv, samples: BTreeMap::new(), totals };
    for plan in (0..).map(|index| endurance::round(seed, index)) {
        let header = Header { targets: targets.clone(), argv: options.argv.clone(), ..plan.header()? };
        if let Err(error) = run.round(&plan, &header, &places.options(&plan, target).history, report).await {
            run.totals.failures.push((Verdict::Inconclusive, error.to_string()));
        }
        if !run.totals.failures.is_empty() || run.begun.elapsed() >= length {
            break;
        }
    }
    let mut totals = run.conclude();
    let stopped = cluster.stop().await.and(std::fs::remove_file(&options.history).during("remove the start's history"));
    totals.failures.extend(stopped.err().map(|error| (Verdict::Inconclusive, error.to_string())));
    Ok(totals)
}

impl Endurance<'_> {
    async fn round(
        &mut self,
        plan: &Plan,
        header: &Header,
        history: &Path,
        report: &dyn Fn(&Ran),
    ) -> Result<(), Error> {
        let (cluster, recorder) = (self.cluster, self.cluster.recorder());
        cluster.begin_history(history, header).await?;
        match play(plan, cluster).await {
            Ok(()) => recorder.record(Phase::End),
            Err(error) => recorder.record(Event::Doubt(error.to_string())),
        }
        let processes = sample::processes(cluster);
        let pids = Vec::from_iter(processes.iter().map(|(process, _)| process.pid()));
        recorder.finish().during("write the history")?;
        self.totals.failures.extend(churn::remove_all(cluster).await.err().map(|left| (Verdict::Violated, left)));
        report(&self.check(history.to_owned()).await?);
        sleep(REST).await;
        self.sample().await?;
        // No history has the exit of a member, or any exit between two rounds.
        for ((process, _), pid) in processes.iter().zip(pids) {
            if process.state() == State::Stopped || process.pid() != pid {
                self.totals.failures.push((Verdict::Violated, format!("{} exited by itself", process.name())));
            }
        }
        Ok(())
    }

    /// Checks a history, and either writes its report or removes it.
    async fn check(&mut self, history: PathBuf) -> Result<Ran, Error> {
        let rounds = self.totals.rounds.clone();
        let checked = fairlead_task::spawn_blocking(move || {
            let ran = check_file(&history)?;
            match ran.verdict() == Verdict::Pass || rounds.get(&ran.verdict()) >= Some(&HISTORIES_MAX) {
                true => ran.remove_histories().map(|()| ran),
                false => write_report(&history, None),
            }
        });
        let ran = checked.await.during("check the history")??;
        *self.totals.rounds.entry(ran.verdict()).or_default() += 1;
        self.totals.writes += ran.writes;
        self.totals.faults += ran.faults;
        Ok(ran)
    }

    async fn sample(&mut self) -> Result<(), Error> {
        let seconds = self.begun.elapsed().as_secs();
        let mut write = |name: &str, sample: &Sample| {
            let values = sample.values.map(|value| value.map(|value| value.to_string()).unwrap_or_default());
            writeln!(self.csv, "{seconds},{name},{},{}", sample.pid, values.join(",")).during("write the samples")
        };
        for (process, data) in sample::processes(self.cluster) {
            let Some(pid) = process.pid().filter(|_| process.state() != State::Stopped) else { continue };
            let sample = sample::sample(seconds, pid, Some((process.log_path(), &data))).await;
            write(process.name(), &sample)?;
            self.samples.entry(process.name()).or_default().push(sample);
        }
        write("harness", &sample::sample(seconds, std::process::id(), None).await)
    }

    fn conclude(mut self) -> Endured {
        for (process, _) in sample::processes(self.cluster) {
            let name = process.name();
            let samples = self.samples.remove(name).unwrap_or_default();
            self.totals.trends.extend(growth::trends(name, endurance::is_spared(name), &samples));
            let panic = find_panic(process.log_path(), 0);
            self.totals.failures.extend(panic.map(|line| (Verdict::Violated, format!("{name} panicked: {line}"))));
        }
        self.totals
    }
}

async fn play(plan: &Plan, cluster: &Cluster) -> Result<(), Error> {
    // The checkers have to see a renewal of each leader before its first write.
    sleep(Duration::from_millis(2 * plan.layout.timing.retry_period_ms)).await;
    let (nemesis, client) = (Nemesis::new(cluster, &plan.steps()).await?, cluster.operator().await?);
    let mut workloads = start_workloads(&nemesis, plan).await?;
    tokio::select! {
        () = run_waves(&nemesis, plan) => {}
        never = churn::churn(cluster, &client) => match never {},
    }
    let calm = sleep(Duration::from_millis(plan.calm_ms));
    if let (Err(left), ()) = tokio::join!(churn::remove_churned(cluster, &client), calm) {
        cluster.recorder().record(Event::Failure(left));
    }
    workloads.stop().await;
    converge(&nemesis, plan, workloads).await?;
    cluster.revision().await.map(drop)
}

#[cfg(test)]
mod tests {
    use fairlead_plane_history::{History, Recorder, Request, Response};

    use super::*;

    #[test]
    fn a_rounds_history_leaves_out_the_requests_of_earlier_rounds() {
        let (file, header) = (tempfile::NamedTempFile::new().unwrap(), Header::new("test", 1));
        let recorder = Recorder::new(std::io::sink(), &header, || 0).unwrap();
        let late = Response { id: recorder.next_id(), ..Response::default() };
        recorder.begin(file.path(), &header).unwrap();
        let request = Event::from(Request { id: recorder.next_id(), ..Request::default() });
        recorder.record(late);
        recorder.record(request.clone());
        recorder.finish().unwrap();
        assert_eq!(
            Vec::from_iter(History::open(file.path()).unwrap().records.into_iter().map(|it| it.event)),
            [request]
        );
    }
}
