//! Sets the fence, waits until the members have prepared equal directories for etcd, and prints the remaining steps. Or cancels it.

use std::io::{BufRead as _, IsTerminal as _, Read as _, Write as _};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use fairlead_store::base::shell::directory_flags;
use fairlead_store::state::fence::{Prepared, Report};
use http::Method;

use super::remote::{Remote, Seen};
use super::{Args, settings};
use crate::etcd_flags::Release;
use crate::program;
use crate::role::member::survey::label;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a member that has responded may be silent, or lack the fence, before the command goes on without it.
const PATIENCE: Duration = Duration::from_secs(10);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
const ANSWER_BYTES_MAX: u64 = 256;

impl Seen {
    fn reported(&self) -> Option<&Report> {
        self.report.as_ref().ok().map(|(_, report)| report)
    }

    /// The report, if the member has applied the fence of this generation.
    fn under(&self, generation: u64) -> Option<&Report> {
        self.reported().filter(|report| report.generation == generation)
    }

    fn prepared(&self, generation: u64) -> Option<Prepared> {
        self.under(generation)?.prepared
    }
}

fn is_majority(seen: &[Seen], counts: impl Fn(&Seen) -> bool) -> bool {
    let voters = || seen.iter().filter(|it| !it.member.is_learner);
    voters().filter(|it| counts(it)).count() > voters().count() / 2
}

fn require_no_obstacle(seen: &[Seen]) -> Result<()> {
    match seen.iter().find_map(|it| Some((&it.member, it.reported()?.obstacle.as_ref()?))) {
        Some((member, obstacle)) => bail!("{}: {}", label(member), obstacle.escape_debug()),
        None => Ok(()),
    }
}

fn require_same_settings(seen: &[Seen], args: &Args) -> Result<()> {
    let differences = settings::differences(seen);
    let other = if args.etcd_version.is_none() {
        " If only other releases than yours are named, add --etcd-version."
    } else {
        ""
    };
    ensure!(
        differences.is_empty() || args.with_printed_settings,
        "etcd would run differently with the members' own settings:\n{}\nGive etcd the settings that are printed above, and run \
         this command again with --with-printed-settings.{other}",
        differences.join("\n")
    );
    Ok(())
}

pub(super) async fn fence(mut remote: Remote, args: &Args) -> Result<()> {
    let releases = args.etcd_version.as_ref().map_or(&Release::TYPICAL[..], std::slice::from_ref);
    let (seen, cluster) = (remote.reports(releases).await.context("nothing was changed")?, remote.survey.cluster_id);
    for it in &seen {
        if let Err(reason) = &it.report {
            eprintln!("warning: {} does not respond: {reason}", label(&it.member));
        }
    }
    let is_responding = |it: &Seen| it.report.is_ok();
    ensure!(is_majority(&seen, is_responding), "nothing was changed: no majority of the members responds");
    let newest = seen.iter().filter_map(Seen::reported).max_by_key(|report| report.generation);
    let is_set = newest.is_some_and(|report| report.is_set);
    settings::show(&seen);
    // Under the fence, a refusal would only make the pause longer.
    if !is_set {
        require_no_obstacle(&seen).and_then(|()| require_same_settings(&seen, args)).context("nothing was changed")?;
        if !args.yes {
            confirm(cluster, &seen)?;
        }
    }
    let set = remote.change(&seen, Method::PUT).await.context("cannot confirm that the fence is set")?;
    ensure!(set.is_set, "the fence was cancelled meanwhile");
    writeln!(std::io::stdout(), "Cluster {cluster:x} is fenced. Its members are writing etcd's directories.")?;
    let expected: Vec<u64> = seen.iter().filter(|it| is_responding(it)).map(|it| it.member.id).collect();
    let waited = wait(&mut remote, set.generation, &expected).await;
    let seen =
        waited.context("not ready for etcd; run this command again to go on, or with --cancel to serve again")?;
    print_steps(&seen, set.generation)
}

fn confirm(cluster: u64, seen: &[Seen]) -> Result<()> {
    let members: Vec<String> = seen.iter().map(|it| label(&it.member)).collect();
    eprintln!(
        "This fences cluster {cluster:x}, with the members {}. It then rejects every write, lease renewal and linearizable read, \
         until you start etcd in its place or run this command with --cancel.",
        members.join(", ")
    );
    let (stdin, mut answer) = (std::io::stdin(), String::new());
    if stdin.is_terminal() {
        eprint!("Type \"yes\" to go on: ");
        stdin.lock().take(ANSWER_BYTES_MAX).read_line(&mut answer)?;
    }
    ensure!(answer.trim() == "yes", "nothing was changed; to set the fence without a question, add --yes");
    Ok(())
}

/// Returns when no member is writing its directory any more, if those of a majority are complete and all are equal.
async fn wait(remote: &mut Remote, generation: u64, expected: &[u64]) -> Result<Vec<Seen>> {
    let (mut progressed, mut printed) = (Instant::now(), Instant::now());
    loop {
        let seen = remote.reports(&[]).await?;
        let is_cancelled = seen.iter().filter_map(Seen::reported).any(|report| report.generation > generation);
        ensure!(!is_cancelled, "the fence was cancelled meanwhile");
        require_no_obstacle(&seen)?;
        let unprepared = || seen.iter().filter(|it| it.prepared(generation).is_none());
        let writing: Vec<_> =
            unprepared().filter(|it| it.under(generation).is_some()).map(|it| label(&it.member)).collect();
        if !writing.is_empty() {
            progressed = Instant::now();
            if printed.elapsed() >= PROGRESS_INTERVAL {
                eprintln!("still writing: {}", writing.join(", "));
                printed = Instant::now();
            }
        } else if progressed.elapsed() >= PATIENCE || !unprepared().any(|it| expected.contains(&it.member.id)) {
            require_equal(&seen, generation)?;
            return Ok(seen);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn require_equal(seen: &[Seen], generation: u64) -> Result<()> {
    let has_majority = is_majority(seen, |it| it.prepared(generation).is_some());
    ensure!(has_majority, "no majority of the members has confirmed its directory; start the others");
    let found: Vec<_> = seen.iter().filter_map(|it| Some((label(&it.member), it.prepared(generation)?))).collect();
    if found.windows(2).any(|pair| pair[0].1 != pair[1].1) {
        let rows =
            found.iter().map(|(member, it)| format!("{member} has revision {} and hash {}", it.revision, it.hash));
        bail!(
            "the members' data differ, so switch none of them: {}. The cluster is still fenced: end that with --cancel, and \
             run `{} doctor`",
            Vec::from_iter(rows).join(", "),
            program::name()
        );
    }
    Ok(())
}

fn print_steps(seen: &[Seen], generation: u64) -> Result<()> {
    let (mut out, program) = (std::io::stdout().lock(), program::name());
    let revision = seen.iter().find_map(|it| it.prepared(generation)).context("no member is prepared")?.revision;
    writeln!(out, "Every acknowledged write is in them, up to revision {revision}.\n")?;
    writeln!(
        out,
        "On each member's machine: stop Fairlead, run the member's line, and start etcd with the settings above."
    )?;
    for it in seen {
        if let Some(report) = it.under(generation).filter(|report| report.prepared.is_some()) {
            let flags = directory_flags(Path::new(&report.data_dir), report.wal_dir.as_deref().map(Path::new));
            writeln!(out, "  {}: {program} back-to-etcd {flags}", label(&it.member))?;
        }
    }
    if program == "etcd" {
        writeln!(out, "In these lines `etcd` is Fairlead's binary, so keep a copy of that if etcd's takes its path.")?;
    }
    for it in seen.iter().filter(|it| it.prepared(generation).is_none()) {
        writeln!(
            out,
            "{} is not prepared: {}. Let it rejoin and run this command again before you switch the others, or later remove it \
             from etcd and add it again with an empty directory.",
            label(&it.member),
            it.report.as_ref().err().map_or("it has not applied the fence", String::as_str)
        )?;
    }
    Ok(writeln!(out, "etcd serves once a majority runs it. Until then, --cancel lets Fairlead serve again.")?)
}

pub(super) async fn cancel(mut remote: Remote) -> Result<()> {
    let (seen, cluster) = (remote.reports(&[]).await.context("nothing was changed")?, remote.survey.cluster_id);
    let report = remote.change(&seen, Method::DELETE).await.context(
        "cannot confirm that the fence is cancelled. That needs a majority of the members running Fairlead: start them, after \
         `--cancel --data-dir` on those that you have switched",
    )?;
    ensure!(!report.is_set, "the fence was set again meanwhile");
    let mut out = std::io::stdout().lock();
    writeln!(out, "Cluster {cluster:x} is not fenced, and serves.")?;
    for it in seen.iter().filter(|it| it.report.is_err()) {
        writeln!(
            out,
            "{} does not respond. If you have switched it, stop etcd there, run `{} back-to-etcd --cancel --data-dir`, and start Fairlead.",
            label(&it.member),
            program::name()
        )?;
    }
    Ok(())
}
