//! F-47: a follower outranks the leader by `--leader-priority`, and its links to all other followers drop packets.
//!
//! The leader reaches every member, so it has to stay (I-43). Both members restart to get their priorities, which they keep.
//! Once the rules are removed the preferred member has to take over: otherwise the fault proves nothing about priorities.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{FirewallAction, Rules, leader_and_follower, other_voters};
use crate::fault::leadership::move_leadership;
use crate::fault::{Error, Fault, Ground, figures};
use crate::history::Figures;

/// For new connections, and for the first three delays of a hand-over: 5, 10 and 20 election timeouts.
const TAKE_OVER_WITHIN: Duration = Duration::from_secs(45);
const POLL: Duration = Duration::from_millis(200);

pub(super) struct PreferredCutOff {
    pub(super) rules: Rules,
    /// The preferred member, once it runs with its priority.
    pub(super) preferred: Option<String>,
}

async fn restart_with_priority(ground: &Ground, member: usize, priority: u32) -> Result<String, Error> {
    let member = ground.member_at(member);
    member.set_flags(vec![format!("--leader-priority={priority}")]);
    ground.restart(member.name()).await?;
    Ok(member.name().to_owned())
}

#[tonic::async_trait]
impl Fault for PreferredCutOff {
    async fn apply(&mut self, ground: &Ground, on: &[String]) -> Result<Figures, Error> {
        // The two swap roles, so that each restarts as a follower.
        let (preferred, leader) = leader_and_follower(ground, on).await?;
        let name = restart_with_priority(ground, leader, 1).await?;
        let leads = move_leadership(ground.admins(), leader).await;
        let status = ground.admin(&name).status().await.ok().filter(|_| leads);
        let term = status.ok_or_else(|| Error::NoEffect(format!("{name} did not become the leader")))?.raft_term;
        let others = other_voters(ground, [leader, preferred]);
        let rules: Vec<_> = others.iter().map(|other| FirewallAction::Drop.rule(*other)).collect();
        self.rules.add(ground, preferred, &rules).await?;
        for other in others {
            self.rules.add(ground, other, &[FirewallAction::Drop.rule(preferred)]).await?;
        }
        self.preferred = Some(restart_with_priority(ground, preferred, 2).await?);
        Ok(figures([("leader", leader as u64 + 1), ("preferred", preferred as u64 + 1), ("term", term)]))
    }

    async fn witness(&mut self, ground: &Ground) -> Result<Figures, Error> {
        self.rules.witness(ground).await
    }

    async fn heal(&mut self, ground: &Ground) -> Result<Figures, Error> {
        self.rules.remove(ground).await?;
        let Some(preferred) = self.preferred.take() else { return Ok(Figures::new()) };
        let removed = Instant::now();
        while ground.leader().await.as_ref() != Some(&preferred) {
            if removed.elapsed() > TAKE_OVER_WITHIN {
                let why = format!("it did not lead {} s after its links were back", TAKE_OVER_WITHIN.as_secs());
                return Err(Error::Member { member: preferred, what: "take over by its priority", why });
            }
            sleep(POLL).await;
        }
        Ok(figures([("take_over_ms", removed.elapsed().as_millis() as u64)]))
    }
}
