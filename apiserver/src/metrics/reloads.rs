//! How often a file of settings was read again, and when last.
//!
//! Source: apiserver `pkg/server/options/{encryption,authentication,authorization}config/metrics/metrics.go`; the label that
//! tells one apiserver from another is left out, since a scrape does so already.

use fairlead_metrics::registered;
use prometheus::{IntCounterVec, IntGaugeVec, Registry};

use crate::registry::world::{Real, World as _};

/// Families of one file.
#[derive(Clone, Debug)]
pub(crate) struct Reloads {
    /// Reloads, by status: `success` or `failure`.
    pub total: IntCounterVec,
    last: IntGaugeVec,
}

impl Reloads {
    pub(super) fn new(registry: &Registry, what: &str) -> Result<Reloads, prometheus::Error> {
        let name = |rest: &str| format!("apiserver_{what}_config_controller_automatic_reload{rest}");
        let total = format!("Reloads of the {what} configuration.");
        let last = format!("When the {what} configuration was last reloaded.");
        Ok(Reloads {
            total: registered(registry, &name("s_total"), &total, &["status"], &[])?,
            last: registered(registry, &name("_last_timestamp_seconds"), &last, &["status"], &[])?,
        })
    }

    /// One more, now.
    pub(crate) fn count(&self, is_success: bool) {
        let status = if is_success { "success" } else { "failure" };
        self.total.with_label_values(&[status]).inc();
        self.last.with_label_values(&[status]).set(Real.now().seconds);
    }
}
