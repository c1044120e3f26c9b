//! Guarantees of a cluster behind a load balancer. Unlike most others, their bounds run during a fault.

pub(super) mod leaders_stay;
pub(super) mod stale_cache_gives_way;
pub(super) mod watch_outlasts_webhook;
pub(super) mod watch_passes_bad_object;
pub(super) mod work_goes_on;

use fairlead_plane_history::{BAD_OBJECT, Cell, Part, WIDGETS};

use crate::run::{FaultSpan, Run};

/// The faults of the matrix.
fn cells<'a>(run: &'a Run<'a>) -> impl Iterator<Item = (&'a FaultSpan<'a>, Cell)> {
    run.faults.iter().filter_map(|fault| Some((fault, Cell::from_kind(fault.kind)?)))
}

/// When the fault after this one starts, or else the checks of liveness end.
fn next_fault_at(run: &Run<'_>, fault: &FaultSpan<'_>) -> u64 {
    run.faults.iter().find(|next| next.pos > fault.pos).map_or(run.final_at, |next| next.at)
}

/// Whether a fault may keep an apiserver from delivering revisions of a resource that are replaced meanwhile.
pub(super) fn spoils_revisions(fault: &FaultSpan<'_>, resource: &str) -> bool {
    let is_of_webhook = || Cell::from_kind(fault.kind).is_some_and(|cell| cell.part == Part::Webhook);
    fault.kind == BAD_OBJECT && fault.targets(resource) || resource == WIDGETS && is_of_webhook()
}

#[cfg(test)]
impl crate::script::Script {
    /// Runs `during` while a fault of this kind is active.
    fn during(&mut self, kind: &str, target: &str, during: impl FnOnce(&mut Self)) {
        use fairlead_plane_history::{Fault, FaultStep, Impact};

        let id = u64::MAX - self.history.records.len() as u64;
        let step = FaultStep::Start { kind: kind.into(), targets: vec![target.into()], impact: Impact::Cluster };
        self.record(Fault { id, step });
        during(self);
        self.heal(id);
    }
}
