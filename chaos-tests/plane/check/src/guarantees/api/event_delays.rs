//! Measures how long each change took to reach each watch.

use super::stream::replay;
use crate::run::{Run, Version};

/// When a change was certainly committed. On an external cluster the observer's watch may be as late as all others, so the
/// response to the write counts too.
pub(super) fn committed_at(run: &Run<'_>, version: &Version<'_>) -> u64 {
    if run.is_external() { run.at(version.known) } else { version.at }
}

/// The delay of each event that was the expected one, in nanoseconds, and the number of watches that sent a wrong event or
/// skipped one. A change that is older than its watch counts from the start of the watch.
pub(crate) fn event_delays(run: &Run<'_>) -> (Vec<u64>, usize) {
    let mut delays = Vec::new();
    let mut flawed = 0;
    for (call, reply, epoch) in run.answered().filter(|(call, ..)| call.is_watch() && call.is_accepted()) {
        let replayed = replay(call, epoch, |version, step| {
            delays.push(step.at.saturating_sub(committed_at(run, version).max(reply.at)));
        });
        flawed += usize::from(replayed.flaw.is_some());
    }
    (delays, flawed)
}
