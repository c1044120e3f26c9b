//! A run as data. The plan is stored in the history, so a replay needs neither the scenario nor its seed.

use fairlead_chaos_tests::fault::Spec;
use fairlead_chaos_tests::nemesis::Role;
use fairlead_plane_history::{Cell, Header, Limits, Verb};
use fairlead_plane_proxy::Rule;
use fairlead_plane_workload::Workload;
use serde::{Deserialize, Serialize};

use crate::error::During as _;
use crate::{Error, Layout, Timing};

/// What a run does.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// The scenario's name.
    pub scenario: String,
    /// The seed of the workloads' choices.
    pub seed: u64,
    /// The cluster.
    pub layout: Layout,
    /// The clients.
    pub workloads: Vec<Workload>,
    /// How long the workloads run before the first fault.
    pub warm_up_ms: u64,
    /// The faults. Waves follow one another, the tracks of a wave run side by side, and the steps of a track run in order.
    pub waves: Vec<Vec<Vec<Step>>>,
    /// How long the workloads run without faults after each wave.
    pub calm_ms: u64,
    /// The bounds that the history is checked against.
    pub limits: Limits,
    /// The guarantees that the run has to exercise.
    pub required: Vec<String>,
}

impl Plan {
    /// The first line of a history of this plan.
    pub(crate) fn header(&self) -> Result<Header, Error> {
        Ok(Header {
            limits: self.limits.clone(),
            required: self.required.clone(),
            plan: serde_json::to_value(self).during("encode the plan")?,
            ..Header::new(&self.scenario, self.seed)
        })
    }

    pub(crate) fn set_timing(&mut self, timing: Timing) {
        self.limits.node_grace_ms = timing.node_grace_ms;
        self.layout.timing = timing;
    }

    /// Adds a track to the last wave.
    pub(crate) fn beside(&mut self, track: Vec<Step>) {
        self.waves.last_mut().expect("a scenario starts with one wave").push(track);
    }

    /// All steps, nested ones included.
    pub fn steps(&self) -> Vec<&Step> {
        let (mut steps, mut next): (Vec<&Step>, usize) = (self.waves.iter().flatten().flatten().collect(), 0);
        while let Some(&step) = steps.get(next) {
            steps.extend(&step.during);
            next += 1;
        }
        steps
    }
}

/// One fault: it is injected, stays for its time and until its effect is seen, and is healed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Step {
    /// What is done.
    pub fault: Fault,
    /// To whom.
    pub on: Who,
    /// The pause before it.
    pub after_ms: u64,
    /// The least time for which it stays.
    pub for_ms: u64,
    /// Steps that run in order while it stays.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub during: Vec<Step>,
    /// Whether its time and those steps begin only when it has had an effect.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub from_effect: bool,
    /// The name of a Lease: its time begins only when that has a new holder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_elected: Option<String>,
}

impl Step {
    pub(crate) fn new(fault: Fault, on: impl Into<Who>, for_ms: u64) -> Step {
        let (during, on) = (Vec::new(), on.into());
        Step { fault, on, after_ms: 0, for_ms, during, from_effect: false, until_elected: None }
    }

    pub(crate) fn after(self, after_ms: u64) -> Step {
        Step { after_ms, ..self }
    }

    pub(crate) fn during(self, steps: impl Into<Vec<Step>>) -> Step {
        Step { during: steps.into(), ..self }
    }

    pub(crate) fn once_effective(self) -> Step {
        Step { from_effect: true, ..self }
    }

    pub(crate) fn until_elected(self, lease: &str) -> Step {
        Step { until_elected: Some(lease.to_owned()), ..self }
    }
}

/// The target of a fault, resolved when it begins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Who {
    /// A process or client, or all whose names start with what precedes a final `*`.
    Named(String),
    /// The holder of the Lease of this name.
    Holder(String),
    /// The target of the step during which this one runs.
    Same,
    /// The apiserver behind a load balancer that a leader's last request of some kind has reached.
    ServerOf {
        /// The name of the leader's Lease.
        lease: String,
        /// The request's verb.
        verb: Verb,
        /// The request's resource.
        resource: String,
    },
}

impl From<&str> for Who {
    fn from(pattern: &str) -> Who {
        Who::Named(pattern.to_owned())
    }
}

/// A fault of the control plane.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// A rule of the proxy for the target's requests or events.
    Proxy(Rule),
    /// The same, but events that the rule has held back are lost, and their watches end with 410.
    ProxyLosing(Rule),
    /// After so many milliseconds, the proxy serves the target as if from a cache that stopped when the step began.
    StaleCache(u64),
    /// The target's connections move to this apiserver.
    Move(String),
    /// SIGKILL, and a restart at the end.
    Kill,
    /// SIGTERM, and a restart at the end.
    Terminate,
    /// SIGSTOP.
    Pause,
    /// The process runs for a tenth of the time.
    Throttle,
    /// The wall clock of the leading scheduler jumps by so many seconds, and back at the end.
    ClockJump(i32),
    /// An apiserver is cut off from the store, and goes on serving from its cache.
    FreezeCache,
    /// So many watchers of the first apiserver start far behind and never read. The target only names them.
    StalledWatchers(u32),
    /// A webhook for the creation of pods never responds.
    SilentWebhook,
    /// A ReplicaSet of three pods is created, and annotated every five seconds so that its controller looks at it again.
    TouchReplicaSet,
    /// One character of a pod's owner reference is changed in the store.
    FlipOwner,
    /// The Node is deleted, and registered again by its restarted agent at the end.
    DeleteNode,
    /// The node's pods are deleted without a grace period.
    ForceDeletePods,
    /// A static pod is started, and its manifest is changed while the agent is down.
    ChangeStaticPod,
    /// The node's container runtime stops responding.
    HangRuntime,
    /// A backup is saved, and restored at the end with this `--bump-revision`, or without if it is 0.
    Restore(u64),
    /// A fault of the store's suite, on the members that have a role. A kill whose target names a member hits that one.
    Store(Role, Spec),
    /// The process of a real container on the node gets SIGKILL.
    KillContainer,
    /// A controller offers the first apiserver twice the writes that it can complete. The target is only a label.
    Overload {
        /// Whether the controller is in `system:masters`, to which no limit on seats applies.
        is_exempt: bool,
    },
    /// The conversion webhook of the Widgets responds with 500.
    FailConversion,
    /// The Widgets are stored in their second version from now on.
    ChangeStorageVersion,
    /// A part of a cluster behind a load balancer fails. The target of a member's fault is the apiserver that uses it.
    Matrix(Cell),
    /// An object of the target resource is stored that watches cannot deliver, and is deleted at the end.
    BadObject,
    /// The round trip between the apiservers and the store takes so many milliseconds. The target is only a label.
    StoreDelay(u64),
    /// So many clients watch Events. The target is only a label.
    EventWatchers(u32),
}
