//! Requests as they end: all that is counted of one is looked up once, by its labels and its code.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use fairlead_sync::RwLock;
use http::StatusCode;
use prometheus::{Histogram, IntCounter};

use super::{Labels, Requests};

/// What a request came to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ended {
    /// From its arrival to the end of its answer.
    pub took: Duration,
    /// The part of that in which it waited for a seat or for a webhook.
    pub waited: Duration,
    /// Bytes of its answer.
    pub bytes: u64,
}

/// What is counted of requests that are alike.
#[derive(Debug)]
struct Kind {
    total: IntCounter,
    seconds: Histogram,
    /// Not of those that store nothing.
    sli_seconds: Option<Histogram>,
    /// Only of those that read.
    bytes: Option<Histogram>,
}

/// See above. There are as many kinds as the families have labels, which are bounded by what is served.
#[derive(Debug)]
pub(crate) struct Served {
    families: Requests,
    kinds: RwLock<HashMap<(Labels, StatusCode), Arc<Kind>>>,
}

impl Served {
    /// Counts in these families.
    pub(crate) fn new(families: Requests) -> Served {
        Served { families, kinds: RwLock::default() }
    }

    /// The families.
    pub(crate) fn families(&self) -> &Requests {
        &self.families
    }

    /// Counts one.
    pub(crate) fn count(&self, labels: Labels, code: StatusCode, ended: Ended) {
        let (key, seconds) = ((labels, code), ended.took.as_secs_f64());
        let known = self.kinds.read().get(&key).cloned();
        let kind = known.unwrap_or_else(|| self.look_up(&key));
        kind.total.inc();
        kind.seconds.observe(seconds);
        if let Some(family) = &kind.sli_seconds {
            family.observe(ended.took.saturating_sub(ended.waited).as_secs_f64());
        }
        if let Some(family) = &kind.bytes {
            family.observe(ended.bytes as f64);
        }
    }

    fn look_up(&self, (labels, code): &(Labels, StatusCode)) -> Arc<Kind> {
        let (families, about) = (&self.families, labels.about());
        let reads = matches!(labels.verb, "GET" | "LIST");
        let kind = Arc::new(Kind {
            total: families.total.with_label_values(&labels.with_code(code.as_str())),
            seconds: families.seconds.with_label_values(&labels.all()),
            sli_seconds: labels.dry_run.is_empty().then(|| families.sli_seconds.with_label_values(&about)),
            bytes: reads.then(|| families.response_bytes.with_label_values(&about)),
        });
        let mut kinds = self.kinds.write();
        Arc::clone(kinds.entry((labels.kept(), *code)).or_insert(kind))
    }
}
