//! One scheduling cycle: filters and scores the nodes for a pod, or explains why none fits. It changes nothing in the snapshot.
//!
//! Pods of one shape share the results of node-local plugins. A result is valid until its node's generation changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use fairlead_client::chance::Chance;
use rustc_hash::FxHashMap;

use crate::cache::{NodeInfo, PendingPod, Shape, Snapshot};
use crate::plugin::{Filter, Point, Rejection, Remedy, SCORE_MAX};
use crate::profile::{Member, Profile};

/// Shapes whose results are kept.
const SHAPES_MAX: usize = 32;

/// The search for feasible nodes never stops with fewer than this.
const FEASIBLE_NODES_MIN: usize = 100;

/// A rejection with the index of the filter that returned it.
pub(crate) type Verdict = (usize, Rejection);

pub(crate) enum Decision {
    /// The slot of the best node.
    Node(usize),
    Unschedulable(Diagnosis),
}

pub(crate) struct Diagnosis {
    pub(crate) message: String,
    /// The set of plugins that rejected the pod.
    pub(crate) rejected_by: u64,
    pub(crate) remedy: Remedy,
}

/// A pod with its filters and, once no node was found, with each node's rejection.
pub struct Attempt<'a> {
    pod: &'a PendingPod,
    snapshot: &'a Snapshot,
    filters: Vec<(&'a Member, Box<dyn Filter + 'a>)>,
    rejected: Vec<(&'a NodeInfo, Verdict)>,
    /// Whether a plugin rejected the pod before any node was checked.
    pub(crate) failed_early: bool,
    pub(crate) chance: &'a Chance,
}

impl<'a> Attempt<'a> {
    /// The pod.
    pub fn pod(&self) -> &'a PendingPod {
        self.pod
    }

    /// The cluster.
    pub fn snapshot(&self) -> &'a Snapshot {
        self.snapshot
    }

    /// The nodes that a filter rejected. Nodes that were ruled out before are not among them.
    pub fn rejections(&self) -> impl Iterator<Item = (&'a NodeInfo, Rejection)> {
        self.rejected.iter().map(|(node, (_, rejection))| (*node, *rejection))
    }

    /// Whether the pod passes all filters on a node, which may be a changed clone.
    pub fn fits(&self, node: &NodeInfo) -> bool {
        self.check(node).is_ok()
    }

    /// The pod must fit with the nominated pods that it may not displace, and also without them, as they may never arrive.
    pub(crate) fn check(&self, node: &NodeInfo) -> Result<(), Verdict> {
        let ours = &self.pod.info;
        let mut ahead =
            node.nominated.iter().filter(|pod| pod.priority >= ours.priority && pod.key != ours.key).peekable();
        if ahead.peek().is_some() {
            let mut crowded = node.clone();
            ahead.for_each(|pod| crowded.try_with(pod));
            self.run_filters(0..self.filters.len(), &crowded)?;
        }
        self.run_filters(0..self.filters.len(), node)
    }

    #[inline]
    fn run_filters(&self, range: std::ops::Range<usize>, node: &NodeInfo) -> Result<(), Verdict> {
        for index in range {
            self.filters[index].1.check(node).map_err(|rejection| (index, rejection))?;
        }
        Ok(())
    }

    /// As in `0/3 nodes are available: 1 Too many pods, 2 Insufficient cpu.`
    pub(crate) fn summary(&self, verdicts: impl Iterator<Item = Verdict>, others: &[(&str, usize)]) -> String {
        let mut counts = FxHashMap::<Verdict, usize>::default();
        verdicts.for_each(|verdict| *counts.entry(verdict).or_default() += 1);
        let mut reasons: BTreeMap<String, usize> =
            others.iter().map(|(text, count)| ((*text).to_owned(), *count)).collect();
        for ((index, rejection), count) in counts {
            for reason in self.filters[index].1.reasons(rejection) {
                *reasons.entry(reason).or_default() += count;
            }
        }
        let reasons = reasons.iter().filter(|(_, count)| **count > 0);
        let mut parts: Vec<String> = reasons.map(|(reason, count)| format!("{count} {reason}")).collect();
        parts.sort();
        self.unavailable(&parts.join(", "))
    }

    fn unavailable(&self, reasons: &str) -> String {
        format!("0/{} nodes are available: {reasons}.", self.snapshot.node_count())
    }

    fn prepare(&mut self, profile: &'a Profile) -> Result<(), (&'a Member, String)> {
        let filtering = profile.at(Point::Filter);
        for member in filtering {
            let filter = member.plugin.pre_filter(self.pod, self.snapshot).map_err(|reason| (member, reason))?;
            self.filters.extend(filter.map(|filter| (member, filter)));
        }
        let set = filtering.iter().fold(0, |set, member| set | member.bit);
        for member in profile.at(Point::PreFilter).iter().filter(|member| member.bit & set == 0) {
            member.plugin.pre_filter(self.pod, self.snapshot).map_err(|reason| (member, reason))?;
        }
        Ok(())
    }

    /// The nodes that all filters with a list of names agree on; `None` if no filter has one.
    fn named_nodes(&self) -> Option<Vec<&'a NodeInfo>> {
        let lists: Vec<&BTreeSet<String>> = self.filters.iter().filter_map(|(_, filter)| filter.node_names()).collect();
        let names = lists.first()?.iter().filter(|name| lists.iter().all(|list| list.contains(*name)));
        Some(names.filter_map(|name| self.snapshot.node(name)).collect())
    }

    fn diagnose(
        mut self,
        profile: &Profile,
        nodes: impl Iterator<Item = &'a NodeInfo>,
        mut shared: Option<&mut Results>,
    ) -> Diagnosis {
        for node in nodes {
            let verdict = match &mut shared {
                Some(results) => results.check(&self, node),
                None => self.check(node),
            };
            self.rejected.extend(verdict.err().map(|verdict| (node, verdict)));
        }
        let naming =
            || self.filters.iter().filter(|(_, filter)| filter.node_names().is_some()).map(|(member, _)| *member);
        let names: BTreeSet<&str> = naming().map(|member| &*member.name).collect();
        let together = if names.len() > 1 { " simultaneously" } else { "" };
        let unnamed = format!("node(s) didn't satisfy plugin(s) [{}]{together}", Vec::from_iter(names).join(" "));
        let verdicts = self.rejected.iter().map(|(_, verdict)| *verdict);
        let ruled_out = self.snapshot.node_count() - self.rejected.len();
        let message = self.summary(verdicts.clone(), &[(&unnamed, ruled_out)]);
        let members = verdicts.map(|(index, _)| self.filters[index].0).chain(naming());
        self.conclude(profile, message, members.fold(0, |set, member| set | member.bit))
    }

    fn conclude(&self, profile: &Profile, message: String, rejected_by: u64) -> Diagnosis {
        let (mut notes, mut remedy) = (Vec::new(), Remedy::None(String::new()));
        for member in profile.at(Point::PostFilter) {
            match member.plugin.post_filter(self) {
                preempt @ Remedy::Preempt { .. } => return Diagnosis { message, rejected_by, remedy: preempt },
                Remedy::None(note) => notes.push(note),
                Remedy::Hopeless(note) => {
                    notes.push(note);
                    remedy = Remedy::Hopeless(String::new());
                }
            }
        }
        notes.retain(|note| !note.is_empty());
        let message = if notes.is_empty() { message } else { format!("{message} {}", notes.join(", ")) };
        Diagnosis { message, rejected_by, remedy }
    }
}

/// What is known about one node for one shape.
#[derive(Clone, Copy, Default)]
struct Known {
    generation: u64,
    /// An index into [`Results::verdicts`]; `None` if the node passes.
    verdict: Option<u32>,
}

/// The results of node-local plugins for one shape under one profile, by slot.
struct Results {
    profile: String,
    shape: Arc<Shape>,
    /// How many filters at the front are node-local. Only their result is kept, so that the first rejection stays the first.
    shared_filters: usize,
    filtered: Vec<Known>,
    verdicts: Vec<Verdict>,
    /// For each score plugin, the generation and the raw score.
    scores: Vec<Vec<(u64, i64)>>,
}

impl Results {
    #[inline]
    fn check(&mut self, attempt: &Attempt<'_>, node: &NodeInfo) -> Result<(), Verdict> {
        if !node.nominated.is_empty() {
            return attempt.check(node);
        }
        if self.filtered[node.slot].generation != node.generation {
            let verdict = attempt.run_filters(0..self.shared_filters, node).err().map(|verdict| self.index(verdict));
            self.filtered[node.slot] = Known { generation: node.generation, verdict };
        }
        match self.filtered[node.slot].verdict {
            Some(index) => Err(self.verdicts[index as usize]),
            None => attempt.run_filters(self.shared_filters..attempt.filters.len(), node),
        }
    }

    fn index(&mut self, verdict: Verdict) -> u32 {
        let index = self.verdicts.iter().position(|each| *each == verdict).unwrap_or(self.verdicts.len());
        if index == self.verdicts.len() {
            self.verdicts.push(verdict);
        }
        index as u32
    }
}

/// What lasts from one cycle to the next.
pub(crate) struct Cycles {
    /// The most recently used shape is last.
    results: Vec<Results>,
    /// Where in the order of nodes the next search starts.
    cursor: usize,
    chance: Chance,
}

impl Cycles {
    pub(crate) fn new(chance: Chance) -> Cycles {
        Cycles { results: Vec::new(), cursor: 0, chance }
    }

    pub(crate) fn decide(&mut self, profile: &Profile, pod: &PendingPod, snapshot: &Snapshot) -> Decision {
        match self.rank(profile, pod, snapshot) {
            Err(diagnosis) => Decision::Unschedulable(diagnosis),
            Ok((nodes, totals)) => {
                let highest = totals.iter().copied().max().unwrap_or(0);
                let best = || nodes.iter().zip(&totals).filter(|(_, total)| **total == highest);
                let pick = (self.chance.fraction() * best().count() as f64) as usize;
                Decision::Node(best().nth(pick).map_or(nodes[0].slot, |(node, _)| node.slot))
            }
        }
    }

    /// At least one feasible node, and the total score of each.
    pub(crate) fn rank<'a>(
        &mut self,
        profile: &Profile,
        pod: &PendingPod,
        snapshot: &'a Snapshot,
    ) -> Result<(Vec<&'a NodeInfo>, Vec<i64>), Diagnosis> {
        if snapshot.node_count() == 0 {
            let message = "no nodes available to schedule pods".to_owned();
            return Err(Diagnosis { message, rejected_by: 0, remedy: Remedy::Hopeless(String::new()) });
        }
        let chance = &self.chance;
        let mut attempt =
            Attempt { pod, snapshot, filters: Vec::new(), rejected: Vec::new(), failed_early: false, chance };
        if let Err((member, reason)) = attempt.prepare(profile) {
            attempt.failed_early = true;
            return Err(attempt.conclude(profile, attempt.unavailable(&reason), member.bit));
        }
        let named = attempt.named_nodes();
        let is_allowed =
            |node: &NodeInfo| named.as_ref().is_none_or(|named| named.iter().any(|each| each.slot == node.slot));
        if let Some(node) =
            snapshot.nomination(&pod.info.key).filter(|node| node.exists && is_allowed(node) && attempt.fits(node))
        {
            return Ok((vec![node], vec![0]));
        }
        // Each pod of a DaemonSet names its own node, so its shape is not worth remembering.
        if let Some(named) = named {
            let fitting = named.iter().filter(|node| attempt.fits(node));
            let feasible: Vec<&NodeInfo> = fitting.map(|node| &snapshot.slots()[node.slot]).collect();
            if feasible.is_empty() {
                return Err(attempt.diagnose(profile, named.into_iter(), None));
            }
            let totals = score(profile, pod, snapshot, &feasible, None);
            return Ok((feasible, totals));
        }
        let results = results_for(&mut self.results, profile, &attempt);
        let feasible = search(&attempt, snapshot, results, &mut self.cursor, wanted(profile, snapshot.node_count()));
        if feasible.is_empty() {
            return Err(attempt.diagnose(profile, snapshot.nodes(), Some(results)));
        }
        let totals = score(profile, pod, snapshot, &feasible, Some(results));
        Ok((feasible, totals))
    }
}

fn results_for<'r>(all: &'r mut Vec<Results>, profile: &Profile, attempt: &Attempt<'_>) -> &'r mut Results {
    let shape = &attempt.pod.info.shape;
    let shared_filters = attempt.filters.iter().take_while(|(member, _)| member.is_node_local).count();
    let is_it = |each: &Results| {
        Arc::ptr_eq(&each.shape, shape) && each.shared_filters == shared_filters && each.profile == profile.name
    };
    let mut results = match all.iter().rposition(is_it) {
        Some(at) => all.remove(at),
        None => Results {
            profile: profile.name.clone(),
            shape: Arc::clone(shape),
            shared_filters,
            filtered: Vec::new(),
            verdicts: Vec::new(),
            scores: vec![Vec::new(); profile.at(Point::Score).len()],
        },
    };
    results.filtered.resize(attempt.snapshot.slots().len(), Known::default());
    if all.len() == SHAPES_MAX {
        all.remove(0);
    }
    let last = all.len();
    all.push(results);
    &mut all[last]
}

/// How many feasible nodes are enough.
fn wanted(profile: &Profile, nodes: usize) -> usize {
    let percentage = match profile.percentage_of_nodes {
        0 => 50_usize.saturating_sub(nodes / 125).max(5),
        percentage => percentage,
    };
    if profile.at(Point::Score).is_empty() { 1 } else { (nodes * percentage / 100).max(FEASIBLE_NODES_MIN) }
}

/// Continues where the last search stopped, so that every node gets its turn.
fn search<'a>(
    attempt: &Attempt<'_>,
    snapshot: &'a Snapshot,
    results: &mut Results,
    cursor: &mut usize,
    wanted: usize,
) -> Vec<&'a NodeInfo> {
    let (order, slots) = (snapshot.order(), snapshot.slots());
    *cursor %= order.len();
    let (before, after) = order.split_at(*cursor);
    let mut feasible = Vec::with_capacity(wanted.min(order.len()));
    for node in after.iter().chain(before).map(|slot| &slots[*slot]) {
        *cursor += 1;
        if results.check(attempt, node).is_ok() {
            feasible.push(node);
            if feasible.len() == wanted {
                break;
            }
        }
    }
    feasible
}

fn score(
    profile: &Profile,
    pod: &PendingPod,
    snapshot: &Snapshot,
    nodes: &[&NodeInfo],
    mut shared: Option<&mut Results>,
) -> Vec<i64> {
    let mut totals = vec![0; nodes.len()];
    if nodes.len() == 1 {
        return totals;
    }
    let mut scores = Vec::with_capacity(nodes.len());
    for (index, member) in profile.at(Point::Score).iter().enumerate() {
        let Some(scorer) = member.plugin.pre_score(pod, snapshot, nodes) else { continue };
        scores.clear();
        match shared.as_mut().filter(|_| member.is_node_local) {
            None => scores.extend(nodes.iter().map(|node| scorer.score(node))),
            Some(results) => {
                let known = &mut results.scores[index];
                known.resize(snapshot.slots().len(), (0, 0));
                scores.extend(nodes.iter().map(|node| {
                    if known[node.slot].0 != node.generation {
                        known[node.slot] = (node.generation, scorer.score(node));
                    }
                    known[node.slot].1
                }));
            }
        }
        scorer.normalize(&mut scores);
        for (total, score) in totals.iter_mut().zip(&scores) {
            *total += member.weight * (*score).clamp(0, SCORE_MAX);
        }
    }
    totals
}
