//! The store's scenarios by name, and running them one by one.

use std::io;
use std::path::Path;

use fairlead_chaos_tests::program::is_store;
use fairlead_chaos_tests::report::{Files, Summary};
use fairlead_chaos_tests::run::target::Candidate;
use fairlead_chaos_tests::run::{Error, Plan};
use fairlead_chaos_tests::scenario::{self, ALIASES, Expected, How, PROFILES, Setting};
use futures::future::LocalBoxFuture;

use super::control::control;
use super::play::{Places, play};
use super::{Usage, say, status};
use crate::program;

/// The scenarios that a command line asks for, and whether they are a control run on a target with known bugs.
pub fn select(asked: &[String]) -> Result<(Vec<String>, bool), Usage> {
    let (mut names, mut is_control) = (Vec::new(), false);
    for name in asked {
        match PROFILES.iter().find(|profile| profile.name == name) {
            Some(profile) if profile.is_control && asked.len() > 1 => {
                return Err(Usage(format!("the profile {name} expects violations, so it runs alone")));
            }
            Some(profile) => {
                names.extend(profile.scenarios.iter().map(|name| (*name).to_owned()));
                is_control = profile.is_control;
            }
            None => names.push(resolve(name)?),
        }
    }
    Ok((names, is_control))
}

/// The name of the scenario that `name` stands for.
pub fn resolve(name: &str) -> Result<String, Usage> {
    let name = ALIASES.iter().find(|(alias, _)| alias.eq_ignore_ascii_case(name)).map_or(name, |(_, id)| id);
    match scenario::find(name).map(|scenario| scenario.how) {
        Some(How::Plan(_)) => Ok(name.to_owned()),
        Some(How::Not(reason)) => Err(Usage(format!("scenario {name} is not implemented: {reason}"))),
        None => {
            let program = program::name();
            let hint = if is_store() { ". The control plane's scenarios need `fairlead`" } else { "" };
            Err(Usage(format!("no scenario {name:?}; see `{program} chaos list`{hint}")))
        }
    }
}

pub(super) fn plan(name: &str, seed: u64, candidate: &Candidate, upgrade_from: Option<&Path>) -> Result<Plan, Error> {
    // Absolute, so that the history can be replayed from any directory.
    let absolute = |path: &Path| {
        let unusable = |error| Error::Precondition { what: format!("cannot upgrade from {}: {error}", path.display()) };
        std::fs::canonicalize(path).map_err(unusable)
    };
    let upgrade_from = upgrade_from.map(absolute).transpose()?;
    let setting = Setting { seed, ours: candidate.is_ours() };
    let plan = scenario::find(name).and_then(|scenario| scenario.plan(&setting, upgrade_from.as_deref()));
    plan.ok_or_else(|| Error::Precondition { what: format!("{name} has no plan") })
}

/// The reports of a command's runs.
pub type Reports = Vec<(Files, Summary)>;

/// Runs scenarios on one target, and collects their reports.
pub struct Runner<'a> {
    candidate: &'a Candidate,
    upgrade_from: Option<&'a Path>,
    places: &'a Places,
    /// The target's known bugs, in a control run.
    expected: Option<Expected>,
    pub reports: Reports,
}

impl<'a> Runner<'a> {
    pub fn new(candidate: &'a Candidate, upgrade_from: Option<&'a Path>, places: &'a Places, is_control: bool) -> Self {
        let expected = is_control.then(|| Expected::of(&candidate.version));
        Runner { candidate, upgrade_from, places, expected, reports: Vec::new() }
    }

    /// Runs a scenario, prints its result, and returns its exit status.
    pub fn run<'run>(&'run mut self, name: &'run str, seed: u64) -> LocalBoxFuture<'run, anyhow::Result<u8>> {
        // Boxed, so that callers in other crates do not compile it again.
        Box::pin(self.run_one(name, seed))
    }

    async fn run_one(&mut self, name: &str, seed: u64) -> anyhow::Result<u8> {
        let Runner { candidate, upgrade_from, places, expected, reports } = self;
        if let Some(expected) = expected {
            return control(name, seed, candidate, places, expected, reports).await;
        }
        let (ran, took) = play(&plan(name, seed, candidate, *upgrade_from)?, candidate, places).await?;
        say::ran(&mut io::stdout().lock(), &ran, took)?;
        let verdict = ran.verdict();
        reports.extend(ran.report.map(|report| *report));
        Ok(status(verdict))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_is_its_scenarios_and_one_without_a_plan_says_why() {
        assert!(select(&["smoke".to_owned()]).unwrap().0.contains(&"S-08".to_owned()));
        assert!(select(&["S-03".to_owned()]).unwrap_err().0.contains("failpoints"));
        assert_eq!(select(&["watch-across-snapshot".to_owned(), "S-01".to_owned()]).unwrap().0, ["S-08", "S-01"]);
        select(&["S-99".to_owned()]).unwrap_err();
        assert_eq!(select(&["smoke".to_owned(), "S-01".to_owned()]).unwrap().0.last().unwrap(), "S-01");
        select(&["control".to_owned(), "S-01".to_owned()]).unwrap_err();
    }
}
