//! The last revision of each timeline, in few requests. Unlike a listing, it does not say whether that can be restored.

use std::io;

use fairlead_destination::Destination;

use super::NamedPoint;
use super::catalog::{TIMELINE_PREFIX, Timeline};
use super::record::Published;
use crate::state::jump::SHORT_REVISIONS_END;

/// Where a timeline ends.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct End {
    /// Its name.
    pub timeline: String,
    /// The timeline that it began from, if its record says so.
    pub parent: Option<String>,
    /// Its highest revision.
    pub revision: i64,
    /// The index after its last log entry.
    pub entries: u64,
    /// The id of the cluster that has written it. Releases up to 0.6.0 record none.
    pub cluster_id: Option<u64>,
    flags_id: Option<u64>,
    /// What its record calls that cluster.
    pub cluster: String,
}

/// Visits each timeline, beginning with `first`. Blocks, and needs no key.
///
/// # Errors
/// Those of the destination.
pub fn visit_ends(destination: &Destination, first: Option<&str>, visit: &mut dyn FnMut(End)) -> io::Result<()> {
    let mut names = destination.directories()?;
    names.retain(|name| name.starts_with(TIMELINE_PREFIX));
    names.sort_by_key(|name| Some(name.as_str()) != first);
    for name in names {
        let is_listed = Some(name.as_str()) == first;
        end_of(destination, name, is_listed)?.into_iter().for_each(&mut *visit);
    }
    Ok(())
}

/// The last segment is uploaded before the record that names it, so only a timeline that `is_listed` is certain to include it.
fn end_of(destination: &Destination, name: String, is_listed: bool) -> io::Result<Option<End>> {
    let record = Published::fetch_intact(destination, &name)?.map(|it| it.record);
    let recorded = record.iter().flat_map(|it| it.backups.iter().map(|it| it.revision).chain([it.revision])).max();
    let listed =
        (is_listed || record.is_none()).then(|| Timeline::list_recent(destination, name.clone())).transpose()?;
    let parts = || listed.iter().flat_map(Timeline::parts);
    let Some(revision) = parts().map(|it| it.revision).chain(recorded).max() else { return Ok(None) };
    let record = record.unwrap_or_default();
    let entries = parts().map(|it| it.end).fold(record.end, u64::max);
    let parent = record.parent.and_then(|it| it.point.parse::<NamedPoint>().ok()).map(|it| it.timeline);
    Ok(Some(End {
        timeline: name,
        parent,
        revision,
        entries,
        cluster_id: record.cluster_id,
        flags_id: record.flags_id,
        cluster: record.cluster,
    }))
}

/// The highest revision in the timelines of `epoch`. Blocks.
pub(crate) fn highest_revision(destination: &Destination, epoch: u64) -> io::Result<i64> {
    let prefix = format!("{TIMELINE_PREFIX}{epoch:016x}");
    let mut highest = 0;
    for name in destination.directories()?.into_iter().filter(|name| name.starts_with(&prefix)) {
        highest = highest.max(end_of(destination, name, true)?.map_or(0, |end| end.revision));
    }
    Ok(highest)
}

/// For each timeline, the revision that a cluster may have had there before its restore. That began another epoch, and may have
/// changed its id.
///
/// Any timeline may be its own, but one of another id does not take it beyond 14 digits. Blocks.
pub(crate) fn revisions_before_restore(destination: &Destination, id: u64) -> io::Result<Vec<io::Result<i64>>> {
    let counts = |end: &End| end.revision < SHORT_REVISIONS_END || [end.cluster_id, end.flags_id].contains(&Some(id));
    let revision = |name| Ok(end_of(destination, name, true)?.filter(counts).map_or(0, |end| end.revision));
    Ok(destination.directories()?.into_iter().filter(|name| name.starts_with(TIMELINE_PREFIX)).map(revision).collect())
}

/// The timeline with the highest revision among those of a cluster id, and of `--archive-name` if that is set. Blocks.
pub(crate) fn newest_of_cluster(destination: &Destination, id: u64, name: Option<&str>) -> io::Result<Option<End>> {
    let mut ends = Vec::new();
    visit_ends(destination, None, &mut |end| ends.push(end))?;
    ends.retain(|end| {
        [end.cluster_id, end.flags_id].contains(&Some(id)) && name.is_none_or(|name| name == end.cluster)
    });
    let listed: io::Result<Vec<_>> = ends.into_iter().map(|end| end_of(destination, end.timeline, true)).collect();
    Ok(listed?.into_iter().flatten().max_by_key(|end| end.revision))
}
