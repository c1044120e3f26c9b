//! Label selectors, node selectors and tolerations.

use fairlead_api::selector::Labels;

use crate::collections::{Entries, List};
use crate::core_v1::{Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PodSpec, Taint, Toleration};
use crate::element::Element as _;
use crate::meta_v1::LabelSelector;

fn satisfies(value: Option<&str>, operator: &str, values: List<'_, String>) -> bool {
    let numbers = || Some((value?.parse::<i64>().ok()?, values.first()?.parse::<i64>().ok()?));
    match operator {
        "In" => value.is_some_and(|value| values.contains(value)),
        "NotIn" => value.is_none_or(|value| !values.contains(value)),
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "Gt" => numbers().is_some_and(|(value, bound)| value > bound),
        "Lt" => numbers().is_some_and(|(value, bound)| value < bound),
        _ => false,
    }
}

impl Entries<'_, String> {
    /// Whether `labels` has all of these keys with the same values. True if there are none.
    pub fn is_subset_of(self, labels: Entries<'_, String>) -> bool {
        self.iter().all(|(key, value)| labels.get(key) == Some(value))
    }
}

impl LabelSelector {
    /// Whether it selects these labels. An empty selector selects everything.
    pub fn matches(&self, labels: Entries<'_, String>) -> bool {
        self.match_labels().is_subset_of(labels)
            && self
                .match_expressions()
                .iter()
                .all(|each| satisfies(labels.get(each.key()), each.operator(), each.values()))
    }

    /// Whether it has no requirement.
    pub fn is_empty(&self) -> bool {
        self.match_labels().is_empty() && self.match_expressions().is_empty()
    }

    /// The parsed selector, whose `Display` is the `labelSelector` of a request.
    ///
    /// # Errors
    /// If a key, a value or an operator is invalid.
    pub fn parse(&self) -> Result<Labels, String> {
        Labels::from_object(Some(&self.clone().into_value()))
    }
}

impl NodeSelectorTerm {
    /// Whether a node meets all requirements. An empty term matches no node.
    pub fn matches(&self, node: &Node) -> bool {
        let labels = node.metadata().labels();
        let holds = |value, each: &NodeSelectorRequirement| satisfies(value, each.operator(), each.values());
        !(self.match_expressions().is_empty() && self.match_fields().is_empty())
            && self.match_expressions().iter().all(|each| holds(labels.get(each.key()), each))
            && self.match_fields().iter().all(|each| holds((each.key() == "metadata.name").then(|| node.name()), each))
    }
}

impl NodeSelector {
    /// Whether any term matches the node.
    pub fn matches(&self, node: &Node) -> bool {
        self.node_selector_terms().iter().any(|term| term.matches(node))
    }
}

impl Toleration {
    /// Whether it tolerates the taint.
    pub fn tolerates(&self, taint: &Taint) -> bool {
        (self.effect().is_empty() || self.effect() == taint.effect())
            && (self.key().is_empty() || self.key() == taint.key())
            && match self.operator() {
                "" | "Equal" => self.value() == taint.value(),
                operator => operator == "Exists",
            }
    }
}

impl PodSpec {
    /// Whether any toleration tolerates the taint.
    pub fn tolerates(&self, taint: &Taint) -> bool {
        self.tolerations().iter().any(|toleration| toleration.tolerates(taint))
    }

    /// The required node affinity, if there is one.
    pub fn required_node_affinity(&self) -> Option<&NodeSelector> {
        self.affinity()?.node_affinity()?.required_during_scheduling_ignored_during_execution()
    }

    /// Whether a node meets `nodeSelector` and the required node affinity.
    pub fn selects_node(&self, node: &Node) -> bool {
        self.node_selector().is_subset_of(node.metadata().labels())
            && self.required_node_affinity().is_none_or(|selector| selector.matches(node))
    }
}
