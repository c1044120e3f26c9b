//! `fairlead member replace`: removes a member, adds its successor as a learner, waits for it and promotes it.
//!
//! Each step follows from the current list of members, so a run can be repeated after an interruption, and a call with an unknown
//! outcome is settled by the next list. Progress goes to standard error; standard output has only the new member's settings.

use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use fairlead_etcd_client::{self as etcd, Client, pb};
use fairlead_store::base::config::Url;

use super::etcdctl::{Flags, time_limit};
use super::plan::{self, Plan};
use super::survey::{self, Survey, label};
use crate::etcd_flags::Connection;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Rejections that time or the next list of members resolves.
const PASSING: [&str; 5] = [
    "can only promote a learner",
    "not enough started members",
    "member not found",
    "Peer URLs already exists",
    "too many requests",
];

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Name or hexadecimal id of the member to remove.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    member: String,
    /// Peer URLs of the new member, separated by commas. They may be those of the old one.
    #[arg(long, value_name = "URLS")]
    peer_urls: String,
    /// Name of the new member [default: MEMBER; required if that is an id].
    #[arg(long)]
    name: Option<String>,
    /// Also write the new member's settings to this file, replacing it.
    #[arg(long, value_name = "FILE")]
    env_file: Option<PathBuf>,
    /// Exit once the learner is added. Run the command again to promote it.
    #[arg(long)]
    no_wait: bool,
    /// Continue although the cluster has no such member.
    #[arg(long)]
    already_removed: bool,
    /// The members' --max-learners. The successor begins as a learner.
    #[arg(long, value_name = "N", default_value = "1")]
    max_learners: std::num::NonZeroUsize,
    /// Time limit of the whole replacement.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = time_limit)]
    timeout: Duration,
    #[command(flatten)]
    connection: Flags,
}

/// Receives the list of members and the new learner.
type Added<'a> = dyn FnMut(&[pb::Member], &pb::Member) -> anyhow::Result<()> + 'a;

/// A replacement that has been found safe.
pub(super) struct Goal<'a> {
    /// The member to remove, unless it is gone.
    pub(super) old: Option<u64>,
    /// The peer URLs of the new member.
    pub(super) urls: &'a [String],
    pub(super) promotes: bool,
    pub(super) timeout: Duration,
    /// Called once, when the cluster lists the learner.
    pub(super) added: &'a mut Added<'a>,
}

pub(super) fn peer_urls(text: &str) -> anyhow::Result<Vec<String>> {
    let urls = Url::parse_list(text)?;
    urls.iter().try_for_each(Url::check_advertise)?;
    Ok(urls.iter().map(ToString::to_string).collect())
}

pub(super) async fn run(args: &Args) -> anyhow::Result<()> {
    let connection = args.connection.connection()?.context("set --endpoints or ETCDCTL_ENDPOINTS")?;
    let urls = peer_urls(&args.peer_urls)?;
    let name = args.name.as_deref().unwrap_or(&args.member);
    ensure!(
        !name.is_empty() && !name.contains([',', '=']),
        "the new member's name must not be empty or contain , or ="
    );

    let survey = survey::survey(&connection).await?;
    let is_id = survey.members.iter().any(|each| u64::from_str_radix(&args.member, 16) == Ok(each.member.id));
    ensure!(!is_id || args.name.is_some(), "set --name, because the member is given by its id");
    // Between removal and addition the cluster has no trace of the replacement, and a mistyped name would look the same.
    let marker = PathBuf::from(format!(".member-replace-{:x}", survey.cluster_id));
    let old = match plan::plan(&survey.members, &args.member, name, &urls)? {
        Plan::Nothing => {
            eprintln!(
                "{name} is a voting member at these peer URLs: nothing to do. To replace it anyway, give its id."
            );
            return Ok(());
        }
        Plan::Remove(old) => Some(old),
        Plan::Add
            if !args.already_removed && !std::fs::read(&marker).is_ok_and(|noted| noted == args.member.as_bytes()) =>
        {
            let all: Vec<_> = survey.members.iter().map(|each| label(&each.member)).collect();
            bail!(
                "no member {:?} among {}; if it has been removed, add --already-removed",
                args.member,
                all.join(", ")
            );
        }
        Plan::Add | Plan::Promote => None,
    };
    if let Some(old) = old {
        plan::check_removal(&survey.members, old).context("nothing was changed")?;
        plan::check_learners(&survey.members, old, args.max_learners.get()).context("nothing was changed")?;
        if let Some(path) = &args.env_file {
            let opened = std::fs::File::options().create(true).append(true).open(path);
            opened.with_context(|| format!("nothing was changed: cannot write {}", path.display()))?;
        }
        if let Err(error) = std::fs::write(&marker, &args.member) {
            eprintln!("cannot write {}: {error}; an interrupted run may need --already-removed", marker.display());
        }
        hand_over_leadership(&connection, &survey, old).await;
    }
    let mut announce = |members: &[pb::Member], new: &pb::Member| {
        // Absent if this run only continues another.
        drop(std::fs::remove_file(&marker));
        let settings = plan::environment(members, new, name);
        if let Some(path) = &args.env_file {
            std::fs::write(path, &settings).with_context(|| format!("cannot write {}", path.display()))?;
        }
        eprintln!("start the new member with an empty data directory and these settings:");
        Ok(std::io::stdout().write_all(settings.as_bytes())?)
    };
    let goal = Goal { old, urls: &urls, promotes: !args.no_wait, timeout: args.timeout, added: &mut announce };
    carry_out(goal, connection, &survey).await
}

/// Does the steps that are left.
pub(super) async fn carry_out(goal: Goal<'_>, connection: Connection, survey: &Survey) -> anyhow::Result<()> {
    let Goal { old, timeout, .. } = goal;
    let staying = survey.members.iter().filter(|each| !each.member.is_learner && Some(each.member.id) != old);
    let endpoints: Vec<_> = staying.filter_map(|each| Some(each.status.as_ref().ok()?.0.clone())).collect();
    ensure!(!endpoints.is_empty(), "no voting member reports its status to this user");
    let client = connection.client(&endpoints)?;
    let mut replacement = Replacement { goal, connection, client, is_announced: false, progress: String::new() };
    let finished = tokio::time::timeout(timeout, replacement.finish()).await;
    finished
        .with_context(|| format!("timed out while {}", replacement.progress))
        .flatten()
        .context("run the same command again to continue")
}

/// Spares the cluster an election if `old` leads.
async fn hand_over_leadership(connection: &Connection, survey: &Survey, old: u64) {
    let status = survey.members.iter().find(|each| each.member.id == old).and_then(|each| each.status.as_ref().ok());
    let Some((url, _)) = status.filter(|(_, status)| status.leader == old) else { return };
    let Some(successor) = survey.members.iter().find(|each| each.member.id != old && !each.member.is_learner) else {
        return;
    };
    let moved =
        async { anyhow::Ok(connection.client(std::slice::from_ref(url))?.move_leader(successor.member.id).await?) };
    match moved.await {
        Ok(_) => eprintln!("moved leadership to {}", label(&successor.member)),
        Err(error) => eprintln!("cannot move leadership, so an election will follow: {error:#}"),
    }
}

struct Replacement<'a> {
    goal: Goal<'a>,
    connection: Connection,
    /// Of the voting members that stay.
    client: Client,
    is_announced: bool,
    /// The last line of progress.
    progress: String,
}

impl Replacement<'_> {
    async fn finish(&mut self) -> anyhow::Result<()> {
        loop {
            match self.step().await {
                Ok(true) => {
                    super::alarms::disarm_removed(&self.client).await;
                    return Ok(());
                }
                Ok(false) => {}
                Err(error) if error.downcast_ref().is_some_and(is_passing) => {
                    let error = format!("{error:#}");
                    let note = if error.contains("unhealthy cluster") {
                        " (this is normal until the members have been connected for five seconds)"
                    } else {
                        ""
                    };
                    self.report(format!("retrying: {error}{note}"))
                }
                Err(error) => return Err(error),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn report(&mut self, progress: String) {
        if progress != self.progress {
            eprintln!("{progress}");
            self.progress = progress;
        }
    }

    /// Returns whether the run is complete.
    async fn step(&mut self) -> anyhow::Result<bool> {
        let members = self.client.member_list(true).await?.members;
        if let Some(old) = members.iter().find(|member| Some(member.id) == self.goal.old) {
            self.client.member_remove(old.id).await.context("cannot remove the member")?;
            self.report(format!("removed member {}", label(old)));
            return Ok(false);
        }
        let Some(new) = members.iter().find(|member| plan::has_urls(member, self.goal.urls)) else {
            ensure!(!self.is_announced, "the learner has been removed by another client");
            let added = match self.client.member_add(self.goal.urls.to_vec(), true).await {
                Err(error) if error.message().contains("too many learner") => {
                    bail!("cannot add the learner: {error}; first promote or remove another, or raise --max-learners")
                }
                added => added.context("cannot add the learner")?,
            };
            self.report(format!("added learner {}", label(&added.member.unwrap_or_default())));
            return Ok(false);
        };
        if !new.is_learner {
            self.report(format!("member {} is a voting member", label(new)));
            return Ok(true);
        }
        if !self.is_announced {
            (self.goal.added)(&members, new)?;
            self.is_announced = true;
        }
        if !self.goal.promotes {
            return Ok(true);
        }
        self.promote(new).await.map(|()| false)
    }

    async fn promote(&mut self, learner: &pb::Member) -> anyhow::Result<()> {
        // A member publishes its name through the log, so this also covers the transfer of a snapshot.
        if learner.name.is_empty() {
            let urls = learner.peer_ur_ls.join(",");
            self.report(format!("waiting for learner {} to start at {urls} and receive the data", label(learner)));
            return Ok(());
        }
        match self.client.member_promote(learner.id).await {
            Err(error) if error.message().contains("in sync with leader") => {}
            promoted => return promoted.map(drop).context("cannot promote the learner"),
        }
        let total = self.client.status().await?.raft_index;
        let url = learner.client_ur_ls.first().map_or("", String::as_str);
        let position = match survey::status(&self.connection, url).await {
            Ok(status) => format!("at entry {} of {total}", status.raft_applied_index),
            Err(error) => format!("{error:#}"),
        };
        self.report(format!("waiting for learner {} to catch up: {position}", label(learner)));
        Ok(())
    }
}

fn is_passing(error: &etcd::Error) -> bool {
    error.is_transient() || error.is_outcome_unknown() || PASSING.iter().any(|text| error.message().contains(text))
}
