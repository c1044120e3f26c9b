//! Divides the time between a write and its parent into hops. Each instant is charged to the innermost step that covers it.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use fairlead_journal::{Cause, Entry};
use serde::Serialize;

use super::{Link, Write, has_condition};
use crate::entry;

/// The name of the time that a component has not accounted for.
pub const OTHER: &str = "other";
pub(super) const APISERVER: &str = "apiserver";

/// The most earlier writes of one pass whose time is told apart from the pass.
const EARLIER_WRITES_MAX: usize = 12;
/// A smaller contradiction between clocks, in microseconds, is corrected without a note.
const CLOCK_ERROR_MIN: u64 = 50_000;
/// A shorter time from an event to the queue, in microseconds, is the event handler's own.
const DELAY_MIN: u64 = 20_000;

/// A span of time in one component.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Hop {
    /// Such as `apiserver`, `store` or `scheduler`.
    pub component: String,
    /// Such as `queue` or `image pull`.
    pub name: String,
    /// Such as a webhook's name; may be empty.
    pub detail: String,
    /// When it began.
    pub start: u64,
    /// When it ended.
    pub end: u64,
}

impl Hop {
    pub(super) fn new(component: &str, name: &str, detail: &str, start: u64, end: u64) -> Hop {
        Hop { component: component.to_owned(), name: name.to_owned(), detail: detail.to_owned(), start, end }
    }

    /// In microseconds.
    pub fn duration(&self) -> u64 {
        self.end - self.start
    }

    /// Such as `node agent: image pull (nginx)`.
    pub fn label(&self) -> String {
        let Hop { component, name, detail, .. } = self;
        if detail.is_empty() { format!("{component}: {name}") } else { format!("{component}: {name} ({detail})") }
    }
}

/// A write's trusted cause, when its client saw the parent, and by how much the client's clock is evidently wrong.
fn delivery<'a>(writes: &[Write], write: &'a Write) -> Option<(&'a Cause, u64, u64)> {
    let (cause, parent) =
        (write.entry.cause.as_ref().filter(|_| write.link == Link::Cause)?, &writes[write.parent?].entry);
    let seen = cause.triggers.iter().find(|trigger| trigger.revision == parent.revision)?.seen;
    let proposed = parent.steps.last().map_or(parent.received, |commit| commit.start);
    Some((cause, seen, cause.sent.saturating_sub(write.entry.received).max(proposed.saturating_sub(seen))))
}

/// A watch event can overtake the store's response, so a commit ends when the first component learns of it.
fn end_at_first_delivery(writes: &mut [Write]) {
    for at in 0..writes.len() {
        writes[at].end = writes[at].entry.time;
        if let (Some(parent), Some((_, seen, 0))) = (writes[at].parent, delivery(writes, &writes[at])) {
            writes[parent].end = writes[parent].end.min(seen);
        }
    }
    for at in 0..writes.len() {
        writes[at].start = writes[at].parent.map_or(writes[at].start, |parent| writes[parent].end);
        writes[at].end = writes[at].end.max(writes[at].start);
    }
}

/// Sets the hops of every write, and returns notes on clocks that disagree.
pub(super) fn measure(writes: &mut [Write]) -> Vec<String> {
    end_at_first_delivery(writes);
    // The writes that one program made for one parent, by their time.
    let mut siblings = HashMap::<_, BTreeMap<u64, &Entry>>::new();
    let (mut all, mut notes) = (Vec::with_capacity(writes.len()), BTreeSet::new());
    for write @ Write { entry, .. } in &*writes {
        let earlier = siblings.entry((write.parent, entry::program(entry))).or_default();
        let (name, detail) = match (write.link, &entry.cause) {
            (Link::Claim, _) => ("gap", "its cause is only a claim"),
            (Link::Gap, None) => ("gap", "it sends no causes"),
            (Link::Gap, Some(_)) => ("gap", "a link in its chain of causes is missing, or you may not read it"),
            _ => (OTHER, ""),
        };
        let mut layers = vec![Hop::new(entry::program(entry), name, detail, write.start, write.end)];
        if let Some((cause, seen, error)) = delivery(writes, write) {
            if error > CLOCK_ERROR_MIN {
                notes.insert(format!(
                    "the clocks of {} and the apiserver differ: watch delivery includes the time of the request",
                    entry.user
                ));
            }
            let sent = if error == 0 { cause.sent } else { entry.received };
            layers.extend(in_client(write, cause, seen, sent, earlier));
        }
        layers.extend(in_apiserver(entry));
        earlier.insert(entry.time, entry);
        all.push(flatten(&layers, write.start, write.end));
    }
    writes.iter_mut().zip(all).for_each(|(write, hops)| write.hops = hops);
    notes.into_iter().collect()
}

fn outermost_first(steps: &mut [Hop]) {
    steps.sort_by_key(|step| std::cmp::Reverse(step.end.saturating_sub(step.start)));
}

/// `seen` is by the client's clock, and `sent` by the apiserver's.
fn in_client(write: &Write, cause: &Cause, seen: u64, sent: u64, earlier: &BTreeMap<u64, &Entry>) -> Vec<Hop> {
    let hop = |name, detail, start, end| Hop::new(&cause.component, name, detail, start, end);
    let time = |by_client: u64| sent.saturating_sub(cause.sent.saturating_sub(by_client));
    let steps = cause.steps.iter().map(|step| hop(&step.name, &step.detail, time(step.start), time(step.end)));
    let mut layers: Vec<Hop> = steps.collect();
    outermost_first(&mut layers);
    let start_of = |name| layers.iter().find(|step| step.name == name).map(|step| step.start);
    let (queued, pass) = (start_of("queue"), start_of("pass"));
    let idle = layers.iter().filter(|step| step.name != "client rate limit").map(|step| step.end).max().unwrap_or(sent);
    if let Some(queued) = queued {
        let name = if queued.saturating_sub(time(seen)) < DELAY_MIN { "queue" } else { "timer or retry" };
        layers.push(hop(name, "", time(seen), queued));
    }
    if write.entry.resource == "pods" && has_condition(&write.entry, "Ready=True") {
        layers.insert(0, hop("readiness", "", idle, sent));
    } else if layers.iter().any(|step| step.name == "container start" && step.end == idle) {
        layers.insert(0, hop("running", "", idle, sent));
    }
    // A slow webhook or disk also delays the requests that a pass waited for before this one.
    let before = |time| earlier.range(..time).next_back().map(|(_, entry)| *entry);
    let waited = std::iter::successors(before(sent), |entry| before(entry.received)).take(EARLIER_WRITES_MAX);
    let clipped = |step: Hop| Hop { start: step.start.max(pass.unwrap_or(idle)), ..step };
    layers.extend(waited.flat_map(in_apiserver).map(clipped));
    layers.push(hop("watch delivery", "", write.start, time(seen)));
    layers.push(hop("request", "", sent, write.entry.received));
    layers
}

fn in_apiserver(entry: &Entry) -> Vec<Hop> {
    let mut layers = vec![Hop::new(APISERVER, "processing", "", entry.received, entry.time)];
    for step in entry.steps.iter().rev() {
        let component = if step.name == "Raft commit" { "store" } else { APISERVER };
        layers.push(Hop::new(component, &step.name, &step.detail, step.start, step.end));
    }
    outermost_first(&mut layers);
    layers
}

/// A later layer hides an earlier one.
fn flatten(layers: &[Hop], start: u64, end: u64) -> Vec<Hop> {
    let edges: BTreeSet<u64> =
        layers.iter().flat_map(|hop| [hop.start, hop.end]).map(|time| time.clamp(start, end)).collect();
    let (mut hops, mut last) = (Vec::<Hop>::new(), None);
    for (&start, &end) in edges.iter().zip(edges.iter().skip(1)) {
        let top = layers.iter().rposition(|hop| hop.start <= start && end <= hop.end);
        match hops.last_mut().filter(|_| top == last) {
            Some(hop) => hop.end = end,
            None => hops.extend(top.map(|top| Hop { start, end, ..layers[top].clone() })),
        }
        last = top;
    }
    hops
}
