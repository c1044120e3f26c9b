//! `fairlead chaos planted`: shows that the control plane's scenarios find the bugs that were planted for them.

use std::path::PathBuf;

use anyhow::Context as _;
use fairlead_client::planted::{AVAILABLE, Bug};
use fairlead_plane_run::{Error, PLANTED, Planted};
use fairlead_store_cli::chaos::play::{Places, until_interrupted};
use fairlead_store_cli::chaos::{INTERRUPTED, VIOLATED};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit status: 0 if every bug was found, 1 if one was missed, 4 if this build has no planted bugs."
)]
pub(super) struct Args {
    /// The bugs to switch on, one at a time; all by default.
    #[arg(value_name = "BUG")]
    bugs: Vec<Bug>,
    /// Only list each bug with its scenario and guarantee.
    #[arg(long)]
    list: bool,
    /// How many seeds to try before a bug counts as missed.
    #[arg(long, default_value_t = 3, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..=100))]
    seeds: u64,
    /// Where histories go, in a directory for each bug.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

pub(super) fn run(args: &Args) -> anyhow::Result<u8> {
    let chosen: Vec<&Planted> =
        PLANTED.iter().filter(|row| args.bugs.is_empty() || args.bugs.contains(&row.bug)).collect();
    if args.list {
        chosen.iter().for_each(|row| println!("{}", describe(row)));
        return Ok(0);
    }
    if !AVAILABLE {
        return Err(Error::Precondition("only a build with the feature failpoints has planted bugs".to_owned()).into());
    }
    let (program, out) =
        (std::env::current_exe().context("find this program")?, Places::new(args.out.as_deref(), None)?.out);
    let work = async {
        let mut found = 0;
        for row in &chosen {
            for seed in 1..=args.seeds {
                let ran = row.run(&program, seed, &out).await?;
                let finding = row.finding(&ran);
                let word = if finding.is_some() { "found" } else { "missed" };
                println!("{word:8} {} (seed {seed}, {} s)", describe(row), ran.took.as_secs());
                if let Some(finding) = finding {
                    println!("         {finding}");
                    found += 1;
                    break;
                }
            }
        }
        println!("{found} of {} planted bugs found; reports are in {}", chosen.len(), out.display());
        Ok(if found == chosen.len() { 0 } else { VIOLATED })
    };
    until_interrupted(work)?.unwrap_or(Ok(INTERRUPTED))
}

fn describe(row: &Planted) -> String {
    format!("{:24} {:26} {}", row.bug.name(), row.scenario, row.guarantee)
}
