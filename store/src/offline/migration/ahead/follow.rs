//! The command `import-ahead`: converts the database, applies what etcd commits, and begins again after a gap.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use fairlead_etcdfile::wal::{Tail, Wal};
use tokio_util::sync::CancellationToken;

use super::Ahead;
use super::committed::Committed;
use super::copy::{between_commits, copy};
use super::tip::Tip;
use crate::base::config::Config;
use crate::offline::migration::backend::{Backend, Check};
use crate::offline::migration::directory::{check_not_switched, failed, find_wal};
use crate::offline::migration::entries::Converter;
use crate::offline::migration::layout::{Layout, Pending};
use crate::offline::migration::replica::{Provenance, digest};
use crate::offline::migration::source::{Source, about};
use crate::offline::migration::{Error, Replica};
use crate::state::data_dir::is_ours;

/// Between two reads of a WAL that has nothing new.
const POLL: Duration = Duration::from_millis(50);
/// Bytes of records that are read at once.
const READ_BYTES: usize = 1 << 20;
const COMPARE_INTERVAL: Duration = Duration::from_millis(500);
/// Bounds what a start replays if this command is killed.
const FLUSH_INTERVAL: Duration = Duration::from_secs(30);
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// How long the WAL may lack an entry that the database has.
const BEHIND_MAX: Duration = Duration::from_secs(30);
/// Conversions that may fail before the command does. One that has lasted [`STABLE`] begins the count anew.
const FAILURES_MAX: u32 = 10;
const STABLE: Duration = Duration::from_secs(600);
/// Free space that is left to etcd, beside the size of its database, which a defragmentation or a snapshot takes again.
const SPARE_BYTES: u64 = 256 << 20;

/// Why the command ends.
enum End {
    Signal,
    /// A start waits for the state.
    Start,
    /// The directory is no longer etcd's.
    Imported,
    Refused(String),
}

/// Decides when the command ends. Long steps ask it often.
struct Supervisor {
    layout: Layout,
    database: PathBuf,
    ahead: Ahead,
    stop: CancellationToken,
    end: OnceLock<End>,
}

impl Supervisor {
    /// Fails once the command has to end, as when the disk has no room for `copies` of etcd's database.
    fn check(&self, copies: u64) -> Result<(), Error> {
        let end = if is_ours(&self.layout.member) {
            Some(End::Imported)
        } else if self.ahead.is_wanted_by_a_start() {
            Some(End::Start)
        } else if self.stop.is_cancelled() {
            Some(End::Signal)
        } else {
            let stat = rustix::fs::statvfs(&self.layout.root).map_err(io::Error::from)?;
            let (free, size) = (stat.f_bavail * stat.f_frsize, self.database.metadata()?.len());
            let (free, needed) = (free >> 20, (copies * size + SPARE_BYTES) >> 20);
            let root = self.layout.root.display();
            (free < needed).then(|| End::Refused(format!("{root} has {free} MiB free, and needs {needed} MiB")))
        };
        if let Some(end) = end {
            self.end.get_or_init(|| end);
        }
        self.end.get().map_or(Ok(()), |_| Err(Error::Invalid("interrupted".to_owned())))
    }
}

/// Converts the data directory of the etcd member that `config` describes, whether it runs or not, and applies what it
/// commits. Returns on `stop`, or when a member starts on that directory. Reports in the log. Blocks.
///
/// # Errors
/// If the directory is not etcd's or another user's, etcd has keys of the v2 API, the disk is nearly full, or the conversion keeps failing. A start then
/// imports in full.
pub fn import_ahead(config: &Config, stop: &CancellationToken) -> io::Result<()> {
    let layout = Layout::new(&config.data_dir, config.wal_dir.as_deref());
    let (root, database) = (config.data_dir.display(), layout.member.join("snap/db"));
    // It also fails if this user may not look.
    let found = database.metadata().map_err(|error| format!("{}: {error}", database.display()));
    let owner =
        found.map_err(|reason| io::Error::other(format!("{root} is not etcd's data directory: {reason}")))?.uid();
    if layout.pending() != Some(Pending::Import) {
        return Err(io::Error::other(format!("{root} has been imported already")));
    }
    if owner != rustix::process::geteuid().as_raw() {
        return Err(io::Error::other(format!("{root} belongs to user {owner}; run this as that user")));
    }
    layout.check().map_err(io::Error::other)?;
    let (wal_dir, newest) = find_wal(&layout).map_err(io::Error::other)?;
    check_not_switched(&layout, &wal_dir, &newest).map_err(io::Error::other)?;
    let ahead = Ahead::create(&layout.root).map_err(io::Error::other)?;
    let supervisor = Arc::new(Supervisor { layout, database, ahead, stop: stop.clone(), end: OnceLock::new() });
    let follower = Follower {
        supervisor,
        wal_dir,
        election_timeout: config.election_timeout,
        drops_v2_keys: config.drops_v2_keys,
    };
    let failure = follower.run();
    let Some(Supervisor { ahead, end, .. }) = Arc::into_inner(follower.supervisor) else { return Ok(()) };
    let end = end.into_inner();
    if !matches!(end, Some(End::Signal | End::Start)) {
        ahead.remove();
    }
    let problem =
        |problem| io::Error::other(format!("{problem}; nothing is converted, and etcd's files are unchanged"));
    let reason = match end {
        Some(End::Signal) => "it was told to stop",
        Some(End::Start) => "a member is starting on this directory",
        Some(End::Imported) => "the directory has been imported",
        Some(End::Refused(reason)) => return Err(problem(reason)),
        None => return Err(problem(format!("the conversion keeps failing: {failure}"))),
    };
    tracing::info!(target: "migration", reason, "import-ahead exits");
    Ok(())
}

fn report(step: &str, percent: u64) {
    tracing::info!(target: "migration", step, percent, "the conversion is in progress");
}

struct Follower {
    supervisor: Arc<Supervisor>,
    wal_dir: PathBuf,
    election_timeout: Duration,
    drops_v2_keys: bool,
}

impl Follower {
    /// Returns the last failure.
    fn run(&self) -> Error {
        let (supervisor, mut failures) = (&self.supervisor, 0u32);
        let mut resumed = Replica::open(&supervisor.ahead.state()).ok();
        loop {
            let error = match resumed.take().map_or_else(|| self.convert(), Ok) {
                Ok(mut replica) => {
                    let began = Instant::now();
                    let Err(error) = self.follow(&mut replica);
                    if began.elapsed() > STABLE {
                        failures = 0;
                    }
                    if supervisor.end.get().is_some() {
                        // Otherwise a start replays more.
                        replica.flush().ok();
                        return error;
                    }
                    error
                }
                Err(error) => error,
            };
            // A start must not find a state that has failed a check.
            let cleared = supervisor.ahead.clear();
            failures += 1;
            if supervisor.end.get().is_some() || failures == FAILURES_MAX || cleared.is_err() {
                return cleared.err().unwrap_or(error);
            }
            tracing::warn!(target: "migration", reason = %error, "not ready for the switch; converting again");
            let until = Instant::now() + Duration::from_secs(failures.into());
            while Instant::now() < until && supervisor.check(1).is_ok() {
                std::thread::sleep(POLL);
            }
        }
    }

    fn convert(&self) -> Result<Replica, Error> {
        let Supervisor { layout, database, ahead, .. } = &*self.supervisor;
        ahead.clear()?;
        // The copy, the state, and what is left to etcd.
        self.supervisor.check(3)?;
        tracing::info!(target: "migration", data_dir = %layout.root.display(), "converting etcd's database");
        let supervisor = Arc::clone(&self.supervisor);
        let check: Check = Arc::new(move || supervisor.check(1));
        copy(database, &ahead.copy(), &check, report).map_err(about(database))?;
        fail::fail_point!("import_ahead::copied");

        let mut backend = Backend::open(&ahead.copy())?;
        let mut converter = Converter::for_database(&mut backend, self.election_timeout)?;
        let index = backend.consistent_index;
        let mut source = Source::at(backend, Wal::open_growing(&self.wal_dir)?, index)?;
        if !source.has_tail {
            return Err(Error::Invalid(format!("the WAL does not have entry {index} of the database")));
        }
        source.find_members(&layout.member.join("snap"), &mut converter)?;
        let Source { mut backend, wal, applied, .. } = source;
        let last = wal.first_without_gap(index).map(|_| wal.entries_after(index - 1)).transpose()?;
        let last = last.and_then(|mut entries| entries.next()).transpose()?;
        let owner = Some((wal.owner.cluster, wal.owner.member));
        let provenance = Provenance { owner, digest: last.as_ref().map(digest), reconfigured: index };
        backend.check = Some(check);
        let replica = Replica::create(&ahead.state(), Some(&mut backend), converter, applied, provenance, Some(report));
        fail::fail_point!("import_ahead::converted");
        replica.map_err(failed)
    }

    fn follow(&self, replica: &mut Replica) -> Result<std::convert::Infallible, Error> {
        std::fs::remove_file(self.supervisor.ahead.copy()).ok();
        let mut tail = Tail::open(&self.wal_dir, replica.applied().index)?;
        let mut committed = Committed::after(replica.applied(), replica.provenance);
        let (mut compared, mut flushed, mut reported) = (None::<Instant>, Instant::now(), None::<Instant>);
        let mut tip = None;
        loop {
            self.supervisor.check(1)?;
            if tip.is_none() && compared.is_none_or(|at| at.elapsed() >= COMPARE_INTERVAL) {
                let read = |backend: &mut Backend| Tip::read(backend, self.election_timeout);
                tip = between_commits(&self.supervisor.database, read)?.map(|tip| (tip, Instant::now()));
            }
            let (records, mut entries) = (tail.read(READ_BYTES)?, Vec::new());
            let is_at_end = tail.is_at_end();
            records.into_iter().try_for_each(|record| committed.push(record, &mut entries))?;
            replica.apply(&entries).map_err(failed)?;
            if !entries.is_empty() {
                fail::fail_point!("import_ahead::applied");
            }
            let index = replica.applied().index;
            if let Some((stored, since)) = tip.take() {
                if stored.index <= index {
                    stored.check(replica)?;
                    compared = Some(Instant::now());
                } else if is_at_end && stored.index <= committed.last_index() {
                    // An idle etcd does not write its last commit index.
                    compared = Some(Instant::now());
                } else if is_at_end && since.elapsed() > BEHIND_MAX {
                    return Err(Error::Invalid(format!("the WAL cannot be read up to entry {}", stored.index)));
                } else {
                    tip = Some((stored, since));
                }
            }
            if is_at_end
                && !self.drops_v2_keys
                && let Err(error) = replica.v2_keys().require_none(crate::base::time::Time::now())
            {
                self.supervisor.end.get_or_init(|| End::Refused(error.to_string()));
                return Err(error);
            }
            if is_at_end && compared.is_some() && reported.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
                tracing::info!(target: "migration", index, revision = replica.revision(), "ready for the switch");
                reported = Some(Instant::now());
            }
            if flushed.elapsed() >= FLUSH_INTERVAL {
                replica.flush().map_err(failed)?;
                flushed = Instant::now();
            }
            if !replica.remove_compacted(POLL).map_err(failed)? && is_at_end {
                std::thread::sleep(POLL);
            }
        }
    }
}
