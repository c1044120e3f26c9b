//! F-46: a forwarded put is committed, and its connection then fails with the error of a refused connect.
//!
//! Linux reports `ECONNREFUSED` for an established connection that got an ICMP error and then reached `TCP_USER_TIMEOUT`. A follower
//! that takes this for "never sent" sends the put again to the next leader, which I-10 and I-11 detect.
//!
//! 1. The follower drops the leader's packets and resets the third member's connections. A put is sent to it. This is time 0.
//! 2. When the third member has the key, the leader rejects the follower's packets. The third member overwrites the key and takes over.
//! 3. The follower is paused. Its HTTP/2 ping is then late, so the kernel's timeout, at 5.2 s, comes before the ping's.
//! 4. The rules are removed, and the key is read.

use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::{FirewallAction, Rules, leader_and_follower, other_voters};
use crate::cluster::process::Rule;
use crate::fault::pause::Pause;
use crate::fault::{Error, Fault, Ground, figures};
use crate::history::{Answer, Figures, Put, Range, Request};
use crate::traffic::etcd::Session;

const PUT_TIMEOUT: Duration = Duration::from_secs(9);
const PAUSE_AT: Duration = Duration::from_millis(1_500);
const RESUME_AT: Duration = Duration::from_millis(2_600);
const COUNT_AT: Duration = Duration::from_millis(4_500);
const REMOVE_AT: Duration = Duration::from_millis(5_500);
/// For the other clients' requests in flight, and for the members' connections after an earlier round.
const QUIET: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(10);

pub(super) struct RejectedForward {
    pub(super) rules: Rules,
    /// The packets that were dropped, reset and rejected.
    pub(super) stopped: Vec<u64>,
}

#[derive(Clone, Copy)]
struct Roles {
    leader: usize,
    follower: usize,
    third: usize,
}

fn put(key: &str, value: &str) -> Request {
    Request::Put(Put { key: key.to_owned(), value: format!("{key}={value}"), ..Put::default() })
}

/// The key's version; 0 if it does not exist or the read fails.
async fn version(session: &mut Session, key: &str, serializable: bool) -> i64 {
    let read = session.ask(Request::Range(Range { key: key.to_owned(), serializable, ..Range::default() })).await;
    match read.ok().map(|response| response.answer) {
        Some(Answer::Range(range)) => range.kvs.first().map_or(0, |kv| kv.version),
        _ => 0,
    }
}

fn session(ground: &Ground, member: usize) -> Result<Session, Error> {
    let opened = Session::open(&ground.recorder, &ground.seats(), member, true, PUT_TIMEOUT);
    opened.map_err(|error| failed(ground, member, "have a usable address", error))
}

fn failed(ground: &Ground, member: usize, what: &'static str, why: impl ToString) -> Error {
    Error::Member { member: ground.member_at(member).name().to_owned(), what, why: why.to_string() }
}

/// Step 3.
async fn stall(ground: &Ground, member: usize, start: Instant) -> Result<(), Error> {
    let mut pause = Pause::default();
    sleep_until(start + PAUSE_AT).await;
    pause.apply(ground, &[ground.member_at(member).name().to_owned()]).await?;
    sleep_until(start + RESUME_AT).await;
    let witnessed = pause.witness(ground).await;
    pause.heal(ground).await.and(witnessed).map(drop)
}

impl RejectedForward {
    /// Steps 2 and 4.
    async fn cut_off(&mut self, ground: &Ground, roles: Roles, key: &str, start: Instant) -> Result<(), Error> {
        let Roles { leader, follower, third } = roles;
        let mut client = session(ground, third)?;
        let committed = async {
            while version(&mut client, key, true).await == 0 {
                sleep(POLL).await;
            }
        };
        let waited = timeout_at(start + PAUSE_AT, committed).await;
        waited.map_err(|error| failed(ground, third, "get the forwarded put", error))?;
        self.rules.add(ground, leader, &[FirewallAction::Reject.rule(follower)]).await?;
        let second = client.ask(put(key, "second")).await.ok();
        second.ok_or_else(|| failed(ground, third, "acknowledge the second put", "see the history"))?;
        let status = ground.admins()[third].status().await;
        let id = status.map_err(|error| failed(ground, third, "report its id", error))?.header.unwrap_or_default();
        let moved = ground.admins()[leader].move_leader(id.member_id).await;
        moved.map_err(|error| failed(ground, leader, "hand over the leadership", error))?;
        // The counters go with the rules, and reading them must not delay the removal.
        sleep_until(start + COUNT_AT).await;
        self.stopped = self.rules.stopped(ground).await?;
        sleep_until(start + REMOVE_AT).await;
        self.rules.remove(ground).await
    }
}

#[tonic::async_trait]
impl Fault for RejectedForward {
    async fn apply(&mut self, ground: &Ground, on: &[String]) -> Result<Figures, Error> {
        let _suspended = ground.lull.suspend();
        sleep(QUIET).await;
        let (leader, follower) = leader_and_follower(ground, on).await?;
        let [third] = other_voters(ground, [leader, follower])[..] else {
            return Err(Error::NoEffect("the fault needs exactly three voters".to_owned()));
        };
        let (key, mut client) = (format!("forwarded/{}", self.rules.fault), session(ground, follower)?);
        // This opens the connection to the leader, and restarts the interval of its ping.
        let opening = client.ask(put(&format!("{key}/before"), "")).await.ok();
        opening.ok_or_else(|| failed(ground, follower, "acknowledge a put before the fault", "see the history"))?;
        let reset = Rule { peer_port_only: true, ..FirewallAction::Reset.rule(third) };
        self.rules.add(ground, follower, &[FirewallAction::Drop.rule(leader), reset]).await?;
        let start = Instant::now();
        let (first, cut_off, stalled) = tokio::join!(
            client.ask(put(&key, "first")),
            self.cut_off(ground, Roles { leader, follower, third }, &key, start),
            stall(ground, follower, start)
        );
        cut_off.and(stalled)?;
        let version = version(&mut session(ground, third)?, &key, false).await;
        Ok(figures([("acknowledged", first.ok().is_some().into()), ("version", version.unsigned_abs())]))
    }

    async fn witness(&mut self, _: &Ground) -> Result<Figures, Error> {
        match self.stopped[..] {
            [dropped, reset, rejected] if !self.stopped.contains(&0) => {
                Ok(figures([("dropped", dropped), ("reset", reset), ("rejected", rejected)]))
            }
            _ => Err(Error::NoEffect(format!("the DROP, reset and REJECT rules stopped {:?} packets", self.stopped))),
        }
    }

    async fn heal(&mut self, ground: &Ground) -> Result<Figures, Error> {
        self.rules.remove(ground).await.map(|()| Figures::new())
    }
}
