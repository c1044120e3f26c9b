//! The results of checks, as text and as JSON.

use serde::Serialize;

/// How a check ended, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Level {
    Ok,
    /// Also for a check that could not be made.
    Warn,
    Fail,
}

#[derive(Debug, Serialize)]
pub(super) struct Check {
    pub(super) level: Level,
    #[serde(rename = "check")]
    pub(super) name: &'static str,
    /// The path, URL or member that was checked.
    pub(super) subject: String,
    pub(super) finding: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) advice: Option<String>,
}

impl Check {
    /// A check that has passed.
    pub(super) fn new(name: &'static str, subject: impl ToString, finding: impl ToString) -> Check {
        Check { level: Level::Ok, name, subject: subject.to_string(), finding: finding.to_string(), advice: None }
    }

    /// Raises the level, with `advice`, unless it is that high already.
    pub(super) fn raise(self, level: Level, advice: impl ToString) -> Check {
        if level > self.level { Check { level, advice: Some(advice.to_string()), ..self } } else { self }
    }

    pub(super) fn raise_if(self, condition: bool, level: Level, advice: impl ToString) -> Check {
        if condition { self.raise(level, advice) } else { self }
    }
}

pub(super) fn verdict(checks: &[Check]) -> Level {
    checks.iter().map(|check| check.level).max().unwrap_or(Level::Ok)
}

pub(super) fn json(checks: &[Check]) -> String {
    format!("{:#}\n", serde_json::json!({ "verdict": verdict(checks), "checks": checks }))
}

pub(super) fn text(checks: &[Check]) -> String {
    let word = |level| ["ok", "warn", "FAIL"][level as usize];
    let lines = checks.iter().map(|Check { level, name, subject, finding, advice }| {
        let advice = advice.as_ref().map(|advice| format!("{:19}try: {advice}\n", "")).unwrap_or_default();
        // Part of this text comes from the network.
        let line = format!("{subject}: {finding}").replace(char::is_control, " ");
        format!("{:<5} {name:<12} {line}\n{advice}", word(*level))
    });
    let [passed, warnings, failed] =
        [Level::Ok, Level::Warn, Level::Fail].map(|level| checks.iter().filter(|check| check.level == level).count());
    let lines: String = lines.collect();
    format!("{lines}\nverdict: {} (passed {passed}, warnings {warnings}, failed {failed})\n", word(verdict(checks)))
}
