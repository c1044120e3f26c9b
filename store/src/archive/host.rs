//! What the archive's writer needs of the member that it runs on. Tests put a model of a cluster behind it.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use tempfile::NamedTempFile;

use super::agreement::{Vote, WISHES_PATH};
use super::record::Owner;
use super::{Time, restored};
use crate::base::flow::Client;
use crate::base::simulated;
use crate::base::time::clock::Clock;
use crate::offline::migration;
use crate::raft::{Feed, History, Trace};
use crate::rpc::Context;
use crate::state::apply::{Answer, Proposal};
use crate::state::data_dir::INCOMING_PREFIX;
use crate::state::member;
use crate::storage::log::{self, Entry};

/// How long a segment waits for proof that it is current, and a member for another's response.
const RESPONSE_MAX: Duration = Duration::from_secs(1);
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Status {
    /// The term that this member leads.
    pub(super) leading: Option<u64>,
    /// The term of the leader that this member hears from, or is while it hears a quorum.
    pub(super) led: Option<u64>,
    pub(super) cluster_version: u32,
    pub(super) cluster_id: u64,
    /// Random at each founding and restore.
    pub(super) epoch: Option<u64>,
    pub(super) revision: i64,
}

#[tonic::async_trait]
pub(super) trait Host: Send + Sync {
    fn status(&self) -> Status;
    /// This process, without a term.
    fn owner(&self) -> Owner;
    fn cluster_name(&self) -> String;
    /// The point that the data directory was restored from.
    fn restored_from(&self) -> io::Result<Option<String>>;
    /// The timelines of the restore's source, and of the data that it has replaced.
    fn earlier_timelines(&self) -> io::Result<Vec<String>>;
    /// What the state knows of the archive that it was restored from.
    fn origin(&self) -> io::Result<migration::Origin>;
    /// The kernel's id of this boot, and the time since it. Nobody can set those.
    fn uptime(&self) -> Option<(String, Duration)>;

    /// This machine's clock.
    fn own_time(&self) -> Time;
    fn clock(&self) -> &Clock;
    fn now(&self) -> Time {
        self.clock().corrected(self.own_time())
    }

    /// Whether the state has every write that was acknowledged before the call.
    async fn has_quorum(&self) -> bool;
    /// One for each other voter; `None` for one that does not respond.
    async fn ask_voters(&self) -> Vec<Option<Vote>>;

    /// The replicated record: its generation u64, then JSON. Empty if there is none.
    fn record(&self) -> Bytes;
    /// Replaces it, if its generation is the one before.
    async fn propose(&self, record: Bytes) -> io::Result<()>;

    /// The index after the last applied entry, and the revision there.
    async fn position(&self) -> io::Result<(u64, i64)>;
    /// At least one entry, or none if the log no longer has the first.
    async fn read(&self, from: u64, end: u64, bytes_max: usize) -> io::Result<Vec<Entry>>;
    fn history(&self) -> History;
    /// The index of the membership, if `--force-new-cluster` has set it.
    fn forced_at(&self) -> Option<u64>;
    /// The end of the newest segment that any leader is known to have uploaded, or 0.
    fn archived(&self) -> u64;
    fn set_archived(&self, end: u64);
    /// Lets the entries before `next` go.
    fn keep_from(&self, next: u64);

    /// Writes a backup into a temporary file, and returns it with its time. Blocks.
    fn export(&self) -> io::Result<(NamedTempFile, Time)>;
}

pub(super) struct Running {
    pub(super) ctx: Context,
    pub(super) feed: Feed,
    pub(super) data_dir: PathBuf,
    pub(super) owner: Owner,
}

pub(super) fn owner(member: &str, data_dir: &std::path::Path) -> Owner {
    let read = |path| std::fs::read_to_string(path).ok().map(|text| text.trim().to_owned());
    let lock = data_dir.join("member/LOCK").metadata().ok();
    let place = read(BOOT_ID).zip(lock);
    Owner {
        member: member.to_owned(),
        host: rustix::system::uname().nodename().to_string_lossy().into_owned(),
        term: 0,
        process: simulated::number() as u32,
        place: place.map(|(boot, lock)| format!("{boot}/{:x}/{:x}", lock.dev(), lock.ino())),
    }
}

impl Running {
    async fn ask(&self, voter: u64) -> Option<Vote> {
        let (node, sent) = (&self.ctx.node, self.own_time());
        let response = node.post_to_peer(voter, WISHES_PATH, Vec::new(), RESPONSE_MAX).await.ok()?;
        Vote::decode(&response, sent, self.own_time())
    }
}

#[tonic::async_trait]
impl Host for Running {
    fn status(&self) -> Status {
        let (raft, members) = (self.ctx.consensus.status(), &self.ctx.members);
        Status {
            leading: self.feed.leading(),
            led: raft.leader.map(|_| raft.term),
            cluster_version: members.cluster_version(),
            cluster_id: raft.cluster,
            epoch: members.request_epoch(),
            revision: self.ctx.mvcc.revision(),
        }
    }

    fn owner(&self) -> Owner {
        self.owner.clone()
    }

    fn cluster_name(&self) -> String {
        let names = self.ctx.members.list().into_iter().map(|it| it.name).collect();
        self.ctx.config.archive.name.clone().unwrap_or_else(|| join_names(names))
    }

    fn restored_from(&self) -> io::Result<Option<String>> {
        restored::parent(&self.data_dir)
    }

    fn earlier_timelines(&self) -> io::Result<Vec<String>> {
        restored::earlier_timelines(&self.data_dir)
    }

    fn origin(&self) -> io::Result<migration::Origin> {
        let mut origin = migration::Origin::of_state(&*self.feed.engine().snapshot()).map_err(io::Error::other)?;
        if origin.recipients.is_empty() {
            origin.recipients = restored::keys(&self.data_dir)?;
        }
        Ok(origin)
    }

    fn uptime(&self) -> Option<(String, Duration)> {
        let uptime = std::fs::read_to_string("/proc/uptime").ok()?;
        let uptime = Duration::try_from_secs_f64(uptime.split(' ').next()?.parse().ok()?).ok()?;
        Some((std::fs::read_to_string(BOOT_ID).ok()?.trim().to_owned(), uptime))
    }

    fn own_time(&self) -> Time {
        Time::now()
    }

    fn clock(&self) -> &Clock {
        self.feed.clock()
    }

    async fn has_quorum(&self) -> bool {
        tokio::time::timeout(RESPONSE_MAX, self.ctx.consensus.read_barrier()).await == Ok(Ok(()))
    }

    async fn ask_voters(&self) -> Vec<Option<Vote>> {
        let own = self.ctx.consensus.status().member;
        let others = self.ctx.members.list().into_iter().filter(|it| !it.is_learner && it.id != own);
        join_all(others.map(|it| self.ask(it.id))).await
    }

    fn record(&self) -> Bytes {
        self.ctx.members.archive_record()
    }

    async fn propose(&self, record: Bytes) -> io::Result<()> {
        let proposal = Proposal::Cluster(member::Change::replace_archive_record(record));
        match self.ctx.consensus.replicate(proposal, &Client::Member, &Trace::default()).await.map(|reply| reply.answer)
        {
            Ok(Answer::Cluster(member::Answer::Accepted)) => Ok(()),
            Ok(_) => Err(io::Error::other("the timeline's record has changed meanwhile")),
            Err(error) => Err(io::Error::other(format!("cannot agree on the timeline's record: {error}"))),
        }
    }

    async fn position(&self) -> io::Result<(u64, i64)> {
        let feed = self.feed.clone();
        simulated::blocking(move || feed.position()).await?
    }

    async fn read(&self, from: u64, end: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let feed = self.feed.clone();
        match simulated::blocking(move || feed.read(from, end, bytes_max)).await? {
            Err(log::Error::Purged { .. }) => Ok(Vec::new()),
            // The log ends before the state while a snapshot is installed.
            entries => entries.map_err(io::Error::other),
        }
    }

    fn history(&self) -> History {
        self.feed.history()
    }

    fn forced_at(&self) -> Option<u64> {
        self.feed.forced_at()
    }

    fn archived(&self) -> u64 {
        self.feed.archived()
    }

    fn set_archived(&self, end: u64) {
        self.feed.set_archived(end);
    }

    fn keep_from(&self, next: u64) {
        self.feed.keep_from(next);
    }

    fn export(&self) -> io::Result<(NamedTempFile, Time)> {
        if self.ctx.alarms.corrupt() {
            return Err(io::Error::other("the CORRUPT alarm is active, and this backup would replace a good one"));
        }
        let bytes = migration::database_bytes(self.ctx.mvcc.sizes().in_use.unsigned_abs());
        self.ctx.disk.require_spare(bytes, "an uncompressed copy of the database on the data's disk")?;
        let scratch = self.data_dir.join("member/snap");
        std::fs::create_dir_all(&scratch)?;
        let (file, path) = tempfile::Builder::new().prefix(INCOMING_PREFIX).tempfile_in(scratch)?.into_parts();
        let export = self.ctx.snapshots.clone().begin_backup(Some(file));
        let time = self.now();
        Ok((NamedTempFile::from_parts(export()?, path), time))
    }
}

/// A member that has not started has no name yet.
fn join_names(mut names: Vec<String>) -> String {
    names.retain(|name| !name.is_empty());
    names.sort();
    names.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_cluster_leaves_out_members_that_have_not_started() {
        assert_eq!(join_names(["n2", "", "n1"].map(str::to_owned).to_vec()), "n1,n2");
    }
}
