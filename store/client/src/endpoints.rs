//! The members that a client may ask, and whose turn it is.
//!
//! Round robin over the members with the best [`Health`]: one that failed gets no requests until a [probe](super::probe)
//! succeeds, unless no other is better off. So a cluster that is slow as a whole is still used as a whole.
//! Does not: discover members, or know the leader (any member serves everything).

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::channel::Channel;
use super::cluster_check::{ClusterCheck, FirstCluster};
use super::health::{Endpoint, Health};
use super::probe;

/// How often those who wait for an unresponsive member look for a better one.
const BYPASS_POLL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct Endpoints {
    all: Vec<Arc<Endpoint>>,
    turn: AtomicUsize,
    /// Signals every change of a member's health.
    changes: watch::Sender<()>,
    /// One task per member, started by the first request and aborted on drop. None for a lone member: there is no choice.
    probes: OnceLock<JoinSet<()>>,
    pub(crate) check: Option<Arc<ClusterCheck>>,
}

impl Endpoints {
    /// `None` when there is none.
    pub(crate) fn new(all: impl IntoIterator<Item = (String, Channel)>) -> Option<Self> {
        let changes = watch::Sender::new(());
        let endpoint = |(name, channel)| Arc::new(Endpoint::new(name, channel, changes.clone()));
        let all: Vec<_> = all.into_iter().map(endpoint).collect();
        (!all.is_empty()).then(|| Endpoints::of(all, changes))
    }

    fn of(all: Vec<Arc<Endpoint>>, changes: watch::Sender<()>) -> Self {
        Endpoints { all, turn: AtomicUsize::new(0), changes, probes: OnceLock::new(), check: None }
    }

    pub(crate) fn with_cluster_check(&self, first: FirstCluster) -> Self {
        let check = (self.all.len() > 1).then(|| Arc::new(ClusterCheck::new(self.all.clone(), first)));
        Endpoints { check, ..Endpoints::of(self.all.clone(), self.changes.clone()) }
    }

    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn all(&self) -> &[Arc<Endpoint>] {
        &self.all
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Endpoint> {
        self.all.iter().map(Arc::as_ref)
    }

    /// That one alone, with what is known of it.
    pub(crate) fn only(&self, name: &str) -> Option<Self> {
        let found = self.all.iter().find(|endpoint| endpoint.name == name)?;
        Some(Endpoints::of(vec![Arc::clone(found)], self.changes.clone()))
    }

    /// Whose turn it is.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub(crate) fn next(&self) -> &Arc<Endpoint> {
        self.next_after(&[])
    }

    /// As [`Endpoints::next`]; among equally healthy members, one that has not been `tried`.
    pub(crate) fn next_after(&self, tried: &[&Arc<Endpoint>]) -> &Arc<Endpoint> {
        if self.all.len() > 1 {
            self.probes
                .get_or_init(|| self.all.iter().map(|it| probe::run(Arc::clone(it), self.check.clone())).collect());
        }
        let first = self.turn.fetch_add(1, Ordering::Relaxed);
        let in_order = (0..self.all.len()).map(|step| &self.all[first.wrapping_add(step) % self.all.len()]);
        let was_tried = |endpoint| tried.iter().any(|it| Arc::ptr_eq(it, endpoint));
        in_order
            .min_by_key(|endpoint| (endpoint.health(), was_tried(*endpoint)))
            .expect("there is at least one end-point")
    }

    /// Returns once `endpoint` has been unresponsive for `grace` while another member responded in time. A request or stream
    /// that is waiting for it should then be given up.
    pub(crate) async fn abandoned(&self, endpoint: &Endpoint, grace: Duration) {
        if self.all.len() == 1 {
            return std::future::pending().await;
        }
        let is_unresponsive = || endpoint.health() >= Health::Unresponsive;
        let mut changes = self.changes.subscribe();
        loop {
            changes.wait_for(|()| is_unresponsive()).await.map(drop).expect("the sender is ours");
            if !self.iter().any(Endpoint::is_prompt) {
                sleep(BYPASS_POLL).await;
            } else if timeout(grace, changes.wait_for(|()| !is_unresponsive())).await.is_err() {
                return;
            }
        }
    }

    pub(crate) fn has_serving_besides(&self, tried: &[&Arc<Endpoint>]) -> bool {
        self.all.iter().any(|it| it.health() == Health::Serving && !tried.iter().any(|tried| Arc::ptr_eq(tried, it)))
    }
}
