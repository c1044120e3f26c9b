//! The watch events for which each key is in a work queue. Holds only keys that are queued, delayed or being processed.

use std::collections::HashMap;
use std::hash::Hash;

use fairlead_cause::{Trigger, Triggers};

#[derive(Default)]
struct Reasons {
    events: Triggers,
    /// The events of the pass that set the timer which has fired. They set no further timer, so periodic work has no cause.
    timer: Triggers,
}

pub(super) struct Causes<K> {
    queued: HashMap<K, Reasons>,
    processing: HashMap<K, Reasons>,
    delayed: HashMap<K, Triggers>,
}

impl<K: Clone + Hash + Eq> Causes<K> {
    pub(super) fn new() -> Causes<K> {
        Causes { queued: HashMap::new(), processing: HashMap::new(), delayed: HashMap::new() }
    }

    pub(super) fn added(&mut self, key: &K) {
        if let Some(trigger) = Trigger::current() {
            self.queued.entry(key.clone()).or_default().events.add(trigger);
        }
    }

    pub(super) fn delayed(&mut self, key: &K) {
        self.added(key);
        if let Some(pass) = self.processing.get(key).filter(|pass| !pass.events.is_empty()) {
            self.delayed.insert(key.clone(), pass.events.clone());
        }
    }

    pub(super) fn failed(&mut self, key: &K) {
        if let Some(pass) = self.processing.remove(key) {
            let next = self.queued.entry(key.clone()).or_default();
            next.events.merge(&pass.events);
            next.timer.merge(&pass.timer);
        }
    }

    pub(super) fn due(&mut self, key: &K) {
        if let Some(triggers) = self.delayed.remove(key) {
            self.queued.entry(key.clone()).or_default().timer = triggers;
        }
    }

    pub(super) fn taken(&mut self, key: &K) -> Triggers {
        let Some((key, reasons)) = self.queued.remove_entry(key) else { return Triggers::default() };
        if self.queued.is_empty() {
            // The first list queues every object at once.
            self.queued.shrink_to(16);
        }
        let mut all = reasons.events.clone();
        all.merge(&reasons.timer);
        self.processing.insert(key, reasons);
        all
    }

    pub(super) fn done(&mut self, key: &K) {
        self.processing.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::workqueue::{Queue, RateLimit, Work};

    fn revisions(work: &Work<u8>) -> String {
        let header = work.cause("test").header();
        let triggers = header.split(';').nth(2).unwrap().split(',');
        triggers.filter_map(|each| Some(each.split_once(':')?.0)).collect::<Vec<_>>().join(" ")
    }

    #[tokio::test(start_paused = true)]
    async fn causes_merge_and_outlast_retries_but_only_one_timer() {
        let queue = Queue::new(RateLimit::default(), None);
        for revision in 1..=10 {
            Trigger::scope(Trigger::new(&revision.to_string()), || queue.add(0));
        }
        for pass in 0..5 {
            let work = queue.get().await.unwrap();
            assert_eq!(revisions(&work), if pass < 4 { "1 4 5 6 7 8 9 10" } else { "" }, "pass {pass}");
            if pass < 2 { queue.retry(0) } else { queue.add_after(0, Duration::from_secs(1)) }
        }
    }
}
