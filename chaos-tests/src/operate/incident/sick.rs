//! F-69: one cell of the matrix of sick members.
//!
//! ```text
//! locks are taken ─▶ members fall sick ─▶ writes fill their buffers ─▶ more than a TTL ─▶ cure ─▶ all serve ─▶ locks are read
//! ```
//! If the healthy voters are a majority, each of them has one deadline after the other while the others are sick.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{join_all, try_join_all};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{START_TAKES, Script, holder};
use crate::fault::{Sickness, Victims, figures};
use crate::history::incident::Deadline;
use crate::history::{Compact, Delete, Figures, Put, Request, Revoke};
use crate::operate::call::RETRY_AFTER;

/// The TTL of the locks' leases, in election timeouts.
const TTL_ELECTIONS: u32 = 4;
/// The lease that deadlines renew outlives the script.
const PROBE_TTL: Duration = Duration::from_secs(600);
/// Between two deadlines, and between two looks at a learner.
const PAUSE: Duration = Duration::from_millis(250);
const BALLAST_KEY: &str = "sick/ballast";
const APPLIED: &str = "etcd_server_proposals_applied_total";

struct Cell<'a> {
    script: &'a Script<'a>,
    sickness: Sickness,
    sick: Vec<usize>,
    /// The other voters.
    healthy: Vec<usize>,
    election_timeout: Duration,
    ttl: Duration,
    /// The revision of the last large put that was acknowledged.
    ballast_revision: AtomicI64,
}

pub(super) async fn play(script: &Script<'_>, victims: Victims, sickness: Sickness) -> Result<Figures> {
    let (sick, election_timeout) = (choose(script, victims)?, script.hosts.election_timeout().await?);
    let healthy = script.voters.iter().copied().filter(|voter| !sick.contains(voter)).collect();
    let ttl = Duration::from_secs((election_timeout * TTL_ELECTIONS).as_millis().div_ceil(1_000) as u64);
    let cell = Cell { script, sickness, sick, healthy, election_timeout, ttl, ballast_revision: AtomicI64::new(0) };

    let mut session = script.session(script.leader)?;
    let lease = loop {
        match holder::grant(script, &mut session, PROBE_TTL).await {
            Some(lease) => break lease,
            None => sleep(RETRY_AFTER).await,
        }
    };
    cell.until_learner_catches_up().await?;
    let holders = holder::acquire_all(script, &cell.endpoints(), ttl, &cell.when("while")).await?;
    let stop = CancellationToken::new();
    let holding = async { Ok(join_all(holders.into_iter().map(|holder| holder.hold(&stop))).await) };
    let suffering = async {
        let _stop = stop.clone().drop_guard();
        cell.suffer(lease).await
    };
    let (_, served_ms) = tokio::try_join!(biased; holding, suffering)?;

    // Later cells and the final hashes do without the ballast.
    session.ask(Request::Revoke(Revoke { lease })).await;
    session.ask(Request::Delete(Delete { key: BALLAST_KEY.to_owned(), ..Delete::default() })).await;
    cell.compact_ballast().await?;
    Ok(figures([("member", cell.sick[0] as u64 + 1), ("sick", cell.sick.len() as u64), ("served_ms", served_ms)]))
}

fn choose(script: &Script<'_>, victims: Victims) -> Result<Vec<usize>> {
    let (first, mut followers, half) = (script.follower()?, script.peers(script.leader), script.voters.len() / 2);
    followers.sort_by_key(|follower| *follower < first);
    Ok(match victims {
        Victims::Leader => vec![script.leader],
        Victims::Follower => vec![first],
        Victims::Learner => vec![script.learner()?],
        Victims::MajorityWithLeader => [&[script.leader], &followers[..half]].concat(),
        Victims::MajorityOfFollowers => followers[..=half].to_vec(),
    })
}

impl Cell<'_> {
    fn has_healthy_majority(&self) -> bool {
        self.healthy.len() > self.script.voters.len() / 2
    }

    fn when(&self, conjunction: &str) -> String {
        let sick: Vec<usize> = self.sick.iter().map(|member| member + 1).collect();
        format!(
            "{conjunction} the members {sick:?} {} ({} led before)",
            self.sickness.predicate(),
            self.script.leader + 1
        )
    }

    /// The holders' members. One stays with each voter that keeps running; another has all, and tries the sick ones first.
    fn endpoints(&self) -> Vec<Vec<usize>> {
        let mut all = self.script.voters.clone();
        all.sort_by_key(|voter| self.healthy.contains(voter));
        let running = if self.sickness.stays_up() { &self.script.voters } else { &self.healthy };
        running.iter().map(|voter| vec![*voter]).chain([all]).collect()
    }

    /// From the sickness to the recovery. Returns the longest wait for the healthy majority in milliseconds.
    async fn suffer(&self, lease: i64) -> Result<u64> {
        let (script, hosts) = (self.script, self.script.hosts);
        try_join_all(self.sick.iter().map(|member| hosts.sicken(*member, self.sickness))).await?;
        let over = CancellationToken::new();
        let loading = async {
            let _over = over.clone().drop_guard();
            tokio::select! {
                biased;
                () = over.cancelled() => Ok(()),
                failed = self.keep_disks_full(), if self.sickness == Sickness::FullDisk => failed,
                witnessed = self.fill_and_wait() => witnessed,
            }
        };
        let (witnessed, served_ms) = tokio::join!(biased; loading, self.keep_serving(lease, &over));
        if served_ms.is_err() {
            // A missed deadline has ended the load before its compaction.
            self.compact_ballast().await?;
        }
        hosts.lift(script.fault).await?;
        try_join_all(self.sick.iter().map(|member| hosts.cure(*member, self.sickness))).await?;
        script.recover(&[], &self.when("after")).await?;
        self.until_learner_catches_up().await?;
        // A leader that takes the leases for expired revokes them now.
        sleep(self.election_timeout).await;
        witnessed.and(served_ms)
    }

    /// Returns only if it fails.
    async fn keep_disks_full(&self) -> Result<()> {
        loop {
            sleep(self.election_timeout).await;
            self.sick.iter().try_for_each(|member| self.script.hosts.keep_full(*member))?;
        }
    }

    /// Sets deadlines until `over`, which is cancelled if the load cannot finish. Returns the longest wait in milliseconds.
    async fn keep_serving(&self, lease: i64, over: &CancellationToken) -> Result<u64> {
        let (script, mut longest) = (self.script, Duration::ZERO);
        let deadline =
            Deadline { lease: Some(lease), ..script.deadline(&self.healthy, script.elections, &self.when("while")) };
        while self.has_healthy_majority() && !over.is_cancelled() {
            let (begun, revision) = (Instant::now(), self.ballast_revision.load(Ordering::Relaxed));
            // The checker judges each deadline by all clients' requests, which may have met it although the probes timed out.
            if !script.meets(&deadline).await? && self.ballast_revision.load(Ordering::Relaxed) == revision {
                over.cancel();
                anyhow::bail!("the healthy majority did not serve {}", deadline.when);
            }
            longest = longest.max(begun.elapsed());
            sleep(PAUSE).await;
        }
        Ok(longest.as_millis() as u64)
    }

    /// Fills the buffers and outlasts the TTL, which a new leader extends. Fails if the sickness shows no effect by then.
    async fn fill_and_wait(&self) -> Result<()> {
        // Writers that give up early would overload a cluster that commits. At one that cannot, they must pile their puts up.
        let (writers, patience) = match (self.has_healthy_majority(), self.sickness) {
            (true, _) => (2, self.script.elections),
            (false, Sickness::StalledApply) => (2, self.script.request_timeout.min(self.ttl / 2)),
            (false, _) => (4, self.election_timeout / 4),
        };
        try_join_all((0..writers).map(|writer| self.write_ballast(writer, writers, patience))).await?;
        let mut stalled = Vec::new();
        sleep(2 * self.election_timeout + self.script.time).await;
        self.compact_ballast().await?;
        for member in self.sick.iter().filter(|_| self.sickness == Sickness::StalledApply) {
            stalled.push((*member, self.applied(*member).await?));
        }
        sleep(self.ttl).await;
        for (member, before) in stalled {
            let is_stalled = self.applied(member).await? == before && before < self.applied(self.healthy[0]).await?;
            ensure!(is_stalled, "apply did not stall on member {}", member + 1);
        }
        let mut unaffected = Vec::new();
        for member in &self.sick {
            unaffected.extend((!self.script.hosts.is_sick(*member, self.sickness).await?).then_some(member + 1));
        }
        // A failing disk shows at a sync. Once half of the voters have stopped, the others have nothing to sync.
        let has_ended_syncs = self.sickness == Sickness::FailingDisk
            && 2 * (self.sick.len() - unaffected.len()) >= self.script.voters.len();
        ensure!(unaffected.is_empty() || has_ended_syncs, "member {} did not fall sick", unaffected[0]);
        Ok(())
    }

    /// One writer's share of the large puts. With a healthy majority, only those count that are acknowledged.
    async fn write_ballast(&self, writer: usize, writers: usize, patience: Duration) -> Result<()> {
        let (puts, bytes) = self.script.hosts.ballast();
        let mut session = self.script.session_with_timeout(self.healthy[writer % self.healthy.len()], patience)?;
        let mut left = puts.div_ceil(writers as u64);
        while left > 0 {
            let value = self.script.unique() + &"\0".repeat(bytes);
            let put = Request::Put(Put { key: BALLAST_KEY.to_owned(), value, ..Put::default() });
            let revision = session.ask(put).await.revision();
            self.ballast_revision.fetch_max(revision.unwrap_or(0), Ordering::Relaxed);
            left -= u64::from(revision.is_some() || !self.has_healthy_majority());
            sleep(RETRY_AFTER).await;
        }
        Ok(())
    }

    /// Keeps snapshots small: the deadline of a recovery has no allowance for their size.
    async fn compact_ballast(&self) -> Result<()> {
        if let revision @ 1.. = self.ballast_revision.load(Ordering::Relaxed) {
            self.script.session(self.healthy[0])?.ask(Request::Compact(Compact { revision, physical: false })).await;
        }
        Ok(())
    }

    /// From the metrics, because a learner takes no login for a status.
    async fn applied(&self, member: usize) -> Result<u64> {
        let page = timeout(self.script.elections, self.script.hosts.metrics(member)).await;
        Ok(page.with_context(|| format!("member {} did not send its metrics", member + 1))??.sum(APPLIED) as u64)
    }

    async fn until_learner_catches_up(&self) -> Result<()> {
        let Some(learner) = self.sick.iter().find(|member| !self.script.voters.contains(member)) else { return Ok(()) };
        let (target, until) =
            (self.applied(self.healthy[0]).await?, Instant::now() + START_TAKES + self.script.elections);
        while !self.applied(*learner).await.is_ok_and(|applied| applied >= target) {
            ensure!(Instant::now() < until, "the learner, member {}, did not catch up", learner + 1);
            sleep(PAUSE).await;
        }
        Ok(())
    }
}
