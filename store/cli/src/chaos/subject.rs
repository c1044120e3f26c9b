//! `chaos run program`: replicas of a user's program under faults. `fairlead chaos run controller` shares some of the flags.

use std::ffi::OsString;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use fairlead_chaos_program::{Error, Fault, Report, Settings};
use fairlead_chaos_tests::run::{self, Verdict};
use fairlead_store::base::shell::quoted;
use futures::StreamExt as _;

use super::external::show;
use super::play::until_interrupted;
use super::run::OURS;
use super::{INTERRUPTED, Usage, status};

/// The scenario name that selects this command.
pub const NAME: &str = "program";
const REPLICAS: u8 = 3;
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
const RECOVERY_TIMEOUT_MAX: Duration = Duration::from_secs(3_600);
const DEFAULT_JOBS_MAX: usize = 7;

/// The flags of every run that has a subject.
#[derive(Debug, Default, PartialEq, clap::Args)]
#[group(id = "subject-options")]
#[command(next_help_heading = "Options of `run program`, which checks your own program's election and cache")]
pub struct Args {
    /// Shell command that runs one replica in the foreground. It gets the store's URLs in $CHAOS_ENDPOINTS, a key prefix in
    /// $CHAOS_PREFIX, and a file for its report lines in $CHAOS_REPORT; see docs/chaos/testing-a-program.md
    #[arg(long, value_name = "COMMAND")]
    pub subject: Option<String>,
    /// Inject only these faults
    #[arg(long, value_name = "FAULT", value_delimiter = ',')]
    pub only: Vec<String>,
    /// Print the faults, without injecting them
    #[arg(long)]
    pub list: bool,
    /// Stop after the first violation
    #[arg(long)]
    pub fail_fast: bool,
    /// Number of runs at a time, each with its own store and replicas [default: one for each core, at most 7]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(1..=32))]
    pub jobs: Option<u8>,
    /// Number of replicas of the program [default: 3]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(2..=9))]
    pub replicas: Option<u8>,
    /// The program writes no report lines: check only its writes to the store, for progress and fencing
    #[arg(long)]
    pub no_report: bool,
}

#[derive(Debug, clap::Args)]
pub struct KeepArgs {
    command: String,
}

/// The hidden command that runs each replica.
pub fn keep(args: &KeepArgs) -> anyhow::Result<u8> {
    fairlead_chaos_program::keep(&args.command).context("run the replica")
}

fn select(only: &[String]) -> Result<Vec<Fault>, Usage> {
    let names = Fault::ALL.map(Fault::name);
    if let Some(unknown) = only.iter().find(|name| !names.contains(&name.as_str())) {
        return Err(Usage(format!("--only: no fault {unknown:?}; expected {}", names.join(", "))));
    }
    Ok(Fault::ALL.into_iter().filter(|fault| only.is_empty() || only.iter().any(|name| name == fault.name())).collect())
}

/// The command line that repeats a run, without its fault and seed.
fn replay(args: &super::run::Args, subject: &str) -> String {
    let flags = [
        args.subject.replicas.map(|replicas| format!(" --replicas {replicas}")),
        args.subject.no_report.then(|| " --no-report".to_owned()),
        args.target.as_deref().map(|target| format!(" --target {}", quoted(target))),
        args.external.recovery_timeout.map(|timeout| format!(" --recovery-timeout {}s", timeout.as_secs())),
    ];
    let flags: String = flags.into_iter().flatten().collect();
    format!("{} chaos run {NAME} --subject {}{flags}", quoted(&crate::program::name()), quoted(subject))
}

/// Checks the program; returns the exit status.
pub fn run(common: &super::run::Args) -> anyhow::Result<u8> {
    let args = &common.subject;
    if common.length.is_some() || common.upgrade_from.is_some() || common.external.has_load() {
        return Err(Usage(format!("`run {NAME}` takes no --for, --upgrade-from, --faults or --rate")).into());
    }
    let (faults, seeds) = (select(&args.only)?, common.seeds()?);
    if args.list {
        faults.iter().for_each(|fault| show(&format!("{:17}  {}", fault.name(), fault.description())));
        return Ok(0);
    }
    let subject = args.subject.as_deref().filter(|subject| !subject.trim().is_empty());
    let subject = subject.ok_or_else(|| Usage(format!("`run {NAME}` needs --subject, the command of one replica")))?;
    let recovery_timeout = common.external.recovery_timeout.unwrap_or(RECOVERY_TIMEOUT);
    if recovery_timeout.is_zero() || recovery_timeout > RECOVERY_TIMEOUT_MAX {
        return Err(Usage::new("--recovery-timeout has to be between 1s and 1h").into());
    }
    let places = common.places()?;
    let candidate = places.find(common.target.as_deref().unwrap_or(OURS))?;
    let mut keeper = vec![std::env::current_exe().context("find this program")?.into_os_string()];
    keeper.extend(["chaos", "keep-replica", "--"].map(OsString::from));
    let settings = Settings {
        subject: subject.to_owned(),
        replicas: args.replicas.unwrap_or(REPLICAS).into(),
        expects_report: !args.no_report,
        recovery_timeout,
        target: candidate.program.clone(),
        keeper,
        out: std::path::absolute(places.out.join(NAME)).context("--out")?,
        keep: places.keep,
        replay: replay(common, subject),
    };
    let cores = || std::thread::available_parallelism().map_or(1, usize::from).min(DEFAULT_JOBS_MAX);
    let plan = seeds.flat_map(|seed| faults.iter().map(move |fault| (*fault, seed)));
    let runs = plan.map(|(fault, seed)| fairlead_chaos_program::run(&settings, fault, seed));
    let (mut report, began) =
        (Report::new(subject, format!("{} {}", candidate.name, candidate.version)), Instant::now());
    eprintln!("checking {} replicas on {} {}", settings.replicas, candidate.name, candidate.version);
    let work = async {
        let mut runs = futures::stream::iter(runs).buffer_unordered(args.jobs.map_or_else(cores, usize::from));
        while let Some(outcome) = runs.next().await {
            let outcome = outcome?;
            show(&outcome.to_string());
            let is_last = args.fail_fast && outcome.verdict == Verdict::Violated;
            report.runs.push(outcome);
            if is_last {
                break;
            }
        }
        Ok::<_, Error>(())
    };
    let ended = until_interrupted(work)?.transpose();
    let ended = ended.map_err(|error| run::Error::Precondition { what: error.to_string() })?;
    let Some(worst) = report.runs.iter().map(|outcome| outcome.verdict).max() else { return Ok(INTERRUPTED) };
    show(&report.summary());
    let page =
        report.write(&settings.out).with_context(|| format!("write the report to {}", settings.out.display()))?;
    show(&format!("took {} s; report: {}", began.elapsed().as_secs(), page.display()));
    Ok(if ended.is_none() && worst != Verdict::Violated { INTERRUPTED } else { status(worst) })
}
