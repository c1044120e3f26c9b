//! The faults. Each waits for events and not for fixed times, because the TTL is the program's, and each proves its effect.
//!
//! Without `act` lines the leader is unknown, so a fault of the leader strikes each replica in turn.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use base64::Engine as _;
use fairlead_chaos_tests::cluster::proxy::Flow;
use fairlead_etcd_client::kv;
use fairlead_etcd_client::pb::alarm_request::AlarmAction;
use rand::RngExt as _;
use rustix::process::Signal;
use tokio::time::sleep;

use super::{MOMENT, Run, Sign};
use crate::check::Demand;
use crate::history::{DATA, MARK, acts, cache_revision, changes, replica_name};
use crate::{Error, failed};

/// A request's headers can be sent apart from its body. Under this delay they are held with it, so its deadline has not begun.
const WRITE_DELAY: Duration = Duration::from_millis(100);
/// The least time between a replica's list and its watch, in which the suite writes.
const LIST_DELAY: Duration = Duration::from_millis(200);
/// How long a leader may be idle between two writes with its token, beyond the time between its acts.
const WRITE_WITHIN: Duration = Duration::from_secs(10);
const BYPASS: &str = "it may have bypassed its proxies; turn off the client's discovery of members";

/// A fault, timed to expose one kind of mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "see `Fault::description`")]
pub enum Fault {
    PauseLeader,
    PauseWaiters,
    Compact,
    LostResponse,
    KillReplica,
    KillStoreLeader,
    NoSpace,
}

impl Fault {
    /// In the order of a default run.
    pub const ALL: [Fault; 7] = [
        Fault::PauseLeader,
        Fault::PauseWaiters,
        Fault::Compact,
        Fault::LostResponse,
        Fault::KillReplica,
        Fault::KillStoreLeader,
        Fault::NoSpace,
    ];

    /// Its name on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Fault::PauseLeader => "pause-leader",
            Fault::PauseWaiters => "pause-waiters",
            Fault::Compact => "compact",
            Fault::LostResponse => "lost-response",
            Fault::KillReplica => "kill-replica",
            Fault::KillStoreLeader => "kill-store-leader",
            Fault::NoSpace => "no-space",
        }
    }

    /// What happens.
    #[must_use]
    pub fn description(self) -> &'static str {
        match self {
            Fault::PauseLeader => "the leader is paused with a write in flight, which arrives after its successor's",
            Fault::PauseWaiters => {
                "the other replicas are paused until their keys expire, and resume after the leader is killed"
            }
            Fault::Compact => {
                "a replica is cut off while keys are deleted and compacted, and returns while keys change"
            }
            Fault::LostResponse => "the response to the leader's write is withheld, and its connections are reset",
            Fault::KillReplica => "the leader is killed, and starts again while keys change",
            Fault::KillStoreLeader => "the store's leader is killed, and stays down",
            Fault::NoSpace => "the store rejects puts and new leases, as when its quota is full",
        }
    }
}

/// The replica that a fault strikes.
struct Victim {
    index: usize,
    name: String,
    /// Its election and token, if it is known to lead.
    term: Option<(String, i64)>,
}

impl Victim {
    fn new(index: usize, term: Option<(String, i64)>) -> Victim {
        Victim { index, name: replica_name(index), term }
    }
}

/// How a value with this token begins, in gRPC and in the JSON gateway.
fn markers(token: i64) -> Vec<Vec<u8>> {
    let plain = format!("{token}:").into_bytes();
    let encoded = base64::engine::general_purpose::STANDARD.encode(&plain[..plain.len() / 3 * 3]);
    vec![format!("\"{encoded}").into_bytes(), plain]
}

impl Run<'_> {
    /// The caller resumes the replicas, restarts them and heals their proxies afterwards.
    pub(super) async fn inject(&mut self, fault: Fault) -> Result<(), Error> {
        let victims = match fault {
            Fault::Compact => return self.compact().await,
            Fault::KillStoreLeader => return self.kill_store_leader().await,
            Fault::NoSpace => return self.no_space().await,
            _ => self.leaders().await?,
        };
        let (mut has_struck, mut missed) = (false, None);
        for (turn, victim) in victims.iter().enumerate() {
            if turn > 0 {
                self.heal()?;
                self.require_progress("the fault of the previous replica").await?;
            }
            let struck = match fault {
                Fault::PauseLeader => self.pause_leader(victim).await,
                Fault::PauseWaiters => self.pause_waiters(victim).await,
                Fault::LostResponse => self.lose_response(victim).await,
                _ => self.kill_replica(victim).await,
            };
            match struck {
                Ok(()) => has_struck = true,
                // Among all replicas, one that waits may well be silent.
                Err(error @ Error::Missed(_)) => missed = Some(error),
                Err(error) => return Err(error),
            }
        }
        missed.filter(|_| !has_struck).map_or(Ok(()), Err)
    }

    /// The replica whose act is the latest with a key that exists.
    fn leader(&self) -> Option<Victim> {
        const SEARCHED_ACTS_MAX: usize = 64;
        let mut latest = acts(&self.history.records).rev().take(SEARCHED_ACTS_MAX);
        let act = latest.find(|act| {
            self.replicas[act.process.replica].process == act.process
                && self.history.candidate(act.election, act.token).is_some()
        })?;
        Some(Victim::new(act.process.replica, Some((act.election.to_owned(), act.token))))
    }

    async fn leaders(&mut self) -> Result<Vec<Victim>, Error> {
        if self.sign != Some(Sign::Acts) {
            return Ok((0..self.replicas.len()).map(|index| Victim::new(index, None)).collect());
        }
        self.catch_up().await?;
        self.allow(self.ttl + self.period + MOMENT, |run| run.leader().is_some()).await?;
        let leader =
            self.leader().ok_or_else(|| Error::Missed("no reported token is that of an existing key".to_owned()));
        Ok(vec![leader?])
    }

    fn has_key(&self, victim: &Victim) -> bool {
        victim.term.as_ref().is_some_and(|(election, token)| self.history.candidate(election, *token).is_some())
    }

    /// The highest token of the victim's election with which a value has begun.
    fn written_token(&self, victim: &Victim) -> Option<i64> {
        let ((election, _), records) = (victim.term.as_ref()?, &self.history.records);
        let tokens: BTreeSet<i64> = acts(records).filter(|act| act.election == election).map(|act| act.token).collect();
        changes(records).filter_map(|(_, change)| change.token()).filter(|token| tokens.contains(token)).max()
    }

    /// Holds one direction from the victim's next write on, and returns true, or from now if no write can be recognized.
    async fn hold_at_write(&mut self, victim: &Victim, flow: Flow) -> Result<bool, Error> {
        let index = victim.index;
        let is_holding = move |run: &Run<'_>| run.replicas[index].proxies.is_holding(flow);
        let is_deposed = |run: &Run<'_>| victim.term.is_some() && !run.has_key(victim);
        let (token, within) = match &victim.term {
            Some((_, own)) => (self.written_token(victim).map(|_| *own), WRITE_WITHIN),
            None => (changes(&self.history.records).rev().find_map(|(_, change)| change.token()), MOMENT),
        };
        if let Some(token) = token {
            self.replicas[index].proxies.delay_requests(WRITE_DELAY);
            self.replicas[index].proxies.hold_from(markers(token), flow);
            self.allow(self.period * 2 + within, |run| is_holding(run) || is_deposed(run)).await?;
            if is_holding(self) {
                return Ok(true);
            }
        }
        if is_deposed(self) {
            return Err(Error::Missed(format!("{} lost its leadership too early", victim.name)));
        }
        self.replicas[index].proxies.hold(flow);
        match self.allow(self.period * 2 + self.ttl + MOMENT, is_holding).await? {
            true => Ok(false),
            false => Err(Error::Missed(format!("no bytes of {} were held; {BYPASS}", victim.name))),
        }
    }

    /// Waits until the key of a paused or killed replica has expired.
    async fn await_expiry(&mut self, victim: &Victim) -> Result<(), Error> {
        let Some((election, token)) = &victim.term else {
            let before: Vec<i64> = self.history.leased().map(|key| key.create_revision).collect();
            let left = |run: &Run<'_>| run.history.leased().filter(|key| before.contains(&key.create_revision)).count();
            return self
                .allow(self.ttl + MOMENT * 2, |run| before.is_empty() || left(run) < before.len())
                .await
                .map(drop);
        };
        // A key without a lease is for the other replicas to remove.
        let is_gone = |run: &Run<'_>| run.history.candidate(election, *token).is_none_or(|key| key.lease == 0);
        match self.wait(self.limit(), is_gone).await? {
            true => Ok(()),
            false => Err(Error::Inconclusive(format!(
                "the key of {} did not expire while that replica was down",
                victim.name
            ))),
        }
    }

    async fn require_successor(&mut self, victim: &Victim, after: &str) -> Result<(), Error> {
        match victim.term.clone() {
            Some((election, token)) => self.require(Demand::Successor { election, token }, after).await,
            None => self.require_progress(after).await,
        }
    }

    async fn pause_leader(&mut self, victim: &Victim) -> Result<(), Error> {
        let holds_write = self.hold_at_write(victim, Flow::Requests).await?;
        // A running client would cancel the request at its deadline.
        self.replicas[victim.index].signal(Signal::STOP);
        self.note(format!("{} is paused, and its last request is held back", victim.name));
        self.await_expiry(victim).await?;
        self.require_successor(victim, &format!("{} was paused", victim.name)).await?;
        self.await_later_write(victim, holds_write).await?;
        self.note(format!("the held request of {} is delivered", victim.name));
        self.replicas[victim.index].proxies.heal();
        self.linger(MOMENT / 2).await?;
        self.note(format!("{} resumes", victim.name));
        Ok(())
    }

    /// In a program that writes tokens, only a held write that follows a successor's can show that fencing is missing.
    async fn await_later_write(&mut self, victim: &Victim, holds_write: bool) -> Result<(), Error> {
        let (Some((_, own)), Some(_)) = (&victim.term, self.written_token(victim)) else { return Ok(()) };
        let has_successor_written = |run: &Run<'_>| run.written_token(victim) > Some(*own);
        if holds_write && self.allow(self.period * 2 + WRITE_WITHIN, has_successor_written).await? {
            return Ok(());
        }
        let who = if holds_write { "its successor" } else { "it" };
        Err(Error::Missed(format!(
            "{} was paused, but {who} wrote no value with its token in time; a leader has to write one at least every {} s",
            victim.name,
            WRITE_WITHIN.as_secs()
        )))
    }

    /// All waiters are paused, because only a leader's key can be told from the others.
    async fn pause_waiters(&mut self, leader: &Victim) -> Result<(), Error> {
        let waiters: Vec<usize> = (0..self.replicas.len()).filter(|index| *index != leader.index).collect();
        let keys = |run: &Run<'_>| match &leader.term {
            Some((election, _)) => run.history.candidates(election).iter().filter(|key| key.lease != 0).count(),
            None => run.history.leased().count(),
        };
        // In an election without a queue, waiters have no keys.
        self.allow(MOMENT * 2, |run| keys(run) >= run.replicas.len()).await?;
        waiters.iter().for_each(|index| self.replicas[*index].signal(Signal::STOP));
        self.note(format!("all replicas but {} are paused", leader.name));
        self.allow(self.ttl * 2 + MOMENT * 2, |run| keys(run) <= 1).await?;
        if leader.term.is_some() && (!self.has_key(leader) || keys(self) > 1) {
            return Err(Error::Missed(format!("the key of {} did not outlast those of the waiters", leader.name)));
        }
        self.replicas[leader.index].kill();
        self.note(format!("{} is killed", leader.name));
        self.await_expiry(leader).await?;
        self.note("the paused replicas resume".to_owned());
        waiters.iter().for_each(|index| self.replicas[*index].signal(Signal::CONT));
        self.require_successor(leader, &format!("{} was killed and the other replicas resumed", leader.name)).await
    }

    async fn lose_response(&mut self, victim: &Victim) -> Result<(), Error> {
        self.hold_at_write(victim, Flow::Responses).await?;
        self.note(format!("the responses to {} are withheld", victim.name));
        // What is held first may be a watch event. This put takes longer than the write that is ahead of it.
        sleep(WRITE_DELAY).await;
        self.store.put(MARK, "").await?;
        self.cut_off(victim.index).await?;
        let index = victim.index;
        self.allow(MOMENT, |run| !run.replicas[index].proxies.is_holding(Flow::Responses)).await.map(drop)
    }

    async fn cut_off(&mut self, index: usize) -> Result<(), Error> {
        let (before, name) = (self.replicas[index].proxies.resets(), replica_name(index));
        self.replicas[index].proxies.reset();
        self.note(format!("the connections of {name} are reset"));
        match self
            .allow(self.period * 2 + self.ttl + MOMENT, |run| run.replicas[index].proxies.resets() > before)
            .await?
        {
            true => Ok(()),
            false => Err(Error::Missed(format!("{name} had no connection to reset; {BYPASS}"))),
        }
    }

    async fn kill_replica(&mut self, victim: &Victim) -> Result<(), Error> {
        self.replicas[victim.index].kill();
        self.note(format!("{} is killed", victim.name));
        self.await_expiry(victim).await?;
        self.require_successor(victim, &format!("{} was killed", victim.name)).await?;
        self.write_between_requests(victim.index).await
    }

    async fn compact(&mut self) -> Result<(), Error> {
        let index = self.random.random_range(0..self.replicas.len());
        let (name, doomed) = (replica_name(index), ["a", "b"].map(|key| format!("{DATA}deleted-{key}")));
        let mut revision = 0;
        for key in &doomed {
            revision = self.store.put(key, "soon").await?;
        }
        if self.has_caches() {
            self.require(Demand::Cache { replica: index, revision }, "the suite's writes").await?;
        }
        self.cut_off(index).await?;
        for key in &doomed {
            self.store.delete(key).await?;
        }
        // Older versions of etcd lose a deletion at the very revision of a compaction, so that revision is a put.
        let revision = self.store.put(MARK, "").await?;
        self.catch_up().await?;
        self.store.compact(revision).await?;
        self.note(format!(
            "{} and {} are deleted, and the store is compacted at revision {revision}",
            doomed[0], doomed[1]
        ));
        self.linger(MOMENT / 2).await?;
        if cache_revision(&self.history.records, index) >= Some(revision) {
            return Err(Error::Missed(format!("the cache of {name} went on while it was cut off; {BYPASS}")));
        }
        self.write_between_requests(index).await
    }

    /// Lets a replica return, and changes a key between any two of its requests until its cache follows the changes again.
    async fn write_between_requests(&mut self, index: usize) -> Result<(), Error> {
        const KEYS: u32 = 64;
        const ROUND: Duration = Duration::from_millis(60);
        self.replicas[index].proxies.heal();
        if !self.has_caches() {
            return Ok(());
        }
        self.replicas[index].proxies.delay_requests(LIST_DELAY);
        self.note(format!("{} can reach the store again, slowly, while keys change", replica_name(index)));
        // The revision that its cache has to pass: first for a list, and then for a watch.
        let (mut awaited, mut passed, began) = (self.catch_up().await?, 0, Instant::now());
        self.start_replica(index)?;
        for round in 0.. {
            if passed == 2 || began.elapsed() > self.limit() {
                break;
            }
            // However long the put takes, no request overtakes it.
            self.replicas[index].proxies.hold(Flow::Requests);
            let revision = self.store.put(&format!("{DATA}late-{:02}", round % KEYS), &round.to_string()).await?;
            self.replicas[index].proxies.deliver(Flow::Requests);
            sleep(ROUND).await;
            self.poll()?;
            if cache_revision(&self.history.records, index) > Some(awaited) {
                (awaited, passed) = (revision, passed + 1);
            }
        }
        Ok(())
    }

    async fn kill_store_leader(&mut self) -> Result<(), Error> {
        // The default seed strikes the first endpoint, which clients prefer.
        let index = (self.seed.wrapping_sub(1) % self.store.cluster.members().len() as u64) as usize;
        self.store.move_leader(index).await?;
        if self.store.leader().await? != index {
            return Err(Error::Missed("another member of the store leads".to_owned()));
        }
        self.store.cluster.members()[index].kill().await.map_err(failed("kill the store's leader"))?;
        self.note(format!("the store's leader, endpoint {} of each replica, is killed", index + 1));
        self.store.put(MARK, "").await?;
        self.note("the store has a new leader, and accepts writes".to_owned());
        // A replica that cannot renew its lease any more leads until it expires, and a new leader of the store extends it.
        self.linger(self.ttl.min(MOMENT * 5)).await
    }

    /// Raises the alarm that a full quota raises. Filling the quota would not do: Fairlead would reject only the suite's writes.
    async fn no_space(&mut self) -> Result<(), Error> {
        let sent = |run: &Run<'_>| run.replicas.iter().map(|replica| replica.proxies.sent_bytes()).sum::<u64>();
        let member_id = self.store.member_id(0).await?;
        self.store.set_no_space(member_id, AlarmAction::Activate).await?;
        self.note("the store raises the alarm NOSPACE".to_owned());
        let (before, until) = (sent(self), Instant::now() + self.period * 2 + MOMENT * 2);
        let probe = self.store.client.put(kv::put(MARK, "")).await;
        // The store rejects the suite's writes too, so no time counts as idle.
        let waited =
            self.allow(self.period * 2 + self.ttl + MOMENT, |run| Instant::now() >= until && sent(run) > before).await;
        self.store.set_no_space(member_id, AlarmAction::Deactivate).await?;
        match (probe.is_err_and(|error| error.message().contains("space exceeded")), waited?) {
            (true, true) => Ok(()),
            (false, _) => Err(Error::Missed("the store rejected no put for lack of space".to_owned())),
            (_, false) => Err(Error::Missed(format!("the program sent no request during the alarm; {BYPASS}"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markers_are_found_in_both_encodings_of_a_value() {
        // `MTIzNDp4` is `1234:x` in base64.
        for request in [&b"\x12\x061234:x"[..], br#"{"value":"MTIzNDp4"}"#] {
            assert!(markers(1234).iter().any(|marker| request.windows(marker.len()).any(|it| it == marker)));
            assert!(!markers(1244).iter().any(|marker| request.windows(marker.len()).any(|it| it == marker)));
        }
    }
}
