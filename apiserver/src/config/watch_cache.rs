//! The flags that turn the watch cache off.

use fairlead_api::gvk::GroupResource;

use super::flags::{Given, Invalid};
use crate::registry::Uncached;

pub(super) fn uncached(given: &Given) -> Result<Uncached, Invalid> {
    let mut resources = Vec::new();
    for entry in given.all("watch-cache-sizes").iter().filter(|entry| !entry.is_empty()) {
        let Some((name, Ok(size))) = entry.split_once('#').map(|(name, size)| (name, size.parse::<u64>())) else {
            return Err(Invalid::new(format!("--watch-cache-sizes={entry}"), "invalid value", "RESOURCE[.GROUP]#SIZE"));
        };
        let (resource, group) = name.split_once('.').unwrap_or((name, ""));
        if size == 0 {
            resources.push(GroupResource { group: group.to_owned().into(), resource: resource.to_owned().into() });
        }
    }
    Ok(if given.boolean("watch-cache") { Uncached::Only(resources) } else { Uncached::All })
}
