//! `chaos run` and `replay`, for the store.

use std::cell::RefCell;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use fairlead_chaos_tests::external::Schedule;
use fairlead_chaos_tests::history::is_plane_history;
use fairlead_chaos_tests::program::is_store;
use fairlead_chaos_tests::report;
use fairlead_chaos_tests::run::target::Candidate;
use fairlead_chaos_tests::run::{self, Ran, soak};

use super::play::{Places, play, until_interrupted};
use super::report::{rows, write_index};
use super::scenarios::{self, Runner, plan};
use super::{INTERRUPTED, Usage, endpoints, external, failed, reject_plane_history, say, status, subject, time, worse};
use crate::access::AccessFlags;

/// What a soak runs again and again.
const SOAKED: &str = "mixed-long";
/// Whom a run is about unless it is told, and a control.
pub const OURS: &str = "fairlead";
const CONTROL: &str = "etcd";
/// Requests a second, unless `--rate` is given.
const ENDPOINTS_RATE: u32 = 200;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Scenarios and profiles: see `chaos list`; `soak` with --for; `program` with --subject.
    #[arg(required_unless_present_any = ["etcdctl", "external-options", "length"], value_name = "SCENARIO|PROFILE")]
    #[arg(conflicts_with_all = ["etcdctl", "prefix"])]
    pub names: Vec<String>,
    /// The store under test: fairlead, etcd, etcd-3.5.1 (fetched from PyPI), or NAME=PATH of a program with etcd's flags.
    /// Default: fairlead, which is this program, or etcd for `control`.
    #[arg(long, value_name = "TARGET")]
    pub target: Option<String>,
    /// An older binary of the target. Scenario `upgrade` needs it; with it `mixed` and a soak also draw rolling upgrades, and
    /// profile `pr` includes `upgrade`.
    #[arg(long, value_name = "PATH")]
    pub upgrade_from: Option<PathBuf>,
    /// Seed for all random choices.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Number of consecutive seeds to run.
    #[arg(long, default_value_t = 1, value_name = "COUNT")]
    pub seeds: u64,
    /// Duration of `soak` or a run with --endpoints: 90s, 20m, 1h.
    #[arg(long = "for", value_name = "TIME", value_parser = time)]
    pub length: Option<Duration>,
    /// Directory for histories and reports.
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// Keep the members' data and logs in this directory.
    #[arg(long, value_name = "DIR")]
    pub keep: Option<PathBuf>,
    #[command(flatten)]
    pub subject: subject::Args,
    #[command(flatten)]
    pub(super) external: external::Args,
    #[command(flatten)]
    access: AccessFlags,
}

#[derive(Debug, clap::Args)]
pub struct ReplayArgs {
    /// The history file of the run to repeat.
    pub history: PathBuf,
    /// The store under test, as for `run`.
    #[arg(long, default_value = "fairlead", value_name = "TARGET")]
    pub target: String,
    /// Directory for the new history and its report.
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// Keep the members' data and logs in this directory.
    #[arg(long, value_name = "DIR")]
    pub keep: Option<PathBuf>,
}

impl Args {
    pub fn places(&self) -> anyhow::Result<Places> {
        Places::new(self.out.as_deref(), self.keep.as_deref())
    }

    /// Whether the run checks something that the user has started.
    pub fn is_external(&self) -> bool {
        self.names.is_empty() || self.external != external::Args::default()
    }

    /// The load and the faults of such a run.
    pub fn schedule(&self, default_rate: u32) -> anyhow::Result<Schedule> {
        if self.target.is_some() || self.upgrade_from.is_some() || self.keep.is_some() || self.seeds != 1 {
            let flags = "--target, --upgrade-from, --keep or --seeds";
            return Err(Usage(format!("a run with {} takes no {flags}", external_flags())).into());
        }
        let mut schedule = self.external.schedule(default_rate, &self.places()?.out).map_err(usage)?;
        (schedule.length, schedule.seed) = (self.length, self.seed);
        Ok(schedule)
    }

    /// The seeds of `--seed` and `--seeds`.
    pub fn seeds(&self) -> Result<Range<u64>, Usage> {
        let end = self.seed.checked_add(self.seeds).filter(|end| *end > self.seed);
        Ok(self.seed..end.ok_or_else(|| Usage::new("--seeds has to be at least 1, and the last seed below 2^64"))?)
    }
}

fn external_flags() -> &'static str {
    if is_store() { "--endpoints" } else { "--endpoints or --kubeconfig" }
}

fn usage(error: anyhow::Error) -> Usage {
    Usage(format!("{error:#}"))
}

pub fn run(args: &Args) -> anyhow::Result<u8> {
    if args.names == [subject::NAME] {
        return subject::run(args);
    }
    if args.subject != subject::Args::default() {
        let flags = "--subject, --only, --list, --fail-fast, --jobs, --replicas and --no-report";
        return Err(Usage(format!("{flags} are for `run {}`", subject::NAME)).into());
    }
    if args.is_external() {
        return external(args);
    }
    let places = args.places()?;
    if args.names == ["soak"] {
        return soak(args, &places.find(args.target.as_deref().unwrap_or(OURS))?, &places);
    }
    let (mut names, is_control) = scenarios::select(&args.names)?;
    if args.length.is_some() {
        return Err(Usage::new("--for is for `run soak` and --endpoints").into());
    }
    if args.names.iter().any(|it| it == "pr") && args.upgrade_from.is_some() {
        names.push("upgrade".to_owned());
    }
    let seeds = args.seeds()?;
    let candidate = places.find(args.target.as_deref().unwrap_or(if is_control { CONTROL } else { OURS }))?;
    if args.names.iter().any(|it| it == "operator") && !candidate.can_archive() {
        println!("skipped  archive: {} has no --archive-to", candidate.name);
        names.retain(|name| name != "archive");
    }
    let mut runner = Runner::new(&candidate, args.upgrade_from.as_deref(), &places, is_control);
    let work = async {
        let mut worst = 0;
        for seed in seeds {
            for name in &names {
                // What one run could not do says nothing about the others.
                worst = worse(worst, runner.run(name, seed).await.unwrap_or_else(|error| failed(&error)));
            }
        }
        match runner.reports.as_slice() {
            [] => {}
            [(only, _)] => println!("report: {}", only.html.display()),
            all => println!("report: {}", write_index(&places.out, &report::index(&rows(all)))?.display()),
        }
        Ok(worst)
    };
    until_interrupted(work)?.unwrap_or(Ok(INTERRUPTED))
}

fn external(args: &Args) -> anyhow::Result<u8> {
    let schedule = args.schedule(ENDPOINTS_RATE)?;
    if !args.names.is_empty() {
        return Err(Usage(format!("--faults, --rate and --recovery-timeout need {}", external_flags())).into());
    }
    endpoints::run(&endpoints::settings(&args.access, args.external.prefix.clone(), schedule).map_err(usage)?)
}

pub fn replay(args: &ReplayArgs) -> anyhow::Result<u8> {
    let places = args.places()?;
    reject_plane_history(&args.history)?;
    let whole = args.history.with_extension("plane.jsonl");
    if is_plane_history(&whole) {
        return Err(Usage(format!("this is only the store's part of a run: replay {}", whole.display())).into());
    }
    let candidate = places.find(&args.target)?;
    let plan = run::replay_plan(&args.history)?;
    let work = async {
        let (ran, took) = play(&plan, &candidate, &places).await?;
        say::ran(&mut io::stdout().lock(), &ran, took)?;
        Ok(status(ran.verdict()))
    };
    until_interrupted(work)?.unwrap_or(Ok(INTERRUPTED))
}

impl ReplayArgs {
    pub fn places(&self) -> anyhow::Result<Places> {
        Places::new(self.out.as_deref(), self.keep.as_deref())
    }
}

fn soak(args: &Args, candidate: &Candidate, places: &Places) -> anyhow::Result<u8> {
    let Some(length) = args.length else { return Err(Usage("a soak needs --for, as in `--for 1h`".to_owned()).into()) };
    let begun = RefCell::new(Instant::now());
    let one = |seed| async move {
        play(&plan(SOAKED, seed, candidate, args.upgrade_from.as_deref())?, candidate, places).await.map(|(ran, _)| ran)
    };
    let told = |ran: &Ran| {
        let took = begun.replace(Instant::now()).elapsed();
        if let Err(error) = say::ran(&mut io::stdout().lock(), ran, took) {
            tracing::warn!(%error, "cannot write to standard output");
        }
    };
    let Some(soaked) = until_interrupted(soak::soak(args.seed, length, one, told))? else { return Ok(INTERRUPTED) };
    let soaked = soaked?;
    println!(
        "{:8} soak of {} {}: {} s, {} runs, {} operations ({} unknown), {} faults, {} runs that did not pass, peak memory {} MiB",
        say::word(soaked.verdict()),
        candidate.name,
        candidate.description(),
        soaked.took.as_secs(),
        soaked.runs,
        soaked.operations,
        soaked.unknown,
        soaked.faults,
        soaked.remarkable.len(),
        soaked.memory_mib.map_or("?".to_owned(), |it| it.to_string()),
    );
    Ok(status(soaked.verdict()))
}
