//! Replicated changes of the cluster's own tables.
//!
//! The member that proposes a step has validated it with its own flags. Apply only checks that the membership is still the
//! one that it was validated against, so that the result does not depend on any member's flags.

use bytes::Bytes;
use fairlead_proto::served::etcdserverpb as pb;
use prost::Message;

use super::{Members, Roster, Seat, Seats, Step, key, record, version};
use crate::storage::engine::{Batch, Family};
use crate::storage::meta;

/// One of its fields is set.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Change {
    #[prost(message, optional, tag = "1")]
    step: Option<Step>,
    /// The target of a downgrade to enable; empty cancels it.
    #[prost(string, optional, tag = "2")]
    downgrade: Option<String>,
    /// The next value of [`meta::ARCHIVE`].
    #[prost(bytes = "bytes", optional, tag = "3")]
    archive_record: Option<Bytes>,
}

impl Change {
    pub(crate) fn next_archive_record(&self) -> Option<&[u8]> {
        self.archive_record.as_deref()
    }

    pub(crate) fn step(step: Step) -> Change {
        Change { step: Some(step), ..Change::default() }
    }

    /// Enables a downgrade to `target`, or cancels the one that is enabled.
    pub(crate) fn downgrade_to(target: Option<String>) -> Change {
        Change { downgrade: Some(target.unwrap_or_default()), ..Change::default() }
    }

    /// Replaces the archive's record, if `record` has the next generation.
    pub(crate) fn replace_archive_record(record: Bytes) -> Change {
        Change { archive_record: Some(record), ..Change::default() }
    }

    pub(crate) fn is_archive_record(&self) -> bool {
        self.archive_record.is_some()
    }

    /// The cluster version from which it may be in the log.
    pub(crate) fn version_needed(&self) -> u32 {
        if self.archive_record.is_some() { version::ARCHIVE_RECORD } else { version::OPERATIONS }
    }
}

#[derive(Debug, PartialEq)]
pub(crate) enum Answer {
    Accepted,
    /// It does not fit the current state, as when another change came first. Nothing has changed.
    Conflict,
}

pub(crate) fn apply(change: Change, members: &Members, batch: &mut Batch) -> Answer {
    if let Some(record) = change.archive_record {
        return set_archive_record(&record, members, batch);
    }
    let accepted = members.change_roster(|roster| match (change.step, change.downgrade) {
        (Some(step), None) => decide(step, roster, batch),
        (None, Some(target)) => set_downgrade(target, roster, batch),
        _ => false,
    });
    if accepted { Answer::Accepted } else { Answer::Conflict }
}

/// A deposed leader's change may arrive after its successor's.
fn set_archive_record(record: &[u8], members: &Members, batch: &mut Batch) -> Answer {
    let generation = |record: &[u8]| record.first_chunk().map_or(0, |it| u64::from_be_bytes(*it));
    if generation(record).checked_sub(1) != Some(generation(&members.archive_record())) {
        return Answer::Conflict;
    }
    // A slice would keep its whole entry in memory.
    let record = Bytes::copy_from_slice(record);
    batch.put(Family::Meta, meta::ARCHIVE, record.clone());
    members.set_archive_record(record);
    Answer::Accepted
}

fn decide(step: Step, roster: &mut Roster, batch: &mut Batch) -> bool {
    // A step that raft cannot take would stay pending for ever.
    let possible = step.applied_to(&roster.seats).values().any(|seat| !seat.learner)
        && step.member != 0
        && !roster.removed.contains(&step.member);
    if !possible || roster.pending.is_some() || step.validated != roster.digest() {
        return false;
    }
    if step.applied_to(&roster.seats) == roster.seats {
        return true;
    }
    let (term, index) = roster.log_id.unwrap_or_default();
    let step = Step { term, index, ..step };
    batch.put(Family::Meta, meta::MEMBER_CHANGE, step.encode_to_vec());
    roster.pending = Some(step);
    true
}

fn set_downgrade(target: String, roster: &mut Roster, batch: &mut Batch) -> bool {
    let target = Some(target).filter(|target| !target.is_empty());
    match (&roster.downgrade, &target) {
        (None, Some(target)) => batch.put(Family::Meta, meta::DOWNGRADE, target.clone()),
        (Some(_), None) => batch.delete(Family::Meta, meta::DOWNGRADE),
        _ => return false,
    }
    roster.downgrade = target;
    true
}

/// Brings the table of members and the removed ids in line with a membership entry.
pub(crate) fn membership_applied(log_id: Option<(u64, u64)>, seats: Seats, members: &Members, batch: &mut Batch) {
    let before = members.roster();
    let mut removed = before.removed.clone();
    // The founding entry writes no rows: binaries below version 3 apply it too.
    if !before.seats.is_empty() {
        // A member that is only in the pending step is dropped by `--force-new-cluster`.
        for &id in before.seats.keys().chain(before.pending.iter().map(|step| &step.member)) {
            if !seats.contains_key(&id) && removed.insert(id) {
                remove(id, members, batch);
            }
        }
        for (&id, seat) in &seats {
            if removed.remove(&id) {
                batch.delete(Family::Meta, meta::removed_key(id));
            }
            if before.seats.get(&id) != Some(seat) {
                log_change(id, before.seats.get(&id), seat);
                let member = seated(members.get(id).unwrap_or(pb::Member { id, ..pb::Member::default() }), seat);
                batch.put(Family::Members, key(id), record(&member));
                members.put(member);
            }
        }
    }
    if before.pending.is_some() {
        batch.delete(Family::Meta, meta::MEMBER_CHANGE);
    }
    members.change_roster(|roster| {
        *roster = Roster { log_id, seats, pending: None, removed, downgrade: before.downgrade };
        true
    });
}

fn remove(id: u64, members: &Members, batch: &mut Batch) {
    batch.delete(Family::Members, key(id));
    batch.delete(Family::Meta, meta::incarnation_key(id));
    batch.put(Family::Meta, meta::removed_key(id), Bytes::new());
    members.remove(id);
    tracing::info!(target: "apply", member = %format_args!("{id:x}"), "removed member");
}

fn log_change(id: u64, before: Option<&Seat>, after: &Seat) {
    let what = match before {
        None => "added member",
        Some(before) if before.learner != after.learner => "promote member",
        Some(_) => "updated member",
    };
    let (member, urls) = (format!("{id:x}"), after.peer_urls.join(","));
    tracing::info!(target: "apply", member, "peer-urls" = urls, learner = after.learner, "{what}");
}

fn seated(member: pb::Member, seat: &Seat) -> pb::Member {
    pb::Member { peer_ur_ls: seat.peer_urls.clone(), is_learner: seat.learner, ..member }
}

/// Records the attributes that a member publishes; returns whether they were accepted.
pub(crate) fn publish(mut member: pb::Member, incarnation: u64, members: &Members, batch: &mut Batch) -> bool {
    // Below that version the row is stored as it comes, as older binaries do.
    if members.cluster_version() >= version::OPERATIONS {
        let seats = members.roster().decided();
        match seats.get(&member.id) {
            Some(seat) => member = seated(member, seat),
            None if seats.is_empty() => {}
            None => return false,
        }
    }
    // The first incarnation of an id is the only one: another data directory under it never takes part.
    batch.put(Family::Members, key(member.id), record(&member));
    batch.put(Family::Meta, meta::incarnation_key(member.id), Bytes::copy_from_slice(&incarnation.to_be_bytes()));
    members.put(member);
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seat(url: &str, learner: bool) -> Seat {
        Seat { peer_urls: vec![url.to_owned()], learner }
    }

    fn founded() -> Members {
        let (members, mut batch) = (Members::default(), Batch::default());
        let seats = Seats::from([(1, seat("http://a:1", false)), (2, seat("http://b:1", true))]);
        membership_applied(Some((0, 0)), seats, &members, &mut batch);
        assert!(batch.ops.is_empty(), "older binaries write nothing for the founding entry");
        members
    }

    #[test]
    fn of_two_steps_from_one_membership_only_the_first_is_accepted() {
        let (members, batch) = (founded(), &mut Batch::default());
        let [first, second] = [3, 4].map(|id| Change::step(members.roster().step(id, Some(seat("http://c:1", true)))));
        assert_eq!(apply(first, &members, batch), Answer::Accepted);
        assert_eq!(apply(second.clone(), &members, batch), Answer::Conflict);
        membership_applied(Some((1, 5)), members.roster().decided(), &members, batch);
        assert_eq!(apply(second, &members, batch), Answer::Conflict);
        assert_eq!(members.list().iter().map(|member| member.id).collect::<Vec<_>>(), [1, 2, 3]);
    }

    #[test]
    fn a_step_is_accepted_where_the_same_membership_has_another_log_id() {
        let (proposer, imported, batch) = (founded(), Members::default(), &mut Batch::default());
        membership_applied(Some((4, 97)), proposer.roster().seats, &imported, batch);
        let step = proposer.roster().step(2, None);
        assert_eq!(apply(Change::step(step.clone()), &imported, batch), Answer::Accepted);
        assert!(imported.roster().awaits(&step));
        assert_eq!(imported.roster().pending.unwrap().base(), Some((4, 97)));
    }

    #[test]
    fn the_last_voter_stays_and_a_removed_id_does_not_return() {
        let (members, batch) = (founded(), &mut Batch::default());
        assert_eq!(apply(Change::step(members.roster().step(1, None)), &members, batch), Answer::Conflict);
        assert_eq!(apply(Change::step(members.roster().step(2, None)), &members, batch), Answer::Accepted);
        assert!(!members.is_removed(2), "it may be needed for a quorum until raft has dropped it");
        membership_applied(Some((1, 5)), members.roster().decided(), &members, batch);
        let again = members.roster().step(2, Some(seat("http://b:1", true)));
        assert_eq!(apply(Change::step(again), &members, batch), Answer::Conflict);
    }

    #[test]
    fn publish_keeps_urls_and_role_from_version_3_on_and_is_unchanged_below() {
        let (members, batch) = (founded(), &mut Batch::default());
        let row = |id| pb::Member { id, name: "n".into(), peer_ur_ls: vec!["http://x:1".into()], ..Default::default() };
        assert!(publish(row(2), 7, &members, batch));
        assert_eq!(members.get(2), Some(row(2)));
        members.set_cluster_version(version::OPERATIONS);
        assert!(publish(row(2), 7, &members, batch));
        assert_eq!(members.get(2), Some(seated(row(2), &seat("http://b:1", true))));
        assert!(!publish(row(9), 7, &members, batch));
    }
}
