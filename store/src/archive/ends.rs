//! The last revision of each timeline, in few requests. Unlike a listing, it does not say whether that can be restored.

use std::io;

use fairlead_destination::Destination;

use super::catalog::{TIMELINE_PREFIX, Timeline};
use super::record::Published;

/// Visits each timeline's name and highest revision, beginning with `first`. Blocks, and needs no key.
///
/// # Errors
/// Those of the destination.
pub fn visit_ends(
    destination: &Destination,
    first: Option<&str>,
    visit: &mut dyn FnMut(String, i64),
) -> io::Result<()> {
    let mut names = destination.directories()?;
    names.retain(|name| name.starts_with(TIMELINE_PREFIX));
    names.sort_by_key(|name| Some(name.as_str()) != first);
    for name in names {
        let record = Published::fetch_intact(destination, &name)?.map(|it| it.record);
        let recorded = record.iter().flat_map(|it| it.backups.iter().map(|it| it.revision).chain([it.revision])).max();
        // The last segment is uploaded before the record that names it.
        let is_listed = record.is_none() || Some(name.as_str()) == first;
        let listed = is_listed.then(|| Timeline::list_recent(destination, name.clone())).transpose()?;
        if let Some(revision) = listed.iter().flat_map(Timeline::parts).map(|it| it.revision).chain(recorded).max() {
            visit(name, revision);
        }
    }
    Ok(())
}
