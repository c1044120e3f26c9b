//! F-75: a rolling upgrade. A run with this fault starts on an older binary; the fault restarts members on the target's.
//!
//! It upgrades those of its members that still run the older binary, one after the other. If none of them does, it takes another
//! member that does.

use std::time::Duration;

use tokio::time::sleep;

use super::{Error, Fault, Ground, witnessed};
use crate::history::Figures;

/// How long the cluster serves with mixed versions between two restarts.
const BETWEEN_MEMBERS: Duration = Duration::from_millis(700);

#[derive(Default)]
pub(super) struct Upgrade {
    upgraded: Vec<String>,
}

#[tonic::async_trait]
impl Fault for Upgrade {
    async fn apply(&mut self, ground: &Ground, on: &[String]) -> Result<Figures, Error> {
        let outdated = ground.outdated();
        let mut chosen: Vec<&String> = outdated.iter().filter(|name| on.contains(name)).collect();
        if chosen.is_empty() {
            chosen.extend(outdated.first());
        }
        for name in chosen {
            if !self.upgraded.is_empty() {
                sleep(BETWEEN_MEMBERS).await;
            }
            self.upgraded.push(name.clone());
            ground.cluster.member(name)?.set_program(ground.program.clone());
            ground.restart(name).await?;
        }
        Ok(Figures::new())
    }

    async fn witness(&mut self, ground: &Ground) -> Result<Figures, Error> {
        witnessed(
            [("upgraded", self.upgraded.len() as u64), ("outdated", ground.outdated().len() as u64)],
            "no member ran the older binary",
        )
    }

    async fn heal(&mut self, ground: &Ground) -> Result<Figures, Error> {
        ground.start_together(&self.upgraded).await?;
        Ok(Figures::new())
    }
}
