//! `chaos list`.

use std::io::{self, Write};

use fairlead_chaos_tests::check::guarantees;
use fairlead_chaos_tests::fault::NAMES;
use fairlead_chaos_tests::scenario::{ALIASES, ALL, How, PROFILES};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// What to list; everything by default.
    #[arg(value_enum)]
    what: Option<What>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum What {
    Profiles,
    Scenarios,
    Guarantees,
    Faults,
}

impl Args {
    pub fn wants(&self, what: What) -> bool {
        self.what.is_none_or(|asked| asked == what)
    }
}

pub(super) fn run(args: &Args) -> anyhow::Result<u8> {
    let out = &mut io::stdout().lock();
    if args.wants(What::Profiles) {
        write_profiles(out, None)?;
    }
    if args.wants(What::Scenarios) {
        write_scenarios(out)?;
    }
    if args.wants(What::Guarantees) {
        write_guarantees(out)?;
    }
    if args.wants(What::Faults) {
        write_faults(out, &[])?;
    }
    Ok(0)
}

/// `after_smoke` is a further scenario of that profile.
pub fn write_profiles(out: &mut dyn Write, after_smoke: Option<&str>) -> io::Result<()> {
    writeln!(out, "Profiles")?;
    for profile in PROFILES {
        let last = after_smoke.filter(|_| profile.name == "smoke");
        let scenarios: Vec<&str> = profile.scenarios.iter().copied().chain(last).collect();
        writeln!(out, "  {:10} {}: {}", profile.name, profile.about, scenarios.join(" "))?;
    }
    writeln!(out, "  {:10} repeats mixed-long for the duration given with --for", "soak")
}

pub fn write_scenarios(out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "Scenarios")?;
    for scenario in ALL {
        let names = ALIASES.iter().find(|(_, id)| *id == scenario.name);
        let missing = if let How::Not(reason) = scenario.how { Some(reason) } else { None };
        write_scenario(out, names.copied().unwrap_or((scenario.name, "")), scenario.about, missing)?;
    }
    Ok(())
}

pub fn write_guarantees(out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "Guarantees")?;
    for (id, checker, promise) in guarantees() {
        writeln!(out, "  {:10} {checker}: {promise}", id.to_string())?;
    }
    Ok(())
}

/// The store's faults, and then `more`.
pub fn write_faults(out: &mut dyn Write, more: &[(&str, &str)]) -> io::Result<()> {
    writeln!(out, "Faults")?;
    NAMES.iter().chain(more).try_for_each(|(id, name)| writeln!(out, "  {id:10} {name}"))
}

pub fn write_scenario(out: &mut dyn Write, names: (&str, &str), about: &str, missing: Option<&str>) -> io::Result<()> {
    let (name, aliases) = names;
    writeln!(out, "  {name:28} {aliases:11} {about}")?;
    missing.iter().try_for_each(|reason| writeln!(out, "  {:40}   not implemented: {reason}", ""))
}
