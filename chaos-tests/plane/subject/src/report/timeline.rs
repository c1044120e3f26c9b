//! The steps, faults, restarts and writes of one run, in order of time.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::state::ChangeKind;
use crate::traffic::verb_name;
use crate::trial::Trace;

/// Of a lane with more entries, the first and the last are kept.
const LANE_ENTRIES_MAX: usize = 300;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Lane {
    Workload,
    Fault,
    Process,
    /// The subject's writes.
    Subject,
    /// The subject's requests that got an error.
    Rejected,
    /// Creations and deletions by the cluster's components.
    Cluster,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// Since the subject's first start.
    pub(crate) at_ms: u64,
    pub(crate) lane: Lane,
    pub(crate) text: String,
}

pub(crate) fn timeline(trace: &Trace) -> Vec<Entry> {
    let Some(&(start, ..)) = trace.notes.first() else { return Vec::new() };
    let (mut all, mut own) = (trace.notes.clone(), BTreeMap::new());
    for effect in trace.effects.iter().filter(|effect| effect.author.is_some() && effect.change.at >= start) {
        if effect.is_subjects() {
            own.insert(effect.change.version.revision, effect);
        } else if matches!(effect.change.kind, ChangeKind::Created | ChangeKind::Deleted) {
            all.push((effect.change.at, Lane::Cluster, effect.to_string()));
        }
    }
    for write in trace.writes.iter().filter(|write| write.has_effect) {
        let plain = || format!("the subject's {} of {}", verb_name(write.class.verb), write.key);
        all.push((write.at, Lane::Subject, own.remove(&write.revision).map_or_else(plain, ToString::to_string)));
    }
    all.extend(trace.rejections.iter().map(|rejection| (rejection.at, Lane::Rejected, rejection.text.clone())));
    all.sort_by_key(|(at, lane, _)| (*lane, *at));
    let mut kept = Vec::new();
    for lane in all.chunk_by(|one, other| one.1 == other.1) {
        let (mut lane, excess, middle) =
            (lane.to_vec(), lane.len().saturating_sub(LANE_ENTRIES_MAX), LANE_ENTRIES_MAX / 2);
        if excess > 0 {
            lane.drain(middle..middle + excess);
            lane[middle].2 = format!("{} entries are left out", excess + 1);
        }
        kept.append(&mut lane);
    }
    kept.sort_by_key(|(at, ..)| *at);
    kept.into_iter().map(|(at, lane, text)| Entry { at_ms: (at - start).as_millis() as u64, lane, text }).collect()
}
