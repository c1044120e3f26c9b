//! Every metric of the apiserver: names, labels and buckets are upstream's.
//!
//! ```text
//! tables ─▶ Metrics ─▶ rooms count ─────────────────────╮
//! caches, APIServices, the store's size ─▶ asked then ──┴▶ Scrape ─▶ /metrics
//! ```
//! Promises: a label's values come from the resources that are served and from fixed words, never from what a client writes;
//! a request looks its metrics up once.
//! Does not: keep a global registry; [`Metrics::new`] takes one.
//! Source: apiserver `pkg/endpoints/metrics/metrics.go`; component-base `metrics/{version,prometheus/{slis,feature}}`; those of the
//! [`fairlead_apiserver_base::metrics`].

mod reloads;
mod request;
mod scrape;
mod served;
mod show;

use std::sync::Arc;

use fairlead_metrics::registered;
use prometheus::{IntCounterVec, IntGaugeVec, Opts, Registry};

use crate::discovery::Version;

pub(crate) use fairlead_apiserver_base::metrics::{
    Access, Admission, Aggregation, Audit, Flow, Keys, Requests, Storage,
};
pub(crate) use reloads::Reloads;
pub(crate) use request::Labels;
pub(crate) use scrape::Scrape;
pub(crate) use served::{Ended, Served};
pub(crate) use show::show;

/// All families. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Metrics {
    /// Requests, as they end.
    pub served: Arc<Served>,
    /// Requests, their answers and watches.
    pub requests: Requests,
    /// Who asks, and whether it may.
    pub access: Access,
    /// The audit log.
    pub audit: Audit,
    /// Reviews of writes.
    pub admission: Admission,
    /// Requests to the store.
    pub storage: Storage,
    /// Key management services.
    pub keys: Keys,
    /// Other servers behind this one.
    pub aggregation: Aggregation,
    /// Priority and fairness.
    pub flow: Flow,
    /// The file that says how objects are sealed.
    pub encryption_reloads: Reloads,
    /// The file that says who is believed.
    pub authentication_reloads: Reloads,
    /// The file that says who decides.
    pub authorization_reloads: Reloads,
    /// Health checks, by result.
    pub health_checks: IntCounterVec,
    /// The last result of each.
    pub health_check: IntGaugeVec,
    /// Where the last two are, and nothing else: `/metrics/slis`.
    pub slis: Registry,
}

impl Metrics {
    /// Makes and registers all.
    ///
    /// # Errors
    /// When the registry has one of them.
    pub(crate) fn new(registry: &Registry) -> Result<Metrics, prometheus::Error> {
        let (requests, slis) = (Requests::register(registry)?, Registry::new());
        built(registry)?;
        let (checks, last) = (["name", "type", "status"], ["name", "type"]);
        Ok(Metrics {
            served: Arc::new(Served::new(requests.clone())),
            requests,
            access: Access::register(registry)?,
            audit: Audit::register(registry)?,
            admission: Admission::register(registry)?,
            storage: Storage::register(registry)?,
            keys: Keys::register(registry)?,
            aggregation: Aggregation::register(registry)?,
            flow: Flow::register(registry)?,
            encryption_reloads: Reloads::new(registry, "encryption")?,
            authentication_reloads: Reloads::new(registry, "authentication")?,
            authorization_reloads: Reloads::new(registry, "authorization")?,
            health_checks: registered(
                &slis,
                "kubernetes_healthchecks_total",
                "Health checks, by result.",
                &checks,
                &[],
            )?,
            health_check: registered(
                &slis,
                "kubernetes_healthcheck",
                "The last result of a health check.",
                &last,
                &[],
            )?,
            slis,
        })
    }
}

/// What was built, as `/version` tells it.
fn built(registry: &Registry) -> Result<(), prometheus::Error> {
    let (names, values): (Vec<&str>, Vec<String>) = Version::default().labels().into_iter().unzip();
    let family =
        IntGaugeVec::new(Opts::new("kubernetes_build_info", "Always 1; the labels describe the build."), &names)?;
    family.with_label_values(&values).set(1);
    registry.register(Box::new(family))
}
