//! `fairlead snapshot restore FILE --data-dir …`: a new member's data dir out of a snapshot, under a new cluster's membership.
//!
//! Run it once for each member of the new cluster, from the same file and with the same `--initial-cluster`. Flags and
//! defaults are etcdutl's. Does not: touch a data dir that is not empty without `--replace`.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use fairlead_destination::Destination;
use fairlead_store::archive::{self, Extracted, Keys, NamedPoint, Point};
use fairlead_store::base::config::{Config, InitialCluster, Invalid, Url};
use fairlead_store::base::shell::{directory_flags, quoted};
use fairlead_store::offline::recovery::{Past, Stopped};
use fairlead_store::offline::restore::{self, Error, Options};
use fairlead_store::state::data_dir::initial_ids;
use fairlead_store::state::data_dir::{Occupant, has_member, occupant};
use fairlead_store::state::jump::SHORT_REVISIONS_END;
use fairlead_store::state::snapshot_file::Summary;
use serde_json::json;

use super::Ends;
use super::source::{PointFlags, Scratch, Source, archive_of, describe};
use crate::etcd_flags::UNSTARTED;
use crate::role::member::location::Location;

/// Flags.
#[derive(Debug, clap::Args)]
#[command(args_override_self = true)]
pub(crate) struct Restore {
    /// A snapshot or an archive: a path or an s3:// URL.
    file: PathBuf,
    #[command(flatten)]
    point: PointFlags,
    /// The data directory to create; must be empty or not exist. Default: NAME.etcd.
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// A separate directory for the Raft log; start the member with the same --wal-dir.
    #[arg(long)]
    wal_dir: Option<PathBuf>,
    /// Replace a stopped member's data, and keep it as member.old-TIME. Requires a token that the directory has not had.
    #[arg(long)]
    replace: bool,
    /// Replace nothing if the member's Raft index is above this one. `member repair --salvage` prints it.
    #[arg(long, value_name = "INDEX", requires = "replace")]
    max_index: Option<u64>,
    /// This member's name.
    #[arg(long, default_value = "default")]
    name: String,
    /// All members of the new cluster: NAME=URL,NAME=URL,…
    #[arg(long, default_value = "default=http://localhost:2380", value_parser = InitialCluster::parse)]
    initial_cluster: InitialCluster,
    /// The new cluster's token; choose a new one, so that members of the old cluster cannot join.
    #[arg(long, default_value = "etcd-cluster")]
    initial_cluster_token: String,
    /// This member's peer URLs, as listed in --initial-cluster.
    #[arg(long, default_value = "http://localhost:2380", value_parser = urls)]
    initial_advertise_peer_urls: Urls,
    /// Add this to the revision, as etcdutl does. Requires --mark-compacted. Not needed: the restored cluster raises its
    /// revision above any that clients have seen.
    #[arg(long, default_value_t = 0)]
    bump_revision: u64,
    /// For `fairlead server`: the highest revision in its source.
    #[arg(long, hide = true, conflicts_with = "bump_revision")]
    server_revision: Option<i64>,
    /// For a pod: drop the history of a snapshot too.
    #[arg(long, hide = true)]
    drop_history: bool,
    /// For a pod: continue at the snapshot's revision.
    #[arg(long, hide = true)]
    keep_revision: bool,
    /// For a pod: a revision that its archive or its former data show.
    #[arg(long, hide = true, default_value_t = 0)]
    known_revision: i64,
    /// For `fairlead server`: the data directory that the new one will replace.
    #[arg(long, hide = true)]
    old_data_dir: Option<PathBuf>,
    /// For `fairlead server`: the point of an archive that the snapshot was extracted from.
    #[arg(long, hide = true)]
    parent: Option<NamedPoint>,
    /// Mark the bumped revision as compacted, so that watchers list again. Requires --bump-revision.
    #[arg(long, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true)]
    #[arg(default_value_t = false, default_missing_value = "true")]
    mark_compacted: bool,
    /// Ignore the SHA-256 at the end of the file. Required for a copy of etcd's member/snap/db.
    #[arg(long, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true)]
    #[arg(default_value_t = false, default_missing_value = "true")]
    skip_hash_check: bool,
    /// No effect; accepted for compatibility with etcdutl.
    #[arg(long = "initial-memory-map-size", value_name = "BYTES")]
    _initial_memory_map_size: Option<u64>,
}

/// A list of URLs as one flag; a `Vec` would make clap expect the flag several times.
#[derive(Clone, Debug)]
struct Urls(Vec<Url>);

fn urls(text: &str) -> Result<Urls, Invalid> {
    Url::parse_list(text).map(Urls)
}

/// Restores, and prints what was restored and how to go on.
///
/// # Errors
/// Where the file is not a sound snapshot, the flags contradict each other, or the data dir is not empty or cannot be filled;
/// nothing is left behind then.
pub(crate) fn run(flags: &Restore, keys: &Keys, out: &mut impl Write) -> Result<()> {
    ensure!(
        flags.mark_compacted == (flags.bump_revision > 0),
        "--mark-compacted is required if --bump-revision is above 0, and not allowed otherwise"
    );
    let config = config(flags);
    config.validate_bootstrap()?;
    let mut options = Options::default();
    (options.bump_revision, options.skip_hash_check) = (flags.bump_revision, flags.skip_hash_check);
    options.progress = Some(super::report_progress);
    let failed = || format!("cannot restore {}", flags.file.display());
    let mut scratch = Scratch::new(Some(&config.data_dir));
    let ids = initial_ids(&config);
    let source = Source::open(&flags.file, keys, &mut scratch)?;
    let location = Location::new(&config.data_dir, config.wal_dir.as_deref());
    let stopped = flags.replace.then(|| location.open()).transpose().with_context(failed)?;
    let past = replaced(flags, &config, stopped.as_ref()).with_context(failed)?;
    let (file, extracted) = match source {
        Source::File(file) if flags.point.point() == Point::Newest && flags.point.timeline.is_none() => {
            flags.server_revision.inspect(|newest| warn_of_higher(past.revision, *newest));
            (file, None)
        }
        source => {
            let (directory, point) = (scratch.path()?.to_owned(), &flags.point);
            let file = directory.join("point.db");
            let extracted =
                source.extract(point, flags.skip_hash_check, keys, &directory, &mut File::create_new(&file)?);
            let extracted = extracted.map_err(|error| scratch.explain(error)).with_context(failed)?;
            if point.point() == Point::Newest {
                warn_of_newer(stopped.as_ref(), past.revision, &extracted);
            }
            options.content_id = extracted.point().map(|it| it.digest());
            (file, Some(extracted))
        }
    };
    let archived = archive_of(&flags.file).map_or(0, |(at, _)| Ends::read(Destination::open(&at), None).revision);
    let in_source = extracted.as_ref().map(|it| it.newest_revision).max(flags.server_revision).unwrap_or(0);
    let known = in_source.max(archived).max(past.revision_max).max(flags.known_revision);
    options.known_revision = known_revision(known, flags.server_revision.is_some() || location.server.is_some());
    options.compacts = extracted.is_some() || flags.server_revision.is_some() || flags.drop_history;
    options.keeps_revision = flags.keep_revision;
    let summary = restore(flags, &file, &config, options, stopped).with_context(failed)?;
    let point = extracted.as_ref().and_then(Extracted::point);
    note_origin(flags, &config, &file, point.as_ref(), past);
    archive::note_keys(&config.data_dir, keys)
        .context("the data is restored, but its archive needs --archive-key-file")?;
    for (_, id, urls) in &ids {
        super::log("added member", &json!({"added-peer-id": format!("{id:x}"), "added-peer-peer-urls": urls}));
    }
    super::log("restored snapshot", &json!({"path": flags.file.to_string_lossy()}));
    let member = ids.iter().find(|(name, ..)| *name == config.name).map_or(0, |(_, id, _)| *id);
    writeln!(
        out,
        "restored revision {} ({} records) into {} as member {} ({member:x})",
        summary.header.revision,
        summary.records(),
        config.data_dir.display(),
        config.name
    )?;
    if options.bump_revision > 0 {
        let bumped = summary.header.revision.saturating_add_unsigned(options.bump_revision);
        writeln!(out, "bumped the revision to {bumped} and marked it as compacted")?;
    }
    if !options.keeps_revision {
        writeln!(out, "at its first start, the cluster raises the revision above any that clients have seen")?;
    }
    if let Some(extracted) = extracted {
        writeln!(out, "the data is {}", describe(&extracted))?;
        if ids.len() > 1 {
            let same = point.map_or(format!("--to-revision {}", extracted.revision), |it| {
                format!("--to-point {}", quoted(&it.to_string()))
            });
            let bump = Some(options.bump_revision).filter(|bump| *bump > 0);
            let bump = bump.map(|bump| format!(" --bump-revision {bump} --mark-compacted")).unwrap_or_default();
            writeln!(out, "restore the other members with:\n  {same}{bump}")?;
        }
    }
    if flags.replace {
        return Ok(writeln!(out, "next, once every member of --initial-cluster is restored, start this one as usual")?);
    }
    writeln!(
        out,
        "next, once every member of the cluster is restored:\n  {} --name {} {} \\\n    \
         --initial-cluster {} --initial-cluster-token {} …",
        crate::program::member_command(),
        quoted(&config.name),
        directory_flags(&config.data_dir, config.wal_dir.as_deref()),
        quoted(&config.initial_cluster.to_string()),
        quoted(&config.initial_cluster_token)
    )?;
    Ok(())
}

/// The revision above which a restored cluster begins. A server's store has always counted microseconds, which have 16 digits.
pub(crate) fn known_revision(seen: i64, is_server: bool) -> i64 {
    if is_server {
        return seen.max(SHORT_REVISIONS_END);
    }
    if seen >= SHORT_REVISIONS_END {
        eprintln!(
            "warning: the new revision will have more than 14 digits, which clients in Lua cannot send; the highest in the \
             source, the archive and the replaced data is {seen}. If that is another cluster's, which shares the archive, \
             restore a file from `snapshot extract` instead. See docs/point-in-time.md#the-new-revision"
        );
    }
    seen
}

fn config(flags: &Restore) -> Config {
    Config {
        data_dir: flags.data_dir.clone().unwrap_or_else(|| format!("{}.etcd", flags.name).into()),
        wal_dir: flags.wal_dir.clone(),
        name: flags.name.clone(),
        initial_cluster: flags.initial_cluster.clone(),
        initial_cluster_token: flags.initial_cluster_token.clone(),
        initial_advertise_peer_urls: flags.initial_advertise_peer_urls.0.clone(),
        ..Config::default()
    }
}

/// What the data that is replaced shows. An earlier restore may have bumped its revision, and the source need not know.
fn replaced(flags: &Restore, config: &Config, stopped: Option<&Stopped>) -> Result<Past> {
    let read = |it: &Stopped| (it.past(), !it.report.problems.is_empty());
    let (directory, (past, is_damaged)) = if let Some(stopped) = stopped {
        (&config.data_dir, read(stopped))
    } else {
        // The restore checks this too, but only after a replay that may be long.
        ensure!(!config.data_dir.join("member").exists(), Error::Exists(config.data_dir.display().to_string()));
        let Some(old) = flags.old_data_dir.as_ref().filter(|it| it.join("member").exists()) else {
            return Ok(Past::default());
        };
        (old, Location::new(old, None).open().map_or_else(|_| (Past::default(), true), |it| read(&it)))
    };
    if past.revision == 0 && is_damaged && directory.join("member").exists() {
        eprintln!("warning: the revision in {} cannot be read, so the restored one may be lower", directory.display());
    }
    Ok(past)
}

/// Tells the new cluster's first timeline where it has come from, and so which keys it keeps.
fn note_origin(flags: &Restore, config: &Config, file: &Path, point: Option<&NamedPoint>, past: Past) {
    if let Some(Err(error)) = point.or(flags.parent.as_ref()).map(|it| archive::note_parent(&config.data_dir, it)) {
        eprintln!("warning: the next timeline will not name its parent: {error}");
    }
    // A backup of 0.5.0 shows its timeline only by its path.
    let source = archive::timeline_of_backup(file).or_else(|| Some(archive_of(&flags.file)?.1));
    super::note_earlier_timelines(&config.data_dir, &Vec::from_iter(source.into_iter().chain(past.timeline)));
}

fn warn_of_higher(replaced: i64, newest: i64) {
    if replaced > newest {
        eprintln!("warning: the replaced member had revision {replaced}, and the source ends at {newest}");
    }
}

/// The log shows the writes that a killed member has not flushed.
fn warn_of_newer(stopped: Option<&Stopped>, replaced: i64, newest: &Extracted) {
    let entries = stopped.map_or(0, Stopped::last_index);
    let beyond = newest.position.map_or(0, |it| entries.saturating_sub(it.entry));
    warn_of_higher(replaced, newest.revision);
    if replaced <= newest.revision && beyond > 0 {
        eprintln!(
            "warning: the replaced member's log has {beyond} entries beyond the source's end; any writes in them are not restored"
        );
    }
}

fn restore(
    flags: &Restore,
    file: &Path,
    config: &Config,
    options: Options,
    stopped: Option<Stopped>,
) -> Result<Summary> {
    let unstarted = config.data_dir.join(UNSTARTED);
    let has_served = flags.replace
        && occupant(&config.data_dir) == Occupant::Fairlead
        && has_member(&config.data_dir)
        && !unstarted.exists();
    let summary = if let Some(stopped) = stopped {
        replace(flags, file, config, options, stopped)?
    } else {
        restore::restore(file, config, restore::engine(), options)?
    };
    if !has_served {
        File::create(unstarted)?;
    }
    Ok(summary)
}

fn replace(flags: &Restore, file: &Path, config: &Config, options: Options, stopped: Stopped) -> Result<Summary> {
    let location = Location::new(&config.data_dir, config.wal_dir.as_deref());
    ensure!(
        flags.max_index.is_none_or(|max| stopped.last_index() <= max),
        "nothing was changed: the member is at Raft index {}, above --max-index. It has run since the backup was salvaged, \
         and this command may have run before. To keep its newer writes, salvage it again",
        stopped.last_index()
    );
    Ok(location.replace(stopped, file, config, options)?)
}
