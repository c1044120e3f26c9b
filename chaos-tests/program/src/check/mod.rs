//! The rules for a program. Each is a pure function of the history.

mod cache;
mod election;
mod progress;

use std::time::Duration;

use serde::Serialize;

pub(crate) use self::progress::Demand;
use crate::history::{History, acts, caches};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Rule {
    Fencing,
    Election,
    Cache,
    Progress,
}

impl Rule {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Rule::Fencing => "fencing",
            Rule::Election => "election",
            Rule::Cache => "cache",
            Rule::Progress => "progress",
        }
    }
}

/// The first violation of a rule.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Violation {
    pub(crate) rule: Rule,
    #[serde(skip)]
    pub(crate) at: Duration,
    pub(crate) what: String,
    pub(crate) likely_cause: Option<&'static str>,
}

/// How much each rule had to check. A rule with 0 was not exercised.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Checked {
    pub(crate) writes_with_token: usize,
    pub(crate) acts: usize,
    pub(crate) cache_lines: usize,
    pub(crate) recoveries: usize,
}

/// The violations, earliest first. The rules for lines need a history that `is_complete`: it has every change that the store
/// had made when the last line was written.
pub(crate) fn check(history: &History, is_complete: bool) -> (Vec<Violation>, Checked) {
    let records = &history.records;
    let mut violations = vec![election::fencing(records), progress::check(records)];
    let (writes_with_token, recoveries) = (election::token_writes(records).len(), progress::count(records));
    let mut checked = Checked { writes_with_token, recoveries, ..Checked::default() };
    if is_complete {
        violations.extend([election::tokens(records), cache::check(history)]);
        (checked.acts, checked.cache_lines) = (acts(records).count(), caches(records).count());
    }
    let mut violations: Vec<Violation> = violations.into_iter().flatten().collect();
    violations.sort_by_key(|violation| violation.at);
    (violations, checked)
}

#[cfg(test)]
mod check_test;
