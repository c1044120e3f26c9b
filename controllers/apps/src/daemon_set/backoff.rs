//! Delays the replacement of failed pods, so that a node that rejects them does not cause a hot loop.

use std::collections::HashMap;

use fairlead_typed::apps_v1::DaemonSet;
use fairlead_typed::{Instant, InstantExt as _};

use crate::pods::Timer;

const DELAY_SECONDS_MAX: i64 = 15 * 60;

/// The failures of one generation of one DaemonSet.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    uid: String,
    generation: i64,
    /// By node: when a failed pod was last deleted, and the seconds until the next may be.
    nodes: HashMap<String, (Instant, i64)>,
}

impl Backoff {
    /// Forgets old failures, and all of them if the spec has changed.
    pub(super) fn expire(&mut self, set: &DaemonSet, now: Instant) {
        if self.uid != set.uid() || self.generation != set.generation() {
            *self = Backoff { uid: set.uid().to_owned(), generation: set.generation(), nodes: HashMap::new() };
        }
        self.nodes.retain(|_, (last, _)| last.plus_seconds(2 * DELAY_SECONDS_MAX) > now);
    }

    /// Whether a failed pod on `node` may be deleted. If so, the delay doubles.
    pub(super) fn admit(&mut self, node: &str, timer: &mut Timer) -> bool {
        let delay = match self.nodes.get(node) {
            Some((last, delay)) if !timer.has_reached(last.plus_seconds(*delay)) => return false,
            Some((_, delay)) => (delay * 2).min(DELAY_SECONDS_MAX),
            None => 1,
        };
        self.nodes.insert(node.to_owned(), (timer.now, delay));
        true
    }
}
