//! Events by their newer door. The objects are those of the legacy group, and so are the rules but for a few.

use crate::core::event::Event;
use crate::strategy::Strategy;

/// What decides about a resource of this group.
pub(crate) fn strategy(resource: &str) -> Option<&'static dyn Strategy> {
    (resource == "events").then_some(&Event::New)
}
