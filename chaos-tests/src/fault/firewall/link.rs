//! F-45: DROP, REJECT or a TCP reset on one direction of the link between a follower and the leader.

use super::{FirewallAction, Rules, leader_and_follower};
use crate::fault::{Error, Fault, Ground, figures};
use crate::history::Figures;

pub(super) struct Link {
    pub(super) rules: Rules,
    pub(super) action: FirewallAction,
    pub(super) inbound: bool,
}

#[tonic::async_trait]
impl Fault for Link {
    async fn apply(&mut self, ground: &Ground, on: &[String]) -> Result<Figures, Error> {
        let (leader, follower) = leader_and_follower(ground, on).await?;
        let (from, to) = if self.inbound { (leader, follower) } else { (follower, leader) };
        self.rules.add(ground, to, &[self.action.rule(from)]).await?;
        Ok(figures([("from", from as u64 + 1), ("to", to as u64 + 1)]))
    }

    async fn witness(&mut self, ground: &Ground) -> Result<Figures, Error> {
        self.rules.witness(ground).await
    }

    async fn heal(&mut self, ground: &Ground) -> Result<Figures, Error> {
        self.rules.remove(ground).await.map(|()| Figures::new())
    }
}
