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

/// What is to be done to a member.
pub(super) enum Order {
    PrepareJoin {
        address: Host,
        initial_cluster: String,
    },
    Start,
    /// Is sent whether the member was running.
    Stop(oneshot::Sender<bool>),
    Wipe,
    Run(Box<dyn FnOnce(&mut Stage) + Send>),
}

/// The members of a simulation. Clones share the queue.
#[derive(Clone)]
pub(super) struct Simulated {
    pub(super) network: Network,
    pub(super) members: usize,
    orders: Arc<Mutex<Vec<(Host, Order)>>>,
}

impl Simulated {
    pub(super) fn new(network: Network, members: usize) -> Simulated {
        Simulated { network, members, orders: Arc::default() }
    }

    /// The orders since the last call, oldest first.
    pub(super) fn take_orders(&self) -> Vec<(Host, Order)> {
        std::mem::take(&mut *self.orders.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn order(&self, member: Host, order: Order) {
        self.orders.lock().unwrap_or_else(PoisonError::into_inner).push((member, order));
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
        self.order(member, Order::PrepareJoin { address, initial_cluster: initial_cluster.to_owned() });
    }

    async fn start(&self, member: usize) -> anyhow::Result<()> {
        self.order(member, Order::Start);
        Ok(())
    }

    async fn stop(&self, member: usize) -> anyhow::Result<bool> {
        let (sender, was_running) = oneshot::channel();
        self.order(member, Order::Stop(sender));
        was_running.await.context("the simulation has ended")
    }

    async fn wipe(&self, member: usize) -> anyhow::Result<()> {
        self.order(member, Order::Wipe);
        Ok(())
    }

    fn isolate(&self, _: u64, members: &[usize]) {
        self.links(members).into_iter().for_each(|(from, to)| self.network.cut(from, to));
    }

    fn reconnect(&self, _: u64, members: &[usize]) {
        self.links(members).into_iter().for_each(|(from, to)| _ = self.network.heal(from, to));
    }
}
