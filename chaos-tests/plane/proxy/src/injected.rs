//! The rules in force, and the handle that ends a rule and counts its effects.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use fairlead_plane_history::lock;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::rule::{Action, Candidate, Rule};

/// A rule in force.
#[derive(Debug)]
pub(crate) struct Active {
    rule: Rule,
    matches: AtomicU64,
    effects: watch::Sender<u64>,
    ended: CancellationToken,
    discarded: AtomicBool,
}

impl Active {
    pub(crate) fn action(&self) -> Action {
        self.rule.action
    }

    pub(crate) fn is_unfenced(&self) -> bool {
        self.rule.is_unfenced()
    }

    pub(crate) fn count_effect(&self) {
        self.effects.send_modify(|effects| *effects += 1);
    }

    pub(crate) async fn ended(&self) {
        self.ended.cancelled().await;
    }

    pub(crate) fn is_discarded(&self) -> bool {
        self.discarded.load(Ordering::SeqCst)
    }
}

/// The rules in force, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Rules(Mutex<Vec<Arc<Active>>>);

impl Rules {
    pub(crate) fn add(&self, rule: Rule) -> Injected {
        let active = Arc::new(Active {
            rule,
            matches: AtomicU64::new(0),
            effects: watch::Sender::new(0),
            ended: CancellationToken::new(),
            discarded: AtomicBool::new(false),
        });
        let mut rules = lock(&self.0);
        rules.retain(|active| !active.ended.is_cancelled());
        rules.push(active.clone());
        Injected(active)
    }

    fn find(&self, wanted: impl Fn(&Active) -> bool) -> Option<Arc<Active>> {
        lock(&self.0).iter().find(|active| !active.ended.is_cancelled() && wanted(active)).cloned()
    }

    /// The oldest rule with a `relevant` action that applies. The caller counts the effect once there is one.
    pub(crate) fn select(&self, candidate: Candidate<'_>, relevant: impl Fn(Action) -> bool) -> Option<Arc<Active>> {
        self.find(|active| {
            relevant(active.action())
                && active.rule.selects(candidate)
                && active.rule.applies_to(active.matches.fetch_add(1, Ordering::SeqCst) + 1)
        })
    }

    /// The oldest stale cache that would serve this get or watch from its own state, with its revision.
    pub(crate) fn stale_cache(&self, candidate: Candidate<'_>) -> Option<(Arc<Active>, u64)> {
        let active = self.find(|active| active.rule.all_cached_reads && active.rule.selects(candidate))?;
        let Action::StaleCache { revision } = active.action() else { return None };
        candidate.request.starts_from_cache_at(revision).then_some((active, revision))
    }

    /// Waits while the client is partitioned; each wait is an effect.
    pub(crate) async fn connected(&self, client: &str) {
        self.outlast(|rule| rule.partitions_client(client)).await;
    }

    /// Waits while the server is partitioned; each wait is an effect.
    pub(crate) async fn reachable(&self, server: &str) {
        self.outlast(|rule| rule.partitions_server(server)).await;
    }

    async fn outlast(&self, applies: impl Fn(&Rule) -> bool) {
        while let Some(partition) = self.find(|active| applies(&active.rule)) {
            partition.count_effect();
            partition.ended().await;
        }
    }
}

/// A rule that has been injected. Dropping the handle releases the rule.
#[derive(Debug)]
#[must_use = "dropping the handle releases the rule"]
pub struct Injected(Arc<Active>);

impl Injected {
    /// How many requests, events or transfers the rule has affected: its witness.
    pub fn effects(&self) -> u64 {
        *self.0.effects.borrow()
    }

    /// Waits for the rule's first effect.
    pub async fn triggered(&self) {
        // The sender lives as long as `self`, so the wait cannot fail.
        drop(self.0.effects.subscribe().wait_for(|effects| *effects > 0).await);
    }

    /// Ends the rule and delivers what it has held back.
    pub fn release(&self) {
        self.0.ended.cancel();
    }

    /// Ends the rule and loses what it has held back: watches with withheld events end with 410, held requests with 504.
    pub fn discard(&self) {
        self.0.discarded.store(true, Ordering::SeqCst);
        self.release();
    }
}

impl Drop for Injected {
    fn drop(&mut self) {
        self.release();
    }
}
