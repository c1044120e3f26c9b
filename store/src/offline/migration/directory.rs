//! Imports the data directory of a stopped etcd member.
//!
//! The database becomes our state. Every entry of the WAL after it, committed or not, becomes an entry of our log with the same
//! term and position, and the term and vote carry over. So the member is the same Raft node as before, and the next election
//! settles the tail, however the members' databases and commit indexes differ. Our indexes count from 0 where etcd's count
//! from 1, and clients are shown one more. A state that was converted `ahead` takes the place of the database.

use std::fs::File;
use std::mem;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use fairlead_errors::chain;
use fairlead_etcdfile::wal::{self, Wal};
use rustix::fs::{FlockOperation, fcntl_lock};
use tokio::sync::oneshot;

use super::Error;
use super::ahead::{Ahead, adopt};
use super::buckets::ours;
use super::entries::Converter;
use super::history::{self, History};
use super::layout::{Layout, Pending};
use super::load::{Checkpoints, add_alarms, load};
use super::offline::lock;
use super::roster::Roster;
use super::source::{Source, about};
use crate::base::config::Config;
use crate::base::simulated;
use crate::base::time::Time;
use crate::raft::{self, seed};
use crate::state::data_dir::{Identity, identity, is_ours, is_present};
use crate::state::jump::Mark;
use crate::state::{member, mvcc};
use crate::storage::engine::open::OpenEngine;
use crate::storage::engine::{Batch, Engine, Family};
use crate::storage::log::{self, Log, LogId, RealDisk};
use crate::storage::meta;

/// Bytes of entries that are appended to the log at once.
const APPEND_BYTES_MAX: usize = 4 << 20;

/// What an entry costs in memory beside its payload.
const ENTRY_OVERHEAD_BYTES: usize = 128;

/// Imports the data directory if it is etcd's, or finishes an import that was interrupted; does nothing otherwise.
pub(crate) async fn import_data_dir(config: &Config, engine: &OpenEngine) -> Result<(), String> {
    let layout = Layout::new(&config.data_dir, config.wal_dir.as_deref());
    if layout.pending().is_none() {
        return Ok(());
    }
    let (config, engine) = (config.clone(), Arc::clone(engine));
    let imported = simulated::blocking(move || import(&layout, &config, engine)).await;
    imported.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}

fn import(layout: &Layout, config: &Config, engine: OpenEngine) -> Result<(), Error> {
    let _against_other_imports = lock(&layout.root)?;
    match layout.pending() {
        None => return Ok(()),
        Some(Pending::Renames) => tracing::info!(target: "migration", "finishing an interrupted import"),
        Some(Pending::Import) => {
            let _against_etcd = lock(&layout.member.join("snap/db"))?;
            layout.check()?;
            let (wal_dir, newest) = find_wal(layout)?;
            check_unlocked(&newest)?;
            check_not_switched(layout, &wal_dir, &newest)?;
            layout.prepare()?;
            tracing::info!(target: "migration", data_dir = %layout.root.display(), "importing etcd's data directory");
            let committed = stage(layout, &wal_dir, config, engine).and_then(|()| {
                fail::fail_point!("import::staged");
                layout.commit()
            });
            committed.map_err(|error| {
                // The next attempt removes what is left.
                layout.discard().ok();
                Error::Invalid(format!("{error}; etcd's files are unchanged"))
            })?;
        }
    }
    fail::fail_point!("import::committed");
    Ahead::remove_if_unused(&layout.root);
    fail::fail_point!("import::cleaned");
    layout.finish()?;
    tracing::info!(target: "migration", original = %layout.original.display(), "imported etcd's data directory");
    Ok(())
}

/// Rejects a directory that `back-to-etcd` has switched. Before etcd has served, an import would be a member of neither cluster, and
/// would end the way to cancel. Afterwards, a unit that was left enabled would take the member from etcd's cluster.
pub(super) fn check_not_switched(layout: &Layout, wal_dir: &Path, newest: &Path) -> Result<(), Error> {
    let is_switched = newest.ends_with(fairlead_etcdfile::seed::WAL_NAME)
        && is_ours(&layout.root.join(crate::state::data_dir::SWITCHED));
    if is_switched && Wal::open(wal_dir)?.last_index() == 0 {
        let remedy = "start etcd on it, or give it back to Fairlead with `back-to-etcd --cancel --data-dir`";
        return Err(Error::Invalid(format!(
            "this directory was switched to etcd, which has not served from it; {remedy}"
        )));
    }
    let manifest = layout.member.join(super::staged::MANIFEST);
    if is_present(&manifest) {
        return Err(Error::Invalid(format!(
            "this directory has gone back to etcd, so nothing was changed; to move to Fairlead again, delete {}",
            manifest.display()
        )));
    }
    Ok(())
}

/// etcd holds a lock on its newest WAL file while it runs.
fn check_unlocked(newest: &Path) -> Result<(), Error> {
    let opened = File::open(newest).map_err(|error| about(newest)(error.into()))?;
    fcntl_lock(&opened, FlockOperation::NonBlockingLockShared)
        .map_err(|error| Error::Invalid(format!("cannot lock {}: {error}; stop etcd first", newest.display())))
}

/// The directory with etcd's WAL, and its newest file.
pub(super) fn find_wal(layout: &Layout) -> Result<(PathBuf, PathBuf), Error> {
    let default = layout.member.join("wal");
    for directory in layout.wal_dir.iter().chain([&default]).filter(|directory| is_present(directory)) {
        let files = wal::files(directory).map_err(|error| about(directory)(error.into()))?;
        if let Some((_, newest)) = files.last() {
            return Ok((directory.clone(), newest.clone()));
        }
    }
    let searched = layout.wal_dir.as_ref().unwrap_or(&default).display();
    let remedy =
        "specify the --wal-dir that etcd had, or restore member/snap/db with `snapshot restore --skip-hash-check`";
    Err(Error::Invalid(format!("{searched} has no WAL files; {remedy}")))
}

fn report(step: &str, percent: u64) {
    tracing::info!(target: "migration", step, percent, "the import is in progress");
}

pub(super) fn failed(error: impl std::error::Error) -> Error {
    Error::Invalid(chain(&error))
}

/// A state without its members, and the log that goes on from it.
pub(super) struct Converted {
    pub(super) source: Source,
    /// As of the state.
    pub(super) converter: Converter,
    pub(super) engine: Arc<dyn Engine>,
}

/// Builds a complete member directory beside etcd's.
fn stage(layout: &Layout, wal_dir: &Path, config: &Config, engine: OpenEngine) -> Result<(), Error> {
    let unused = |reason: Error| {
        tracing::warn!(target: "migration", %reason, "cannot use the state that was converted ahead; importing in full");
    };
    if let Some(ahead) = Ahead::take(&layout.root).map_err(unused).ok().flatten() {
        let adopted = adopt(&ahead, layout, wal_dir, config, Arc::clone(&engine));
        if adopted.and_then(|converted| complete(converted, layout, config)).map_err(unused).is_ok() {
            return Ok(());
        }
        ahead.remove();
        layout.prepare()?;
    }
    complete(convert(layout, wal_dir, config, engine)?, layout, config)
}

fn convert(layout: &Layout, wal_dir: &Path, config: &Config, engine: OpenEngine) -> Result<Converted, Error> {
    let snap_dir = layout.member.join("snap");
    let mut source = Source::open(&snap_dir, wal_dir, Some(report))?;
    let mut converter = Converter::for_database(&mut source.backend, config.election_timeout)?;
    source.find_members(&snap_dir, &mut converter)?;
    check_not_removed(&source, &converter)?;
    let engine = raft::open_state(&layout.staged.join("state"), engine).map_err(failed)?;
    // Most versions of etcd do not save checkpoints, so the members would disagree about them.
    load(&mut source.backend, &*engine, Checkpoints::Dropped, Some(report))?;
    let mut alarms = Batch::default();
    add_alarms(&mut source.backend, &mut alarms)?;
    engine.write(alarms)?;
    converter.load(&engine)?;
    Ok(Converted { source, converter, engine })
}

fn check_not_removed(source: &Source, converter: &Converter) -> Result<(), Error> {
    let member = source.wal.owner.member;
    if converter.roster.removed.contains(&member) {
        return Err(Error::Invalid(format!("member {member:x} has been removed from its cluster")));
    }
    Ok(())
}

/// Adds the log, the members and the identity.
fn complete(converted: Converted, layout: &Layout, config: &Config) -> Result<(), Error> {
    let Converted { source, mut converter, engine } = converted;
    check_not_removed(&source, &converter)?;
    let (mut roster, owner) = (converter.roster.clone(), source.wal.owner);
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let last_index = runtime.block_on(write_log(&source, &mut converter, &layout.staged_log(), config))?;
    // A publication has no entry of ours, so it takes effect now. Every member publishes again at its start.
    converter.roster.members.into_values().for_each(|member| roster.publish(member));
    if !config.drops_v2_keys {
        converter.roster.v2_keys.require_none(Time::now())?;
    }

    write_cluster(&source, roster, &*engine)?;
    engine.flush()?;

    // Only `etcdutl snapshot restore` leaves a Raft snapshot in the first term, before any election.
    if source.wal.hard_state.term <= 1 && source.wal.snapshots.iter().any(|at| at.term == 1 && at.index > 0) {
        let revision = mvcc::revision_of(&*engine.snapshot())?;
        Mark { known: Some(revision) }.write(&layout.staged)?;
    }
    let (name, token) = (config.name.clone(), config.initial_cluster_token.clone());
    let identity =
        Identity { format: 1, cluster: owner.cluster, member: owner.member, incarnation: rand::random(), name, token };
    identity::write(&layout.staged, &identity).map_err(failed)?;
    tracing::info!(
        target: "migration",
        cluster_id = format!("{:x}", owner.cluster),
        local_member_id = format!("{:x}", owner.member),
        consistent_index = source.applied.index,
        commit_index = source.wal.hard_state.commit,
        last_index,
        torn_tail = source.wal.torn,
        "converted etcd's database and WAL"
    );
    Ok(())
}

/// Writes the members and the position in the log.
fn write_cluster(source: &Source, roster: Roster, engine: &dyn Engine) -> Result<(), Error> {
    let mut batch = Batch::default();
    if let Some(applied) = source.applied_id() {
        batch.put(Family::Meta, meta::APPLIED, meta::encode_applied(applied.term, applied.index));
        batch.put(Family::Meta, meta::MEMBERSHIP, seed::membership_record(applied, roster.nodes()).map_err(failed)?);
    }
    for id in roster.removed {
        batch.put(Family::Meta, [ours::REMOVED, &id.to_be_bytes()].concat(), Bytes::new());
    }
    for (id, found) in roster.members {
        batch.put(Family::Members, member::key(id), member::record(&found.into()));
    }
    Ok(engine.write(batch)?)
}

/// Returns etcd's index of the last entry.
async fn write_log(source: &Source, converter: &mut Converter, path: &Path, config: &Config) -> Result<u64, Error> {
    let settings = log::Config { segment_bytes: config.log_segment_bytes, ..log::Config::default() };
    let log =
        Log::open(path, Arc::new(RealDisk::new(path, true)?), settings, log::Metrics::default()).map_err(failed)?;
    let written = fill_log(&log, source, converter, config.log_retained_bytes_max).await;
    log.close().await;
    written
}

async fn fill_log(log: &Log, source: &Source, converter: &mut Converter, history_bytes: u64) -> Result<u64, Error> {
    let History { purged, entries, tail } = history::read(source, converter, history_bytes)?;
    if let Some(purged) = purged {
        log.reset(purged).await.map_err(failed)?;
    }
    let mut committed = entries.back().map(|entry| entry.id);
    if committed.is_some() {
        append(log, entries.into()).await?;
    }
    let (state, mut last) = (source.wal.hard_state, source.applied);
    let (mut pending, mut pending_bytes) = (Vec::new(), 0);
    for entry in tail.take_while(|_| source.has_tail) {
        let entry = entry?;
        if entry.term < last.term {
            return Err(Error::Invalid(format!(
                "entry {} of the WAL has a lower term than the one before",
                entry.index
            )));
        }
        last = wal::Position { index: entry.index, term: entry.term };
        // No file shows that a stop was clean, and even then etcd may not have applied all that was committed.
        let remedy = "start etcd on all members, disarm any alarm, put a key, stop it with SIGTERM, and try again. If a \
                      majority already runs Fairlead, keep it running, and replace this member by docs/runbooks/lost-disk.md";
        let payload = converter.convert(&entry).and_then(|it| converter.require_certain_members().map(|()| it));
        let payload = payload.map_err(|error| Error::Invalid(format!("{error}; {remedy}")))?;
        let id = LogId { term: entry.term, index: entry.index - 1 };
        committed = (entry.index <= state.commit).then_some(id).or(committed);
        pending_bytes += payload.len() + ENTRY_OVERHEAD_BYTES;
        pending.push(log::Entry { id, payload });
        if pending_bytes >= APPEND_BYTES_MAX {
            append(log, mem::take(&mut pending)).await?;
            pending_bytes = 0;
        }
    }
    if !pending.is_empty() {
        append(log, pending).await?;
    }
    committed.into_iter().for_each(|id| log.save_committed(id));
    // etcd writes entries before the term that came with them, and votes only after both.
    let vote = if state.term >= last.term { seed::vote(state.term, state.vote) } else { seed::vote(last.term, 0) };
    log.save_vote(vote).await.map_err(failed)?;
    Ok(last.index)
}

async fn append(log: &Log, entries: Vec<log::Entry>) -> Result<(), Error> {
    let (done, durable) = oneshot::channel();
    log.append(entries, Box::new(move |result| drop(done.send(result))));
    durable.await.map_err(failed)?.map_err(failed)
}
