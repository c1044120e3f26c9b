//! Faults that act through the proxy or a file, and so work on real and simulated processes alike. Each returns its witness.

use std::fs;
use std::time::Duration;

use fairlead_plane_proxy::{Action, Rule};

use super::Injection;
use crate::Error;
use crate::cluster::{backends, matches};
use crate::error::During as _;

impl Injection<'_> {
    /// Applies a rule of the proxy to the target. With `loses`, what the rule has held back is discarded at the end.
    pub async fn rule(&self, rule: &Rule, loses: bool) -> Result<String, Error> {
        let injected = self.testbed.proxy().inject(rule.clone().client(&self.target));
        let effects = self.stay(|| injected.effects()).await?;
        if loses {
            injected.discard();
        } else {
            injected.release();
        }
        Ok(format!("the rule applied {effects} times"))
    }

    /// Makes the target's cached reads at least `age_ms` old.
    pub async fn stale_cache(&self, age_ms: u64) -> Result<String, Error> {
        let revision = self.testbed.observer().state().revision;
        tokio::time::sleep(Duration::from_millis(age_ms)).await;
        self.rule(&Rule::new(Action::StaleCache { revision }), false).await
    }

    /// Moves those of `clients` that match the target to one apiserver.
    pub async fn move_clients(&self, mut clients: Vec<String>, apiserver: &str) -> Result<String, Error> {
        let proxy = self.testbed.proxy();
        clients.retain(|client| matches(&self.target, client));
        let closed: usize = clients.iter().map(|client| proxy.move_client(client, &[apiserver])).sum();
        let stayed = self.stay(|| closed as u64).await;
        for client in &clients {
            proxy.move_client(client, &backends(self.testbed.layout(), client));
        }
        Ok(format!("{} connections were closed", stayed?))
    }

    /// Blocks calls to the target node's container runtime.
    pub async fn hang_runtime(&self) -> Result<String, Error> {
        let hangs = || self.testbed.journals().hangs(&self.target);
        let (before, switch) = (hangs(), self.testbed.journals().hang_switch(&self.target));
        fs::write(&switch, "").during(format_args!("create {}", switch.display()))?;
        let stayed = self.stay(|| hangs() - before).await;
        fs::remove_file(&switch).during(format_args!("remove {}", switch.display()))?;
        stayed.map(|_| "the runtime's journal shows a call that waited".to_owned())
    }
}
