//! The FlowSchemas and priority levels that every cluster begins with.
//!
//! The mandatory ones are kept as they are here; the others as long as their annotation says so.
//! Source: apiserver `pkg/apis/flowcontrol/bootstrap/default.go`, kubernetes `pkg/registry/flowcontrol/ensurer`.

use fairlead_api::gvk::GroupResource;
use fairlead_api::object::{Object, Value as Field};
use fairlead_api::status::Status;
use futures::future::try_join_all;
use serde_json::{Value, json};

use super::ensure::{Place, ensure, object};
use crate::objects::Objects;

static SCHEMAS: GroupResource = GroupResource::of("flowcontrol.apiserver.k8s.io", "flowschemas");
static LEVELS: GroupResource = GroupResource::of("flowcontrol.apiserver.k8s.io", "prioritylevelconfigurations");
const VERSION: &str = "flowcontrol.apiserver.k8s.io/v1";
const KEEP: &str = "apf.kubernetes.io/autoupdate-spec";
/// Objects that there must be, as they are here.
const MANDATORY: [&str; 2] = ["exempt", "catch-all"];

/// Levels that queue: name, shares, percent that is lent, queues, hand.
const LEVELS_WITH_QUEUES: [(&str, u32, u32, u32, u32); 6] = [
    ("system", 30, 33, 64, 6),
    ("node-high", 40, 25, 64, 6),
    ("leader-election", 10, 0, 16, 4),
    ("workload-high", 40, 50, 128, 6),
    ("workload-low", 100, 90, 128, 6),
    ("global-default", 20, 50, 128, 6),
];

fn named(kind: &str, name: &str, spec: Value) -> Object {
    object(&json!({
        "apiVersion": VERSION, "kind": kind, "metadata": {"name": name, "annotations": {KEEP: "true"}}, "spec": spec,
    }))
}

fn levels() -> Vec<Object> {
    let of = |name: &str, spec| named("PriorityLevelConfiguration", name, spec);
    let exempt = json!({"type": "Exempt", "exempt": {"nominalConcurrencyShares": 0, "lendablePercent": 0}});
    let limited = |shares: u32, lendable: u32, response: Value| {
        let limited =
            json!({"nominalConcurrencyShares": shares, "lendablePercent": lendable, "limitResponse": response});
        json!({"type": "Limited", "limited": limited})
    };
    let queued = LEVELS_WITH_QUEUES.map(|(name, shares, lendable, queues, hand)| {
        let queuing = json!({"queues": queues, "handSize": hand, "queueLengthLimit": 50});
        of(name, limited(shares, lendable, json!({"type": "Queue", "queuing": queuing})))
    });
    let fixed = [of("exempt", exempt), of("catch-all", limited(5, 0, json!({"type": "Reject"})))];
    fixed.into_iter().chain(queued).collect()
}

fn groups(names: &[&str]) -> Vec<Value> {
    names.iter().map(|name| json!({"kind": "Group", "group": {"name": name}})).collect()
}

fn user(name: &str) -> Value {
    json!({"kind": "User", "user": {"name": name}})
}

fn kube_system_accounts() -> Value {
    json!({"kind": "ServiceAccount", "serviceAccount": {"namespace": "kube-system", "name": "*"}})
}

/// Of these verbs on these resources of this group, in all namespaces.
fn resources(verbs: &[&str], group: &str, resources: &[&str], cluster_scope: bool) -> Value {
    let mut rule = json!({"verbs": verbs, "apiGroups": [group], "resources": resources, "namespaces": ["*"]});
    if cluster_scope {
        rule["clusterScope"] = true.into();
    }
    rule
}

/// A schema: name, level, precedence, how flows are told apart (or not), whose requests, which.
type Row = (&'static str, &'static str, u32, &'static str, Vec<Value>, Vec<Value>, Vec<Value>);

fn rows() -> Vec<Row> {
    let everybody = || groups(&["system:unauthenticated", "system:authenticated"]);
    let nodes = || groups(&["system:nodes"]);
    let all = || vec![resources(&["*"], "*", &["*"], true)];
    let paths = || vec![json!({"verbs": ["*"], "nonResourceURLs": ["*"]})];
    let leases = |verbs: &[&str]| resources(verbs, "coordination.k8s.io", &["leases"], false);
    let probes = json!({"verbs": ["get"], "nonResourceURLs": ["/healthz", "/readyz", "/livez"]});
    let (manager, scheduler) = ("system:kube-controller-manager", "system:kube-scheduler");
    let leaders = vec![user(manager), user(scheduler), kube_system_accounts()];
    let node_status = resources(&["*"], "", &["nodes", "nodes/status"], true);
    let accounts = groups(&["system:serviceaccounts"]);
    vec![
        ("exempt", "exempt", 1, "", groups(&["system:masters"]), all(), paths()),
        ("probes", "exempt", 2, "", everybody(), vec![], vec![probes]),
        (
            "system-leader-election",
            "leader-election",
            100,
            "ByUser",
            leaders,
            vec![leases(&["get", "create", "update"])],
            vec![],
        ),
        ("system-node-high", "node-high", 400, "ByUser", nodes(), vec![node_status, leases(&["*"])], vec![]),
        ("system-nodes", "system", 500, "ByUser", nodes(), all(), paths()),
        ("kube-controller-manager", "workload-high", 800, "ByNamespace", vec![user(manager)], all(), paths()),
        ("kube-scheduler", "workload-high", 800, "ByNamespace", vec![user(scheduler)], all(), paths()),
        (
            "kube-system-service-accounts",
            "workload-high",
            900,
            "ByNamespace",
            vec![kube_system_accounts()],
            all(),
            paths(),
        ),
        ("service-accounts", "workload-low", 9_000, "ByUser", accounts, all(), paths()),
        ("global-default", "global-default", 9_900, "ByUser", everybody(), all(), paths()),
        ("catch-all", "catch-all", 10_000, "ByUser", everybody(), all(), paths()),
    ]
}

fn schemas() -> Vec<Object> {
    let schema = |(name, level, precedence, by, subjects, resources, paths): Row| {
        let mut rule = json!({"subjects": subjects});
        for (field, rules) in [("resourceRules", resources), ("nonResourceRules", paths)] {
            if !rules.is_empty() {
                rule[field] = rules.into();
            }
        }
        let mut spec = json!({
            "priorityLevelConfiguration": {"name": level}, "matchingPrecedence": precedence, "rules": [rule],
        });
        if !by.is_empty() {
            spec["distinguisherMethod"] = json!({"type": by});
        }
        named("FlowSchema", name, spec)
    };
    rows().into_iter().map(schema).collect()
}

/// All of them, levels first.
pub(crate) fn defaults() -> Vec<Object> {
    levels().into_iter().chain(schemas()).collect()
}

/// Those without which nothing works.
pub(crate) fn mandatory() -> Vec<Object> {
    defaults().into_iter().filter(|object| MANDATORY.contains(&object.name())).collect()
}

/// What is stored, made what it should be; `None` if it is, or if people look after it themselves.
fn kept(wanted: &Object, now: Option<&Object>) -> Option<Object> {
    let Some(now) = now else { return Some(wanted.clone()) };
    let is_ours =
        MANDATORY.contains(&wanted.name()) || now.annotations().any(|(key, value)| key == KEEP && value == "true");
    let (spec, is_spec) = (wanted.fields.get("spec"), now.fields.get("spec"));
    if !is_ours || spec == is_spec {
        return None;
    }
    let mut changed = now.clone();
    changed.fields.insert("spec", spec.cloned().unwrap_or(Field::Null));
    changed.metadata_mut().map_entry("annotations").insert(KEEP, "true");
    Some(changed)
}

pub(super) async fn ensure_all(objects: &dyn Objects) -> Result<(), Status> {
    let make = |wanted: Object| async move {
        let resource = if wanted.kind.kind == "FlowSchema" { &SCHEMAS } else { &LEVELS };
        let place = Place { resource, namespace: "", name: wanted.name() };
        ensure(objects, place, |now| kept(&wanted, now)).await
    };
    try_join_all(defaults().into_iter().map(make)).await.map(drop)
}
