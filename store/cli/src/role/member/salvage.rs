//! The part of `fairlead member repair` for a member without peers: a new backup, what it lacks, and how to restore it.
//!
//! The data directory stays in place, so that a service manager cannot start an empty store meanwhile.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use fairlead_store::base::shell::{quoted, quoted_path};
use fairlead_store::offline::recovery::{Salvage, Salvaged, Stopped};

use super::location::Location;
use crate::program;
use crate::role::runbook;

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Without peers")]
pub(super) struct Options {
    /// Only save what is readable to a backup, even if the member has peers or is intact.
    #[arg(long = "salvage")]
    pub(super) is_requested: bool,
    /// The backup to create [default: salvaged-TIME.db].
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Also save what follows the damage. The result may be a state that never existed.
    #[arg(long)]
    best_effort: bool,
}

pub(super) fn run(stopped: &Stopped, location: &Location, options: &Options) -> Result<()> {
    let now = jiff::Timestamp::now().as_millisecond();
    let file = options.output.clone().unwrap_or_else(|| format!("salvaged-{now}.db").into());
    ensure!(!file.exists(), "{} exists; choose another --output", file.display());
    let parent = std::path::absolute(&file)?.with_file_name("").canonicalize();
    let parent = parent.with_context(|| format!("cannot create {}", file.display()))?;
    let mut own = std::iter::once(&location.data_dir).chain(&location.wal_dir).filter_map(|it| it.canonicalize().ok());
    ensure!(!own.any(|it| parent.starts_with(it)), "set --output to a file outside the member's directories");
    let (how, advice) = match options.best_effort {
        true => (Salvage::BestEffort, "restore a backup"),
        false => (Salvage::Exact, "try --best-effort, or restore a backup"),
    };
    eprintln!("saving what is readable to {}", file.display());
    let saved = stopped.salvage(&file, how).with_context(|| format!("no backup was written ({advice})"))?;
    let mut out = std::io::stdout().lock();
    writeln!(out, "saved revision {} to {}, from {}", saved.revision, file.display(), saved.source)?;
    saved.losses.iter().try_for_each(|loss| writeln!(out, "lost: {loss}"))?;
    if saved.losses.is_empty() {
        writeln!(out, "nothing that this member had is lost")?;
    } else if !options.best_effort {
        writeln!(out, "--best-effort may save more, as a state that never existed")?;
    }
    if saved.members.len() > 1 && options.is_requested {
        writeln!(
            out,
            "other members or an archive may have newer data; {} shows how to compare them",
            runbook::LOST_QUORUM
        )?;
    } else if saved.members.len() > 1 {
        let urls: Vec<_> = saved.members.iter().flat_map(|member| member.client_ur_ls.iter().cloned()).collect();
        let endpoints = quoted(&urls.join(","));
        writeln!(
            out,
            "other members may have newer data: if a majority is left, repair with --endpoints {endpoints} instead"
        )?;
    }
    writeln!(out, "the data directory is unchanged. To continue from the backup, run this and start as usual:")?;
    Ok(writeln!(out, "  {}", restore_command(stopped, location, &saved, &file, now))?)
}

/// One command, so that no step runs after another has failed. It fails once the member has newer data.
fn restore_command(stopped: &Stopped, location: &Location, saved: &Salvaged, file: &Path, now: i64) -> String {
    let file = quoted_path(file);
    let (identity, remembered) = (stopped.report.identity.as_ref(), stopped.members());
    let members = if remembered.is_empty() { &saved.members } else { &remembered };
    let own = members.iter().find(|it| identity.map_or(members.len() == 1, |own| own.member == it.id));
    if let Some(server) = location.server.as_ref().filter(|_| own.is_none()) {
        // The server knows its name and address. It takes no token, so the rename makes a second run fail.
        return format!(
            "fairlead server --data-dir {} --restore {file} --max-index {} && mv {file} {file}.restored",
            quoted_path(server),
            stopped.last_index()
        );
    }
    let name =
        own.map(|it| &*it.name).filter(|name| !name.is_empty()).or(identity.map(|it| &*it.name)).unwrap_or("NAME");
    let urls = own.map_or(vec!["PEER_URL".to_owned()], |it| it.peer_ur_ls.clone());
    let cluster: Vec<_> = urls.iter().map(|url| format!("{name}={url}")).collect();
    // Clients must not keep what they have seen of lost writes.
    let is_whole = saved.losses.is_empty() && members.len() == 1;
    let bump = if is_whole { "" } else { " --bump-revision 1000000000 --mark-compacted" };
    format!(
        "{} snapshot restore {file} --replace {} --name {} --initial-advertise-peer-urls {} --initial-cluster {} \
         --initial-cluster-token salvaged-{now} --max-index {}{bump}",
        program::name(),
        location.flags(),
        quoted(name),
        quoted(&urls.join(",")),
        quoted(&cluster.join(",")),
        stopped.last_index(),
    )
}
