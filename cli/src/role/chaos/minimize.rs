//! `fairlead chaos minimize`, which also takes a history of the control plane.

use std::fs::{self, File};
use std::io::BufWriter;
use std::path::Path;
use std::time::Instant;

use anyhow::Context as _;
use fairlead_plane_history::{Header, Recording};
use fairlead_plane_run::minimize::{PlanSearch, shrink_history};
use fairlead_plane_run::{self as plane, Options, Plan, Target};
use fairlead_store_cli::chaos::minimize::{self, Args, SMALLER_PLANE};
use fairlead_store_cli::chaos::play::{Places, until_interrupted};
use fairlead_store_cli::chaos::{INCONCLUSIVE, INTERRUPTED, Usage};

/// What a history violates.
enum Found {
    Store(minimize::Violation),
    Plane(&'static str),
}

pub(super) fn run(args: &Args) -> anyhow::Result<u8> {
    let violation = |path: &Path| match fairlead_chaos_tests::history::is_plane_history(path) {
        true => Ok(violated(args, path)?.map(Found::Plane)),
        false => Ok(minimize::violation(args, path)?.map(Found::Store)),
    };
    match minimize::find(args, violation)? {
        (path, Found::Store(violation)) => minimize::reduce(args, &path, &violation),
        (path, Found::Plane(guarantee)) => reduce(args, &path, guarantee),
    }
}

/// The first violated guarantee among those that are asked for. A violation of the store belongs to the store's history.
fn violated(args: &Args, path: &Path) -> anyhow::Result<Option<&'static str>> {
    let recording = Recording::open(path).with_context(|| path.display().to_string())?;
    let results = fairlead_plane_check::check_recording(&recording).results.into_iter();
    let wanted = results.filter(|it| {
        args.guarantee.as_ref().is_none_or(|name| {
            [it.guarantee.name, it.guarantee.id].iter().any(|known| known.eq_ignore_ascii_case(name))
        })
    });
    Ok(wanted.filter_map(|it| Some((it.violations.first()?.line, it.guarantee.name))).min().map(|(_, name)| name))
}

fn reduce(args: &Args, path: &Path, guarantee: &str) -> anyhow::Result<u8> {
    println!("{guarantee} is violated");
    let whole = Recording::open(path).with_context(|| path.display().to_string())?;
    let name = format!(
        "{}.{SMALLER_PLANE}",
        path.file_stem().unwrap_or_default().to_string_lossy().trim_end_matches(".plane")
    );
    let smaller = args.out.as_ref().map_or_else(|| path.with_file_name(&name), |out| out.join(&name));
    args.out.iter().try_for_each(|out| fs::create_dir_all(out).with_context(|| out.display().to_string()))?;
    let until = Instant::now() + args.length;
    if args.history {
        let small = shrink_history(&whole, guarantee, &mut || Instant::now() < until);
        File::create(&smaller)
            .and_then(|file| small.write(BufWriter::new(file)))
            .with_context(|| smaller.display().to_string())?;
        let limit = if Instant::now() < until { "" } else { " (stopped at the time limit)" };
        println!(
            "{} of {} records reproduce the violation{limit}",
            small.history.records.len(),
            whole.history.records.len()
        );
    } else {
        let target = args.target.as_deref().map_or_else(|| recorded_target(&whole.history.header), Ok)?;
        match until_interrupted(search(args, plane::replay_plan(path)?, target, guarantee, &smaller))?.transpose()? {
            None => return Ok(INTERRUPTED),
            Some(false) => return Ok(INCONCLUSIVE),
            Some(true) => {}
        }
    }
    let page = plane::write_report(&smaller, None)?.page.unwrap_or_default();
    println!("history: {}\nreport:  {}", smaller.display(), page.display());
    Ok(0)
}

/// A history may come from anyone, so the programs that it names are not run.
fn recorded_target(header: &Header) -> Result<&'static str, Usage> {
    match header.argv.iter().any(|argument| argument.starts_with("--target")) {
        true => Err(Usage::new("the run had a --target; give it again")),
        false => Ok("fairlead"),
    }
}

/// Leaves the history of the smallest plan that violates at `smaller`, and returns whether there is one.
async fn search(args: &Args, plan: Plan, target: &str, guarantee: &str, smaller: &Path) -> anyhow::Result<bool> {
    let (places, scratch) = (Places::new(None, None)?, tempfile::tempdir()?);
    let target = Target::find(target, &places.cache)?;
    let (history, argv) = (scratch.path().join("try.plane.jsonl"), std::env::args().skip(1).collect());
    let options = Options { history, ledgers: places.ledgers(), argv, ..Options::default() };
    let (mut search, until) = (PlanSearch::new(plan), Instant::now() + args.length);
    let (mut runs, mut passes) = (0, 0);
    while let Some(plan) = search.question().filter(|_| runs < args.runs && Instant::now() < until) {
        let violates = plane::run(&plan, &target, &options).await?.report.violated().contains(&guarantee);
        println!("{} {}", if violates { "violates:" } else { "passes:  " }, describe(&plan));
        (runs, passes) = (runs + 1, passes + 1);
        if violates {
            fs::copy(&options.history, smaller).with_context(|| smaller.display().to_string())?;
            if plan.layout.store_clients {
                fs::copy(scratch.path().join("try.jsonl"), smaller.with_extension("").with_extension("jsonl"))?;
            }
        }
        if violates || passes >= args.tries {
            search.answer(violates);
            passes = 0;
        }
    }
    let limit = if search.question().is_some() { " (stopped at the limit)" } else { "" };
    match search.smallest() {
        Some(smallest) => println!("after {runs} runs{limit}: {}", describe(&smallest)),
        None => println!("{guarantee} was not violated again in {runs} runs of the whole plan"),
    }
    Ok(search.smallest().is_some())
}

fn describe(plan: &Plan) -> String {
    let faults: Vec<String> = plan.steps().iter().map(|step| step.fault.name()).collect();
    let clients: u32 = plan.workloads.iter().map(|workload| workload.clients).sum();
    format!("{clients} clients, {}", if faults.is_empty() { "no faults".to_owned() } else { faults.join(", ") })
}
