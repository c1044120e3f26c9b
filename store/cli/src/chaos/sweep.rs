//! `chaos sweep`: the levels at which each target begins to suffer. `fairlead` adds the control plane's conditions.

use std::path::PathBuf;

use anyhow::Context as _;
use fairlead_chaos_tests::program::is_store;
use fairlead_chaos_tests::run::Error;
use fairlead_chaos_tests::sweep::{self, Condition, Flags, Journal, Layer, StoreSubject, Subject, Table};

use super::play::{Places, until_interrupted};
use super::run::OURS;
use super::{INCONCLUSIVE, INTERRUPTED, Usage, VIOLATED, failed};

const TARGETS_MAX: usize = 8;

pub const STATUSES: &str = "\
Exit status:
  0    the table is complete, whatever harms it shows
  1    a trial violated a guarantee
  2    invalid command line
  3    a cell is unfinished; the same command resumes
  4    a target or a tool is missing
  130  interrupted by Ctrl-C or SIGTERM; the same command resumes";

#[derive(Debug, clap::Args)]
pub struct Args {
    /// What to raise: `store` for all of round-trip, follower-sync, leader-sync, all-syncs and leader-pause, or some of these.
    #[arg(index = 1, default_value = "store", value_name = "CONDITION")]
    conditions: Vec<String>,
    /// A target, as for `run`. Repeat it to compare up to eight, which run one after the other.
    #[arg(long = "target", default_value = OURS, value_name = "TARGET")]
    targets: Vec<String>,
    /// Directory for the trials and the report. Trials that it has of the same programs and flags are not run again.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Time-outs and limits for every target, such as --election-timeout=2000.
    #[arg(index = 2, last = true, value_name = "FLAG")]
    flags: Vec<String>,
}

/// Finds a target of the control plane.
pub type FindPlane<'a> = &'a dyn Fn(&str, Flags, &Places) -> anyhow::Result<Box<dyn Subject>>;

fn conditions(names: &[String]) -> Result<(Layer, Vec<Condition>), Usage> {
    let of = |layer| Vec::from_iter(Condition::ALL.iter().copied().filter(|it| it.layer() == layer));
    let mut asked = Vec::new();
    for name in names {
        match (name.as_str(), name.parse()) {
            ("store", _) => asked.extend(of(Layer::Store)),
            ("plane", _) => asked.extend(of(Layer::Plane)),
            (_, Ok(condition)) => asked.push(condition),
            (_, Err(())) => {
                let known = Condition::ALL.iter().filter(|it| !is_store() || it.layer() == Layer::Store);
                let known: String = known.map(|it| format!("\n  {it:14} {}", it.describe())).collect();
                return Err(Usage(format!("no condition {name:?}; there are{known}")));
            }
        }
    }
    let layer = asked.first().map_or(Layer::Store, |it| it.layer());
    if asked.iter().any(|it| it.layer() != layer) {
        return Err(Usage::new("the store and the control plane need separate sweeps"));
    }
    Ok((layer, of(layer).into_iter().filter(|it| asked.contains(it)).collect()))
}

fn subjects(
    args: &Args,
    flags: &Flags,
    places: &Places,
    find_plane: Option<FindPlane<'_>>,
) -> anyhow::Result<Vec<Box<dyn Subject>>> {
    if args.targets.len() > TARGETS_MAX {
        return Err(Usage(format!("a sweep takes at most {TARGETS_MAX} targets")).into());
    }
    let mut subjects: Vec<Box<dyn Subject>> = Vec::new();
    for target in &args.targets {
        let subject = match find_plane {
            Some(find) => find(target, flags.clone(), places)?,
            None => Box::new(StoreSubject::new(places.find(target)?, flags.clone(), places.ledgers())),
        };
        let name = subject.name();
        if name.is_empty() || name.contains(|it: char| !it.is_alphanumeric() && !"+-_.".contains(it)) {
            return Err(Usage(format!("a target's name may have letters, digits and `+-_.`, unlike {name:?}")).into());
        }
        if subjects.iter().any(|it| it.name() == name) {
            return Err(Usage(format!("two targets are named {name}; name them as NAME=PATH")).into());
        }
        subjects.push(subject);
    }
    Ok(subjects)
}

pub fn run(args: &Args, find_plane: Option<FindPlane<'_>>) -> anyhow::Result<u8> {
    let (layer, conditions) = conditions(&args.conditions)?;
    if layer == Layer::Plane && find_plane.is_none() {
        return Err(Usage::new("the control plane's conditions need `fairlead`").into());
    }
    let (flags, places) = (Flags::parse(&args.flags, layer).map_err(Usage)?, Places::new(None, None)?);
    let subjects = subjects(args, &flags, &places, find_plane.filter(|_| layer == Layer::Plane))?;
    let has_strace = || std::process::Command::new("strace").arg("-V").output().is_ok();
    if let Some(condition) = conditions.iter().find(|it| it.delays_syncs()).filter(|_| !has_strace()) {
        return Err(Error::Precondition { what: format!("{condition} needs strace, which is not installed") }.into());
    }
    let out = args.out.clone().unwrap_or_else(|| places.cache.join("sweep"));
    let mut journals = subjects.iter().map(|it| Journal::open(&out, &**it)).collect::<Result<Vec<_>, _>>()?;
    let work = async {
        let mut failures = Vec::new();
        for (subject, journal) in subjects.iter().zip(&mut journals) {
            if let count @ 1.. = journal.count(&conditions) {
                println!("{}  resuming after {count} trials; choose another --out to start again", subject.name());
            }
            failures.extend(sweep::run(&**subject, &conditions, journal, &|line| println!("{line}")).await?);
        }
        anyhow::Ok(failures)
    };
    let failures = until_interrupted(work)?.transpose()?;

    let flags = flags.to_string();
    let table = Table::new(&conditions, &journals, &flags);
    println!("\n{table}");
    let violations = table.violations();
    for (what, report) in &violations {
        println!("VIOLATED {what}: {}", out.join(report).display());
    }
    let page = out.join(if layer == Layer::Store { "store.html" } else { "plane.html" });
    std::fs::write(&page, table.html()).with_context(|| format!("cannot write {}", page.display()))?;
    println!("report: {}", page.display());
    let Some(failures) = failures else { return Ok(INTERRUPTED) };
    let unfinished = failures.iter().map(failed).max().map(|status| status.max(INCONCLUSIVE));
    Ok(if violations.is_empty() { unfinished.unwrap_or(0) } else { VIOLATED })
}
