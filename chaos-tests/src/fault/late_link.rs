//! F-35: one direction of one link of the leader is held, then released late, request by request.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::{Error, Fault, Ground, figures};
use crate::cluster::proxy::{Flow, Valve};
use crate::history::Figures;

/// The pause between two releases.
pub(super) const RELEASE_EVERY: Duration = Duration::from_millis(10);
/// After this many releases the rest passes at once: a busy link refills as fast as it is drained.
pub(super) const RELEASES_MAX: u64 = 80;

pub(super) struct LateLink {
    number: u64,
    inbound: bool,
    /// The member whose link is held, and the link's valve.
    held: Option<(String, Arc<Valve>)>,
}

impl LateLink {
    pub(super) fn new(number: u64, inbound: bool) -> LateLink {
        LateLink { number, inbound, held: None }
    }

    /// Holds the link between a member and one of its peers, in place of the link held before.
    fn hold(&mut self, ground: &Ground, member: &str) -> Result<(), Error> {
        let peers: Vec<String> = ground.voters().into_iter().filter(|name| name != member).collect();
        let peer = peers.get(self.number as usize % peers.len().max(1));
        let peer = peer.ok_or_else(|| Error::NoEffect("a cluster of one has no link".to_owned()))?.as_str();
        let (from, to) = if self.inbound { (peer, member) } else { (member, peer) };
        ground.cluster.links().lift(self.number);
        let valve = ground.cluster.links().valve(from, to);
        valve.close(self.number);
        self.held = Some((member.to_owned(), valve));
        Ok(())
    }
}

#[tonic::async_trait]
impl Fault for LateLink {
    async fn apply(&mut self, ground: &Ground, on: &[String]) -> Result<Figures, Error> {
        self.hold(ground, on.first().ok_or_else(|| Error::NoEffect("no member was chosen".to_owned()))?)?;
        Ok(Figures::new())
    }

    async fn witness(&mut self, ground: &Ground) -> Result<Figures, Error> {
        let Some((member, valve)) = self.held.clone() else {
            return Err(Error::NoEffect("no link is held".to_owned()));
        };
        let waiting = valve.waiting(Flow::Requests) + valve.waiting(Flow::Responses);
        if waiting > 0 {
            return Ok(figures([("connections_held", waiting)]));
        }
        // A link between two followers may be idle: move on to a link of the new leader.
        if let Some(leader) = ground.leader().await.filter(|leader| *leader != member) {
            self.hold(ground, &leader)?;
        }
        Err(Error::NoEffect("nothing was sent over the held link".to_owned()))
    }

    async fn heal(&mut self, ground: &Ground) -> Result<Figures, Error> {
        let mut releases = 0;
        if let Some((_, valve)) = self.held.take() {
            while releases < RELEASES_MAX && [Flow::Responses, Flow::Requests].map(|it| valve.release(it)) != [false; 2]
            {
                releases += 1;
                sleep(RELEASE_EVERY).await;
            }
        }
        ground.cluster.links().lift(self.number);
        Ok(figures([("releases", releases)]))
    }
}
