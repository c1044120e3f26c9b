//! The group `coordination.k8s.io`: who leads, and who could.

mod lease;
mod lease_candidate;

use crate::check::{Cursor, names};
use crate::strategy::{Errors, Strategy};

/// What decides about a resource of this group.
pub(crate) fn strategy(resource: &str) -> Option<&'static dyn Strategy> {
    Some(match resource {
        "leases" => &lease::Lease,
        "leasecandidates" => &lease_candidate::LeaseCandidate,
        _ => return None,
    })
}

/// How a leader is chosen. Upstream names the field twice.
fn election(strategy: &Cursor<'_>, errors: &mut Errors) {
    let named = strategy.get("strategy");
    let named = named.with(Some(strategy.value()));
    match strategy.text().contains('/') {
        true => named.invalid_each(errors, names::qualified(strategy.text())),
        false => named.one_of(errors, &["OldestEmulationVersion"]),
    }
}
