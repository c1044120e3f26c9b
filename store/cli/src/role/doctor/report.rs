//! The results of checks, as text and as JSON.

use serde::Serialize;

use super::advice::{self, Advice};
use crate::role::runbook;

/// How a check ended, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Level {
    Ok,
    Warn,
    /// It could not be made.
    Unchecked,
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
    /// Every failure has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) runbook: Option<&'static str>,
}

impl Check {
    /// A check that has passed.
    pub(super) fn new(name: &'static str, subject: impl ToString, finding: impl ToString) -> Check {
        let (subject, finding) = (subject.to_string(), finding.to_string());
        Check { level: Level::Ok, name, subject, finding, advice: None, runbook: None }
    }

    /// Raises the level, with `advice`, unless it is that high already.
    pub(super) fn raise(self, level: Level, advice: impl Into<Advice>) -> Check {
        if level > self.level { Check { level, ..self }.advised(advice.into()) } else { self }
    }

    /// Replaces the advice. Any check can meet an expired certificate, and renewing it is then the remedy.
    pub(super) fn advised(self, given: Advice) -> Check {
        let chosen = if advice::is_about_expiry(&self.finding) { advice::renew_certificate() } else { given };
        let runbook = chosen.runbook.or((self.level == Level::Fail).then_some(runbook::DOCTOR));
        Check { advice: Some(chosen.text), runbook, ..self }
    }

    pub(super) fn raise_if(self, condition: bool, level: Level, advice: impl Into<Advice>) -> Check {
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
    let word = |level| ["ok", "warn", "skip", "FAIL"][level as usize];
    let lines = checks.iter().map(|Check { level, name, subject, finding, advice, runbook }| {
        let lines = [
            Some(format!("{:<5} {name:<12} {subject}: {finding}", word(*level))),
            advice.as_ref().map(|advice| format!("{:19}try: {advice}", "")),
            runbook.map(|runbook| format!("{:19}see: {runbook}", "")),
        ];
        // Part of this text comes from the network.
        lines.into_iter().flatten().map(|line| line.replace(char::is_control, " ") + "\n").collect::<String>()
    });
    let [passed, warnings, unchecked, failed] = [Level::Ok, Level::Warn, Level::Unchecked, Level::Fail]
        .map(|level| checks.iter().filter(|check| check.level == level).count());
    let lines: String = lines.collect();
    let unchecked = if unchecked > 0 { format!(", not checked {unchecked}") } else { String::new() };
    let verdict = match verdict(checks) {
        Level::Unchecked => "incomplete",
        level => word(level),
    };
    format!("{lines}\nverdict: {verdict} (passed {passed}, warnings {warnings}, failed {failed}{unchecked})\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_failure_names_a_runbook_and_an_expired_certificate_names_its_own() {
        let shown = |level, finding: &str| text(&[Check::new("port", "url", finding).raise(level, "the firewall")]);
        assert!(!shown(Level::Warn, "refused").contains("see: "));
        assert!(shown(Level::Fail, "refused").contains(&format!("see: {}\n", runbook::DOCTOR)));
        for finding in ["invalid peer certificate: Expired", "received fatal alert: CertificateExpired"] {
            let text = shown(Level::Fail, finding);
            assert!(text.contains("certs renew") && text.contains(runbook::EXPIRED_CERTIFICATE), "{text}");
            assert!(!text.contains("firewall"), "{text}");
        }
    }
}
