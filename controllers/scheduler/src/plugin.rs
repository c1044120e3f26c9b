//! The interface of scheduling plugins, for the built-in ones and for a user's own.
//!
//! A scheduling cycle calls the synchronous methods, one pod at a time, and must not block. The asynchronous methods run in the
//! pod's binding task, while later pods are scheduled.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use fairlead_client::rest::Client;

pub use crate::cache::{Amounts, NodeInfo, PendingPod, PodInfo, Snapshot};
pub use crate::cycle::Attempt;

/// The highest score of a node; the lowest is 0.
pub const SCORE_MAX: i64 = 100;

/// An extension point, as named in a profile of the configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize, serde::Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Point {
    /// [`Plugin::pre_enqueue`].
    PreEnqueue,
    /// [`Plugin::rank`].
    QueueSort,
    /// [`Plugin::pre_filter`], without the filter that it returns. Every filter plugin has this point too.
    PreFilter,
    /// [`Plugin::pre_filter`] and the filter that it returns.
    Filter,
    /// [`Plugin::post_filter`].
    PostFilter,
    /// Runs as part of [`Point::Score`]. Every score plugin has this point too.
    PreScore,
    /// [`Plugin::pre_score`] and the scorer that it returns.
    Score,
    /// [`Plugin::reserve`] and [`Plugin::unreserve`].
    Reserve,
    /// [`Plugin::permit`].
    Permit,
    /// [`Plugin::pre_bind`].
    PreBind,
    /// [`Plugin::bind`].
    Bind,
    /// [`Plugin::post_bind`].
    PostBind,
    /// In a profile: every point of the plugin.
    MultiPoint,
}

/// Why a pod does not fit a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Rejection {
    pub(crate) reason: &'static str,
    pub(crate) is_resolvable: bool,
    /// Bits that the filter expands in [`Filter::reasons`].
    pub(crate) details: u64,
}

impl Rejection {
    /// Removing pods from the node may help.
    pub(crate) const fn resolvable(reason: &'static str) -> Rejection {
        Rejection { reason, is_resolvable: true, details: 0 }
    }

    /// Preemption cannot help.
    pub const fn unresolvable(reason: &'static str) -> Rejection {
        Rejection { reason, is_resolvable: false, details: 0 }
    }

    /// Whether removing pods from the node may help.
    pub(crate) fn is_resolvable(self) -> bool {
        self.is_resolvable
    }

    /// This rejection, unless `fits`.
    ///
    /// # Errors
    /// If not `fits`.
    #[inline]
    pub fn unless(self, fits: bool) -> Result<(), Rejection> {
        if fits { Ok(()) } else { Err(self) }
    }
}

/// Decides for one pod which nodes can run it.
pub trait Filter {
    /// Checks a node, which may be a clone with pods added or removed.
    ///
    /// # Errors
    /// If the pod does not fit.
    fn check(&self, node: &NodeInfo) -> Result<(), Rejection>;

    /// The texts for the `FailedScheduling` message.
    fn reasons(&self, rejection: Rejection) -> Vec<String> {
        vec![rejection.reason.to_owned()]
    }

    /// The only nodes that are worth checking, if their names are known.
    fn node_names(&self) -> Option<&BTreeSet<String>> {
        None
    }
}

impl<F: Fn(&NodeInfo) -> Result<(), Rejection>> Filter for F {
    fn check(&self, node: &NodeInfo) -> Result<(), Rejection> {
        self(node)
    }
}

/// A filter, `None` if every node passes, or the reason why no node can.
pub type PreFilter<'a> = Result<Option<Box<dyn Filter + 'a>>, String>;

/// A filter from a function.
///
/// # Errors
/// Never; the type is that of [`Plugin::pre_filter`].
pub fn filter<'a>(check: impl Fn(&NodeInfo) -> Result<(), Rejection> + 'a) -> PreFilter<'a> {
    Ok(Some(Box::new(check)))
}

/// Ranks the feasible nodes for one pod.
pub trait Scorer {
    /// A node's raw score.
    fn score(&self, node: &NodeInfo) -> i64;

    /// Maps the raw scores of all feasible nodes to between 0 and [`SCORE_MAX`]. Results outside of that are clamped.
    fn normalize(&self, _scores: &mut [i64]) {}
}

/// A scorer, or `None` if the plugin has no preference for this pod.
pub type PreScore<'a> = Option<Box<dyn Scorer + 'a>>;

/// A scorer from a function for raw scores and one that normalizes them.
pub fn scorer<'a>(score: impl Fn(&NodeInfo) -> i64 + 'a, normalize: fn(&mut [i64])) -> PreScore<'a> {
    struct Functions<F>(F, fn(&mut [i64]));
    impl<F: Fn(&NodeInfo) -> i64> Scorer for Functions<F> {
        fn score(&self, node: &NodeInfo) -> i64 {
            self.0(node)
        }

        fn normalize(&self, scores: &mut [i64]) {
            self.1(scores);
        }
    }
    Some(Box::new(Functions(score, normalize)))
}

/// Scales scores so that the highest is [`SCORE_MAX`].
pub fn scale_to_highest(scores: &mut [i64]) {
    if let Some(highest) = scores.iter().copied().max().filter(|highest| *highest > 0) {
        scores.iter_mut().for_each(|score| *score = score.saturating_mul(SCORE_MAX) / highest);
    }
}

/// The result of [`Plugin::post_filter`].
#[derive(Debug)]
#[non_exhaustive]
pub enum Remedy {
    /// Hold this node for the pod, and delete these pods from it.
    Preempt {
        /// The node's name.
        node: String,
        /// The pods to delete.
        victims: Vec<Arc<PodInfo>>,
    },
    /// Do nothing. The text, if any, is appended to the `FailedScheduling` message.
    None(String),
    /// As [`Remedy::None`], and release the node that is held for the pod.
    Hopeless(String),
}

/// A kind of change that may let a rejected pod be scheduled. A change of the pod itself always does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Trigger {
    /// A node was added or deleted, or its labels, annotations, spec or allocatable resources changed.
    Node,
    /// A pod was placed on a node. A changed pod is removed and added.
    PodAdded,
    /// A pod left a node or lost its nomination.
    PodRemoved,
    /// A volume, a claim, a storage class or a CSI object changed.
    Storage,
    /// The labels of a namespace changed.
    Namespace,
}

/// A change in the cluster. The snapshot contains it already.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Event<'a> {
    /// The kind of change.
    pub trigger: Trigger,
    /// The node, unless it does not exist.
    pub node: Option<&'a NodeInfo>,
    /// The pod that was added or removed.
    pub pod: Option<&'a PodInfo>,
}

/// A pod on its way to a node.
#[derive(Debug)]
#[non_exhaustive]
pub struct Placement {
    /// The pod.
    pub pod: PendingPod,
    /// The node's name.
    pub node: String,
    /// A client that writes only while this scheduler leads.
    pub client: Client,
}

/// A scheduling plugin. Each profile has its own instance, created anew for each term as leader.
#[async_trait]
pub trait Plugin: Send + Sync {
    /// The points that it implements. The methods of other points are not called.
    fn points(&self) -> &[Point];

    /// The changes after which pods that it rejected are tried again. They also are after five minutes.
    fn triggers(&self) -> &[Trigger] {
        &[Trigger::Node, Trigger::PodAdded, Trigger::PodRemoved, Trigger::Storage, Trigger::Namespace]
    }

    /// Whether one such change concerns a pod that it rejected.
    fn may_help(&self, _event: Event<'_>, _pod: &PendingPod, _snapshot: &Snapshot) -> bool {
        true
    }

    /// Whether the pod is ready to be scheduled.
    fn pre_enqueue(&self, _pod: &PendingPod) -> bool {
        true
    }

    /// Pods with a higher rank are scheduled first, and those with the same in order of arrival.
    fn rank(&self, _pod: &PendingPod) -> i64 {
        0
    }

    /// Prepares the filter for a pod.
    ///
    /// # Errors
    /// If the pod cannot run on any node.
    fn pre_filter<'a>(&'a self, _pod: &'a PendingPod, _snapshot: &'a Snapshot) -> PreFilter<'a> {
        Ok(None)
    }

    /// Called when no node is feasible.
    fn post_filter(&self, _attempt: &Attempt<'_>) -> Remedy {
        Remedy::None(String::new())
    }

    /// Prepares the scorer for a pod and its feasible nodes.
    fn pre_score<'a>(&'a self, _pod: &'a PendingPod, _snapshot: &'a Snapshot, _nodes: &[&NodeInfo]) -> PreScore<'a> {
        None
    }

    /// Sets aside what the pod needs on the chosen node.
    ///
    /// # Errors
    /// Sends the pod back to the queue.
    fn reserve(&self, _pod: &PendingPod, _node: &NodeInfo, _snapshot: &Snapshot) -> Result<(), String> {
        Ok(())
    }

    /// Undoes [`Plugin::reserve`] after a failure of this or a later step, even if `reserve` was not reached.
    fn unreserve(&self, _pod: &PendingPod, _node: &str) {}

    /// Delays or denies the binding. The permits of all plugins are awaited together, for 15 minutes at most.
    ///
    /// # Errors
    /// Sends the pod back to the queue.
    async fn permit(&self, _placement: &Placement) -> Result<(), String> {
        Ok(())
    }

    /// Prepares the node for the pod. The future is dropped if the pod is deleted or preempted.
    ///
    /// # Errors
    /// Sends the pod back to the queue.
    async fn pre_bind(&self, _placement: &Placement) -> Result<(), String> {
        Ok(())
    }

    /// Binds the pod, or returns `Ok(false)` to leave that to the next plugin.
    ///
    /// # Errors
    /// Only if the binding is known not to have happened: the pod's resources on the node are released.
    async fn bind(&self, _placement: &Placement) -> Result<bool, String> {
        Ok(false)
    }

    /// Called after the pod was bound.
    fn post_bind(&self, _placement: &Placement) {}
}
