//! Which scenario finds each planted bug of the control plane, and by which guarantee.
//!
//! A bug is switched on for a whole process, and some are in the workloads' own clients. So each run is a child process.

use std::io::ErrorKind;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use fairlead_client::planted::{Bug, ENVIRONMENT};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::error::During as _;
use crate::{Error, Places, Ran, Target, check_file, scenario};

const POLL: Duration = Duration::from_millis(100);

/// A planted bug, and where it shows.
#[derive(Clone, Copy, Debug)]
pub struct Planted {
    /// The bug.
    pub bug: Bug,
    /// The scenario that provokes it.
    pub scenario: &'static str,
    /// The guarantee that must then be violated.
    pub guarantee: &'static str,
}

const fn row(bug: Bug, scenario: &'static str, guarantee: &'static str) -> Planted {
    Planted { bug, scenario, guarantee }
}

/// Every planted bug of the control plane.
pub const PLANTED: &[Planted] = &[
    row(Bug::CacheDropsDelete, "lost-delete-event", "watch-complete"),
    row(Bug::FailedRenewalIgnored, "lease-update-fails", "leader-stops-in-time"),
    row(Bug::UnknownWriteRetried, "api-errors", "writes-apply-once"),
    row(Bug::FirstListStale, "node-restart-stale-cache", "deleted-pods-never-start"),
    row(Bug::OwnWritesIgnored, "withheld-pod-events", "replica-set-bounded"),
    row(Bug::DeleteWithoutUid, "stale-controller-cache", "writes-carry-uid"),
    row(Bug::BindNotRechecked, "bind-outcome-unknown", "nodes-not-overcommitted"),
    row(Bug::AgentKeepsOrphans, "node-restart-without-api", "deleted-pods-stop"),
    // One for each of the nine rules for acting on a cache, in their order.
    row(Bug::OwnWritesWaitExpires, "withheld-pod-events", "replica-set-bounded"),
    row(Bug::ActsBeforeSync, "new-leader-stale-cache", "replica-set-bounded"),
    row(Bug::EpochIgnored, "paused-leader", "no-deposed-writes"),
    row(Bug::ReleaseBeforeDrain, "clean-stop", "release-after-writes"),
    row(Bug::NewUidAsUpdate, "stale-controller-cache", "informer-new-uid"),
    row(Bug::OwnerJudgedByCache, "stale-owner", "owned-objects-survive"),
    row(Bug::AssumedPodExpires, "bind-outcome-unknown", "nodes-not-overcommitted"),
    row(Bug::AgentKillsBeforeList, "node-restart-without-api", "live-pods-keep-running"),
    row(Bug::JobNameByChance, "cronjob-lost-write", "cron-job-runs-once"),
    row(Bug::JournalHidesCrash, "apiserver-crashes", "writes-are-journaled"),
    row(Bug::WritesUnpaced, "overload", "overload-keeps-leaders"),
    row(Bug::FenceNotRequired, "unfenced-apiserver", "no-deposed-writes"),
    row(Bug::TakeoverWithoutConsent, "unfenced-apiserver", "lease-exclusive"),
    row(Bug::TakeoverWithoutGrace, "prompt-takeover", "lease-exclusive"),
    row(Bug::DisconnectUnmarked, "prompt-takeover", "prompt-takeover"),
    row(Bug::LeaseEventsIgnored, "prompt-takeover", "prompt-takeover"),
    row(Bug::MarkUnanswered, "false-death", "live-leader-stays"),
    row(Bug::StayOnFailingConnection, "matrix-member", "work-goes-on"),
    row(Bug::WatchFailsOnReplacedRevision, "matrix-bad-objects", "watch-passes-bad-object"),
    row(Bug::CacheOutlivesStore, "matrix-member", "stale-cache-gives-way"),
];

/// A run that is asked to clean up and exit when this is dropped.
struct Run(Child);

impl Drop for Run {
    fn drop(&mut self) {
        if let (Ok(None), Ok(pid)) = (self.0.try_wait(), i32::try_from(self.0.id()))
            && kill(Pid::from_raw(pid), Signal::SIGTERM).is_ok()
        {
            drop(self.0.wait());
        }
    }
}

impl Planted {
    /// Runs the scenario with the bug switched on. `fairlead` must be a build that has the bugs. The history and its report go
    /// to a directory with the bug's name in `out`.
    ///
    /// # Errors
    /// If the run leaves no history.
    pub async fn run(&self, fairlead: &Path, seed: u64, out: &Path) -> Result<Ran, Error> {
        let plan = scenario::find(self.scenario).map(|scenario| scenario.plan(seed));
        let plan = plan.ok_or_else(|| Error::Harness(format!("there is no scenario {}", self.scenario)))?;
        let places = Places { out: out.join(self.bug.name()), ..Places::default() };
        let history = places.options(&plan, &Target::ours(fairlead)?).history;
        match std::fs::remove_file(&history) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            removed => removed.during(format_args!("remove {}", history.display()))?,
        }
        let mut command = Command::new(fairlead);
        command.args(["chaos", "run", self.scenario, "--seed", &seed.to_string(), "--out"]).arg(&places.out);
        command
            .env("FAIRLEAD_BIN", fairlead)
            .env(ENVIRONMENT, self.bug.name())
            .stdin(Stdio::null())
            .stdout(Stdio::null());
        let mut run = Run(command.spawn().during(format_args!("start {}", fairlead.display()))?);
        while run.0.try_wait().during("wait for the run")?.is_none() {
            tokio::time::sleep(POLL).await;
        }
        check_file(&history)
    }

    /// The first violation of the expected guarantee in a run; `None` if the run has missed the bug.
    pub fn finding<'a>(&self, ran: &'a Ran) -> Option<&'a str> {
        let checked = ran.report.results.iter().find(|checked| checked.guarantee.name == self.guarantee)?;
        checked.violations.first().map(|violation| violation.summary.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_bug_has_a_scenario_and_a_guarantee() {
        assert_eq!(PLANTED.iter().map(|row| row.bug).collect::<Vec<_>>(), Bug::ALL);
        for Planted { scenario, guarantee, .. } in PLANTED {
            assert!(scenario::find(scenario).is_some(), "{scenario}");
            assert!(fairlead_plane_check::guarantees().iter().any(|known| known.name == *guarantee), "{guarantee}");
        }
    }
}
