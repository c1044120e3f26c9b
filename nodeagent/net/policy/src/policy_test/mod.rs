//! The enforcer between an API server in memory and real connections.

mod connection;
mod lifecycle;
mod matrix;
mod model;
mod proxy;

use fairlead_client::controller::Context;
use fairlead_harness::Cluster;
use fairlead_nft::Interface;
use fairlead_nft::lab::Namespace;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{Config, Enforcer, Gate, Sandbox, Summary};

/// An enforcer on a thread of its own in a node's namespace. Dropping it stops it.
struct Agent {
    gate: Gate,
    summary: watch::Receiver<Summary>,
    runtime: tokio::runtime::Handle,
    shutdown: CancellationToken,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl Agent {
    fn start(cluster: &Cluster, node: &Namespace, name: &str, sandboxes: &[Sandbox]) -> Agent {
        let pod_interfaces = vec![Interface::prefix("pod").unwrap()];
        let config = Config { node_name: name.to_owned(), pod_interfaces, sandboxes: sandboxes.to_vec() };
        let (runtime, shutdown) =
            (Builder::new_current_thread().enable_all().build().unwrap(), CancellationToken::new());
        let enforcer = {
            let _entered = runtime.enter();
            Enforcer::new(config, &Context::new(cluster.client(), shutdown.clone())).with_ingress_ports(Some((80, 443)))
        };
        Agent::run(enforcer, node, runtime, shutdown)
    }

    fn run(enforcer: Enforcer, node: &Namespace, runtime: Runtime, shutdown: CancellationToken) -> Agent {
        let (gate, summary, handle) = (enforcer.gate(), enforcer.summary(), runtime.handle().clone());
        let thread = node.inside(|| std::thread::spawn(move || runtime.block_on(enforcer.run())));
        Agent { gate, summary, runtime: handle, shutdown, thread: Some(thread) }
    }

    fn admit(&self, sandbox: &Sandbox) -> tokio::task::JoinHandle<Result<(), crate::Error>> {
        let (gate, sandbox) = (self.gate.clone(), sandbox.clone());
        self.runtime.spawn(async move { gate.admit(sandbox).await })
    }

    async fn synced(&mut self) {
        self.summary.wait_for(|summary| summary.is_synced).await.unwrap();
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.shutdown.cancel();
        let ended = self.thread.take().unwrap().join();
        assert!(ended.is_ok() || std::thread::panicking());
    }
}
