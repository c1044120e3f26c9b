//! Lays a trace out as lines.
//!
//! The branch that ends last continues in its parent's column and the others are indented, so a long chain stays narrow.

use std::collections::{BTreeSet, HashMap};

use fairlead_journal::Effect;

use super::hops::APISERVER;
use super::{Hop, Link, OTHER, Trace, Write, has_condition};
use crate::entry::{self, duration};
use crate::text::printable;

/// A hop with at least this part of the whole time is never folded.
const NOTABLE_PERCENT: u64 = 5;
const INDENT_MAX: usize = 16;

/// One line of the tree. Its text is not escaped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// The indentation.
    pub depth: usize,
    /// Microseconds after the trace's start.
    pub start: u64,
    /// In microseconds.
    pub duration: u64,
    /// What happened.
    pub text: String,
    /// Whether it is on the critical path.
    pub is_critical: bool,
    /// A write, or folded writes. Otherwise it is a hop towards the write above it.
    pub is_write: bool,
    /// Whether its parent is in the column to the left, and not above it.
    pub is_fork: bool,
}

/// A write and all that follows from it.
#[derive(Clone, Default)]
struct Branch<'a> {
    children: Vec<usize>,
    end: u64,
    kinds: BTreeSet<(&'a str, Link)>,
}

enum Item {
    Write { at: usize, is_fork: bool },
    Folded(Vec<usize>),
}

struct Layout<'a> {
    trace: &'a Trace,
    is_verbose: bool,
    /// One for each write, and a last one whose children are the roots.
    branches: Vec<Branch<'a>>,
    /// How far each pod came and when, by its UID.
    outcomes: HashMap<&'a str, (&'static str, u64)>,
}

fn outcome(write: &Write) -> Option<&'static str> {
    match write.entry.effect {
        _ if write.entry.resource != "pods" => None,
        Effect::Created => Some("created"),
        Effect::Deleted => Some("gone"),
        _ if has_condition(&write.entry, "Ready=True") => Some("Ready"),
        _ if has_condition(&write.entry, "Ready=False") => Some("not Ready"),
        _ => (write.entry.subresource == "binding").then_some("bound"),
    }
}

impl Write {
    /// What happened, such as `pod/web-1 bound by scheduler`.
    pub fn title(&self) -> String {
        let entry = &self.entry;
        let is_component = self.link != Link::Root && entry.cause.as_ref().is_some_and(|cause| cause.trusted);
        let actor = if is_component { entry::program(entry).to_owned() } else { entry::actor(entry) };
        let mut title = format!("{} {} by {actor}", entry::object(entry), entry::action(entry));
        let is_telling =
            |each: &&String| entry.resource != "pods" || each.starts_with("Ready=") || *each == "PodScheduled=False";
        title.extend(entry.conditions.iter().filter(is_telling).map(|each| format!(", {each}")));
        title.extend(entry::doubt(entry).map(|doubt| format!(" [{doubt}]")));
        title + if self.link == Link::Gap { " [gap: cause unknown]" } else { "" }
    }
}

impl<'a> Layout<'a> {
    fn new(trace: &'a Trace, is_verbose: bool) -> Layout<'a> {
        let mut branches = vec![Branch::default(); trace.writes.len() + 1];
        for (at, write) in trace.writes.iter().enumerate().rev() {
            branches[at].end = branches[at].end.max(write.end);
            branches[at].kinds.insert((&write.entry.resource, write.link));
            let (end, kinds) = (branches[at].end, branches[at].kinds.clone());
            let parent = &mut branches[write.parent.unwrap_or(trace.writes.len())];
            parent.children.push(at);
            parent.kinds.extend(kinds);
            parent.end = parent.end.max(end);
        }
        let outcomes = trace.writes.iter().filter_map(|write| Some((&*write.entry.uid, (outcome(write)?, write.end))));
        Layout { trace, is_verbose, branches, outcomes: outcomes.collect() }
    }

    fn outcome(&self, at: usize) -> Option<(&'static str, u64)> {
        self.outcomes.get(&*self.trace.writes[at].entry.uid).copied()
    }

    /// Whether the pod of `other` fared like that of `shown`, and nothing followed from it that the latter lacks.
    fn is_alike(&self, shown: usize, other: usize) -> bool {
        let (a, b) = (&self.trace.writes[shown].entry, &self.trace.writes[other].entry);
        self.outcome(shown).zip(self.outcome(other)).is_some_and(|(a, b)| a.0 == b.0)
            && a.uid != b.uid
            && (&a.owner, a.effect, &a.verb) == (&b.owner, b.effect, &b.verb)
            && self.branches[other].kinds.is_subset(&self.branches[shown].kinds)
    }

    /// The children of a write, in the reverse of their order on the page.
    fn children(&self, at: usize, depth: usize) -> Vec<(usize, Item)> {
        let mut children = self.branches[at].children.clone();
        children.sort_by_key(|at| std::cmp::Reverse((self.trace.writes[*at].is_critical, self.branches[*at].end)));
        let mut groups = Vec::<(usize, Vec<usize>)>::new();
        for child in children {
            let may_fold = !self.is_verbose && self.outcome(child).is_some();
            match groups.iter_mut().take_while(|_| may_fold).find(|(shown, _)| self.is_alike(*shown, child)) {
                Some((_, folded)) => folded.push(child),
                None => groups.push((child, Vec::new())),
            }
        }
        let mut items = Vec::new();
        for (shown, folded) in groups {
            let write = &self.trace.writes[shown];
            let leaves_critical_path = !write.is_critical && self.trace.writes.get(at).is_some_and(|it| it.is_critical);
            let is_fork = write.parent.is_some() && (!items.is_empty() || leaves_critical_path);
            items.push((depth + usize::from(is_fork), Item::Write { at: shown, is_fork }));
            items.extend((!folded.is_empty()).then(|| (depth + 1, Item::Folded(folded))));
        }
        items
    }

    fn folded(&self, depth: usize, pods: &[usize]) -> Line {
        let (first, origin) = (&self.trace.writes[pods[0]], self.trace.start);
        let ends = pods.iter().filter_map(|at| self.outcome(*at)).map(|(_, end)| end - origin);
        let (earliest, latest) = (ends.clone().min().unwrap_or_default(), ends.max().unwrap_or_default());
        let (state, start) = (self.outcome(pods[0]).unwrap_or_default().0, first.start - origin);
        let text = match pods.len() {
            1 => format!("1 pod like the next, {state} at {}", duration(latest)),
            count => format!("{count} pods like the next, {state} at {} to {}", duration(earliest), duration(latest)),
        };
        Line {
            depth,
            start,
            duration: latest.saturating_sub(start),
            text,
            is_critical: false,
            is_write: true,
            is_fork: true,
        }
    }

    /// One line for each label. Unless verbose, the short hops of one component share a line.
    fn hops(&self, write: &Write, depth: usize) -> Vec<Line> {
        let mut groups = Vec::<(Option<&str>, Vec<(&Hop, u64)>)>::new();
        for (_, hop, total) in totals(write.hops.iter().map(|hop| (hop, hop.duration())), Hop::label) {
            let is_short =
                !self.is_verbose && total < self.trace.duration / 100 * NOTABLE_PERCENT && hop.name != "webhook";
            let key = is_short.then_some(&*hop.component);
            match groups.iter_mut().find(|(each, _)| is_short && *each == key) {
                Some((_, members)) => members.push((hop, total)),
                None => groups.push((key, vec![(hop, total)])),
            }
        }
        let line = |members: Vec<(&Hop, u64)>| {
            let (first, parts) = (
                members[0].0,
                totals(
                    members.iter().copied().filter(|(hop, _)| !matches!(&*hop.name, OTHER | "flow control")),
                    short_name,
                ),
            );
            let parts: Vec<_> = parts.iter().map(|(name, _, total)| format!("{name} {}", duration(*total))).collect();
            let text =
                if members.len() == 1 { first.label() } else { format!("{}: {}", first.component, parts.join(", ")) };
            let (start, duration) = (first.start - self.trace.start, members.iter().map(|(_, total)| total).sum());
            Line { depth, start, duration, text, is_critical: write.is_critical, is_write: false, is_fork: false }
        };
        groups.into_iter().map(|(_, members)| line(members)).collect()
    }
}

fn short_name(hop: &Hop) -> String {
    match &*hop.name {
        "decision" => format!("decision ({})", hop.detail),
        name if hop.component == APISERVER && name.ends_with("admission") => "admission".to_owned(),
        name => name.to_owned(),
    }
}

/// Sums times by a key, in the order of each key's first hop.
fn totals<'a>(hops: impl Iterator<Item = (&'a Hop, u64)>, key: fn(&Hop) -> String) -> Vec<(String, &'a Hop, u64)> {
    let mut totals = Vec::<(String, &Hop, u64)>::new();
    for (hop, time) in hops {
        let key = key(hop);
        match totals.iter_mut().find(|(each, ..)| *each == key) {
            Some((.., total)) => *total += time,
            None => totals.push((key, hop, time)),
        }
    }
    totals
}

impl Trace {
    /// The tree. Unless `is_verbose`, only the critical path has hops, and like pods and short hops are folded.
    pub fn lines(&self, is_verbose: bool) -> Vec<Line> {
        let (layout, mut lines) = (Layout::new(self, is_verbose), Vec::new());
        let mut stack = layout.children(self.writes.len(), 0);
        while let Some((depth, item)) = stack.pop() {
            match item {
                Item::Folded(pods) => lines.push(layout.folded(depth, &pods)),
                Item::Write { at, is_fork } => {
                    let write = &self.writes[at];
                    let (start, duration, is_critical) =
                        (write.start - self.start, write.end - write.start, write.is_critical);
                    lines.push(Line {
                        depth,
                        start,
                        duration,
                        text: write.title(),
                        is_critical,
                        is_write: true,
                        is_fork,
                    });
                    if is_verbose || is_critical {
                        lines.extend(layout.hops(write, depth + 1));
                    }
                    stack.extend(layout.children(at, depth));
                }
            }
        }
        lines
    }

    /// The text for a terminal.
    pub fn text(&self, is_verbose: bool) -> String {
        if self.writes.is_empty() {
            let notes: String = self.notes.iter().map(|note| printable(note) + "\n").collect();
            return format!("No change by this user is recorded, among the objects that the user may read.\n{notes}");
        }
        let mut lines = vec![format!("{:>7} {:>7}", "START", "TOOK")];
        for Line { depth, start, duration: took, text, is_critical, is_write, is_fork } in self.lines(is_verbose) {
            let rails =
                "│ ".repeat(depth.min(INDENT_MAX).saturating_sub(is_fork.into())) + if is_fork { "├─" } else { "" };
            let mark = if is_critical { "● " } else { "○ " };
            lines.push(format!(
                "{:>7} {:>7}  {rails}{}{text}",
                duration(start),
                duration(took),
                if is_write { mark } else { "  " }
            ));
        }
        let writes =
            if self.writes.len() == 1 { "1 write".to_owned() } else { format!("{} writes", self.writes.len()) };
        let (time, total) = (entry::time(self.start), duration(self.duration));
        lines.extend([
            String::new(),
            format!("{writes} in {total} from {time}. Longest hops on the critical path (●):"),
        ]);
        for (label, total) in self.slowest().into_iter().take(3) {
            lines.push(format!(
                "{:>6.0}% {:>7}  {label}",
                100.0 * total as f64 / self.duration as f64,
                duration(total)
            ));
        }
        lines.iter().chain(&self.notes).map(|line| printable(line) + "\n").collect()
    }
}
