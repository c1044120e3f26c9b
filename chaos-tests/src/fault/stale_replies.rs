//! F-36: a deposed leader receives replies that its followers sent while it still led.
//!
//! ```text
//! hold what the followers send to the leader ─▶ put and get at the leader ─▶ cut the leader off ─▶ put at the new leader
//!   ─▶ start a linearizable get at the old leader ─▶ release the held replies, one at a time
//! ```
//! A store that takes those replies as proof of leadership serves the last get from its stale state. The followers' own
//! requests stay held, because they carry the new term. The member with the longest election timeout is made leader first: it
//! believes in its leadership longest. [`play`] is the schedule, shared by real processes and the simulation.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::late_link::{RELEASE_EVERY, RELEASES_MAX};
use super::leadership::{move_leadership, slowest_to_step_down};
use super::{Error, Fault, Ground, figures};
use crate::cluster::proxy::{Flow, LinkState, OUTSIDE};
use crate::history::{Figures, Put, Range, Request};
use crate::record::Recorder;
use crate::traffic::etcd::{Seat, Session};

/// Time for requests in flight to reach the leader, and for its responses to leave.
const SETTLE: Duration = Duration::from_millis(100);
/// Time for the followers to reply to the leader's last requests.
const REPLY_TIME: Duration = Duration::from_millis(300);
/// How long a client of the old leader waits for a response.
const OLD_LEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the last get may take after the release.
const LAST_GET_WITHIN: Duration = Duration::from_millis(500);
/// How long a client of the followers waits before it tries again.
const FOLLOWER_TIMEOUT: Duration = Duration::from_millis(400);
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// The links between members, by the members' places from 0. The caller of [`play`] restores them afterwards.
#[tonic::async_trait]
pub(crate) trait PeerLinks: Sync {
    /// Queues what `from` sends to `to`.
    fn hold(&self, from: usize, to: usize);
    /// Delivers the oldest queued response from `from` to `to` and gives it time to act. Returns whether there was one.
    async fn release_response(&self, from: usize, to: usize) -> bool;
}

/// What a schedule achieved.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Played {
    /// Whether a new leader took a write while the old one was cut off.
    pub(crate) deposed: bool,
    /// Responses that were released late.
    pub(crate) released: u64,
}

impl Played {
    pub(crate) fn figures(self) -> Figures {
        figures([("deposed", u64::from(self.deposed)), ("released", self.released)])
    }
}

/// The cluster that a schedule is played on.
pub(crate) struct Schedule<'a> {
    pub(crate) recorder: &'a Arc<Recorder>,
    pub(crate) seats: &'a [Seat],
    /// The leader's place in `seats`.
    pub(crate) leader: usize,
    /// The fault's number, which makes its key unique.
    pub(crate) number: u64,
    /// How long the followers get to elect a leader.
    pub(crate) elect_within: Duration,
    /// Releases on one link, at most.
    pub(crate) releases_max: u64,
}

/// Plays the schedule. Operations that the old leader never answers stay open in the history.
///
/// # Errors
/// When a member's URL cannot be used.
pub(crate) async fn play(
    schedule: Schedule<'_>,
    links: &impl PeerLinks,
) -> Result<Played, fairlead_etcd_client::Error> {
    let Schedule { recorder, seats, leader, number, elect_within, releases_max } = schedule;
    let followers: Vec<usize> = (0..seats.len()).filter(|member| *member != leader).collect();
    let follower_seats: Vec<Seat> = followers.iter().map(|member| seats[*member].clone()).collect();
    let at_leader = || Session::open(recorder, &seats[leader..=leader], 0, true, OLD_LEADER_TIMEOUT);
    let (mut writer, mut early_reader, mut late_reader) = (at_leader()?, at_leader()?, at_leader()?);
    let mut at_followers = Session::open(recorder, &follower_seats, 0, false, FOLLOWER_TIMEOUT)?;
    let key = format!("stale/{number}/{}", writer.number());
    let put = |value: String| Request::Put(Put { key: key.clone(), value, ..Put::default() });
    let get = || Request::Range(Range { key: key.clone(), ..Range::default() });

    late_reader.ask_within(put("old".to_owned()), FOLLOWER_TIMEOUT).await;
    sleep(SETTLE).await;
    followers.iter().for_each(|follower| links.hold(*follower, leader));
    let provoke_replies = async {
        tokio::join!(writer.ask(put("held".to_owned())), early_reader.ask(get()));
        std::future::pending::<Played>().await
    };
    let depose_and_read = async {
        sleep(REPLY_TIME).await;
        followers.iter().for_each(|follower| links.hold(leader, *follower));
        let write_at_new_leader = async {
            for attempt in 1u64.. {
                // The get comes first because a failed get leaves no operation of unknown outcome.
                let has_leader = at_followers.ask(get()).await.ok().is_some();
                if has_leader && at_followers.ask(put(format!("new.{attempt}"))).await.ok().is_some() {
                    return;
                }
                sleep(RETRY_AFTER).await;
            }
        };
        let deposed = timeout(elect_within, write_at_new_leader).await.is_ok();
        let release = async {
            sleep(SETTLE).await;
            let mut released = 0;
            for follower in &followers {
                let before = released;
                while released - before < releases_max && links.release_response(*follower, leader).await {
                    released += 1;
                }
            }
            sleep(LAST_GET_WITHIN).await;
            Played { deposed, released }
        };
        let read = async {
            late_reader.ask(get()).await;
            std::future::pending::<Played>().await
        };
        tokio::select! { biased; played = read => played, played = release => played }
    };
    Ok(tokio::select! { biased; played = provoke_replies => played, played = depose_and_read => played })
}

/// The proxies between real processes.
struct Proxied<'g> {
    ground: &'g Ground,
    names: Vec<String>,
    number: u64,
}

#[tonic::async_trait]
impl PeerLinks for Proxied<'_> {
    fn hold(&self, from: usize, to: usize) {
        self.ground.cluster.links().valve(&self.names[from], &self.names[to]).close(self.number);
    }

    async fn release_response(&self, from: usize, to: usize) -> bool {
        let any = self.ground.cluster.links().valve(&self.names[from], &self.names[to]).release(Flow::Responses);
        sleep(RELEASE_EVERY).await;
        any
    }
}

pub(super) struct StaleReplies {
    number: u64,
    must_depose: bool,
    played: Played,
}

impl StaleReplies {
    pub(super) fn new(number: u64, must_depose: bool) -> StaleReplies {
        StaleReplies { number, must_depose, played: Played::default() }
    }

    async fn attempt(&mut self, ground: &Ground, leader: &str) -> Result<(), Error> {
        let (names, election_ms) = (ground.names(), ground.election_ms());
        let mut leader = ground.index(leader);
        let slowest = slowest_to_step_down(&election_ms, leader);
        if slowest != leader && move_leadership(ground.admins(), slowest).await {
            leader = slowest;
        }
        // Without other clients the held put stays the leader's last entry, so later requests end at the same index.
        ground.cluster.links().impose(self.number, OUTSIDE, &names[leader], LinkState::Hold);
        let schedule = Schedule {
            recorder: &ground.recorder,
            seats: &ground.seats(),
            leader,
            number: self.number,
            elect_within: Duration::from_millis(3 * election_ms[slowest].max(2_000)),
            releases_max: RELEASES_MAX,
        };
        let played = play(schedule, &Proxied { ground, names, number: self.number }).await;
        ground.cluster.links().lift(self.number);
        self.played = played.map_err(Error::unusable)?;
        Ok(())
    }
}

#[tonic::async_trait]
impl Fault for StaleReplies {
    async fn apply(&mut self, ground: &Ground, on: &[String]) -> Result<Figures, Error> {
        let leader = on.first().filter(|_| ground.names().len() > 2);
        self.attempt(ground, leader.ok_or_else(|| Error::NoEffect("it takes three members".to_owned()))?).await?;
        // Another fault may have cut this leader off before its followers replied.
        for _ in 0..3 {
            if self.played.released > 0 {
                break;
            }
            sleep(Duration::from_secs(2)).await;
            let Some(leader) = ground.leader().await else { continue };
            self.attempt(ground, &leader).await?;
        }
        Ok(Figures::new())
    }

    async fn witness(&mut self, _: &Ground) -> Result<Figures, Error> {
        match self.played {
            Played { released: 0, .. } => Err(Error::NoEffect("no reply was held".to_owned())),
            Played { deposed: false, .. } if self.must_depose => {
                Err(Error::NoEffect("the followers elected no leader in time".to_owned()))
            }
            played => Ok(played.figures()),
        }
    }

    async fn heal(&mut self, ground: &Ground) -> Result<Figures, Error> {
        ground.cluster.links().lift(self.number);
        // Otherwise a fault that waits for this one may take the deposed member for the leader.
        sleep(REPLY_TIME).await;
        Ok(Figures::new())
    }
}
