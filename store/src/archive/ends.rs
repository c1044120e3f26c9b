//! The last revision of each timeline, in few requests. Unlike a listing, it does not say whether that can be restored.

use std::io;

use fairlead_destination::Destination;

use super::NamedPoint;
use super::catalog::{TIMELINE_PREFIX, Timeline};
use super::record::Published;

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
        let record = Published::fetch_intact(destination, &name)?.map(|it| it.record);
        let recorded = record.iter().flat_map(|it| it.backups.iter().map(|it| it.revision).chain([it.revision])).max();
        // The last segment is uploaded before the record that names it.
        let is_listed = record.is_none() || Some(name.as_str()) == first;
        let listed = is_listed.then(|| Timeline::list_recent(destination, name.clone())).transpose()?;
        let parts = || listed.iter().flat_map(Timeline::parts);
        if let Some(revision) = parts().map(|it| it.revision).chain(recorded).max() {
            let entries = parts().map(|it| it.end).chain(record.as_ref().map(|it| it.end)).max().unwrap_or(0);
            let parent = record.and_then(|it| it.parent?.point.parse::<NamedPoint>().ok()).map(|it| it.timeline);
            visit(End { timeline: name, parent, revision, entries });
        }
    }
    Ok(())
}
