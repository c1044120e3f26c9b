//! What the clients meet: three members of the store, two apiservers, and a load balancer before these.

use std::time::Duration;

use anyhow::Context as _;
use fairlead_chaos_tests::cluster::process::{Apiserver, Cluster, Config, Plane};
use fairlead_client::rest::{self, Client, ListOptions, Options, Resource};

use crate::settings::PATIENT;

const LEADER_WITHIN: Duration = Duration::from_secs(20);

const CONFIG_MAPS: Resource = Resource::namespaced("", "v1", "configmaps", "ConfigMap");

/// See above. Dropped, it is gone with all its processes.
pub(crate) struct Stage {
    pub(crate) plane: Plane,
    pub(crate) cluster: Cluster,
}

impl Stage {
    pub(crate) async fn set() -> anyhow::Result<Stage> {
        let target = crate::settings::ours();
        let args = PATIENT.map(str::to_owned).to_vec();
        let cluster = Cluster::start(Config { args, direct_peers: true, ..Config::new(target.clone()) }).await?;
        cluster.wait_leader(LEADER_WITHIN).await?;
        let plane = Plane::start(&cluster, &target, 2, &[]).await?;
        let stage = Stage { plane, cluster };
        for apiserver in stage.plane.apiservers() {
            stage.answers(apiserver).await?;
        }
        Ok(stage)
    }

    /// Restarts the apiserver whose turn it is, and returns when it answers again.
    pub(crate) async fn restart(&self, turn: usize) -> anyhow::Result<()> {
        let apiservers = self.plane.apiservers();
        let apiserver = &apiservers[turn % apiservers.len()];
        apiserver.restart().await?;
        self.answers(apiserver).await
    }

    /// Waits until an apiserver has read what the clients are going to follow.
    async fn answers(&self, apiserver: &Apiserver) -> anyhow::Result<()> {
        let config = rest::Config::of_component(Some(self.plane.kubeconfig()), Some(&apiserver.url()))?;
        let one = ListOptions { limit: 1, ..ListOptions::default() };
        // The client asks again while the answer is "not yet".
        Client::new(config, Options::default())?
            .api(&CONFIG_MAPS)
            .list(&one)
            .await
            .context("an apiserver's first list")?;
        Ok(())
    }
}
