//! The metric for how long ago each informer of this process was last known to be current.
//!
//! A list, an event and a bookmark show that. An open connection does not.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::{Arc, Weak};
use std::time::Duration;

use fairlead_sync::Mutex;
use tokio::time::Instant;

use crate::rest::Resource;

const NAME: &str = "fairlead_informer_staleness_seconds";

static RUNNING: Mutex<Vec<Weak<Staleness>>> = Mutex::new(Vec::new());

/// One informer's part of the metric. It is reported until it is dropped.
#[derive(Debug)]
pub(super) struct Staleness {
    labels: String,
    current_at: Mutex<Instant>,
}

impl Staleness {
    pub(super) fn register(resource: &Resource) -> Arc<Staleness> {
        let escape = |value: &str| value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        let labels =
            format!(r#"group="{}",resource="{}""#, escape(&resource.group_version.group), escape(&resource.name));
        let staleness = Arc::new(Staleness { labels, current_at: Mutex::new(Instant::now()) });
        let mut running = RUNNING.lock();
        running.retain(|each| each.strong_count() > 0);
        running.push(Arc::downgrade(&staleness));
        staleness
    }

    pub(super) fn reset(&self) {
        *self.current_at.lock() = Instant::now();
    }
}

/// The staleness of this process's informers, in Prometheus's text format. Of several for one resource, the stalest counts.
pub fn staleness_metric() -> String {
    let mut stalest = BTreeMap::<String, Duration>::new();
    for informer in RUNNING.lock().iter().filter_map(Weak::upgrade) {
        let longest = stalest.entry(informer.labels.clone()).or_default();
        *longest = informer.current_at.lock().elapsed().max(*longest);
    }
    let mut text =
        format!("# HELP {NAME} Seconds since an informer was last known to be current.\n# TYPE {NAME} gauge\n");
    for (labels, staleness) in stalest {
        let _ = writeln!(text, "{NAME}{{{labels}}} {:.3}", staleness.as_secs_f64());
    }
    text
}
