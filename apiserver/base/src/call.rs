//! One request, from its first byte to its answer's last: what all rooms may add to it.
//!
//! In the request's extensions as `Arc<Call>`. The handler warns the client and annotates the audit event through it; filters
//! ask to be told when the last byte of the answer is out.
//! Promises: whatever becomes of the request, each that asked to be told is told once.
//! Does not: write headers (`filters::warnings`) or events (`filters::audit`).

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use fairlead_api::time;
use fairlead_sync::Mutex;
use tokio::time::Instant;

use crate::peer::Peer;
use crate::world::{Real, World as _};

/// How an answer ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct End {
    /// Bytes of its body that went out.
    pub bytes: u64,
    /// Whether that was all of it: the client may have left, or we may have.
    pub is_whole: bool,
}

/// The headers of a response have room for no more warnings.
const WARNINGS_MAX: usize = 4_096;

type AtEnd = Box<dyn FnOnce(End) + Send>;

#[derive(Default)]
struct Notes {
    warnings: Vec<String>,
    annotations: Vec<(String, String)>,
    waited: Duration,
    at_end: Vec<AtEnd>,
    /// Set by the end; who asks later is told at once.
    end: Option<End>,
}

/// A request under way.
pub struct Call {
    /// Its name in logs and audit events, here and at whoever asks.
    pub id: String,
    /// When it came, by the wall clock.
    pub received: time::Instant,
    /// The same instant, for durations and deadlines.
    pub started: Instant,
    /// Who is at the other end of the connection.
    pub peer: Arc<Peer>,
    notes: Mutex<Notes>,
}

impl Call {
    /// One that comes now.
    pub fn new(id: String, peer: Arc<Peer>) -> Call {
        let notes = Mutex::new(Notes::default());
        Call { id, received: Real.now(), started: Instant::now(), peer, notes }
    }

    /// Tells the client something though its request goes through. Twice the same is once.
    pub fn warn(&self, text: impl Into<String>) {
        let (text, mut notes) = (text.into(), self.notes.lock());
        if !text.is_empty() && notes.warnings.len() < WARNINGS_MAX && !notes.warnings.contains(&text) {
            notes.warnings.push(text);
        }
    }

    /// The warnings so far, which are thereby taken.
    pub fn take_warnings(&self) -> Vec<String> {
        std::mem::take(&mut self.notes.lock().warnings)
    }

    /// Tells the audit log something; the first value of a key stays.
    pub fn annotate(&self, key: impl Into<String>, value: impl Into<String>) {
        let (key, mut notes) = (key.into(), self.notes.lock());
        if !notes.annotations.iter().any(|(each, _)| *each == key) {
            notes.annotations.push((key, value.into()));
        }
    }

    /// The annotations so far, sorted by key.
    pub fn annotations(&self) -> Vec<(String, String)> {
        let mut all = self.notes.lock().annotations.clone();
        all.sort();
        all
    }

    /// Time that the request spent in a queue of ours, and waiting for webhooks.
    pub fn waited(&self) -> Duration {
        self.notes.lock().waited
    }

    /// Says that it has waited that much longer.
    pub fn add_waited(&self, waited: Duration) {
        self.notes.lock().waited += waited;
    }

    /// Runs this when the answer is out, or is known never to be.
    pub fn at_end(&self, run: impl FnOnce(End) + Send + 'static) {
        let mut notes = self.notes.lock();
        match notes.end {
            None => notes.at_end.push(Box::new(run)),
            Some(end) => {
                drop(notes);
                run(end);
            }
        }
    }

    /// The end; told to all in the reverse order of their asking. A second one is none.
    pub fn end(&self, end: End) {
        let told = {
            let mut notes = self.notes.lock();
            if notes.end.is_some() {
                return;
            }
            notes.end = Some(end);
            std::mem::take(&mut notes.at_end)
        };
        told.into_iter().rev().for_each(|run| run(end));
    }
}

impl fmt::Debug for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call").field("id", &self.id).field("peer", &self.peer.address).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[test]
    fn warnings_are_said_once_and_annotations_keep_their_first_value() {
        let call = Call::new("id".into(), Arc::default());
        ["a", "", "b", "a"].into_iter().for_each(|text| call.warn(text));
        assert_eq!(call.take_warnings(), ["a", "b"]);
        assert!(call.take_warnings().is_empty());
        call.annotate("z", "1");
        call.annotate("a", "2");
        call.annotate("z", "3");
        assert_eq!(call.annotations(), [("a".to_owned(), "2".to_owned()), ("z".to_owned(), "1".to_owned())]);
    }

    #[test]
    fn whoever_asks_is_told_of_the_end_exactly_once_even_afterwards() {
        let (call, told) = (Call::new("id".into(), Arc::default()), Arc::new(AtomicUsize::new(0)));
        let ask = || {
            let told = Arc::clone(&told);
            call.at_end(move |end| {
                told.fetch_add(usize::try_from(end.bytes).unwrap(), Ordering::Relaxed);
            });
        };
        ask();
        call.end(End { bytes: 3, is_whole: true });
        call.end(End { bytes: 100, is_whole: false });
        ask();
        assert_eq!(told.load(Ordering::Relaxed), 6);
    }
}
