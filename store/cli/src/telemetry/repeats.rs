//! Holds back repeated warnings, so that an overloaded process does not spend its time on logging.
//!
//! In each interval, a line of code logs a warning once, and at most [`DISTINCT_MAX`] different ones. Of the others, the last is
//! logged at the interval's end with their number.

use std::collections::{HashMap, HashSet};
use std::hash::BuildHasher as _;
use std::time::{Duration, Instant};

use tracing::Metadata;
use tracing::callsite::Identifier;

use super::Fields;

pub(super) const INTERVAL: Duration = Duration::from_secs(10);
const DISTINCT_MAX: usize = 100;

type Warning = (&'static Metadata<'static>, Fields);

#[derive(Default)]
struct Site {
    logged: HashSet<u64>,
    held: u64,
    last: Option<Warning>,
}

#[derive(Default)]
pub(super) struct Repeats {
    sites: HashMap<Identifier, Site>,
    began: Option<Instant>,
    is_holding: bool,
}

pub(super) enum Decision {
    Log(Fields),
    Hold,
    /// The first to be held: the caller must call [`Repeats::release`] after [`INTERVAL`].
    HoldFirst,
}

impl Repeats {
    pub(super) fn admit(&mut self, metadata: &'static Metadata<'static>, fields: Fields) -> Decision {
        if !self.is_holding && self.began.is_none_or(|began| began.elapsed() >= INTERVAL) {
            *self = Repeats { began: Some(Instant::now()), ..Repeats::default() };
        }
        let site = self.sites.entry(metadata.callsite()).or_default();
        let hash = site.logged.hasher().hash_one((&fields.message, &fields.json));
        if site.logged.len() < DISTINCT_MAX && site.logged.insert(hash) {
            return Decision::Log(fields);
        }
        (site.held, site.last) = (site.held + 1, Some((metadata, fields)));
        if std::mem::replace(&mut self.is_holding, true) { Decision::Hold } else { Decision::HoldFirst }
    }

    /// Ends the interval, and returns the lines to log.
    pub(super) fn release(&mut self) -> Vec<Warning> {
        let summary = |site: Site| {
            let (metadata, mut fields) = site.last?;
            fields.record("repeated", &site.held);
            Some((metadata, fields))
        };
        std::mem::take(self).sites.into_values().filter_map(summary).collect()
    }
}
