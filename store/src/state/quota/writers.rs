//! Whether more than one prefix has been written lately, through any member. Apply keeps this, and nothing in apply reads it.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::Instant;

use crate::base::flow;
use crate::state::watch::{Kind, RevisionEvents};

/// A prefix that was not written for this long no longer counts.
const LATELY: Duration = Duration::from_secs(600);

/// The newest puts. The default is that of a store that was never written. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Writers(Arc<Mutex<Newest>>);

#[derive(Default)]
struct Newest {
    /// `None` if the last put is not known.
    prefix: Option<Vec<u8>>,
    at: Option<Instant>,
    /// The time of the last put under another prefix.
    other_at: Option<Instant>,
}

impl Writers {
    /// Begins again on a state at `revision`. Who wrote that state is not known, which is not the same as nobody.
    pub(crate) fn restart(&self, revision: i64) {
        let unknown = (revision > 1).then(Instant::now);
        *self.lock() = Newest { prefix: None, at: unknown, other_at: unknown };
    }

    pub(crate) fn note(&self, revisions: &[RevisionEvents]) {
        let now = Instant::now();
        let mut newest = self.lock();
        for put in revisions.iter().flat_map(|it| &it.events).filter(|event| event.kind != Kind::Delete) {
            let prefix = flow::prefix(&put.key);
            if newest.prefix.as_deref() != Some(prefix) {
                newest.other_at = newest.at;
                prefix.clone_into(newest.prefix.get_or_insert_default());
            }
            newest.at = Some(now);
        }
    }

    /// Whether these keys and those that were put lately all have one prefix.
    pub(crate) fn is_one_prefix<'a>(&self, keys: impl IntoIterator<Item = &'a [u8]>) -> bool {
        let is_recent = |at: Option<Instant>| at.is_some_and(|at| at.elapsed() < LATELY);
        let newest = self.lock();
        let mut prefixes: Vec<&[u8]> = keys.into_iter().map(flow::prefix).collect();
        prefixes.extend(newest.prefix.as_deref().filter(|_| is_recent(newest.at)));
        prefixes.dedup();
        prefixes.len() <= 1 && !is_recent(newest.other_at)
    }

    fn lock(&self) -> MutexGuard<'_, Newest> {
        self.0.lock().expect("no holder panics")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::watch::Event;

    fn put(writers: &Writers, key: &'static str) {
        let event = Event { key: key.into(), kind: Kind::Put { created: true }, encoded: "".into(), previous: None };
        writers.note(&[RevisionEvents { revision: 2, events: vec![event] }]);
    }

    #[tokio::test(start_paused = true)]
    async fn another_prefix_counts_for_ten_minutes_and_so_does_a_restart() {
        let writers = Writers::default();
        let is_alone = |key: &'static str| writers.is_one_prefix([key.as_bytes()]);
        put(&writers, "/a/1");
        assert!(is_alone("/a/2") && !is_alone("/b/1"));
        put(&writers, "/b/1");
        put(&writers, "/a/2");
        assert!(!is_alone("/a/3"));
        tokio::time::advance(LATELY).await;
        put(&writers, "/a/3");
        assert!(is_alone("/a/4"));
        writers.restart(5);
        put(&writers, "/a/4");
        assert!(!is_alone("/a/5"));
        tokio::time::advance(LATELY).await;
        assert!(is_alone("/b/2"));
    }
}
