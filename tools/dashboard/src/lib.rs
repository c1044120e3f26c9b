//! A live web view of a cluster and its store, on loopback, with the user's own credentials. See `docs/cluster/dashboard.md`.
//!
//! Every URL returns the same frame, which holds no data. Its script requests that URL again with the token, and receives one
//! stream of server-sent events: HTML for the regions of the page. An action is a POST that responds with such a stream.
//! All HTML comes from `maud`, which escapes every value.

mod actions;
mod chart;
mod cluster;
mod contexts;
mod demo;
mod event_index;
mod frame;
mod health;
mod manifest;
mod monitor;
mod pages;
mod problem;
mod server;
mod sorted;
mod store;
mod table;
mod terminal;
mod ui;
mod usage;
mod view;
mod vitals;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub use cluster::Cluster;
pub use demo::{Demo, Snapshot, Tier};
pub use pages::keys::value::value_text;
pub use server::Dashboard;
pub use store::Store;

/// What a dashboard shows. Pages whose source is missing explain how to add it.
#[derive(Default)]
pub struct Settings {
    /// The Kubernetes API.
    pub cluster: Option<Cluster>,
    /// The store.
    pub store: Option<Store>,
    /// The processes of `fairlead demo`.
    pub demo: Option<Arc<Demo>>,
    /// Whether to reject every action, terminals included, and to keep Secrets masked.
    pub read_only: bool,
    /// Whether a tab may switch to the other contexts of the cluster's kubeconfig.
    pub all_contexts: bool,
}

/// Runs the dashboard's own parsers on `text`.
#[cfg(fuzzing)]
pub fn fuzz_parsers(text: &str) {
    for object in actions::edit::documents(text).unwrap_or_default() {
        manifest::yaml(object, false);
    }
    fairlead_explain::secrets::is_embedded_in(text);
    fairlead_store_health::Health::of(fairlead_store_health::Quorum::Present, Ok(vec![text]), &|_| None).cause();
    table::age_seconds(text);
    table::value_key(text);
    table::current(text);
    if let Ok(metrics) = store::metrics::parse("", text) {
        ui::bytes(metrics.quota);
        ui::seconds(metrics.sync_latency(None).unwrap_or_default());
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
