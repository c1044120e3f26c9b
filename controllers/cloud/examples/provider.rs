//! A whole cloud controller manager with a provider of its own. It takes the flags of `fairlead cloud-controller-manager`:
//!
//! ```text
//! cargo run -p fairlead-cloud --example provider -- --kubeconfig admin.conf --leader-elect=false
//! ```
//!
//! The provider takes a node's zone from its name, as `rack1` from `rack1-a`.

use std::sync::Arc;

use fairlead_cloud::provider::{Error, Instance, Instances, State};
use fairlead_cloud::{Manager, Provider, Request, parse, usage};
use fairlead_typed::core_v1::Node;
use tokio_util::sync::CancellationToken;

struct Racks;

impl Provider for Racks {
    fn instances(&self) -> Option<Arc<dyn Instances>> {
        Some(Arc::new(Racks))
    }
}

#[async_trait::async_trait]
impl Instances for Racks {
    async fn describe(&self, node: &Node) -> Result<Instance, Error> {
        let mut instance = Instance::default();
        instance.provider_id = format!("racks://{}", node.name());
        instance.zone = node.name().split_once('-').map(|(rack, _)| rack.to_owned()).unwrap_or_default();
        Ok(instance)
    }

    /// Only `State::Removed` lets a Node be deleted, so a provider that cannot tell says that the machine runs.
    async fn state(&self, _: &Node) -> Result<State, Error> {
        Ok(State::Running)
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let Request::Serve(config, notices) = parse(std::env::args_os().skip(1))? else {
        print!("{}", usage());
        return Ok(());
    };
    notices.iter().for_each(|notice| eprintln!("{notice}"));
    let shutdown = CancellationToken::new();
    let stop = shutdown.clone();
    tokio::spawn(async move {
        tokio::signal::ctrl_c().await.ok();
        stop.cancel();
    });
    Ok(Manager::with_provider(*config, Arc::new(Racks))?.run(shutdown).await?)
}
