//! `fairlead chaos list`: the store's lists, each followed by the control plane's.

use std::io::{self, Write as _};

use fairlead_federation_chaos as federation;
use fairlead_plane_run::{FAULTS, scenario as plane};
use fairlead_store_cli::chaos::list::{self, Args, What};

use super::controller;

pub(super) fn run(args: &Args) -> anyhow::Result<u8> {
    let out = &mut io::stdout().lock();
    if args.wants(What::Profiles) {
        list::write_profiles(out, Some(plane::SMOKE))?;
        for profile in plane::PROFILES {
            writeln!(out, "  {:10} {}: {}", profile.name, profile.about, profile.scenarios.join(" "))?;
        }
        writeln!(out, "  {:10} one cluster under churn and faults must not grow; 2 hours, or --for", plane::ENDURANCE)?;
        writeln!(out, "  {:10} perturbs one controller, for --subject or --builtin", controller::NAME)?;
        writeln!(out, "  {:10} a hub and three members, with a fail-over and a restore", federation::NAME)?;
    }
    if args.wants(What::Scenarios) {
        list::write_scenarios(out)?;
        writeln!(out, "Scenarios of the control plane")?;
        for scenario in plane::ALL {
            list::write_scenario(out, (scenario.name, scenario.aliases), scenario.about, None)?;
        }
    }
    if args.wants(What::Guarantees) {
        list::write_guarantees(out)?;
        writeln!(out, "Guarantees of the control plane")?;
        for guarantee in fairlead_plane_check::guarantees() {
            writeln!(out, "  {:10} {}: {}", guarantee.id, guarantee.name, guarantee.statement)?;
        }
        writeln!(out, "Guarantees of a federation")?;
        for (name, statement, _) in federation::GUARANTEES {
            writeln!(out, "  {:10} {name}: {statement}", "")?;
        }
    }
    if args.wants(What::Faults) {
        list::write_faults(out, FAULTS)?;
    }
    Ok(0)
}
