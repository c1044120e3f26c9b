//! `fairlead snapshot hold ARCHIVE`: stops all expiry during an incident. It needs no running member.

use std::io::Write;

use anyhow::{Result, ensure};
use fairlead_store::archive;

use super::source;

#[derive(Debug, clap::Args)]
pub(crate) struct Hold {
    /// The archive: a path or an s3:// URL.
    archive: String,
    /// Why; `snapshot ls` and `doctor` show it.
    #[arg(long, value_name = "TEXT", conflicts_with = "release")]
    reason: Option<String>,
    /// End the hold. What has expired meanwhile is then deleted.
    #[arg(long)]
    release: bool,
}

pub(super) fn run(flags: &Hold, out: &mut impl Write) -> Result<()> {
    let directory = source::destination(&flags.archive)?;
    // A hold in the wrong place would protect nothing.
    ensure!(directory.directories()?.iter().any(|name| name.starts_with("timeline-")), source::nothing_in(&directory));
    if flags.release {
        let was_held = archive::hold_reason(&directory)?.is_some();
        archive::release(&directory)?;
        return Ok(writeln!(out, "{}", if was_held { "deletions go on" } else { "deletions were not held" })?);
    }
    let since = format!("since {:.0}", jiff::Timestamp::now());
    archive::hold(&directory, &flags.reason.as_ref().map_or(since.clone(), |reason| format!("{reason}, {since}")))?;
    Ok(writeln!(out, "no timeline of {directory} expires until you run this command with --release")?)
}
