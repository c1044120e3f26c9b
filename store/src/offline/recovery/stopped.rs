//! Locks and checks a stopped member's directory, and reads its membership from whatever is readable.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use fairlead_proto::served::etcdserverpb as pb;
use prost::Message as _;

use super::{Position, failed};
use crate::offline::integrity::{self, Kind, Report};
use crate::raft::offline::{Content, content};
use crate::raft::wire;
use crate::state::apply::{LogReader, Logged};
use crate::state::command::Command;
use crate::state::data_dir::log_dir;
use crate::state::member::Seats;
use crate::storage::engine::Family;
use crate::storage::engine::damaged::Damaged;
use crate::storage::log::salvage::{Remains, after};
use crate::storage::log::{LogId, RealDisk};
use crate::storage::meta;

/// A data directory on which no member can start while this value exists, unless it is empty and so has no lock.
pub struct Stopped {
    /// What a start would find.
    pub report: Report,
    pub(super) data_dir: PathBuf,
    pub(super) wal_dir: Option<PathBuf>,
    log: OnceCell<Remains>,
    lock: Option<File>,
    _log_lock: Option<File>,
}

/// The newest membership so far, and what the members have published.
#[derive(Default)]
struct Roster {
    seats: (Option<(u64, u64)>, Seats),
    published: BTreeMap<u64, pb::Member>,
    incarnations: BTreeMap<u64, u64>,
}

/// `None` if no member has been started on the directory.
fn lock(data_dir: &Path) -> io::Result<Option<File>> {
    let path = data_dir.join("member/LOCK");
    match File::open(&path).and_then(|file| Ok(file.try_lock().map(|()| file)?)) {
        Ok(file) => Ok(Some(file)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            Err(io::Error::new(error.kind(), format!("a running member uses {}", data_dir.display())))
        }
        Err(error) => Err(io::Error::new(error.kind(), format!("cannot lock {}: {error}", path.display()))),
    }
}

impl Stopped {
    /// Reads every log record and table block.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] if a member runs on the directory; any other if it cannot be locked.
    pub fn open(data_dir: &Path, wal_dir: Option<&Path>) -> io::Result<Stopped> {
        let lock = lock(data_dir)?;
        let log = wal_dir.map_or_else(|| data_dir.join("member/log"), Path::to_owned);
        let log_lock = log_dir::lock(&log).map_err(|log_dir::InUse| {
            let message = format!("another member is running on --wal-dir {}", log.display());
            io::Error::new(io::ErrorKind::ResourceBusy, message)
        })?;
        Ok(Stopped {
            report: integrity::check(data_dir, wal_dir),
            data_dir: data_dir.into(),
            wal_dir: wal_dir.map(Into::into),
            log: OnceCell::new(),
            lock,
            _log_lock: log_lock,
        })
    }

    /// Takes the lock of a directory that had none when it was opened. A member may have been started on it since.
    pub(super) fn lock_again(&mut self) -> io::Result<()> {
        if self.lock.is_none() {
            self.lock = lock(&self.data_dir)?;
        }
        Ok(())
    }

    /// Checks that the log may be replayed, compared or moved as this member's.
    ///
    /// # Errors
    /// If it belongs to another data directory.
    pub fn require_own_log(&self) -> io::Result<()> {
        let Some(problem) = self.report.problems.iter().find(|it| it.kind == Kind::Foreign) else {
            let is_doubtful = |log: &&PathBuf| self.has_log() && !log.join(log_dir::OWNER).exists();
            return self.wal_dir.as_ref().filter(is_doubtful).map_or(Ok(()), |log| Err(io::Error::other(format!(
        "{0} has no file OWNER, so the log may be another member's; if it is this member's, copy {1} to {0}/OWNER, and otherwise correct --wal-dir",
        log.display(), self.data_dir.join("member/IDENTITY").display()))));
        };
        let advice = "correct --data-dir or --wal-dir; if the member's own log is lost, move this one away";
        Err(io::Error::other(format!("{problem}; {advice}")))
    }

    pub(super) fn log(&self) -> &Remains {
        let directory = self.wal_dir.clone().unwrap_or_else(|| self.data_dir.join("member/log"));
        self.log.get_or_init(|| Remains::read(&RealDisk::read_only(), &directory))
    }

    /// Whether any of its log is readable.
    #[must_use]
    pub fn has_log(&self) -> bool {
        self.log().last.is_some()
    }

    /// The current generation of the state; all of them if `state/CURRENT` names none that exists.
    pub(super) fn generations(&self) -> io::Result<Vec<PathBuf>> {
        if let Some(current) = self.report.generation.as_ref().filter(|current| current.is_dir()) {
            return Ok(vec![current.clone()]);
        }
        let paths = fs::read_dir(self.data_dir.join("member/state"))?.map(|entry| Ok(entry?.path()));
        Ok(paths.collect::<io::Result<Vec<_>>>()?.into_iter().filter(|path| path.is_dir()).collect())
    }

    /// The newest readable list of the cluster's members. Empty if there is none.
    #[must_use]
    pub fn members(&self) -> Vec<pb::Member> {
        self.roster().members()
    }

    fn roster(&self) -> Roster {
        let (mut roster, mut reader) = (Roster::default(), LogReader::default());
        // The report has the damage that is skipped here.
        for generation in self.generations().unwrap_or_default() {
            roster.read_state(&generation).ok();
        }
        for entry in self.log().entries.values() {
            match content(entry) {
                Ok(Content::Membership(seats, _)) => roster.offer(Some((entry.id.term, entry.id.index)), seats),
                Ok(Content::Commands(commands)) => {
                    for logged in reader.read(entry.id.index, commands).unwrap_or_default() {
                        if let Logged::Permitted(Command::MemberPublish { member, incarnation }) = logged {
                            roster.incarnations.entry(member.id).or_insert(incarnation);
                            roster.published.insert(member.id, member);
                        }
                    }
                }
                Ok(Content::Blank) | Err(_) => {}
            }
        }
        roster
    }

    fn last_entry(&self) -> Option<LogId> {
        self.report.log.as_ref().map_or_else(|| self.log().last, |log| log.last).max(self.report.applied)
    }

    /// [`Position::index`], which needs no IDENTITY file.
    #[must_use]
    pub fn last_index(&self) -> u64 {
        after(self.last_entry())
    }

    /// `None` without a readable IDENTITY file.
    #[must_use]
    pub fn position(&self) -> Option<Position> {
        let (identity, mut roster) = (self.report.identity.as_ref()?, self.roster());
        let members = roster.members();
        roster.incarnations.insert(identity.member, identity.incarnation);
        let last = self.last_entry();
        let own = members.iter().find(|it| it.id == identity.member && !it.name.is_empty());
        Some(Position {
            cluster: identity.cluster,
            member: identity.member,
            name: own.map_or(&identity.name, |own| &own.name).clone(),
            term: last.map_or(0, |last| last.term),
            index: after(last),
            voters: members.iter().filter(|it| !it.is_learner).map(|it| it.id).collect(),
            has_quorum: false,
            incarnations: roster.incarnations,
        })
    }
}

impl Roster {
    fn members(&self) -> Vec<pb::Member> {
        let members = self.seats.1.iter().map(|(&id, seat)| {
            let published = self.published.get(&id).cloned().unwrap_or_default();
            pb::Member { id, peer_ur_ls: seat.peer_urls.clone(), is_learner: seat.learner, ..published }
        });
        members.collect()
    }

    fn offer(&mut self, log_id: Option<(u64, u64)>, seats: Seats) {
        if log_id >= self.seats.0 {
            self.seats = (log_id, seats);
        }
    }

    fn read_state(&mut self, generation: &Path) -> io::Result<()> {
        let state = Damaged::open(generation)?;
        state.scan(Family::Meta, &mut |key, value| {
            if key == meta::MEMBERSHIP {
                let stored = wire::decode_stored_membership(Bytes::copy_from_slice(value)).map_err(failed)?;
                self.offer(wire::membership_log_id(&stored), wire::seats(stored.membership()));
            } else if let (Some(id), Ok(incarnation)) = (key.last_chunk(), value.try_into())
                && meta::incarnation_key(u64::from_be_bytes(*id)) == key
            {
                self.incarnations.insert(u64::from_be_bytes(*id), u64::from_be_bytes(incarnation));
            }
            Ok(())
        })?;
        state.scan(Family::Members, &mut |_, value| {
            let member = pb::Member::decode(value)?;
            self.published.insert(member.id, member);
            Ok(())
        })?;
        Ok(())
    }
}
