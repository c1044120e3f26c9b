//! The tree of writes that followed from a change, with the time of every hop between them.
//!
//! A write with several causes hangs under the latest, because it could not have been made earlier. A parent always has the
//! lower revision, so no header and no cycle of owners can make a loop.

mod hops;
mod lines;
#[cfg(test)]
mod trace_test;

use std::collections::{BTreeMap, HashMap, HashSet};

use fairlead_journal::{Effect, Entry, Page};
use serde::Serialize;

use crate::entry;
pub use hops::{Hop, OTHER};
pub use lines::Line;

/// A write without a known cause is attached only to one that is at most this much older, in microseconds.
const INFERENCE_AGE_MAX: u64 = 60_000_000;

/// Why a write is in the trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Link {
    /// The trace starts with it.
    Root,
    /// A trusted client named the parent as its cause, or one request made both.
    Cause,
    /// Another client named the parent. Claims are never on the critical path.
    Claim,
    /// Its cause is unknown. The parent is a write to the same object or to its owner.
    Gap,
}

/// One write of a trace.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Write {
    /// The journal's entry.
    pub entry: Entry,
    /// An earlier index into [`Trace::writes`].
    pub parent: Option<usize>,
    /// How it follows from the parent.
    pub link: Link,
    /// The parent's end, or the arrival of a root's request.
    pub start: u64,
    /// When it was committed.
    pub end: u64,
    /// They cover the time from `start` to `end` without overlapping.
    pub hops: Vec<Hop>,
    /// Whether it leads to the trace's last write.
    pub is_critical: bool,
}

/// A change and its effects. Times are microseconds since 1970. Its strings are not escaped.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Trace {
    /// When the first request arrived.
    pub start: u64,
    /// Microseconds from then to the last write.
    pub duration: u64,
    /// In the order of their revisions.
    pub writes: Vec<Write>,
    /// The hops from the start to the last write.
    pub critical_path: Vec<Hop>,
    /// What is missing or uncertain.
    pub notes: Vec<String>,
    #[serde(skip)]
    awaited: HashMap<String, (usize, Awaited)>,
}

/// What a write is expected to lead to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaited {
    /// A new pod becomes Ready.
    Ready,
    /// A new Job finishes.
    Finished,
    /// A controller reports on a workload's new spec.
    Status,
    /// An object that is marked for deletion is removed.
    Gone,
}

impl Awaited {
    fn after(entry: &Entry) -> Option<Awaited> {
        match (&*entry.resource, entry.effect) {
            (_, Effect::Deleted) => None,
            _ if begins_deletion(entry) => Some(Awaited::Gone),
            ("pods", Effect::Created) => Some(Awaited::Ready),
            ("jobs.batch", Effect::Created) => Some(Awaited::Finished),
            ("deployments.apps" | "replicasets.apps" | "statefulsets.apps" | "daemonsets.apps", _) => {
                changes_spec(entry).then_some(Awaited::Status)
            }
            _ => None,
        }
    }

    fn is_met_by(self, entry: &Entry) -> bool {
        match self {
            Awaited::Ready => has_condition(entry, "Ready=True"),
            Awaited::Finished => {
                ["Complete=True", "Failed=True", "Suspended=True"].iter().any(|each| has_condition(entry, each))
            }
            Awaited::Status => entry.subresource == "status",
            Awaited::Gone => entry.effect == Effect::Deleted,
        }
    }

    /// What to say of an object until then, such as `is not Ready`.
    pub fn unmet(self) -> &'static str {
        match self {
            Awaited::Ready => "is not Ready",
            Awaited::Finished => "has not finished",
            Awaited::Status => "has not been handled by its controller",
            Awaited::Gone => "is not gone",
        }
    }
}

/// A ConfigMap's data and a Role's rules count as their spec.
fn changes_spec(entry: &Entry) -> bool {
    let is_spec = |path: &String| !matches!(path.split(['.', '[']).next(), Some("metadata" | "status" | ""));
    entry.effect == Effect::Created || entry.paths.iter().any(is_spec)
}

fn begins_deletion(entry: &Entry) -> bool {
    entry.paths.iter().any(|path| path == "metadata.deletionTimestamp")
}

fn has_condition(entry: &Entry, condition: &str) -> bool {
    entry.conditions.iter().any(|each| each == condition)
}

fn is_same_request(a: &Entry, b: &Entry) -> bool {
    !a.audit_id.is_empty() && (&a.audit_id, &a.user) == (&b.audit_id, &b.user)
}

/// The latest of one object's entries, given newest first, that requested something and did not just report on it.
pub fn origin(entries: &[Entry]) -> Option<&Entry> {
    let is_origin = |entry: &&Entry| {
        let is_by_user = !entry.session.is_empty() || entry.cause.is_none() && !entry.user.starts_with("system:");
        let is_removed_at_once = entry.effect == Effect::Deleted
            && !entries.iter().any(|each| each.uid == entry.uid && begins_deletion(each));
        !matches!(&*entry.subresource, "status" | "binding" | "finalize")
            && (is_by_user || changes_spec(entry) || begins_deletion(entry) || is_removed_at_once)
    };
    let mut confirmed = entries.iter().filter(|entry| entry.revision != 0);
    let latest = confirmed.clone().find(is_origin).or(confirmed.clone().next())?;
    confirmed.find(|entry| entry.revision == latest.previous && is_same_request(entry, latest)).or(Some(latest))
}

#[derive(Default)]
struct Builder {
    writes: Vec<Write>,
    by_revision: HashMap<u64, usize>,
    /// The latest write to each object.
    by_uid: HashMap<String, usize>,
    /// The revisions of all entries, also of those outside the trace.
    recorded: HashSet<u64>,
    /// By the object's UID, with the write that began the wait.
    awaited: HashMap<String, (usize, Awaited)>,
}

impl Builder {
    fn parent(&self, entry: &Entry) -> Option<(usize, Link)> {
        let previous = self.by_revision.get(&entry.previous).copied();
        if let Some(previous) = previous.filter(|at| is_same_request(&self.writes[*at].entry, entry)) {
            return Some((previous, Link::Cause));
        }
        if let Some(cause) = &entry.cause {
            // The event of a controller's own write tells it nothing new.
            let is_news = |at: usize| entry::program(&self.writes[at].entry) != cause.component;
            let known = cause.triggers.iter().filter_map(|each| self.by_revision.get(&each.revision));
            if let Some(parent) = known.max_by_key(|at| (is_news(**at), **at)) {
                return Some((*parent, if cause.trusted { Link::Cause } else { Link::Claim }));
            }
            let first = self.writes.first()?.entry.revision;
            cause.triggers.iter().find(|each| each.revision > first && !self.recorded.contains(&each.revision))?;
        }
        let is_report = matches!(&*entry.subresource, "status" | "binding") || entry.effect == Effect::Deleted;
        let parent = previous.filter(|_| is_report).or_else(|| {
            let is_managed = changes_spec(entry) || entry.verb == "delete";
            self.by_uid.get(&entry.owner).copied().filter(|_| is_managed && !entry.owner.is_empty())
        })?;
        let is_recent = entry.received.saturating_sub(self.writes[parent].end) < INFERENCE_AGE_MAX;
        (is_recent && entry.session.is_empty()).then_some((parent, Link::Gap))
    }

    fn add(&mut self, entry: Entry, is_root: bool) {
        self.recorded.insert(entry.revision);
        // The awaited write belongs to the trace even if the chain of causes to it is broken.
        let awaiting = self.awaited.get(&entry.uid).filter(|(_, awaited)| awaited.is_met_by(&entry));
        let awaiting = awaiting.and(self.by_uid.get(&entry.uid)).map(|latest| (*latest, Link::Gap));
        if awaiting.is_some() || entry.effect == Effect::Deleted {
            self.awaited.remove(&entry.uid);
        }
        let (parent, link) = match self.parent(&entry).or(awaiting).filter(|(_, link)| !is_root || *link == Link::Cause)
        {
            Some((parent, link)) => (Some(parent), link),
            None if is_root => (None, Link::Root),
            None => return,
        };
        self.awaited.extend(Awaited::after(&entry).map(|awaited| (entry.uid.clone(), (self.writes.len(), awaited))));
        self.by_revision.insert(entry.revision, self.writes.len());
        self.by_uid.insert(entry.uid.clone(), self.writes.len());
        let start = parent.map_or(entry.received, |parent| self.writes[parent].end);
        self.writes.push(Write {
            end: entry.time.max(start),
            entry,
            parent,
            link,
            start,
            hops: Vec::new(),
            is_critical: false,
        });
    }
}

impl Trace {
    /// Follows the writes `roots` through the entries of `page`, which must include them.
    pub fn new(roots: &[Entry], mut page: Page) -> Trace {
        let roots: HashSet<_> = roots.iter().map(|root| (root.revision, root.position)).collect();
        let mut builder = Builder::default();
        page.entries.sort_by_key(|entry| (entry.revision, entry.position));
        for entry in page.entries.into_iter().filter(|entry| entry.revision != 0) {
            let is_root = roots.contains(&(entry.revision, entry.position));
            builder.add(entry, is_root);
        }
        let start = builder.writes.iter().map(|write| write.start).min().unwrap_or_default();
        let mut trace = Trace { start, writes: builder.writes, awaited: builder.awaited, ..Trace::default() };
        trace.notes = hops::measure(&mut trace.writes);
        trace.mark_critical_path();
        let end = (start + trace.duration).saturating_add(INFERENCE_AGE_MAX);
        let gaps = page.gaps.iter().filter(|gap| gap.until >= start && gap.since <= end);
        trace.notes.extend(gaps.map(|gap| format!("gap: {}", entry::gap(gap))));
        trace
    }

    /// The writes that depend on no claim.
    fn certain(&self) -> impl Iterator<Item = (usize, &Write)> {
        let mut is_certain = Vec::with_capacity(self.writes.len());
        self.writes.iter().enumerate().filter(move |(at, write)| {
            is_certain.push(write.link != Link::Claim && write.parent.is_none_or(|parent| is_certain[parent]));
            is_certain[*at]
        })
    }

    fn mark_critical_path(&mut self) {
        let last = self.certain().max_by_key(|(_, write)| write.end).map(|(at, _)| at);
        let path: Vec<usize> = std::iter::successors(last, |at| self.writes[*at].parent).collect();
        for at in path.into_iter().rev() {
            let write = &mut self.writes[at];
            if write.parent.is_none() && write.start > self.start {
                self.critical_path.push(Hop::new(
                    entry::program(&write.entry),
                    "earlier requests",
                    "",
                    self.start,
                    write.start,
                ));
            }
            (write.is_critical, self.duration) = (true, write.end - self.start);
            self.critical_path.extend(write.hops.iter().cloned());
        }
    }

    /// The writes whose expected effect is not in the trace.
    pub fn unfinished(&self) -> Vec<(&Entry, Awaited)> {
        let awaited = self.certain().filter_map(|(at, write)| Some((at, write, self.awaited.get(&write.entry.uid)?)));
        awaited
            .filter(|(at, _, awaited)| awaited.0 == *at)
            .map(|(_, write, awaited)| (&write.entry, awaited.1))
            .collect()
    }

    /// The time on the critical path by the hops' labels, longest first.
    pub fn slowest(&self) -> Vec<(String, u64)> {
        let mut totals = BTreeMap::<String, u64>::new();
        self.critical_path.iter().for_each(|hop| *totals.entry(hop.label()).or_default() += hop.duration());
        let mut totals: Vec<_> = totals.into_iter().collect();
        totals.sort_by_key(|(_, total)| std::cmp::Reverse(*total));
        totals
    }
}
