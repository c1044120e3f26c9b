//! The control plane's part of `run`, `replay`, `check` and `report`.

use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use fairlead_chaos_tests::run::Verdict;
use fairlead_plane_run::scenario::{self, PROFILES};
use fairlead_plane_run::{self as plane, IndexRow, Plan, Ran, Target};
use fairlead_store_cli::chaos::play::{Places, until_interrupted};
use fairlead_store_cli::chaos::{INTERRUPTED, say, status};

/// The scenarios of a profile of the control plane.
pub(super) fn profile(name: &str) -> Option<Vec<String>> {
    let profile = PROFILES.iter().find(|profile| profile.name == name)?;
    Some(profile.scenarios.iter().map(|&name| name.to_owned()).collect())
}

/// The plan of a scenario of the control plane; `None` if the name is not one of theirs.
pub(super) fn plan(name: &str, seed: u64) -> Option<Plan> {
    Some(scenario::find(name)?.plan(seed))
}

fn places(places: &Places) -> plane::Places {
    plane::Places { out: places.out.clone(), ledgers: places.ledgers(), keep: places.keep.clone() }
}

/// Carries out a plan, and prints its result.
pub(super) async fn run(plan: &Plan, target: &Target, command: &Places) -> anyhow::Result<Ran> {
    let ran = plane::run(plan, target, &places(command).options(plan, target)).await?;
    print(&mut io::stdout().lock(), &ran)?;
    Ok(ran)
}

pub(super) fn replay(history: &Path, target: &str, places: &Places) -> anyhow::Result<u8> {
    let (plan, target) = (plane::replay_plan(history)?, Target::find(target, &places.cache)?);
    let work = async { Ok(status(run(&plan, &target, places).await?.verdict())) };
    until_interrupted(work)?.unwrap_or(Ok(INTERRUPTED))
}

fn print_round(ran: &Ran) {
    if let Err(error) = print(&mut io::stdout().lock(), ran) {
        tracing::warn!(%error, "cannot print a result");
    }
}

pub(super) fn endure(seed: u64, length: Duration, target: &str, command: &Places) -> anyhow::Result<u8> {
    let target = Target::find(target, &command.cache)?;
    let Some(endured) = until_interrupted(plane::endure(seed, length, &target, &places(command), &print_round))? else {
        return Ok(INTERRUPTED);
    };
    let (endured, mut out) = (endured?, io::stdout().lock());
    for trend in &endured.trends {
        writeln!(out, "{:8} {trend}", say::word(trend.verdict))?;
    }
    for (verdict, failure) in &endured.failures {
        writeln!(out, "{:8} {failure}", say::word(*verdict))?;
    }
    let plane::Endured { rounds, writes, faults, samples, .. } = &endured;
    let (passed, rounds) = (rounds.get(&Verdict::Pass).unwrap_or(&0), rounds.values().sum::<u64>());
    let (verdict, name) = (say::word(endured.verdict()), target.name());
    writeln!(
        out,
        "{verdict:8} endurance on {name}: {passed} of {rounds} rounds passed, {writes} writes, {faults} faults"
    )?;
    writeln!(out, "samples: {}", samples.display())?;
    Ok(status(endured.verdict()))
}

pub(super) fn soak(seed: u64, length: Duration, target: &str, command: &Places) -> anyhow::Result<u8> {
    let target = Target::find(target, &command.cache)?;
    let Some(soaked) = until_interrupted(plane::soak(seed, length, &target, &places(command), print_round))? else {
        return Ok(INTERRUPTED);
    };
    let plane::Soaked { verdict, rounds, writes, faults, failure } = soaked?;
    failure.iter().for_each(|failure| eprintln!("fairlead chaos: {failure}"));
    println!("{:8} plane on {}: {rounds} rounds, {writes} writes, {faults} faults", say::word(verdict), target.name());
    Ok(status(verdict))
}

/// A run's line, and what is violated or inconclusive.
pub(super) fn print(out: &mut impl Write, ran: &Ran) -> io::Result<()> {
    let Ran { scenario, seed, writes, faults, .. } = ran;
    let (verdict, seconds) = (say::word(ran.verdict()), ran.took.as_secs());
    writeln!(out, "{verdict:8} {scenario:28} seed {seed:<6} {seconds:>4} s  {writes:>6} writes, {faults} faults")?;
    if ran.verdict() == Verdict::Pass {
        return Ok(());
    }
    if let Some(cause) = ran.report.likeliest_cause().filter(|_| scenario == fairlead_plane_history::EXTERNAL) {
        writeln!(out, "         likeliest cause: {cause}")?;
    }
    for line in ran.report.text().lines() {
        writeln!(out, "         {line}")?;
    }
    if let Some((_, judged)) = ran.store.as_ref().filter(|(verdict, _)| *verdict != Verdict::Pass) {
        say::judged(out, judged, false)?;
    }
    writeln!(out, "         history: {}", ran.history.display())?;
    ran.page.iter().try_for_each(|page| writeln!(out, "         report:  {}", page.display()))
}

/// `check`: the result of every guarantee.
pub(super) fn check(history: &Path) -> anyhow::Result<u8> {
    let (ran, mut out) = (plane::check_file(history)?, io::stdout().lock());
    print(&mut out, &ran)?;
    for held in ran.report.results.iter().filter(|it| it.status == fairlead_plane_check::Status::Held) {
        writeln!(out, "         {:8} {:28} held in {} cases", held.guarantee.id, held.guarantee.name, held.cases)?;
    }
    for idle in ran.report.results.iter().filter(|it| it.status == fairlead_plane_check::Status::NotExercised) {
        writeln!(out, "         {:8} {:28} not exercised", idle.guarantee.id, idle.guarantee.name)?;
    }
    Ok(status(ran.verdict()))
}

/// A run's row in the index of reports.
pub(super) fn row(ran: &Ran) -> IndexRow {
    let page = ran.page.as_deref().and_then(Path::file_name).unwrap_or_default().to_string_lossy().into_owned();
    IndexRow { page, verdict: ran.verdict(), violated: ran.report.violated().into_iter().map(str::to_owned).collect() }
}
