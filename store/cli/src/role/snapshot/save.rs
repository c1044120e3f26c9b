//! `fairlead snapshot save FILE`: fetches a snapshot from a member of Fairlead or etcd, with etcdctl's connection flags.
//!
//! The bytes go to `FILE.part`, which gets its final name only after it is synced and verified.

use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Write};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use fairlead_destination::Destination;
use fairlead_store::offline::backup;
use fairlead_store::storage::disk;
use futures::future::join_all;

use super::source::{self, Scratch};
use crate::etcd_flags::Connection;
use crate::role::member::etcdctl::Flags;
use crate::role::member::survey;
use crate::role::process::runtime;

/// etcdctl's.
const DEFAULT_ENDPOINT: &str = "127.0.0.1:2379";

/// The longest wait for one part of a snapshot. Keepalives detect a lost connection much sooner.
const PART_WAIT_MAX: Duration = Duration::from_secs(24 * 3_600);

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Format {
    /// etcd's snapshot, which is not compressed. etcd can restore it too.
    Etcd,
    /// Fairlead's snapshot file inside zstd. Saving and restoring it need no uncompressed copy.
    Zstd,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Save {
    /// The snapshot to create: a path, an s3:// URL, or - for standard output.
    file: PathBuf,
    /// Replace the file if it exists, once the new one is verified.
    #[arg(long)]
    overwrite: bool,
    /// The format of the snapshot.
    #[arg(long, value_enum, default_value_t = Format::Etcd)]
    format: Format,
    #[command(flatten)]
    connection: Flags,
}

pub(super) fn run(flags: &Save, out: &mut impl Write) -> Result<()> {
    let (path, shown) = (&flags.file, flags.file.display());
    if path == Path::new("-") {
        ensure!(!io::stdout().is_terminal(), "standard output is a terminal; redirect it, or name a file");
        let mut file = fetch_unnamed(flags)?;
        return io::copy(&mut file, out).and_then(|_| out.flush()).context("cannot write to standard output");
    }
    let exists = || format!("{shown} exists; choose another name, or add --overwrite");
    if let Some(url) = source::url(path) {
        let (destination, name) = Destination::of_object(url)?;
        ensure!(flags.overwrite || !destination.exists(&name)?, exists());
        let file = fetch_unnamed(flags)?;
        if flags.overwrite { destination.upload(&name, &file) } else { destination.upload_new(&name, &file) }?;
    } else {
        if path.try_exists().with_context(|| format!("cannot access {shown}"))? {
            ensure!(path.is_file(), "{shown} is not a regular file");
            ensure!(flags.overwrite, exists());
        }
        fetch_to(flags, path)?;
    }
    Ok(writeln!(out, "Snapshot saved at {shown}")?)
}

/// A verified snapshot in a file that has been deleted.
fn fetch_unnamed(flags: &Save) -> Result<File> {
    let mut scratch = Scratch::new(None);
    let path = scratch.path()?.join("snapshot.db");
    fetch_to(flags, &path)?;
    Ok(File::open(path)?)
}

pub(super) fn connection(flags: &Flags) -> Result<Connection> {
    let mut connection = flags.settings()?;
    if connection.endpoints.is_empty() {
        connection.endpoints.push(DEFAULT_ENDPOINT.to_owned());
    }
    Ok(connection)
}

fn fetch_to(flags: &Save, path: &Path) -> Result<()> {
    let connection = connection(&flags.connection)?;
    let limit = if flags.connection.has_command_timeout() { connection.request_timeout } else { Duration::MAX };
    let runtime = runtime("snapshot")?;
    let url = runtime.block_on(choose(&connection))?;
    let mut partial = PartialFile::create(path)?;
    let fetching = fetch(connection, &url, flags.format, &mut partial.file);
    let fetched = runtime.block_on(async { tokio::time::timeout(limit, fetching).await });
    fetched.context("timed out").flatten().with_context(|| format!("cannot save a snapshot of {url}"))?;
    eprintln!("verified revision {} from {url}", partial.finish(path, flags.overwrite)?);
    Ok(())
}

/// `FILE.part`, which is removed after a failure.
pub(super) struct PartialFile {
    part: tempfile::TempPath,
    pub(super) file: File,
}

impl PartialFile {
    pub(super) fn create(path: &Path) -> Result<PartialFile> {
        let mut part = path.as_os_str().to_owned();
        part.push(".part");
        let file = create(part.as_ref()).with_context(|| format!("cannot create {}", part.display()))?;
        Ok(PartialFile { part: tempfile::TempPath::try_from_path(part)?, file })
    }

    /// Syncs, verifies and renames the snapshot, and returns its revision.
    pub(super) fn finish(self, path: &Path, overwrite: bool) -> Result<i64> {
        self.file.sync_all().context("cannot sync the file")?;
        let revision = backup::verify(&self.part)?.header.revision;
        let renamed = if overwrite { self.part.persist(path) } else { self.part.persist_noclobber(path) };
        renamed.with_context(|| format!("cannot create {}", path.display()))?;
        let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let synced = File::open(directory).and_then(|it| it.sync_all());
        synced.with_context(|| format!("cannot sync {}", directory.display()))?;
        Ok(revision)
    }
}

/// The endpoint that has applied the most.
pub(super) async fn choose(connection: &Connection) -> Result<String> {
    let urls = connection.urls();
    let responses = join_all(urls.iter().map(|url| survey::status(connection, url))).await;
    let (mut found, mut failures) = (Vec::new(), Vec::new());
    for (url, response) in urls.into_iter().zip(responses) {
        match response {
            Ok(status) => found.push((url, status)),
            Err(error) => failures.push(format!("{error:#}")),
        }
    }
    let mut clusters: Vec<_> = found.iter().map(|(_, status)| status.header.map(|it| it.cluster_id)).collect();
    clusters.dedup();
    ensure!(clusters.len() <= 1, "the endpoints belong to different clusters");
    let best = found.into_iter().max_by_key(|(_, it)| (it.leader != 0, !it.is_learner, it.raft_applied_index));
    let (url, status) = best.with_context(|| format!("no endpoint reports its status: {}", failures.join("; ")))?;
    if status.leader == 0 {
        eprintln!("warning: {url} has no leader, so its snapshot may lack the newest writes");
    }
    Ok(url)
}

/// Takes over the file of an interrupted run, but not that of a running one.
fn create(part: &Path) -> Result<File> {
    let no_links = rustix::fs::OFlags::NOFOLLOW.bits().cast_signed();
    let file = File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .custom_flags(no_links)
        .open(part)?;
    ensure!(!matches!(file.try_lock(), Err(fs::TryLockError::WouldBlock)), "another process is writing it");
    if file.metadata()?.len() > 0 {
        file.set_permissions(fs::Permissions::from_mode(0o600))?;
        file.set_len(0)?;
    }
    Ok(file)
}

async fn fetch(connection: Connection, url: &str, format: Format, file: &mut File) -> Result<()> {
    // A member responds only after it has read all its keys and history.
    let client = Connection { request_timeout: PART_WAIT_MAX, ..connection }.client(&[url.to_owned()])?;
    let mut parts = match format {
        Format::Etcd => client.snapshot().await?,
        Format::Zstd => client.snapshot_zstd().await?,
    };
    let mut is_first = true;
    while let Some(part) = tokio::time::timeout(PART_WAIT_MAX, parts.next()).await.context("timed out")?? {
        if std::mem::take(&mut is_first) && matches!(format, Format::Etcd) {
            let bytes = part.remaining_bytes.saturating_add(part.blob.len() as u64);
            disk::require_space(file, bytes, "a snapshot in etcd's format").map_err(|error| {
                anyhow!("{error}; choose another disk (by TMPDIR for a bucket or standard output), or --format zstd")
            })?;
        }
        file.write_all(&part.blob).context("cannot write the file")?;
    }
    Ok(())
}
