//! Decodes API objects and reduces them to the summary that a history stores.

use std::sync::LazyLock;

use fairlead_api::body::{self, Form};
use fairlead_api::json::Unknown;
use fairlead_api::object::Object;
use fairlead_api::protobuf::envelope::MAGIC;
use fairlead_api::schema::Registry;
use fairlead_plane_history::{self as history, Facts, Key, Owner, PodPhase, ReplicaStatus, Resources, resource_name};
use fairlead_typed::apps_v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use fairlead_typed::batch_v1::{CronJob, Job};
use fairlead_typed::coordination_v1::Lease;
use fairlead_typed::core_v1::{Node, Pod, PodSpec, Taint};
use fairlead_typed::{IntOrString, Kind, Quantity, metadata};

static BUILTIN: LazyLock<Registry> = LazyLock::new(Registry::builtin);

/// Decodes an object in JSON or protobuf, as it is sent or stored.
///
/// # Errors
/// If the bytes are neither, as with an encrypted value.
pub fn decode(bytes: &[u8]) -> Result<Object, body::Error> {
    let form = if bytes.starts_with(MAGIC) { Form::Protobuf } else { Form::Json };
    Ok(body::decode(bytes, form, None, Unknown::Ignore)?.object)
}

/// The summary of an object. A custom resource does not name its plural, so its `key.resource` is empty: take the key from
/// the request or from [`Key::from_store_path`].
pub fn digest(object: &Object) -> history::Object {
    let meta = metadata(object);
    let resource =
        BUILTIN.tables().kind(&object.kind).map(|known| resource_name(&object.kind.group, &known.resource.name));
    let owners = meta.owner_references().iter().map(|owner| Owner {
        kind: owner.kind().to_owned(),
        name: owner.name().to_owned(),
        uid: owner.uid().to_owned(),
        controller: owner.controller() == Some(true),
    });
    history::Object {
        key: Key::new(resource.unwrap_or_default(), object.namespace(), object.name()),
        kind: object.kind.kind.to_string(),
        uid: object.uid().to_owned(),
        rv: object.resource_version().parse().unwrap_or(0),
        generation: object.generation(),
        labels: object.labels().map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
        owners: owners.collect(),
        deleted_at: object.deletion_timestamp().map(|instant| instant.seconds),
        finalizers: object.finalizers().map(str::to_owned).collect(),
        facts: facts(object),
    }
}

fn facts(object: &Object) -> Facts {
    fn of<K: Kind>(object: &Object) -> Option<&K> {
        let kind = &object.kind;
        (kind.kind == K::KIND && kind.group == K::GROUP && kind.version == K::VERSION).then(|| K::from_ref(object))
    }
    None.or_else(|| of(object).map(pod).map(Facts::Pod))
        .or_else(|| of(object).map(node).map(Facts::Node))
        .or_else(|| of(object).map(lease).map(Facts::Lease))
        .or_else(|| of(object).map(replica_set).map(Facts::ReplicaSet))
        .or_else(|| of(object).map(deployment).map(Facts::Deployment))
        .or_else(|| of(object).map(stateful_set).map(Facts::StatefulSet))
        .or_else(|| of(object).map(daemon_set).map(Facts::DaemonSet))
        .or_else(|| of(object).map(job).map(Facts::Job))
        .or_else(|| of(object).map(cron_job).map(Facts::CronJob))
        .unwrap_or_default()
}

fn count(number: i64) -> u32 {
    u32::try_from(number.max(0)).unwrap_or(u32::MAX)
}

fn resources(amount: impl Fn(&str) -> Option<Quantity>) -> Resources {
    Resources {
        cpu_millis: amount("cpu").map_or(0, |cpu| cpu.milli_value().max(0).unsigned_abs()),
        memory_bytes: amount("memory").map_or(0, |memory| memory.value().max(0).unsigned_abs()),
    }
}

fn pod(pod: &Pod) -> history::Pod {
    let (spec, status) = (pod.spec(), pod.status());
    let requests = spec.requests();
    let disruption = status.condition("DisruptionTarget").filter(|condition| condition.status() == "True");
    history::Pod {
        node: spec.node_name().to_owned(),
        phase: match status.phase() {
            "Running" => PodPhase::Running,
            "Succeeded" => PodPhase::Succeeded,
            "Failed" => PodPhase::Failed,
            "Unknown" => PodPhase::Unknown,
            _ => PodPhase::Pending,
        },
        ready: pod.is_ready(),
        requests: resources(|name| requests.get(name).cloned()),
        never_restarts: spec.restart_policy() == "Never",
        constrained: is_constrained(spec) || requests.keys().any(|name| name != "cpu" && name != "memory"),
        priority: spec.priority().and_then(|priority| priority.try_into().ok()).unwrap_or(0),
        nominated_node: status.nominated_node_name().to_owned(),
        disruption: disruption.map(|condition| condition.reason().to_owned()).unwrap_or_default(),
        target_node: target_node(spec).unwrap_or_default().to_owned(),
        tolerates_unreachable: tolerates_unreachable(spec),
        completion_index: pod.annotation("batch.kubernetes.io/job-completion-index").and_then(|at| at.parse().ok()),
    }
}

fn is_constrained(spec: &PodSpec) -> bool {
    !spec.node_selector().is_empty()
        || spec.affinity().is_some()
        || !spec.topology_spread_constraints().is_empty()
        || !spec.scheduling_gates().is_empty()
        || !spec.resource_claims().is_empty()
        || !matches!(spec.scheduler_name(), "" | "default-scheduler")
        || spec.all_containers().any(|container| container.ports().iter().any(|port| port.host_port() != 0))
        || spec
            .volumes()
            .iter()
            .any(|volume| volume.persistent_volume_claim().is_some() || volume.ephemeral().is_some())
}

fn target_node(spec: &PodSpec) -> Option<&str> {
    let terms = spec.required_node_affinity()?.node_selector_terms();
    let mut fields = terms.iter().flat_map(|term| term.match_fields());
    let names = fields.find(|field| field.key() == "metadata.name" && field.operator() == "In")?.values();
    names.first().filter(|_| names.len() == 1)
}

fn tolerates_unreachable(spec: &PodSpec) -> Option<i64> {
    let taint = Taint::default().with_key("node.kubernetes.io/unreachable").with_effect("NoExecute");
    let toleration = spec.tolerations().iter().find(|toleration| toleration.tolerates(&taint))?;
    Some(toleration.toleration_seconds().unwrap_or(i64::MAX))
}

fn node(node: &Node) -> history::Node {
    let allocatable = node.status().allocatable();
    let taints = node.spec().taints().iter();
    history::Node {
        ready: match node.status().condition("Ready").map(|condition| condition.status()) {
            Some("True") => Some(true),
            Some("False") => Some(false),
            _ => None,
        },
        unschedulable: node.spec().unschedulable(),
        taints: taints.map(|taint| history::Taint { key: taint.key().into(), effect: taint.effect().into() }).collect(),
        allocatable: resources(|name| allocatable.get(name)),
        max_pods: allocatable.get("pods").map_or(0, |pods| count(pods.value()).into()),
    }
}

fn lease(lease: &Lease) -> history::Lease {
    let spec = lease.spec();
    history::Lease {
        holder: spec.holder_identity().unwrap_or_default().to_owned(),
        transitions: spec.lease_transitions().unwrap_or(0),
        duration_seconds: spec.lease_duration_seconds().unwrap_or(0),
    }
}

fn replica_status(observed_generation: i64, replicas: i64, ready: i64, updated: i64) -> ReplicaStatus {
    ReplicaStatus { observed_generation, replicas: count(replicas), ready: count(ready), updated: count(updated) }
}

fn replica_set(set: &ReplicaSet) -> history::ReplicaSet {
    let status = set.status();
    history::ReplicaSet {
        replicas: count(set.spec().replicas().unwrap_or(1)),
        status: replica_status(status.observed_generation(), status.replicas(), status.ready_replicas(), 0),
    }
}

fn scaled(amount: Option<IntOrString>, total: i64, round_up: bool) -> u32 {
    count(amount.and_then(|amount| amount.scaled(total, round_up)).unwrap_or(0))
}

fn deployment(deployment: &Deployment) -> history::Deployment {
    let (spec, status) = (deployment.spec(), deployment.status());
    let (replicas, rolling) = (spec.replicas().unwrap_or(1), spec.strategy().rolling_update());
    let max_surge = scaled(rolling.and_then(|rolling| rolling.max_surge()), replicas, true);
    let max_unavailable = scaled(rolling.and_then(|rolling| rolling.max_unavailable()), replicas, false);
    history::Deployment {
        replicas: count(replicas),
        paused: spec.paused(),
        recreate: spec.strategy().type_() == "Recreate",
        max_surge,
        max_unavailable: if max_surge == 0 { max_unavailable.max(1) } else { max_unavailable },
        status: replica_status(
            status.observed_generation(),
            status.replicas(),
            status.ready_replicas(),
            status.updated_replicas(),
        ),
    }
}

fn stateful_set(set: &StatefulSet) -> history::StatefulSet {
    let (spec, status) = (set.spec(), set.status());
    history::StatefulSet {
        replicas: count(spec.replicas().unwrap_or(1)),
        first_ordinal: spec.ordinals().map_or(0, |ordinals| count(ordinals.start())),
        parallel: spec.pod_management_policy() == "Parallel",
        status: replica_status(
            status.observed_generation(),
            status.replicas(),
            status.ready_replicas(),
            status.updated_replicas(),
        ),
    }
}

fn daemon_set(set: &DaemonSet) -> history::DaemonSet {
    let (rolling, status) = (set.spec().update_strategy().rolling_update(), set.status());
    history::DaemonSet {
        surges: scaled(rolling.and_then(|rolling| rolling.max_surge()), 100, true) > 0,
        desired: count(status.desired_number_scheduled()),
        status: replica_status(
            status.observed_generation(),
            status.current_number_scheduled(),
            status.number_ready(),
            status.updated_number_scheduled(),
        ),
    }
}

fn job(job: &Job) -> history::Job {
    let (spec, status) = (job.spec(), job.status());
    let has = |name| status.condition(name).is_some_and(|condition| condition.status() == "True");
    history::Job {
        completions: spec.completions().map(count),
        parallelism: count(spec.parallelism().unwrap_or(1)),
        suspended: spec.suspend() == Some(true),
        succeeded: count(status.succeeded()),
        failed: count(status.failed()),
        finished: (has("Complete") || has("Failed")).then(|| has("Complete")),
        scheduled_for: job.annotation("batch.kubernetes.io/cronjob-scheduled-timestamp").unwrap_or_default().to_owned(),
    }
}

fn cron_job(cron_job: &CronJob) -> history::CronJob {
    let spec = cron_job.spec();
    history::CronJob {
        forbids_concurrency: spec.concurrency_policy() == "Forbid",
        suspended: spec.suspend() == Some(true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest_stored(value: &[u8], revision: u64) -> Result<history::Object, body::Error> {
        Ok(history::Object { rv: revision, ..digest(&decode(value)?) })
    }

    /// The summary, which must be the same from JSON and from protobuf.
    fn stored(json: &str) -> history::Object {
        let summary = digest_stored(json.as_bytes(), 7).unwrap();
        let protobuf = body::encode(&decode(json.as_bytes()).unwrap(), Form::Protobuf).unwrap();
        assert_eq!(digest_stored(&protobuf, 7).unwrap(), summary);
        summary
    }

    #[test]
    fn a_pod_is_summarized() {
        let summary = stored(
            r#"{"apiVersion":"v1","kind":"Pod","metadata":{"namespace":"a","name":"b","uid":"u",
            "ownerReferences":[{"kind":"DaemonSet","name":"d","uid":"o","controller":true}]},
            "spec":{"nodeName":"n","containers":[{"name":"c","resources":{"requests":{"cpu":"1.5","memory":"1Ki"}}}],
            "tolerations":[{"operator":"Exists","tolerationSeconds":3}],
            "affinity":{"nodeAffinity":{"requiredDuringSchedulingIgnoredDuringExecution":{"nodeSelectorTerms":
            [{"matchFields":[{"key":"metadata.name","operator":"In","values":["n"]}]}]}}}},
            "status":{"phase":"Running","conditions":[{"type":"Ready","status":"True"}]}}"#,
        );
        assert_eq!((&summary.key, summary.rv), (&Key::new("pods", "a", "b"), 7));
        assert_eq!(summary.controller().unwrap().uid, "o");
        let expected = history::Pod {
            node: "n".into(),
            phase: PodPhase::Running,
            ready: true,
            requests: Resources { cpu_millis: 1_500, memory_bytes: 1_024 },
            constrained: true,
            target_node: "n".into(),
            tolerates_unreachable: Some(3),
            ..Default::default()
        };
        assert_eq!(summary.facts, Facts::Pod(expected));
    }

    #[test]
    fn surge_rounds_up_and_unavailability_rounds_down() {
        let summary = stored(
            r#"{"apiVersion":"apps/v1","kind":"Deployment","spec":{"replicas":10,
            "strategy":{"rollingUpdate":{"maxSurge":"25%","maxUnavailable":"25%"}}}}"#,
        );
        let expected = history::Deployment { replicas: 10, max_surge: 3, max_unavailable: 2, ..Default::default() };
        assert_eq!(summary.facts, Facts::Deployment(expected));
    }

    #[test]
    fn a_custom_kind_with_a_built_in_name_has_no_facts() {
        let summary = digest_stored(br#"{"apiVersion":"x.io/v1","kind":"Pod","metadata":{"name":"a"}}"#, 1).unwrap();
        assert_eq!((summary.key, summary.facts), (Key::new("", "", "a"), Facts::None));
        assert!(digest_stored(b"k8s:enc:aescbc:v1:key:", 1).is_err());
    }
}
