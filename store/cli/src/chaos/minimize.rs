//! `chaos minimize`: the fewest faults that still bring a violation about, or the fewest records that still show it.

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context;
use fairlead_chaos_tests::check::Judged;
use fairlead_chaos_tests::history::History;
use fairlead_chaos_tests::report::{self, Files};
use fairlead_chaos_tests::run::minimize::{Bounds, Minimized, minimize};
use fairlead_chaos_tests::run::{self, Options, Plan};
use fairlead_chaos_tests::shrink::shrink;

use super::play::{Places, until_interrupted};
use super::report::histories;
use super::{INCONCLUSIVE, INTERRUPTED, Usage, reject_plane_history, skip_plane_history, time};

/// What a smaller history is called: the ending of what it was made of gives way to it.
const SMALLER: &str = "min.jsonl";
/// The same for a history of the control plane.
pub const SMALLER_PLANE: &str = "min.plane.jsonl";
/// What is being tried.
const TRIED: &str = "try.jsonl";

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The history of a run with a violation, or a directory that contains one.
    #[arg(value_name = "HISTORY|DIR")]
    path: PathBuf,
    /// Reduce the recorded history with its checker, without running a cluster.
    #[arg(long)]
    pub history: bool,
    /// The guarantee to minimize for, such as I-20 or watch-complete; by default the first one that was violated.
    #[arg(long, value_name = "ID")]
    pub guarantee: Option<String>,
    /// The programs to run, as for `run`; by default the history's target. For the control plane, repeat the run's --target.
    #[arg(long, value_name = "TARGET")]
    pub target: Option<String>,
    /// Maximum number of runs.
    #[arg(long, default_value_t = 40, value_name = "COUNT")]
    pub runs: u64,
    /// Time limit, after which no run or check starts: 90s, 20m, 1h.
    #[arg(long = "for", default_value = "30m", value_name = "TIME", value_parser = time)]
    pub length: Duration,
    /// Number of runs without a violation before a fault schedule counts as passing.
    #[arg(long, default_value_t = 2, value_name = "COUNT")]
    pub tries: u64,
    /// Directory for the minimized history; by default that of the original.
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
}

pub(super) fn run(args: &Args) -> anyhow::Result<u8> {
    reject_plane_history(&args.path)?;
    let (path, violation) = find(args, |path| if skip_plane_history(path) { Ok(None) } else { violation(args, path) })?;
    reduce(args, &path, &violation)
}

/// Minimizes the history at `path`.
pub fn reduce(args: &Args, path: &Path, Violation { history, broken }: &Violation) -> anyhow::Result<u8> {
    println!("{} is violated: {}", broken.invariant, broken.verdict);
    let folder = args.out.clone().or_else(|| path.parent().map(Path::to_owned)).unwrap_or_default();
    if !folder.as_os_str().is_empty() {
        fs::create_dir_all(&folder).with_context(|| folder.display().to_string())?;
    }
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    let name = |ending: &str| folder.join(format!("{stem}.{ending}"));
    if args.history { records(args, history, broken, &name(SMALLER)) } else { schedule(args, path, broken, &name) }
}

/// A history, and the guarantee that it violates.
pub struct Violation {
    history: Box<History>,
    broken: Judged,
}

/// The first violation among the guarantees that are asked for.
pub fn violation(args: &Args, path: &Path) -> anyhow::Result<Option<Violation>> {
    let (history, judged) = run::judge_history(path)?;
    let mut broken: Vec<Judged> = judged.into_iter().filter(|it| it.verdict.violation().is_some()).collect();
    if let Some(wanted) = &args.guarantee {
        broken.retain(|it| it.invariant.to_string().eq_ignore_ascii_case(wanted));
    }
    let at = |it: &Judged| it.verdict.violation().and_then(|it| history.line(it.first)).map(|record| record.at);
    let first = broken.into_iter().min_by_key(at);
    Ok(first.map(|broken| Violation { history: Box::new(history), broken }))
}

/// The one history in which `violation` finds something, and what that is.
pub fn find<T>(args: &Args, violation: impl Fn(&Path) -> anyhow::Result<Option<T>>) -> anyhow::Result<(PathBuf, T)> {
    let candidates = if args.path.is_dir() { histories(&args.path)? } else { vec![args.path.clone()] };
    let mut found = Vec::new();
    let is_result = |it: &Path| [SMALLER, SMALLER_PLANE].iter().any(|end| it.to_string_lossy().ends_with(end));
    for path in candidates.into_iter().filter(|it| *it == args.path || !is_result(it)) {
        found.extend(violation(&path)?.map(|violation| (path, violation)));
    }
    let names: Vec<String> = found.iter().map(|(path, ..)| path.display().to_string()).collect();
    let mut found = found.into_iter();
    match (found.next(), names.as_slice()) {
        (Some(only), [_]) => Ok(only),
        (_, []) => {
            let what = args.guarantee.as_deref().unwrap_or("a guarantee");
            Err(Usage(format!("nothing in {} violates {what}", args.path.display())).into())
        }
        (_, several) => {
            Err(Usage(format!("several histories have a violation; specify one of: {}", several.join(", "))).into())
        }
    }
}

/// Cuts a history down.
fn records(args: &Args, history: &History, broken: &Judged, to: &Path) -> anyhow::Result<u8> {
    let until = Instant::now() + args.length;
    let small = shrink(history, broken, || Instant::now() < until);
    write(&small.history, to)?;
    println!(
        "{} of {} records reproduce the violation{}; {} checks",
        small.history.records().len(),
        history.records().len(),
        if small.complete { "" } else { " (stopped at the time limit)" },
        small.judgements
    );
    report_of(to)?;
    Ok(0)
}

fn write(history: &History, to: &Path) -> anyhow::Result<()> {
    let mut file = BufWriter::new(File::create(to).with_context(|| to.display().to_string())?);
    history.write(&mut file)?;
    Ok(file.flush()?)
}

/// Judges and reports a history that has its last name.
fn report_of(path: &Path) -> anyhow::Result<()> {
    let (history, judged) = run::judge_history(path)?;
    let files = Files::beside(path);
    report::write(&files, path, &history, &judged)?;
    println!("history: {}\nreport:  {}", path.display(), files.html.display());
    Ok(())
}

/// Searches for a smaller schedule, a run for each question.
fn schedule(args: &Args, path: &Path, broken: &Judged, name: &dyn Fn(&str) -> PathBuf) -> anyhow::Result<u8> {
    let plan = run::replay_plan(path)?;
    let places = Places::new(None, None)?;
    let target = match &args.target {
        Some(target) => target.clone(),
        None => run::judge_history(path)?.0.header().target.clone(),
    };
    let candidate = places.find(&target)?;
    let (tried, smaller) = (name(TRIED), name(SMALLER));
    let bounds = Bounds { runs_max: args.runs, tries: args.tries, length: args.length };
    let one = |plan: Plan| {
        let (candidate, tried, smaller, ledgers) = (&candidate, tried.clone(), smaller.clone(), places.ledgers());
        async move {
            let argv = std::env::args().skip(1).collect();
            let options = Options { history: tried.clone(), ledgers, argv, keep: None };
            let ran = run::run(&plan, candidate, &options).await?;
            let still = ran.violated().any(|it| it.invariant == broken.invariant);
            println!("{} {}", if still { "violates:" } else { "passes:   " }, told(&plan));
            if still {
                fs::rename(&tried, &smaller).map_err(|source| run::Error::File { path: smaller.clone(), source })?;
            }
            Ok(still)
        }
    };
    let done = until_interrupted(minimize(plan, bounds, one))?;
    for left in Files::beside(&tried).all().into_iter().chain([tried.as_path()]) {
        if left.exists() {
            fs::remove_file(left).with_context(|| left.display().to_string())?;
        }
    }
    let Some(done) = done else { return Ok(INTERRUPTED) };
    let Minimized { smallest, runs, complete } = done?;
    let Some(smallest) = smallest else {
        println!("{} was not violated again in {runs} runs of the whole schedule", broken.invariant);
        return Ok(INCONCLUSIVE);
    };
    println!("after {runs} runs{}: {}", if complete { "" } else { " (stopped at the limit)" }, told(&smallest));
    report_of(&smaller)?;
    Ok(0)
}

/// A plan in a line.
fn told(plan: &Plan) -> String {
    let clients: u32 = plan.crowds.iter().map(|crowd| crowd.clients).sum();
    let faults: Vec<String> = plan
        .schedule
        .iter()
        .map(|it| format!("#{} {} at {} for {} ms", it.number, it.fault.id(), it.at_ms, it.for_ms))
        .collect();
    let faults = if faults.is_empty() { "no faults".to_owned() } else { faults.join(", ") };
    format!("{clients} clients, {} ms, {faults}", plan.safety_ms)
}
