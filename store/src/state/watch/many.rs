//! A list that is freed off the runtime if it is long.
//!
//! Whoever is last to let go of a revision frees its events: a stream, the hub, or a watcher that is canceled. For a million events
//! that takes long enough to delay heartbeats.

use std::ops::{Deref, DerefMut};

use super::batch::INLINE_EVENTS_MAX;
use crate::base::simulated;

#[derive(Debug)]
pub(super) struct Many<T: Send + 'static>(pub(super) Vec<T>);

impl<T: Send + 'static> Default for Many<T> {
    fn default() -> Self {
        Many(Vec::new())
    }
}

impl<T: Send + 'static> Deref for Many<T> {
    type Target = Vec<T>;

    fn deref(&self) -> &Vec<T> {
        &self.0
    }
}

impl<T: Send + 'static> DerefMut for Many<T> {
    fn deref_mut(&mut self) -> &mut Vec<T> {
        &mut self.0
    }
}

impl<T: Send + 'static> Drop for Many<T> {
    fn drop(&mut self) {
        if self.len() > INLINE_EVENTS_MAX && !simulated::here() && tokio::runtime::Handle::try_current().is_ok() {
            let items = std::mem::take(&mut self.0);
            drop(fairlead_task::spawn_blocking(move || drop(items)));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};
    use std::thread::{ThreadId, current};

    use super::*;

    struct TellsItsThread(Sender<ThreadId>);

    impl Drop for TellsItsThread {
        fn drop(&mut self) {
            self.0.send(current().id()).ok();
        }
    }

    #[tokio::test]
    async fn only_a_long_list_is_freed_on_another_thread() {
        for (count, is_freed_here) in [(INLINE_EVENTS_MAX, true), (INLINE_EVENTS_MAX + 1, false)] {
            let (sender, threads) = channel();
            drop(Many(std::iter::repeat_n(sender, count).map(TellsItsThread).collect()));
            let freed: Vec<bool> = threads.iter().map(|thread| thread == current().id()).collect();
            assert_eq!(freed, vec![is_freed_here; count]);
        }
    }
}
