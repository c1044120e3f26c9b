//! Simulated members as the scripts of [`crate::operate`] see them.
//!
//! A script runs on the clients' machine and cannot touch the stage, so it queues orders, which the next step carries out.

use std::sync::{Arc, Mutex, PoisonError};

use anyhow::Context as _;
use tokio::sync::oneshot;

use super::member::{peer_url, second_peer_url};
use super::network::{Host, Network};
use super::stage::Stage;
use crate::operate::Machines;

/// What is to be done after the next step. An error ends the run.
pub(super) type Order = Box<dyn FnOnce(&mut Stage) -> anyhow::Result<()> + Send>;

/// The members of a simulation. Clones share the queue.
#[derive(Clone)]
pub(super) struct Simulated {
    pub(super) network: Network,
    pub(super) members: usize,
    orders: Arc<Mutex<Vec<Order>>>,
}

impl Simulated {
    pub(super) fn new(network: Network, members: usize) -> Simulated {
        Simulated { network, members, orders: Arc::default() }
    }

    /// The orders since the last call, oldest first.
    pub(super) fn take_orders(&self) -> Vec<Order> {
        std::mem::take(&mut *self.orders.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn order(&self, order: impl FnOnce(&mut Stage) -> anyhow::Result<()> + Send + 'static) {
        self.orders.lock().unwrap_or_else(PoisonError::into_inner).push(Box::new(order));
    }

    /// Runs `work` on the stage after the next step, and returns its result.
    pub(super) async fn on_stage<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Stage) -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let (sender, result) = oneshot::channel();
        self.order(move |stage| {
            // The script may have stopped waiting.
            drop(sender.send(work(stage)));
            Ok(())
        });
        result.await.context("the simulation has ended")?
    }

    /// Both directions between these members and all others.
    fn links(&self, members: &[Host]) -> Vec<(Host, Host)> {
        let others = (0..self.members).filter(|other| !members.contains(other));
        others.flat_map(|other| members.iter().flat_map(move |member| [(*member, other), (other, *member)])).collect()
    }
}

#[tonic::async_trait]
impl Machines for Simulated {
    fn peer_urls(&self, address: usize) -> [String; 2] {
        [peer_url(address), second_peer_url(address)]
    }

    fn can_reuse_addresses(&self) -> bool {
        true
    }

    fn prepare_join(&self, member: usize, address: usize, initial_cluster: &str) {
        let network = self.network.clone();
        let initial_cluster = initial_cluster.to_owned();
        self.order(move |stage| stage.member(member).prepare_join(&network, address, &initial_cluster));
    }

    async fn start(&self, member: usize) -> anyhow::Result<()> {
        self.order(move |stage| stage.start_if_allowed(member));
        Ok(())
    }

    async fn stop(&self, member: usize) -> anyhow::Result<bool> {
        self.on_stage(move |stage| Ok(stage.stop(member))).await
    }

    async fn wipe(&self, member: usize) -> anyhow::Result<()> {
        self.order(move |stage| stage.member(member).wipe());
        Ok(())
    }

    fn isolate(&self, _: u64, members: &[usize]) {
        self.links(members).into_iter().for_each(|(from, to)| self.network.cut(from, to));
    }

    fn reconnect(&self, _: u64, members: &[usize]) {
        self.links(members).into_iter().for_each(|(from, to)| _ = self.network.heal(from, to));
    }
}
