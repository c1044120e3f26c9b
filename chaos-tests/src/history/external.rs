//! How a run on an external store, one that the suite has not started, is recorded.
//!
//! A member of such a history is an endpoint, numbered from 1 in the order of the command line. Keys and lease IDs are relative
//! to the run's own prefix and range. Revisions are the store's, so other clients' writes leave holes between them.

use serde::{Deserialize, Serialize};

use super::{Event, Header, History, Line, admin};

/// The scenario's name in the plan.
pub(crate) const SCENARIO: &str = "endpoints";
/// A register of [`super::admin`], by endpoint: set if more than one member responded there, as behind a load balancer.
pub(crate) const SEVERAL_MEMBERS: &str = "several-members/";
/// Registers of [`super::admin`], one for each gap in the probes: its start and its end in nanoseconds, with a dash between.
pub(crate) const GAPS: &str = "gaps/";

/// The field `external` of the header's plan.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct External {
    pub(crate) endpoints: Vec<String>,
    /// The store's prefix of the history's keys.
    pub(crate) prefix: String,
    /// A revision up to which none of the history's keys existed.
    pub(crate) start_revision: i64,
    /// Whether watches requested progress notifications.
    pub(crate) progress: bool,
    /// The store's ID of a lease is this plus the history's. Histories of older releases lack it.
    #[serde(default)]
    pub(crate) lease_base: Option<i64>,
    /// The fault-free time that requests, events and expiries may take. Histories of older releases lack it, and also the gaps
    /// and the last requests that checking it needs.
    #[serde(default)]
    pub(crate) bound_ms: Option<u64>,
}

impl External {
    /// `None` if the suite started the store itself.
    pub(crate) fn of(header: &Header) -> Option<External> {
        External::deserialize(header.plan.as_ref()?.get("external")?).ok()
    }

    /// The header's plan.
    pub(crate) fn plan(&self) -> serde_json::Value {
        serde_json::json!({ "scenario": SCENARIO, "external": self })
    }
}

/// A time in which an endpoint served no probe of one kind. It counts as a fault, because the user may cause one by hand.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Gap {
    pub(crate) from: u64,
    pub(crate) to: u64,
    /// Gaps are recorded at the end of the run.
    pub(crate) line: Line,
}

/// The gaps of all endpoints. They may overlap.
pub(crate) fn gaps(history: &History) -> Vec<Gap> {
    let mut gaps = Vec::new();
    for record in history.records() {
        let Event::Invoke(invoke) = &record.event else { continue };
        if invoke.member != admin::ADMIN_FROM {
            continue;
        }
        gaps.extend(admin::writes(&invoke.request).into_iter().filter_map(|(register, _)| {
            let (from, to) = register.strip_prefix(GAPS)?.split_once('-')?;
            Some(Gap { from: from.parse().ok()?, to: to.parse().ok()?, line: record.line })
        }));
    }
    gaps
}
