//! `fairlead chaos list`.

use std::io::{self, Write};

use fairlead_chaos_tests::check::guarantees;
use fairlead_chaos_tests::fault::NAMES;
use fairlead_chaos_tests::scenario::{ALL, How, PROFILES};
use fairlead_plane_run::FAULTS;
use fairlead_plane_run::scenario as plane;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// What to list; everything by default.
    #[arg(value_enum)]
    what: Option<What>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum What {
    Profiles,
    Scenarios,
    Guarantees,
    Faults,
}

pub(super) fn run(args: &Args) -> anyhow::Result<u8> {
    let mut out = io::stdout().lock();
    let wanted = |what: What| args.what.is_none_or(|asked| asked == what);
    if wanted(What::Profiles) {
        writeln!(out, "Profiles")?;
        for profile in PROFILES {
            let last = if profile.name == "smoke" { format!(" {}", plane::SMOKE) } else { String::new() };
            writeln!(out, "  {:10} {}: {}{last}", profile.name, profile.about, profile.scenarios.join(" "))?;
        }
        for profile in plane::PROFILES {
            writeln!(out, "  {:10} {}: {}", profile.name, profile.about, profile.scenarios.join(" "))?;
        }
        writeln!(out, "  {:10} repeats mixed-long for the duration given with --for", "soak")?;
        writeln!(out, "  {:10} one cluster under churn and faults must not grow; 2 hours, or --for", plane::ENDURANCE)?;
        writeln!(out, "  {:10} perturbs one controller, for --subject or --builtin", super::controller::NAME)?;
        writeln!(
            out,
            "  {:10} a hub and three members, with a fail-over and a restore",
            fairlead_federation_chaos::NAME
        )?;
    }
    if wanted(What::Scenarios) {
        writeln!(out, "Scenarios")?;
        for scenario in ALL {
            let names = plane::STORE_NAMES.iter().find(|(_, id)| *id == scenario.name);
            let missing = if let How::Not(reason) = scenario.how { Some(reason) } else { None };
            write_scenario(&mut out, names.copied().unwrap_or((scenario.name, "")), scenario.about, missing)?;
        }
        writeln!(out, "Scenarios of the control plane")?;
        for scenario in plane::ALL {
            write_scenario(&mut out, (scenario.name, scenario.aliases), scenario.about, None)?;
        }
    }
    if wanted(What::Guarantees) {
        writeln!(out, "Guarantees")?;
        for (id, checker, promise) in guarantees() {
            writeln!(out, "  {:10} {checker}: {promise}", id.to_string())?;
        }
        writeln!(out, "Guarantees of the control plane")?;
        for guarantee in fairlead_plane_check::guarantees() {
            writeln!(out, "  {:10} {}: {}", guarantee.id, guarantee.name, guarantee.statement)?;
        }
        writeln!(out, "Guarantees of a federation")?;
        for (name, statement, _) in fairlead_federation_chaos::GUARANTEES {
            writeln!(out, "  {:10} {name}: {statement}", "")?;
        }
    }
    if wanted(What::Faults) {
        writeln!(out, "Faults")?;
        for (id, name) in NAMES.iter().chain(FAULTS) {
            writeln!(out, "  {id:10} {name}")?;
        }
    }
    Ok(0)
}

fn write_scenario(out: &mut impl Write, names: (&str, &str), about: &str, missing: Option<&str>) -> io::Result<()> {
    let (name, aliases) = names;
    writeln!(out, "  {name:28} {aliases:11} {about}")?;
    missing.iter().try_for_each(|reason| writeln!(out, "  {:40}   not implemented: {reason}", ""))
}
