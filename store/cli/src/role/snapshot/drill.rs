//! `fairlead snapshot drill ARCHIVE`: restores the running cluster's present revision into a temporary directory, and compares
//! the hashes. It writes neither to the archive nor to the cluster.

use std::fs::File;
use std::io::Write;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use fairlead_destination::Destination;
use fairlead_store::archive::{self, Archive, Extracted, Keys, Point, REPORT_PATH, Report};
use fairlead_store::base::config::{Config, Url};
use fairlead_store::offline::restore::{self, Options};
use fairlead_store::state::mvcc::Hashed;
use serde_json::json;

use super::source::{self, Scratch};
use super::{Form, save};
use crate::role::doctor::sampling;
use crate::role::member::etcdctl::{Flags, time_limit};
use crate::role::process::runtime;

const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The time limit of the hash without `--command-timeout`.
const HASH_MAX: Duration = Duration::from_secs(3_600);

#[derive(Debug, clap::Args)]
pub(crate) struct Drill {
    /// The cluster's archive: a path or an s3:// URL.
    archive: String,
    /// The cluster's timeline, if its members are too old to report it.
    #[arg(long)]
    timeline: Option<String>,
    /// How long to wait until the cluster's present revision is archived.
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = time_limit)]
    wait: Duration,
    #[command(flatten)]
    connection: Flags,
}

pub(super) fn run(flags: &Drill, form: Form, keys: &Keys, out: &mut impl Write) -> Result<()> {
    let (directory, runtime) = (source::destination(&flags.archive)?, runtime("snapshot")?);
    let mut connection = save::connection(&flags.connection)?;
    let url = runtime.block_on(save::choose(&connection))?;
    let page = Url::parse(url.trim_end_matches('/'))
        .ok()
        .map(|url| runtime.block_on(sampling::get(&url, REPORT_PATH, &connection)));
    let report = page.and_then(|page| serde_json::from_slice::<Report>(&page.ok()?).ok());
    let timeline = flags.timeline.clone().or(report.as_ref().and_then(|it| it.timeline.clone()));
    let open = || source::archive(&directory, timeline.as_deref(), keys);
    let newest = wait_for(1, flags.wait, &directory, &open)?;
    // An archive of backups alone may never get the present revision.
    let wanted = if report.is_some_and(|it| it.destination.is_some() && !it.has_changes) { newest } else { 0 };

    if !flags.connection.has_command_timeout() {
        connection.request_timeout = HASH_MAX;
    }
    let hashed =
        runtime.block_on(async { anyhow::Ok(connection.client(std::slice::from_ref(&url))?.hash_kv(wanted).await?) });
    let live = hashed.with_context(|| match wanted {
        0 => format!("cannot get the hash of {url}"),
        _ => format!("cannot get the hash of {url} at revision {wanted}, which the newest backup has"),
    })?;
    let revision = [live.hash_revision, wanted, live.header.map_or(0, |it| it.revision)].into_iter().find(|it| *it > 0);
    let revision = revision.context("the member reports no revision")?;
    wait_for(revision, flags.wait, &directory, &open)?;

    let (began, mut scratch) = (Instant::now(), Scratch::new(None));
    let restored = restore(open()?, revision, live.compact_revision, &mut scratch, began);
    let (extracted, seconds, own) = restored.map_err(|error| scratch.explain(error))?;
    let point = extracted.point().map(|it| it.to_string()).unwrap_or_default();
    let is_equal = (own.hash, own.hash_revision) == (live.hash, revision);
    source::warn(&extracted.warnings);
    if form == Form::Json {
        let json = json!({"point": point, "revision": revision, "hash": live.hash, "restoredHash": own.hash, "equal": is_equal, "seconds": seconds});
        writeln!(out, "{json}")?;
    } else {
        writeln!(out, "restored revision {revision}, point {point}, in {seconds:.1} s")?;
    }
    ensure!(is_equal, "the restored data has hash {}, but {url} has {} at revision {revision}", own.hash, live.hash);
    if form != Form::Json {
        writeln!(out, "its hash {} is that of {url}", own.hash)?;
    }
    Ok(())
}

/// Returns the newest revision.
fn wait_for(
    revision: i64,
    limit: Duration,
    directory: &Destination,
    open: &dyn Fn() -> Result<Archive>,
) -> Result<i64> {
    let began = Instant::now();
    loop {
        let is_late = began.elapsed() >= limit;
        // A cluster that has just started has no backup yet.
        if is_late || revision > 1 || !Archive::open(directory.clone(), Default::default())?.ranges().is_empty() {
            let archive = open()?;
            let newest = archive.ranges().iter().map(|it| it.last.0).max().unwrap_or(0);
            if newest >= revision {
                return Ok(newest);
            } else if is_late {
                source::warn(&archive.problems());
                bail!(
                    "after {limit:?}, {directory} ends at revision {newest}, and the cluster had {revision}; run `doctor`"
                );
            }
        }
        std::thread::sleep(LOOK_EVERY);
    }
}

/// Does what `snapshot restore` does. Returns the seconds since `began` at its end, and the hash.
fn restore(
    archive: Archive,
    revision: i64,
    compact_revision: i64,
    scratch: &mut Scratch,
    began: Instant,
) -> Result<(Extracted, f64, Hashed)> {
    let scratch = scratch.path()?;
    let (path, config) = (scratch.join("point.db"), Config { data_dir: scratch.join("data"), ..Config::default() });
    let extracted = archive.extract(Point::Revision(revision), scratch, &mut File::create_new(&path)?)?;
    let mut options = Options::default();
    options.progress = Some(super::report_progress);
    restore::restore(&path, &config, restore::engine(), options)?;
    Ok((extracted, began.elapsed().as_secs_f64(), archive::hash_restored(&config.data_dir, compact_revision)?))
}
