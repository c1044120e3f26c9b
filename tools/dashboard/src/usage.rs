//! The CPU and memory of pods, from `metrics.k8s.io`, as columns of their list.

use std::collections::HashMap;
use std::time::Duration;

use fairlead_client::rest::ListOptions;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::cluster::{by_labels, page, resource_kind};
use crate::monitor::{self, POD_METRICS, Usage};
use crate::table::{Source, Table};
use crate::view::long_rest;

pub(crate) const COLUMNS: [&str; 2] = ["CPU", "Memory"];
const INTERVAL_MIN: Duration = Duration::from_secs(10);

/// By namespace and name.
pub(crate) type ByPod = HashMap<(String, String), Usage>;

pub(crate) fn applies_to(source: &Source<'_>) -> bool {
    matches!(resource_kind(source.resource), ("", "Pod") | ("metrics.k8s.io", "PodMetrics"))
}

/// Never returns. The usage is empty while it cannot be read.
pub(crate) async fn follow(source: &Source<'_>, usage: &watch::Sender<ByPod>) {
    let api = source.cluster.api(&POD_METRICS, source.namespace);
    let options = ListOptions { selection: by_labels(source.selection.labels.clone()), ..ListOptions::default() };
    loop {
        let started = Instant::now();
        let pods = page(&api, &options).await.unwrap_or_default().items.into_iter();
        usage.send_replace(
            pods.map(|pod| ((pod.namespace().to_owned(), pod.name().to_owned()), monitor::usage(&[pod]))).collect(),
        );
        sleep(long_rest(started, INTERVAL_MIN)).await;
    }
}

/// In the units of `kubectl top`.
pub(crate) fn add_columns(table: &mut Table, usage: &ByPod) {
    let formats: [fn(&Usage) -> String; 2] = [
        |used| format!("{:.0}m", used.cores * 1000.0),
        |used| format!("{}Mi", (used.bytes / f64::from(1 << 20)).ceil()),
    ];
    for (name, format) in COLUMNS.into_iter().zip(formats) {
        table.add_column(name, &|row| {
            usage.get(&(row.namespace().to_owned(), row.name().to_owned())).map(format).unwrap_or_default()
        });
    }
}
