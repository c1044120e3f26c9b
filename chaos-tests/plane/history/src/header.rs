//! The first line of a history: what was run, and the bounds that the run is checked against.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The value of [`Header::format`]. It distinguishes these histories from the store's.
pub const FORMAT: &str = "fairlead-plane-history/1";

/// The scenario of a run on a cluster that the suite has not started. Its changes are those of one namespace, as the
/// apiserver reported them, and its one apiserver may be a load balancer.
pub const EXTERNAL: &str = "kubeconfig";

/// Describes a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Header {
    /// Always [`FORMAT`].
    pub format: String,
    /// The scenario's name.
    pub scenario: String,
    /// The seed that the plan was generated from.
    pub seed: u64,
    /// The program behind each component, such as `apiserver` → `fairlead 0.1.0`.
    #[serde(default)]
    pub targets: BTreeMap<String, String>,
    /// Bounds for liveness and coverage.
    #[serde(default)]
    pub limits: Limits,
    /// The command that repeats the run.
    #[serde(default)]
    pub argv: Vec<String>,
    /// The expanded plan, for replay. Checkers do not read it.
    #[serde(default)]
    pub plan: serde_json::Value,
    /// Guarantees, by name or id, that the run must exercise. If one has nothing to check, the run is inconclusive.
    #[serde(default)]
    pub required: Vec<String>,
}

impl Header {
    /// A header with the default limits.
    pub fn new(scenario: impl Into<String>, seed: u64) -> Header {
        Header {
            format: FORMAT.to_owned(),
            scenario: scenario.into(),
            seed,
            targets: BTreeMap::new(),
            limits: Limits::default(),
            argv: Vec::new(),
            plan: serde_json::Value::Null,
            required: Vec::new(),
        }
    }
}

/// Every bound that depends on the speed of the machine or the size of the run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Limits {
    /// How long a watch or an informer may lag behind the store while no fault is active.
    pub catch_up_ms: u64,
    /// How long controllers, schedulers and node agents may take to finish their work while no fault is active.
    pub converge_ms: u64,
    /// Added to every bound that follows from configured times, such as the hand-over of a Lease.
    pub slack_ms: u64,
    /// A get or write that takes longer than this without a fault shows that the machine is overloaded. A time bound
    /// that is missed only at such times makes the run inconclusive.
    pub slow_ms: u64,
    /// How long a probe may go without a successful request.
    pub stall_ms: u64,
    /// How long after the start of a fault probes may stall, until the failed part has been detected.
    pub detect_ms: u64,
    /// The most writes to one object in any 10 s without faults. Leases and the workload's writes are not counted.
    pub hot_writes: u64,
    /// The most lists of one scope by one client in any 10 s.
    pub relists: u64,
    /// How much a process's resident memory may grow from the second quarter of its life to the last, in percent.
    pub memory_growth_percent: u64,
    /// Growth below this is always allowed.
    pub memory_growth_bytes: u64,
    /// Memory is checked only for processes that live at least this long.
    pub memory_window_ms: u64,
    /// The node lifecycle controller's `--node-monitor-grace-period`.
    pub node_grace_ms: u64,
    /// The run is inconclusive with fewer store revisions after the setup.
    pub min_writes: u64,
    /// The run is inconclusive with fewer witnessed faults.
    pub min_faults: u64,
    /// The run is inconclusive with fewer changes of leader.
    pub min_elections: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            catch_up_ms: 5_000,
            converge_ms: 30_000,
            slack_ms: 2_000,
            slow_ms: 1_000,
            stall_ms: 5_000,
            detect_ms: 10_000,
            hot_writes: 100,
            relists: 20,
            memory_growth_percent: 50,
            memory_growth_bytes: 32 << 20,
            memory_window_ms: 300_000,
            node_grace_ms: 50_000,
            min_writes: 20,
            min_faults: 0,
            min_elections: 0,
        }
    }
}
