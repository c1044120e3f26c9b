//! `fairlead chaos run controller`: systematic perturbation of an operator, or of one of our controllers.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::builder::PossibleValuesParser;
use fairlead_plane_run::Target;
use fairlead_plane_subject::{
    BUILTINS, Error, Outcome, Perturbation, Report, RunOptions, Session, Settings, Summary, Workload,
};
use fairlead_store::base::shell::quoted;
use fairlead_store_cli::chaos::play::{Places, until_interrupted};
use fairlead_store_cli::chaos::{INCONCLUSIVE, INTERRUPTED, PRECONDITION, USAGE, Usage, VIOLATED, subject};

/// The scenario name that selects this command.
pub(super) const NAME: &str = "controller";
const PROGRESS_EVERY: Duration = Duration::from_secs(15);

#[derive(Debug, Default, PartialEq, clap::Args)]
#[group(id = "controller-options")]
#[command(next_help_heading = "Options of `run controller`")]
pub(super) struct Args {
    /// YAML file with the steps to apply to the cluster
    #[arg(long, value_name = "FILE", conflicts_with = "builtin")]
    workload: Option<PathBuf>,
    /// Test a built-in controller with its built-in workload
    #[arg(long, value_name = "CONTROLLER", value_parser = PossibleValuesParser::new(BUILTINS.map(|builtin| builtin.name)))]
    builtin: Option<String>,
}

/// Adds to the help of the flags that `run controller` shares with `run program`.
pub(super) fn with_shared_help(arg: clap::Arg) -> clap::Arg {
    let help = match arg.get_id().as_str() {
        "subject" => {
            "Shell command that runs the subject. A controller gets a kubeconfig in $KUBECONFIG, and free ports in $CHAOS_PORT, \
             $CHAOS_METRICS_PORT and $CHAOS_WEBHOOK_PORT; with --builtin, it is a program that takes kube-controller-manager's \
             flags [default: fairlead controllers]. A replica of a program gets the store's URLs in $CHAOS_ENDPOINTS, a key \
             prefix in $CHAOS_PREFIX, and a file for its report lines in $CHAOS_REPORT; see docs/chaos/testing-a-program.md"
        }
        "only" => {
            "Inject only these faults. For a controller, perturbations or prefixes of them, such as `stale` and `crash:2`"
        }
        "list" => "Print the faults, or a controller's perturbations after its fault-free runs, without trying them",
        "fail_fast" => "Stop after the first run that fails",
        "jobs" => {
            "Number of runs at a time, each with its own cluster and subject [default: 1 for a controller; for a program, one \
             for each core, at most 7]"
        }
        _ => return arg,
    };
    arg.help(help).help_heading("Options of `run controller` and `run program`")
}

impl Args {
    /// The command line that repeats this one for a single perturbation, up to that perturbation's name.
    fn replay(&self, subject: Option<&str>, target: Option<&str>) -> String {
        let workload = self.workload.as_deref().map(Path::to_string_lossy);
        let flags = [
            ("subject", subject),
            ("workload", workload.as_deref()),
            ("builtin", self.builtin.as_deref()),
            ("target", target),
        ];
        let flags: String =
            flags.iter().filter_map(|(flag, value)| Some(format!(" --{flag} {}", quoted((*value)?)))).collect();
        format!("fairlead chaos run {NAME}{flags} --only")
    }
}

/// Tests the subject; returns the exit status.
pub(super) fn run(args: &Args, shared: &subject::Args, target: Option<&str>, places: &Places) -> anyhow::Result<u8> {
    let builtin = BUILTINS.iter().find(|builtin| args.builtin.as_deref() == Some(builtin.name));
    let (command, workload) = match (builtin, &shared.subject, &args.workload) {
        (Some(builtin), Some(manager), _) => (builtin.command(manager), builtin.workload()),
        (Some(builtin), None, _) => {
            let binary = std::env::current_exe().context("find the fairlead binary")?;
            (builtin.command(&format!("{} controllers", quoted(&binary.to_string_lossy()))), builtin.workload())
        }
        (None, Some(subject), Some(file)) => (subject.clone(), Workload::read(file)),
        _ => return Err(Usage::new(format!("`run {NAME}` needs --subject and --workload, or --builtin")).into()),
    };
    let work = async {
        let settings = Settings {
            command,
            workload: workload?,
            target: Target::find(target.unwrap_or("fairlead"), &places.cache)?,
            out: places.out.join(builtin.map_or_else(|| NAME.to_owned(), |builtin| format!("{NAME}-{}", builtin.name))),
            ledgers: places.ledgers(),
            jobs: shared.jobs.unwrap_or(1).into(),
        };
        test(shared, settings, &args.replay(shared.subject.as_deref(), target)).await
    };
    Ok(until_interrupted(work)?.unwrap_or(Ok(INTERRUPTED)).unwrap_or_else(|error| {
        eprintln!("fairlead chaos: {error}");
        match error {
            Error::Usage(_) => USAGE,
            Error::Precondition(_) => PRECONDITION,
            _ => INCONCLUSIVE,
        }
    }))
}

fn rounded(duration: Duration) -> String {
    match duration.as_secs() {
        seconds @ ..120 => format!("{seconds} s"),
        seconds => format!("{} min", (seconds + 30) / 60),
    }
}

async fn test(args: &subject::Args, settings: Settings, replay: &str) -> Result<u8, Error> {
    eprintln!("running the workload twice without faults");
    let (start, out) = (Instant::now(), settings.out.clone());
    let session = Session::learn(settings).await?;
    for request in session.denied() {
        eprintln!("warning: a request of the subject was forbidden: {request}");
    }
    for objects in session.unreliable() {
        eprintln!("warning: the fault-free runs disagree on the number of {objects}, so it is not compared");
    }
    let chosen = session.select(&args.only)?;
    if args.list {
        chosen.iter().for_each(|perturbation| println!("{perturbation}\n  {}", perturbation.description()));
        return Ok(0);
    }
    eprintln!("perturbations to try: {}, in about {}", chosen.len(), rounded(session.estimate(&chosen)));
    let print = |perturbation: &Perturbation, outcome: &Outcome| {
        let (word, details) = match outcome {
            Outcome::Passed => return println!("passed       {perturbation}"),
            Outcome::Immune => return println!("passed       {perturbation} (none of its reads could get old data)"),
            Outcome::Failed(explanation) => ("FAILED", explanation.clone()),
            Outcome::Inconclusive(why) => ("inconclusive", format!("  {why}")),
        };
        println!("{word:12} {perturbation}\n{details}");
        println!("  Log and history: {}", session.directory(perturbation).display());
        println!("  Replay: {replay} {}", quoted(&perturbation.to_string()));
    };
    let (mut options, mut done, mut shown) = (RunOptions::default(), 0, Instant::now());
    (options.fail_fast, options.replay) = (args.fail_fast, replay.to_owned());
    let progress = |perturbation: &Perturbation, outcome: &Outcome, left: Duration| {
        print(perturbation, outcome);
        done += 1;
        if shown.elapsed() >= PROGRESS_EVERY && !left.is_zero() {
            eprintln!("{done} of {} done, about {} left", chosen.len(), rounded(left));
            shown = Instant::now();
        }
    };
    let report = session.run(&chosen, &options, progress).await;
    let Summary { passed, failed, inconclusive } = report.summary();
    let untried = if done < chosen.len() { format!(", {} not tried", chosen.len() - done) } else { String::new() };
    println!("{passed} passed, {failed} failed, {inconclusive} inconclusive{untried}");
    report.write(&out)?;
    eprintln!("took {}; report: {}", rounded(start.elapsed()), Report::page(&out).display());
    Ok(match (failed, inconclusive) {
        (0, 0) => 0,
        (0, _) => INCONCLUSIVE,
        _ => VIOLATED,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_replay_command_quotes_the_subject() {
        let args = Args { workload: Some("w.yaml".into()), ..Args::default() };
        let expected = r"fairlead chaos run controller --subject 'op --name='\''a b'\''' --workload w.yaml --only";
        assert_eq!(args.replay(Some("op --name='a b'"), None), expected);
    }
}
