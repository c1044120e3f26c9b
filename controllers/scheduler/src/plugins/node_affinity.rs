//! `nodeSelector` and node affinity, the pod's own and the one that a profile adds.

use std::collections::BTreeSet;

use fairlead_typed::core_v1::{self, NodeSelector, NodeSelectorTerm, PodSpec};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::plugin::{
    Filter, NodeInfo, PendingPod, Plugin, Point, PreFilter, PreScore, Rejection, Snapshot, Trigger, scale_to_highest,
    scorer,
};

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Args {
    added_affinity: Value,
}

pub(super) struct NodeAffinity {
    added: core_v1::NodeAffinity,
}

impl NodeAffinity {
    pub(super) fn new(args: Args) -> Result<NodeAffinity, String> {
        let spec = super::pod_spec(&json!({"affinity": {"nodeAffinity": args.added_affinity}}))?;
        let added = affinity(&spec).cloned().unwrap_or_default();
        let required = added.required_during_scheduling_ignored_during_execution().into_iter();
        let preferred = added.preferred_during_scheduling_ignored_during_execution().iter();
        let terms = required.flat_map(NodeSelector::node_selector_terms).chain(preferred.map(|each| each.preference()));
        for each in terms.flat_map(|term| term.match_expressions().iter().chain(term.match_fields())) {
            if !["In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt"].contains(&each.operator()) {
                return Err(format!("addedAffinity: {:?} is not a valid selector operator", each.operator()));
            }
        }
        Ok(NodeAffinity { added })
    }
}

fn affinity(spec: &PodSpec) -> Option<&core_v1::NodeAffinity> {
    spec.affinity()?.node_affinity()
}

struct Required<'a> {
    added: Option<&'a NodeSelector>,
    spec: &'a PodSpec,
    names: Option<BTreeSet<String>>,
}

impl Filter for Required<'_> {
    fn check(&self, node: &NodeInfo) -> Result<(), Rejection> {
        Rejection::unresolvable("node(s) didn't match scheduler-enforced node affinity")
            .unless(self.added.is_none_or(|added| added.matches(node.node())))?;
        Rejection::unresolvable("node(s) didn't match Pod's node affinity/selector")
            .unless(self.spec.selects_node(node.node()))
    }

    fn node_names(&self) -> Option<&BTreeSet<String>> {
        self.names.as_ref()
    }
}

/// The nodes that a term allows by name; `None` if it does not restrict names.
fn named_by(term: &NodeSelectorTerm) -> Option<BTreeSet<String>> {
    let lists = term.match_fields().iter().filter(|each| each.key() == "metadata.name" && each.operator() == "In");
    lists.map(|each| each.values().iter().map(str::to_owned).collect::<BTreeSet<_>>()).reduce(|a, b| &a & &b)
}

impl Plugin for NodeAffinity {
    fn points(&self) -> &[Point] {
        &[Point::Filter, Point::Score]
    }

    fn triggers(&self) -> &[Trigger] {
        &[Trigger::Node]
    }

    fn pre_filter<'a>(&'a self, pod: &'a PendingPod, _: &'a Snapshot) -> PreFilter<'a> {
        let spec: &PodSpec = &pod.info.shape.placement;
        let (added, own) =
            (self.added.required_during_scheduling_ignored_during_execution(), spec.required_node_affinity());
        if added.is_none() && own.is_none() && spec.node_selector().is_empty() {
            return Ok(None);
        }
        let terms = own.map(NodeSelector::node_selector_terms).filter(|terms| !terms.is_empty());
        let names = terms.and_then(|terms| terms.iter().map(named_by).collect::<Option<Vec<_>>>());
        let names: Option<BTreeSet<String>> = names.map(|sets| sets.into_iter().flatten().collect());
        if names.as_ref().is_some_and(BTreeSet::is_empty) {
            return Err("pod affinity terms conflict".to_owned());
        }
        Ok(Some(Box::new(Required { added, spec, names })))
    }

    fn pre_score<'a>(&'a self, pod: &'a PendingPod, _: &'a Snapshot, _: &[&NodeInfo]) -> PreScore<'a> {
        let both = affinity(&pod.info.shape.placement).into_iter().chain([&self.added]);
        let terms: Vec<_> = both.flat_map(|each| each.preferred_during_scheduling_ignored_during_execution()).collect();
        if terms.is_empty() {
            return None;
        }
        let weights = move |node: &NodeInfo| {
            terms.iter().filter(|term| term.preference().matches(node.node())).map(|term| term.weight()).sum()
        };
        scorer(weights, scale_to_highest)
    }
}
