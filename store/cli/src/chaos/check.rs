//! `chaos check`.

use std::io;
use std::path::PathBuf;

use fairlead_chaos_tests::run;

use super::{reject_plane_history, say, status};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The history file to check.
    pub history: PathBuf,
}

pub fn run(args: &Args) -> anyhow::Result<u8> {
    reject_plane_history(&args.history)?;
    let (verdict, judged) = run::check_file(&args.history)?;
    println!("{:8} {}", say::word(verdict), args.history.display());
    say::judged(&mut io::stdout().lock(), &judged, true)?;
    Ok(status(verdict))
}
