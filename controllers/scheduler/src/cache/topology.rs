//! Counts of pods per topology domain, for spreading and for pod affinity.
//!
//! A [`Tally`] is built by one scan when it is first asked for, and from then on follows every change of a pod or a node. At most
//! [`TALLIES_MAX`] are kept; the least recently used one is dropped.

use std::collections::BTreeMap;
use std::hash::BuildHasher as _;
use std::sync::Arc;

use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Namespace, PodSpec};
use fairlead_typed::meta_v1::{LabelSelector, ObjectMeta};
use rustc_hash::{FxBuildHasher, FxHashMap};

use super::node::NodeInfo;
use super::pod::PodInfo;
use super::shape::Term;
use super::store::Store;

const TALLIES_MAX: usize = 128;

/// Selects pods by namespace and labels.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PodSelector {
    pub(crate) namespaces: Vec<String>,
    pub(crate) namespace_selector: Option<LabelSelector>,
    /// `None` selects no pod.
    pub(crate) labels: Option<LabelSelector>,
}

impl PodSelector {
    pub(crate) fn matches(&self, pod: &PodInfo, namespaces: &Store<Namespace>) -> bool {
        let selects_namespace = |selector: &LabelSelector| match namespaces.get("", pod.namespace()) {
            Some(namespace) => selector.matches(namespace.metadata().labels()),
            None => selector.matches(ObjectMeta::default().labels()),
        };
        (self.namespaces.iter().any(|each| each == pod.namespace())
            || self.namespace_selector.as_ref().is_some_and(selects_namespace))
            && self.labels.as_ref().is_some_and(|selector| selector.matches(pod.labels()))
    }
}

/// Which pods are counted.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Subject {
    /// Those that the selector matches, unless they are terminating.
    Running(PodSelector),
    /// Those that all of these terms match.
    MatchedBy(Vec<Arc<Term>>),
    /// Those that have this term in their own spec.
    Holding(Arc<Term>),
}

impl Subject {
    fn weigh(&self, pod: &PodInfo, namespaces: &Store<Namespace>) -> i32 {
        match self {
            Subject::Running(selector) => (!pod.is_terminating && selector.matches(pod, namespaces)).into(),
            Subject::MatchedBy(terms) => terms.iter().all(|term| term.pods.matches(pod, namespaces)).into(),
            Subject::Holding(term) => pod.shape.terms.iter().map(|each| i32::from(each == term)).sum(),
        }
    }
}

/// Which nodes take part in spreading.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Scope {
    /// Labels that a node must have.
    pub(crate) keys: Vec<String>,
    pub(crate) placement: Arc<PodSpec>,
    pub(crate) honors_affinity: bool,
    pub(crate) honors_taints: bool,
}

impl Scope {
    fn contains(&self, node: &NodeInfo) -> bool {
        self.keys.iter().all(|key| node.node().label(key).is_some())
            && (!self.honors_affinity || self.placement.selects_node(node.node()))
            && (!self.honors_taints || node.is_tolerated_by(&self.placement))
    }
}

/// What a tally counts.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Query {
    pub(crate) subject: Subject,
    pub(crate) topology_key: String,
    /// `None` for all nodes.
    pub(crate) scope: Option<Scope>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Membership {
    /// `None` if the node lacks the label.
    domain: Option<u32>,
    /// Whether its pods count.
    is_in_scope: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Domain {
    nodes: i32,
    pods: i32,
}

/// The answer to a [`Query`].
#[derive(Clone, Debug)]
pub(crate) struct Tally {
    query: Query,
    by_slot: Vec<Membership>,
    domains: Vec<Domain>,
    /// For each count, how many domains with a node in scope have it.
    histogram: BTreeMap<i32, usize>,
    total: i32,
}

impl Tally {
    /// A small number for the node's domain; `None` if it lacks the label.
    #[inline]
    pub(crate) fn domain(&self, node: &NodeInfo) -> Option<usize> {
        self.by_slot.get(node.slot)?.domain.map(|domain| domain as usize)
    }

    /// One more than the largest result of [`Tally::domain`].
    pub(crate) fn domain_bound(&self) -> usize {
        self.domains.len()
    }

    /// The pods in the node's domain in the snapshot.
    #[inline]
    pub(crate) fn count(&self, node: &NodeInfo) -> Option<i32> {
        Some(self.domains[self.domain(node)?].pods)
    }

    /// What the pods added to or removed from a clone of a node change in its domain.
    #[inline]
    pub(crate) fn difference(&self, node: &NodeInfo, namespaces: &Store<Namespace>) -> i32 {
        node.difference(|pod| self.counted_domain(node).map_or(0, |_| self.query.subject.weigh(pod, namespaces)))
    }

    /// The pods in all domains.
    pub(crate) fn total(&self) -> i32 {
        self.total
    }

    /// The number of domains with a node in scope.
    pub(crate) fn domains_in_scope(&self) -> usize {
        self.histogram.values().sum()
    }

    /// The counts of the two emptiest domains; `i32::MAX` where there is none.
    pub(crate) fn lowest_two(&self) -> [i32; 2] {
        let mut counts = self.histogram.iter().flat_map(|(count, domains)| std::iter::repeat_n(*count, *domains));
        [counts.next(), counts.next()].map(|count| count.unwrap_or(i32::MAX))
    }

    fn counted_domain(&self, node: &NodeInfo) -> Option<usize> {
        self.domain(node).filter(|_| self.by_slot[node.slot].is_in_scope)
    }

    /// Finds the node's domain, without counting the node.
    fn enter(&mut self, node: &NodeInfo, ids: &mut DomainIds) {
        let domain = node.node().label(&self.query.topology_key).map(|value| match ids.get(value) {
            Some(id) => *id,
            None => {
                let id = ids.len() as u32;
                ids.insert(value.to_owned(), id);
                id
            }
        });
        self.domains.resize(ids.len(), Domain::default());
        self.by_slot.resize(self.by_slot.len().max(node.slot + 1), Membership::default());
        let is_in_scope = self.query.scope.as_ref().is_none_or(|scope| scope.contains(node));
        self.by_slot[node.slot] = Membership { domain, is_in_scope };
    }

    fn count_node(&mut self, node: &NodeInfo, sign: i32, namespaces: &Store<Namespace>) {
        if let Some(domain) = self.counted_domain(node) {
            let pods: i32 = node.pods().iter().map(|pod| self.query.subject.weigh(pod, namespaces)).sum();
            self.shift(domain, sign, sign * pods);
        }
    }

    fn shift(&mut self, domain: usize, nodes: i32, pods: i32) {
        let old = self.domains[domain];
        let new = Domain { nodes: old.nodes + nodes, pods: old.pods + pods };
        if new.nodes > 0 {
            *self.histogram.entry(new.pods).or_default() += 1;
        }
        if old.nodes > 0
            && let Some(domains) = self.histogram.get_mut(&old.pods)
        {
            *domains -= 1;
            if *domains == 0 {
                self.histogram.remove(&old.pods);
            }
        }
        self.domains[domain] = new;
        self.total += pods;
    }
}

/// Numbers for the values of one label.
type DomainIds = FxHashMap<String, u32>;

/// The tallies that are kept up to date.
#[derive(Debug, Default)]
pub(super) struct Topology {
    /// The most recently used one is last.
    tallies: Vec<Arc<Tally>>,
    ids: FxHashMap<String, DomainIds>,
    /// How many pods have each label, by its hash. It spares a new workload the scan of all pods.
    labels: FxHashMap<u64, i32>,
}

impl Topology {
    pub(super) fn tally(&mut self, query: Query, nodes: &[NodeInfo], namespaces: &Store<Namespace>) -> Arc<Tally> {
        let tally = match self.tallies.iter().rposition(|tally| tally.query == query) {
            Some(at) => self.tallies.remove(at),
            None => Arc::new(self.build(query, nodes, namespaces)),
        };
        self.tallies.push(Arc::clone(&tally));
        if self.tallies.len() > TALLIES_MAX {
            self.tallies.remove(0);
            self.ids.retain(|key, _| self.tallies.iter().any(|tally| tally.query.topology_key == *key));
        }
        tally
    }

    fn build(&mut self, query: Query, nodes: &[NodeInfo], namespaces: &Store<Namespace>) -> Tally {
        let ids = self.ids.entry(query.topology_key.clone()).or_default();
        // Reading every node's labels is most of the work, and its result does not depend on the subject.
        let similar = self
            .tallies
            .iter()
            .rfind(|it| it.query.topology_key == query.topology_key && it.query.scope == query.scope);
        let mut by_slot = similar.map(|tally| tally.by_slot.clone()).unwrap_or_default();
        by_slot.resize(nodes.len(), Membership::default());
        let domains = vec![Domain::default(); ids.len()];
        let is_unused = |label| !self.labels.contains_key(&FxBuildHasher.hash_one(label));
        let has_no_pods = matches!(&query.subject, Subject::Running(PodSelector { labels: Some(selector), .. })
            if selector.match_labels().iter().any(is_unused));
        let mut tally = Tally { query, by_slot, domains, histogram: BTreeMap::new(), total: 0 };
        for node in nodes.iter().filter(|node| node.exists) {
            if similar.is_none() {
                tally.enter(node, ids);
            }
            match tally.counted_domain(node) {
                Some(domain) if has_no_pods => tally.shift(domain, 1, 0),
                _ => tally.count_node(node, 1, namespaces),
            }
        }
        tally
    }

    pub(super) fn count_pod(&mut self, node: &NodeInfo, pod: &PodInfo, sign: i32, namespaces: &Store<Namespace>) {
        for hash in pod.labels().iter().map(|label| FxBuildHasher.hash_one(label)) {
            let count = self.labels.entry(hash).or_default();
            *count += sign;
            if *count == 0 {
                self.labels.remove(&hash);
            }
        }
        for tally in &mut self.tallies {
            let weight = tally.query.subject.weigh(pod, namespaces);
            if weight != 0
                && let Some(domain) = tally.counted_domain(node)
            {
                Arc::make_mut(tally).shift(domain, 0, sign * weight);
            }
        }
    }

    pub(super) fn add_node(&mut self, node: &NodeInfo, slots: usize, namespaces: &Store<Namespace>) {
        // The numbers of domains that are gone are reclaimed by starting over.
        if self.ids.values().any(|ids| ids.len() > 2 * slots + 64) {
            self.tallies.clear();
            self.ids.clear();
        }
        for tally in &mut self.tallies {
            if let Some(ids) = self.ids.get_mut(&tally.query.topology_key) {
                let tally = Arc::make_mut(tally);
                tally.enter(node, ids);
                tally.count_node(node, 1, namespaces);
            }
        }
    }

    pub(super) fn remove_node(&mut self, node: &NodeInfo, namespaces: &Store<Namespace>) {
        for tally in self.tallies.iter_mut().map(Arc::make_mut) {
            tally.count_node(node, -1, namespaces);
            tally.by_slot[node.slot] = Membership::default();
        }
    }

    /// Drops the tallies that depend on the labels of namespaces.
    pub(super) fn namespaces_changed(&mut self) {
        self.tallies.retain(|tally| match &tally.query.subject {
            Subject::MatchedBy(terms) => terms.iter().all(|term| term.pods.namespace_selector.is_none()),
            Subject::Running(selector) => selector.namespace_selector.is_none(),
            Subject::Holding(_) => true,
        });
    }
}
