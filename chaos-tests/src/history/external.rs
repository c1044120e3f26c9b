//! How a run on an external store, one that the suite has not started, is recorded.
//!
//! A member of such a history is an endpoint, numbered from 1 in the order of the command line. Keys and lease IDs are relative
//! to the run's own prefix and range. Revisions are the store's, so other clients' writes leave holes between them.

use serde::{Deserialize, Serialize};

use super::Header;

/// The scenario's name in the plan.
pub(crate) const SCENARIO: &str = "endpoints";
/// A register of [`super::admin`], by endpoint: set if more than one member responded there, as behind a load balancer.
pub(crate) const SEVERAL_MEMBERS: &str = "several-members/";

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
