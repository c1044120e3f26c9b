//! Finds the timeline that a new leader continues, or begins one, and enters the leader into its record.
//!
//! A timeline's name has the cluster's request epoch, which is random at each founding and restore. Copies and rollbacks of a
//! cluster keep the epoch and the record, so a timeline is continued only if its files are of this member's history, and no
//! other cluster still writes it.

use std::io;

use fairlead_destination::Destination;

use super::agreement::{Seen, Votes};
use super::catalog::{Part, TIMELINE_PREFIX, Timeline};
use super::host::Host;
use super::record::{Owner, Parent, Published, Record};
use super::record_cache::{self, RecordCache};
use super::segment::{Header, SegmentFile, digest, is_damage};
use super::task::{Member, detached};
use super::{NamedPoint, Position, audit, owner};
use crate::base::simulated;
use crate::state::member::version;

/// Damaged segments at the end of a timeline that are passed over.
const DAMAGED_MAX: usize = 8;

/// A timeline as the destination has it.
#[derive(Default)]
pub(super) struct Found {
    /// Without the segments before its newest backup, unless it has no record yet.
    pub(super) timeline: Timeline,
    /// The newest intact segment.
    pub(super) head: Option<(Part, Header)>,
    pub(super) published: Option<Published>,
    pub(super) seen: Seen,
}

impl Found {
    fn read(destination: &Destination, name: String, in_full: bool) -> io::Result<Found> {
        let (seen, published) = Seen::fetch(destination, &name)?;
        let list = if in_full { Timeline::list } else { Timeline::list_recent };
        let mut timeline = list(destination, name)?;
        for _ in 0..=DAMAGED_MAX {
            let Some(&head) = timeline.head() else { break };
            match SegmentFile::fetch(destination, &timeline.name, &head) {
                Ok(file) => return Ok(Found { timeline, head: Some((head, file.header)), published, seen }),
                // One that has just been replaced is not found, and the next listing has its successor.
                Err(error) if is_damage(&error) && error.kind() != io::ErrorKind::NotFound => {
                    tracing::warn!(target: "archive", %error, "continuing before a damaged segment");
                    timeline.remove(&head);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(Found { timeline, head: None, published, seen })
    }

    fn as_parent(&self, point: String) -> Parent {
        let generation = self.published.as_ref().map(|it| it.record.generation);
        Parent { point, last_segment: self.timeline.head().map(Part::name), generation }
    }

    fn is_empty(&self) -> bool {
        self.published.is_none() && self.timeline.parts().next().is_none()
    }

    /// Whether all in it is of this member's history.
    async fn is_own(&self, host: &dyn Host, agreed: Option<&Record>) -> io::Result<bool> {
        let own = host.history();
        let is_known = |it: &Record| {
            agreed.is_some_and(|own| {
                it.generation < own.generation || (it.generation, &it.writer) == (own.generation, &own.writer)
            })
        };
        let record = self.published.as_ref().map(|it| &it.record);
        if !record.is_none_or(is_known) || self.timeline.parts().any(|part| part.end > own.applied.index + 1) {
            return Ok(false);
        }
        let Some((head, header)) = &self.head else { return Ok(record.is_some()) };
        let last = if head.is_empty() { None } else { host.read(head.end - 1, head.end, 0).await?.pop() };
        Ok(own.agrees_with(&header.history)
            && host.forced_at() <= Some(header.history.applied.index)
            && last.is_none_or(|entry| digest(&entry) == header.last_entry))
    }
}

/// What a leader knows from before its term.
pub(super) struct Past<'a> {
    pub(super) record_cache: &'a mut RecordCache,
    /// The first term in which this process has heard from a leader.
    pub(super) first_led: Option<u64>,
}

/// Afterwards the cache has the record of the returned timeline, with this member as its writer.
pub(super) async fn take_over(member: &Member, term: u64, past: Past<'_>, votes: &Votes) -> io::Result<Found> {
    let (host, record_cache) = (&*member.host, past.record_cache);
    let status = host.status();
    let epoch = status.epoch.filter(|_| status.cluster_version >= version::STAMPS).ok_or_else(|| {
        io::Error::other("the archive begins once every member runs this version; upgrade, start or remove the others")
    })?;
    let first_name = format!("{TIMELINE_PREFIX}{epoch:016x}");
    // A new leader may not have applied the last record yet.
    require_quorum(host, record_cache).await?;
    let known = record_cache.agreed().map(|it| it.timeline.clone());
    let candidates = candidates(member, &first_name, known.clone()).await?;
    if known.is_some() {
        votes.require_record_not_elsewhere(candidates.first().map_or(Seen::Missing, |it| it.seen))?;
    }
    // Again, so that nothing in the listing is ahead of this member unless it is from another history.
    require_quorum(host, record_cache).await?;
    let mut own = None::<Found>;
    let mut foreign = None;
    for candidate in candidates.into_iter().filter(|it| !it.is_empty()) {
        if !candidate.is_own(host, record_cache.agreed()).await? {
            foreign =
                Some((candidate, "its files are not all of this cluster's history, as after a rollback or a copy"));
        } else if own.as_ref().is_none_or(|it| it.timeline.head() < candidate.timeline.head()) {
            own = Some(candidate);
        }
    }
    if let Some(published) = own.as_mut().and_then(|it| it.published.as_mut())
        && owner::is_alive(member, published, past.first_led).await?
    {
        foreign = own.take().map(|it| (it, "another cluster is writing it, so this one is a copy"));
    }

    let (mut record, position) = (record_cache.present(), host.position().await?);
    let found = match (own, foreign, known) {
        (Some(found), ..) => {
            continue_record(&mut record, &found, host, &member.target.destination.to_string());
            found
        }
        (None, Some((parent, reason)), _) => {
            let name = format!("{first_name}-{:08x}", simulated::number() as u32);
            tracing::warn!(target: "archive", parent = parent.timeline.name, timeline = name, "beginning another timeline: {reason}");
            let shared = Position::before(record.end.max(host.archived()).min(position.0));
            let point = NamedPoint { timeline: parent.timeline.name.clone(), position: shared }.to_string();
            begin_record(&mut record, name, Some(parent.as_parent(point)), position)
        }
        (None, None, Some(name)) => {
            let destination = member.target.destination.to_string();
            if record.destination != destination {
                member.metrics.gaps.inc();
                tracing::error!(target: "archive", before = record.destination, destination, "the destination has changed, and lacks changes that were archived; all members need the same one");
                (record.backups, record.gaps, record.breaks, record.damaged) = Default::default();
                (record.end, record.revision) = position;
            }
            record.end = record.end.max(host.archived());
            Found { timeline: Timeline { name, ..Timeline::default() }, ..Found::default() }
        }
        (None, None, None) => {
            if host.archived() > 0 {
                member.report_losses(vec![format!("all files of {first_name} are missing")], false);
            }
            let (parent, recipients) = restored_from(member).await?.unzip();
            record.recipients.extend(earlier_keys(member, recipients).await?);
            begin_record(&mut record, first_name, parent, position)
        }
    };
    // This may be a copy of a cluster that is stopped.
    if record.generation > 0 && !owner::is_known(&record.writer, &host.owner(), past.first_led) {
        record.inherit_retention();
        tracing::info!(target: "archive", timeline = record.timeline, member = record.writer.member, host = record.writer.host, "continuing the timeline of a writer that has stopped; its retention holds for its files");
    }
    (record.cluster, record.writer) = (host.cluster_name(), Owner { term, ..host.owner() });
    record.cluster_id = Some(status.cluster_id);
    record.flags_id = member.flags_id.or(record.flags_id);
    record.destination = member.target.destination.to_string();
    record.adopt(votes);
    if record.has_parent_keys {
        tracing::warn!(target: "archive", "no voter has --archive-key-file, so the archive keeps its earlier keys");
    }
    record_cache.store(host, record).await?;
    Ok(found)
}

async fn require_quorum(host: &dyn Host, record_cache: &mut RecordCache) -> io::Result<()> {
    if !host.has_quorum().await {
        return Err(io::Error::other("no quorum"));
    }
    record_cache.refresh(host);
    Ok(())
}

/// The timeline of the record, or else all of the epoch.
async fn candidates(member: &Member, first_name: &str, known: Option<String>) -> io::Result<Vec<Found>> {
    let (destination, prefix) = (member.target.destination.clone(), first_name.to_owned());
    let in_full = known.is_none() && record_cache::is_replicated(&*member.host);
    detached(move || {
        let names = known.map_or_else(|| destination.directories(), |name| Ok(vec![name]))?;
        let names = names.into_iter().filter(|name| name.starts_with(&prefix));
        names.map(|name| Found::read(&destination, name, in_full)).collect()
    })
    .await
}

/// With the parent's recipients.
async fn restored_from(member: &Member) -> io::Result<Option<(Parent, Vec<String>)>> {
    let Some(point) = member.host.restored_from()?.and_then(|it| it.parse::<NamedPoint>().ok()) else {
        return Ok(None);
    };
    let (destination, name) = (member.target.destination.clone(), point.timeline.clone());
    let read = move || Ok((Published::fetch_intact(&destination, &name)?, Timeline::list_recent(&destination, name)?));
    let (published, timeline) = detached(read).await?;
    let recipients = published.as_ref().map(|it| it.record.recipients.clone()).unwrap_or_default();
    Ok(Some((Found { timeline, published, ..Found::default() }.as_parent(point.to_string()), recipients)))
}

/// The keys of this cluster before its restore. The source's timeline has newer ones than the backup, and may have ended its
/// encryption on purpose. `parent` has those of the timeline that the restore has read, if that is at this destination.
async fn earlier_keys(member: &Member, parent: Option<Vec<String>>) -> io::Result<Vec<String>> {
    let (destination, names) = (member.target.destination.clone(), member.host.earlier_timelines()?);
    let origin = member.host.origin()?;
    detached(move || {
        for name in names {
            let keys = Published::fetch_intact(&destination, &name)?.map(|it| it.record.recipients);
            if let Some(keys) = keys.filter(|keys| !keys.is_empty() || origin.timeline.as_ref() == Some(&name)) {
                return Ok(keys);
            }
        }
        Ok(parent.filter(|keys| !keys.is_empty()).unwrap_or(origin.recipients))
    })
    .await
}

/// The agreed retention and keys carry over to a fork.
fn begin_record(record: &mut Record, timeline: String, parent: Option<Parent>, (end, revision): (u64, i64)) -> Found {
    let Record { retention, recipients, running, .. } = std::mem::take(record);
    let (name, has_parent_keys) = (timeline.clone(), !recipients.is_empty());
    *record = Record {
        timeline,
        parent,
        retention,
        recipients,
        has_parent_keys,
        running,
        end,
        revision,
        ..Record::default()
    };
    Found { timeline: Timeline { name, ..Timeline::default() }, ..Found::default() }
}

fn continue_record(record: &mut Record, found: &Found, host: &dyn Host, destination: &str) {
    let timeline = &found.timeline;
    let changes = timeline.segments.iter().filter(|it| !it.is_marker());
    let (end, revision) = changes.map(|it| (it.end, it.revision)).max().unwrap_or_default();
    if record.generation == 0 {
        // Earlier releases have written it. Nobody knows any more whether a gap in it is a loss.
        begin_record(record, timeline.name.clone(), None, (end, revision));
        let from = timeline.backups.first().map_or(end, |it| it.end);
        audit::holes(timeline, (from, end), &[]).into_iter().for_each(|(from, to)| record.add_gap(from, to));
        return;
    }
    let published = found.published.as_ref().map(|it| &it.record);
    match published.filter(|it| record.destination != destination && it.destination == destination) {
        // A leader has written elsewhere meanwhile, so this destination's own record says what it should have.
        Some(it) => {
            (record.backups, record.gaps, record.breaks) = (it.backups.clone(), it.gaps.clone(), it.breaks.clone());
            (record.kept_from, record.end, record.revision) = (it.kept_from, it.end, it.revision);
        }
        None => record.end = record.end.max(host.archived()),
    }
    (record.end, record.revision) = (record.end.max(end), record.revision.max(revision));
    if let Some(published) = published {
        record.end = record.end.max(published.end);
        if published.generation == record.generation {
            record.running = record.running.max(published.running);
        }
    }
}
