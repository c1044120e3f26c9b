//! The table of members: a mirror in memory of `Family::Members`.
//!
//! Promises: what apply has put into the family's batch and told here is what readers see; a reader never waits longer
//! than a copy takes. After a snapshot install it is loaded anew.
//! Does not: decide who votes (raft does), or check URLs (the flags' parser does).

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, RwLock};

use bytes::Bytes;
use fairlead_proto::served::etcdserverpb as pb;
use prost::Message;
use tokio::sync::watch;

use super::{MembershipRecord, Roster, Seat, Seats, Step, version};
use crate::base::record::get_term_and_index;
use crate::state::fence::{self, Fence};
use crate::storage::engine::{self, Direction, Family, Snapshot};
use crate::storage::meta;

/// Why the family could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The engine failed.
    #[error("failed to read the member list")]
    Read(#[from] engine::Error),
    /// A record is none.
    #[error("the record of member {key:02x?} is malformed: the state is corrupt")]
    Malformed {
        /// The record's key.
        key: Vec<u8>,
    },
}

/// A member's key in `Family::Members`: its id, big-endian.
#[must_use]
pub fn key(id: u64) -> Bytes {
    Bytes::copy_from_slice(&id.to_be_bytes())
}

/// A member's record in `Family::Members`: its message.
#[must_use]
pub fn record(member: &pb::Member) -> Bytes {
    member.encode_to_vec().into()
}

/// All members, shared. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Members {
    table: Arc<RwLock<BTreeMap<u64, pb::Member>>>,
    roster: Arc<watch::Sender<Roster>>,
    /// The newest membership in the log. It is listed until one has been applied.
    effective: Arc<RwLock<Seats>>,
    /// The names in `--initial-cluster`, for founders that have not published themselves.
    initial_names: Arc<RwLock<BTreeMap<u64, String>>>,
    /// 0 where the state records none.
    cluster_version: Arc<AtomicU32>,
    /// 0 where the state records none.
    request_epoch: Arc<AtomicU64>,
    /// Empty where the state records none.
    archive_record: Arc<RwLock<Bytes>>,
    fence: Arc<fence::Mirror>,
}

impl Members {
    /// What `snapshot` holds.
    ///
    /// # Errors
    /// Where the family cannot be read.
    pub fn load(snapshot: &dyn Snapshot) -> Result<Members, Error> {
        let members = Members::default();
        members.reload(snapshot)?;
        Ok(members)
    }

    /// Replaces everything by what `snapshot` holds: after a snapshot install.
    ///
    /// # Errors
    /// Where the family cannot be read; the table is then as it was.
    pub(crate) fn reload(&self, snapshot: &dyn Snapshot) -> Result<(), Error> {
        let mut loaded = BTreeMap::new();
        let mut malformed = None;
        snapshot.scan(Family::Members, &[], None, Direction::Ascending, &mut |key, value| match (
            <[u8; 8]>::try_from(key),
            pb::Member::decode(value),
        ) {
            (Ok(id), Ok(member)) => {
                loaded.insert(u64::from_be_bytes(id), member);
                ControlFlow::Continue(())
            }
            _ => {
                malformed = Some(key.to_vec());
                ControlFlow::Break(())
            }
        })?;
        if let Some(key) = malformed {
            return Err(Error::Malformed { key });
        }
        let roster = load_roster(snapshot)?;
        self.fence.replace(Fence::load(snapshot)?);
        self.set_archive_record(snapshot.get(Family::Meta, meta::ARCHIVE)?.unwrap_or_default());
        *self.table.write().expect("no holder of the lock panics") = loaded;
        self.roster.send_replace(roster);
        Ok(())
    }

    /// Adds a member, or replaces it.
    pub fn put(&self, member: pb::Member) {
        self.table.write().expect("no holder of the lock panics").insert(member.id, member);
    }

    /// Takes a member out.
    pub fn remove(&self, id: u64) -> Option<pb::Member> {
        self.table.write().expect("no holder of the lock panics").remove(&id)
    }

    /// One member.
    #[must_use]
    pub fn get(&self, id: u64) -> Option<pb::Member> {
        self.table.read().expect("no holder of the lock panics").get(&id).cloned()
    }

    /// All, by id. Ids, peer URLs and roles are those of raft's membership, once there is one; a member that has not
    /// published itself has no client URLs.
    #[must_use]
    pub fn list(&self) -> Vec<pb::Member> {
        let mut seats = self.roster.borrow().decided();
        if seats.is_empty() {
            seats = self.effective.read().expect("no holder of the lock panics").clone();
        }
        let table = self.table.read().expect("no holder of the lock panics");
        if seats.is_empty() {
            return table.values().cloned().collect();
        }
        let names = self.initial_names.read().expect("no holder of the lock panics");
        let row = |(id, seat): (u64, Seat)| {
            let published = table.get(&id);
            let name = published.map(|member| &member.name).filter(|name| !name.is_empty());
            pb::Member {
                id,
                name: name.or(names.get(&id)).cloned().unwrap_or_default(),
                peer_ur_ls: seat.peer_urls,
                client_ur_ls: published.map(|member| member.client_ur_ls.clone()).unwrap_or_default(),
                is_learner: seat.learner,
            }
        };
        seats.into_iter().map(row).collect()
    }

    pub(crate) fn set_effective(&self, seats: Seats) {
        *self.effective.write().expect("no holder of the lock panics") = seats;
    }

    pub(crate) fn set_initial_names(&self, names: BTreeMap<u64, String>) {
        *self.initial_names.write().expect("no holder of the lock panics") = names;
    }

    pub(crate) fn roster(&self) -> Roster {
        self.roster.borrow().clone()
    }

    pub(crate) fn watch_roster(&self) -> watch::Receiver<Roster> {
        self.roster.subscribe()
    }

    /// Runs `change`, which returns whether it has changed anything, and returns that.
    pub(crate) fn change_roster(&self, change: impl FnOnce(&mut Roster) -> bool) -> bool {
        self.roster.send_if_modified(change)
    }

    /// Whether `id` is in the applied membership.
    pub(crate) fn is_seated(&self, id: u64) -> bool {
        self.roster.borrow().seats.contains_key(&id)
    }

    pub(crate) fn is_removed(&self, id: u64) -> bool {
        self.roster.borrow().removed.contains(&id)
    }

    /// The version that the cluster is being downgraded to, such as `3.6.0`.
    pub(crate) fn downgrade_target(&self) -> Option<String> {
        self.roster.borrow().downgrade.clone()
    }

    /// The cluster version that this member has applied.
    pub(crate) fn cluster_version(&self) -> u32 {
        self.cluster_version.load(Ordering::Acquire).max(version::FIRST)
    }

    pub(crate) fn set_cluster_version(&self, version: u32) {
        self.cluster_version.store(version, Ordering::Release);
    }

    /// The epoch of request IDs, from the cluster version that has them.
    pub(crate) fn request_epoch(&self) -> Option<u64> {
        Some(self.request_epoch.load(Ordering::Acquire)).filter(|epoch| *epoch != 0)
    }

    pub(crate) fn set_request_epoch(&self, epoch: u64) {
        self.request_epoch.store(epoch, Ordering::Release);
    }

    pub(crate) fn fence(&self) -> &fence::Mirror {
        &self.fence
    }

    /// The value of [`meta::ARCHIVE`].
    pub(crate) fn archive_record(&self) -> Bytes {
        self.archive_record.read().expect("no holder of the lock panics").clone()
    }

    pub(super) fn set_archive_record(&self, record: Bytes) {
        *self.archive_record.write().expect("no holder of the lock panics") = record;
    }
}

fn load_roster(snapshot: &dyn Snapshot) -> Result<Roster, engine::Error> {
    let malformed = |what, error: &dyn std::fmt::Display| engine::Error::Io {
        operation: "read",
        reason: format!("the record of the {what} is malformed: {error}"),
    };
    let stored = meta::membership(snapshot)?
        .map(|mut record| Ok((get_term_and_index(&mut record)?, MembershipRecord::get(&mut record)?.into_seats()?)));
    let stored: crate::base::record::Result<_> = stored.transpose();
    let (log_id, seats) = stored.map_err(|error| malformed("membership", &error))?.unwrap_or_default();
    let step = snapshot.get(Family::Meta, meta::MEMBER_CHANGE)?.map(Step::decode).transpose();
    let step = step.map_err(|error| malformed("membership change", &error))?;
    let downgrade = snapshot.get(Family::Meta, meta::DOWNGRADE)?;
    Ok(Roster {
        log_id,
        seats,
        // A restore replaces the membership that a step was made for.
        pending: step.filter(|step| step.base() == log_id),
        removed: meta::removed(snapshot)?,
        downgrade: downgrade.map(|target| String::from_utf8_lossy(&target).into_owned()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_seen_as_it_was_last_put() {
        let members = Members::default();
        members.put(pb::Member { id: 9, name: "nine".into(), ..Default::default() });
        members.put(pb::Member { id: 2, peer_ur_ls: vec!["http://two:2380".into()], ..Default::default() });
        members.put(pb::Member { id: 2, name: "two".into(), ..Default::default() });
        let names: Vec<String> = members.list().into_iter().map(|member| member.name).collect();
        assert_eq!(names, ["two", "nine"]);
        assert_eq!(members.remove(9).map(|member| member.id), Some(9));
        assert_eq!(members.get(9), None);
    }

    #[test]
    fn list_takes_rows_and_peer_urls_from_the_membership() {
        let members = Members::default();
        let urls = |url: &str| vec![url.to_owned()];
        let (peer_ur_ls, client_ur_ls) = (urls("http://flag"), urls("http://client"));
        let published = pb::Member { id: 1, name: "renamed".into(), peer_ur_ls, client_ur_ls, is_learner: false };
        members.put(published.clone());
        members.set_effective([1, 2].map(|id| (id, Seat { peer_urls: urls("http://peer"), learner: false })).into());
        members.set_initial_names([1, 2].map(|id| (id, format!("n{id}"))).into());
        let unpublished = pb::Member { id: 2, name: "n2".into(), ..Default::default() };
        let expected = [published, unpublished].map(|row| pb::Member { peer_ur_ls: urls("http://peer"), ..row });
        assert_eq!(members.list(), expected);
    }

    #[test]
    fn a_record_comes_back_as_it_went_in() {
        let member = pb::Member { id: 1, name: "n".into(), is_learner: true, ..Default::default() };
        assert_eq!(pb::Member::decode(record(&member)).unwrap(), member);
        assert_eq!(key(1)[..], [0, 0, 0, 0, 0, 0, 0, 1]);
    }
}
