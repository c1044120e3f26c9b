//! The group `coordination.k8s.io`: who leads, and who could.

pub(crate) mod lease;
pub(crate) mod lease_candidate;

use crate::check::{Cursor, names};
use crate::strategy::Errors;

/// How a leader is chosen. Upstream names the field twice.
fn election(strategy: &Cursor<'_>, errors: &mut Errors) {
    let named = strategy.get("strategy");
    let named = named.with(Some(strategy.value()));
    match strategy.text().contains('/') {
        true => named.invalid_each(errors, names::qualified(strategy.text())),
        false => named.one_of(errors, &["OldestEmulationVersion"]),
    }
}
