//! Exchanges a stopped member's data for the etcd directory that it has prepared under the fence, and takes that back.
//!
//! ```text
//! member.for-etcd ─▶ member ─▶ member.fairlead        <wal-dir>/*.log ─▶ log.fairlead/        etcd's WAL        no `proxy`
//! ```
//! Guarantees: etcd and Fairlead never both have a quorum. A directory runs only one of them; it is not given to etcd if its log
//! has a cancellation of the fence, nor taken back if etcd's has an entry; and any two majorities share a member.
//! etcd exits until the last step, and either call continues or reverses an interrupted one.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::{Path, PathBuf};

use fairlead_etcdfile::seed::WAL_NAME;
use fairlead_etcdfile::wal::{self, Owner, Wal};

use super::failed;
use super::set_aside::{exchange, move_entries};
use crate::offline::integrity::{self, Reading};
use crate::offline::migration::staged::{self, Manifest, sync};
use crate::raft::offline::{Content, content};
use crate::state::apply::Proposal;
use crate::state::command::decode_header;
use crate::state::data_dir::{self, ETCD_GUARD, disks, is_ours, is_present, log_dir};
use crate::state::fence::{Fence, Prepared};
use crate::storage::engine::Engine as _;
use crate::storage::engine::rocks::RocksEngine;
use crate::storage::log::RealDisk;
use crate::storage::log::salvage::{Remains, is_log_file};

/// Where the switch leaves Fairlead's files: in the data directory, and in `--wal-dir`.
const KEPT: &str = data_dir::SWITCHED;
const KEPT_LOG: &str = "log.fairlead";
/// How many of earlier switches are kept beside each.
const KEPT_MAX: u32 = 1_000;

/// Is called after each step with its description. An error ends the switch there.
pub(crate) type OnStep<'a> = &'a mut dyn FnMut(&str) -> io::Result<()>;

/// Makes `data_dir` an etcd member's. Does nothing if an earlier call has done so.
///
/// # Errors
/// If the member runs, has prepared no directory, or has seen the fence cancelled; those of the file system.
pub fn switch_to_etcd(data_dir: &Path, wal_dir: Option<&Path>, on_step: OnStep<'_>) -> io::Result<Prepared> {
    let mut switch = Switch::open(data_dir, wal_dir)?;
    if is_ours(&switch.member) {
        switch.exchange_in(on_step)?;
    }
    let manifest = switch.etcd_manifest()?;
    let guard = data_dir.join(ETCD_GUARD);
    if !is_present(&guard) {
        return Ok(manifest.prepared);
    }
    if let Some(directory) = wal_dir {
        // OWNER goes last: it shows whose directory this is.
        move_entries(directory, &directory.join(KEPT_LOG), &is_log_file)?;
        move_entries(directory, &directory.join(KEPT_LOG), &log_dir::is_owner_file)?;
        switch.give_to_owner(&directory.join(KEPT_LOG))?;
        on_step(&format!("moved Fairlead's log to {}", directory.join(KEPT_LOG).display()))?;
    }
    if switch.etcd_wal(&manifest)?.is_none() {
        switch.write_wal(&manifest)?;
        on_step(&format!("wrote etcd's WAL in {}", switch.wal().display()))?;
    }
    fs::remove_file(&guard)?;
    sync(data_dir)?;
    on_step(&format!("removed {}, on which etcd exits", guard.display()))?;
    Ok(manifest.prepared)
}

/// Makes `data_dir` the Fairlead member's again. Does nothing if it is.
///
/// # Errors
/// If either program runs, or etcd has had a leader; those of the file system.
pub fn undo_switch(data_dir: &Path, wal_dir: Option<&Path>, on_step: OnStep<'_>) -> io::Result<()> {
    let mut switch = Switch::open(data_dir, wal_dir)?;
    if is_ours(&switch.member) {
        return Ok(());
    }
    let manifest = switch.etcd_manifest()?;
    let (kept, guard) = (data_dir.join(KEPT), data_dir.join(ETCD_GUARD));
    let has_served = |wal: &Wal| wal.last_index() > 0 || wal.hard_state.commit > manifest.etcd.index;
    match switch.etcd_wal(&manifest)? {
        Some(wal) if has_served(&wal) => {
            return refuse(
                "etcd has had a leader since the switch, so it may have acknowledged writes that Fairlead lacks. To return to \
                 Fairlead with those, delete member/FROM-FAIRLEAD in etcd's directories, and start Fairlead, which imports them",
            );
        }
        None if !is_present(&guard) => return refuse(format!("etcd's WAL is missing in {}", switch.wal().display())),
        _ => {}
    }
    let identity = data_dir::identity::read(&kept, &kept).map_err(|problem| io::Error::other(problem.to_string()))?;
    if identity.is_none_or(|stored| stored.identity.incarnation != manifest.incarnation) {
        return refuse(format!("{} does not have the Fairlead member that was switched", kept.display()));
    }
    disks::require_movable_member(data_dir, wal_dir).or_else(refuse)?;
    data_dir::guard_against_etcd(data_dir);
    switch.give_to_owner(&guard)?;
    sync(data_dir)?;
    on_step(&format!("wrote {}, on which etcd exits", guard.display()))?;
    switch.remove_wal()?;
    on_step("removed etcd's WAL, which has no entries")?;
    if let Some(directory) = wal_dir.filter(|directory| is_present(&directory.join(KEPT_LOG))) {
        move_entries(&directory.join(KEPT_LOG), directory, &|_| true)?;
        fs::remove_dir(directory.join(KEPT_LOG))?;
        on_step(&format!("moved Fairlead's log back to {}", directory.display()))?;
    }
    exchange(&kept, &switch.member)?;
    sync(data_dir)?;
    on_step(&format!("moved Fairlead's files back to {}", switch.member.display()))?;
    staged::discard(data_dir, KEPT)
}

fn refuse<T>(reason: impl std::fmt::Display) -> io::Result<T> {
    Err(io::Error::other(format!("nothing was changed: {reason}")))
}

/// A data directory on which neither program can start while this value exists.
struct Switch<'a> {
    data_dir: &'a Path,
    wal_dir: Option<&'a Path>,
    member: PathBuf,
    locks: Vec<File>,
}

impl<'a> Switch<'a> {
    fn open(data_dir: &'a Path, wal_dir: Option<&'a Path>) -> io::Result<Switch<'a>> {
        let mut switch = Switch { data_dir, wal_dir, member: data_dir.join("member"), locks: Vec::new() };
        if !is_present(&switch.member) {
            return refuse(format!("{} has no member; check --data-dir", data_dir.display()));
        }
        if is_ours(&switch.member) {
            switch.lock(&switch.member.join("LOCK"), "Fairlead is running on this directory; stop it first")?;
        }
        switch.lock(data_dir, "this command is already running on this directory")?;
        // An interruption next to the exchange has left etcd's directory under the name for Fairlead's.
        let (kept, staged) = (data_dir.join(KEPT), data_dir.join(staged::NAME));
        if is_ours(&switch.member) && !is_ours(&kept) && Manifest::read(&kept)?.is_some() {
            if is_present(&staged) { staged::discard(data_dir, KEPT)? } else { fs::rename(kept, staged)? }
        }
        Ok(switch)
    }

    fn lock(&mut self, path: &Path, if_held: &str) -> io::Result<()> {
        let about = |error: io::Error| io::Error::new(error.kind(), format!("cannot lock {}: {error}", path.display()));
        let file = File::open(path).map_err(about)?;
        match file.try_lock() {
            Ok(()) => self.locks.push(file),
            Err(fs::TryLockError::WouldBlock) => return refuse(if_held),
            Err(fs::TryLockError::Error(error)) => return Err(about(error)),
        }
        Ok(())
    }

    fn wal(&self) -> PathBuf {
        self.wal_dir.map_or_else(|| self.member.join("wal"), Path::to_owned)
    }

    /// Checks Fairlead's member, and puts the prepared directory in its place.
    fn exchange_in(&mut self, on_step: OnStep<'_>) -> io::Result<()> {
        let (staged, kept) = (self.data_dir.join(staged::NAME), self.data_dir.join(KEPT));
        let Some(manifest) = Manifest::read(&staged)? else {
            return refuse(format!(
                "{} does not exist, so this member is not prepared for etcd. Start it, and run `back-to-etcd --endpoints`",
                staged.display()
            ));
        };
        self.require_same_flags(&manifest)?;
        disks::require_movable_member(self.data_dir, self.wal_dir).or_else(refuse)?;
        self.require_fenced(&manifest)?;
        if !staged.join("snap/db").is_file() {
            return refuse(format!("{} has no database; delete it and start the member again", staged.display()));
        }
        if let Some(directory) = self.wal_dir {
            if let Some((_, path)) = wal::files(directory).map_err(failed)?.first() {
                return refuse(format!("{} is part of another etcd's WAL; move it away", path.display()));
            }
            set_aside(&directory.join(KEPT_LOG))?;
        }
        data_dir::guard_against_etcd(self.data_dir);
        // It marks the switch as unfinished.
        self.data_dir.join(ETCD_GUARD).symlink_metadata()?;
        set_aside(&kept)?;
        fs::rename(&staged, &kept)?;
        sync(self.data_dir)?;
        on_step("checked that the member is still fenced")?;
        exchange(&kept, &self.member)?;
        sync(self.data_dir)?;
        on_step(&format!("moved Fairlead's files to {}, and etcd's into their place", kept.display()))
    }

    fn require_same_flags(&self, manifest: &Manifest) -> io::Result<()> {
        match (manifest.has_wal_dir, self.wal_dir) {
            (true, None) => refuse("the member ran with --wal-dir; pass the same one"),
            (false, Some(_)) => refuse("the member ran without --wal-dir; leave it out"),
            _ => Ok(()),
        }
    }

    /// Fails if the state or the log has a later change of the fence than the one that `manifest` was written under.
    fn require_fenced(&self, manifest: &Manifest) -> io::Result<()> {
        let reading = Reading { is_quick: true, ..Reading::default() };
        let report = integrity::check_with(self.data_dir, self.wal_dir, &reading);
        if let Some(problem) = report.problems.first() {
            return refuse(format!("cannot tell whether the member is still fenced: {problem}"));
        }
        let is_own = report.identity.is_some_and(|identity| identity.incarnation == manifest.incarnation);
        let Some(state) = report.generation.filter(|_| is_own) else {
            return refuse(format!("{} was prepared by another member; delete it", staged::NAME));
        };
        let engine = RocksEngine::open_read_only(&state).map_err(failed)?;
        let mut newest = Fence::load(&*engine.snapshot()).map_err(failed)?.generation;
        let log = self.wal_dir.map_or_else(|| self.member.join("log"), Path::to_owned);
        let entries = Remains::read(&RealDisk::read_only(), &log).entries;
        for entry in entries.values().filter(|entry| report.applied.is_none_or(|at| entry.id.index > at.index)) {
            let Content::Commands(mut commands) = content(entry).map_err(failed)? else { continue };
            for _ in 0..decode_header(&mut commands).map_err(failed)?.1 {
                if let Proposal::Fence(fence) = Proposal::decode(&mut commands).map_err(failed)? {
                    newest = newest.max(fence.generation);
                }
            }
        }
        if newest > manifest.generation {
            return refuse(
                "the fence was cancelled after etcd's directory was written, so that may lack acknowledged writes. Start the \
                 member, and run `back-to-etcd --endpoints` again",
            );
        }
        Ok(())
    }

    /// Locks the etcd member, and checks that it comes from a switch with these flags.
    fn etcd_manifest(&mut self) -> io::Result<Manifest> {
        let Some(manifest) = Manifest::read(&self.member)? else {
            return refuse(format!("{} is not a member that was switched to etcd", self.member.display()));
        };
        self.require_same_flags(&manifest)?;
        self.lock(&self.member.join("snap/db"), "etcd is running on this directory")?;
        if let Some(directory) = self.wal_dir.filter(|_| is_present(&self.data_dir.join(ETCD_GUARD))) {
            let owner = |path: &Path| log_dir::owner(path).map_err(|problem| io::Error::other(problem.to_string()));
            let found = owner(directory)?.or(owner(&directory.join(KEPT_LOG))?);
            if found.is_none_or(|owner| owner.incarnation != manifest.incarnation) {
                return refuse(format!("{} does not have this member's log; check --wal-dir", directory.display()));
            }
        }
        Ok(manifest)
    }

    /// `None` if there is no file of one.
    fn etcd_wal(&self, manifest: &Manifest) -> io::Result<Option<Wal>> {
        let directory = self.wal();
        if !is_present(&directory) || wal::files(&directory).map_err(failed)?.is_empty() {
            return Ok(None);
        }
        let wal = Wal::open(&directory).map_err(failed)?;
        if wal.owner != owner(manifest) {
            return refuse(format!("{} has the WAL of another etcd member; check --wal-dir", directory.display()));
        }
        Ok(Some(wal))
    }

    fn write_wal(&self, manifest: &Manifest) -> io::Result<()> {
        let directory = self.wal();
        if self.wal_dir.is_none() {
            data_dir::make(&directory).map_err(failed)?;
            self.give_to_owner(&directory)?;
            sync(&self.member)?;
        }
        // It gets its name last, because an existing WAL is never written again.
        let part = directory.join("first.seed");
        crate::base::files::replace_file(&part, &manifest.etcd.seed().wal(owner(manifest)))?;
        self.give_to_owner(&part)?;
        fs::rename(part, directory.join(WAL_NAME))?;
        sync(&directory)
    }

    /// Removes the WAL's files, newest first, and those that etcd has allocated in advance.
    fn remove_wal(&self) -> io::Result<()> {
        let directory = self.wal();
        if !is_present(&directory) {
            return Ok(());
        }
        let files = wal::files(&directory).map_err(failed)?.into_iter().rev().map(|(_, path)| path);
        let spare = ["0.tmp", "1.tmp"].map(|name| directory.join(name));
        files.chain(spare).filter(|path| is_present(path)).try_for_each(fs::remove_file)?;
        sync(&directory)
    }

    /// Lets the member's user use what root has created.
    fn give_to_owner(&self, path: &Path) -> io::Result<()> {
        let (owner, own) = (self.member.metadata()?, path.symlink_metadata()?);
        if own.uid() == owner.uid() || !rustix::process::geteuid().is_root() {
            return Ok(());
        }
        lchown(path, Some(owner.uid()), Some(owner.gid()))
    }
}

fn owner(manifest: &Manifest) -> Owner {
    Owner { member: manifest.member, cluster: manifest.etcd.id }
}

/// Appends the first free number to the name of `path`, if an earlier switch has left it.
fn set_aside(path: &Path) -> io::Result<()> {
    if !is_present(path) {
        return Ok(());
    }
    let numbered = |number: u32| path.with_extension(format!("fairlead.{number}"));
    match (1..=KEPT_MAX).map(numbered).find(|free| !is_present(free)) {
        Some(free) => fs::rename(path, free),
        None => refuse(format!("{} is left from an earlier switch; move it away", path.display())),
    }
}
