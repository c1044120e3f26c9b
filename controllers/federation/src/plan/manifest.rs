//! Turns an object on the hub into the manifest for one member.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_api::json;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::patch::{self, Strictness};
use fairlead_federation_api::{GROUP, MULTICLUSTER, ObjectId};
use fairlead_typed::apps_v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use fairlead_typed::batch_v1::{CronJob, Job};
use fairlead_typed::core_v1::{
    ConfigMap, Namespace, Pod, PodSchedulingGate, PodSpec, PodTemplateSpec, ReplicationController, Secret, Service,
    ServiceAccount,
};
use fairlead_typed::rbac_v1::ClusterRole;
use fairlead_typed::{Kind, Struct as _, metadata};

use crate::kinds::{AT_MOST_ONE, Amounts, SHADOW, Served, as_kind, edit_as};
use crate::policy::Rule;

/// With a status beside it, a Work stays below the store's limit of 1.5 MiB.
pub(crate) const BYTES_MAX: usize = 1400 << 10;
/// Each cluster has its own values of these.
const LOCAL_ANNOTATIONS: [&str; 3] = [
    "kubectl.kubernetes.io/last-applied-configuration",
    "deployment.kubernetes.io/revision",
    "deprecated.daemonset.template.generation",
];
/// Each cluster's own keys and CAs, by kind, namespace and name.
const LOCAL_OBJECTS: [(&str, &str, &str); 4] = [
    ("Secret", "kube-system", "fairlead-keys"),
    ("ConfigMap", "kube-public", "cluster-info"),
    ("ConfigMap", "kube-system", "extension-apiserver-authentication"),
    ("ConfigMap", "kube-system", "kube-apiserver-legacy-service-account-token-tracking"),
];

pub(crate) fn from_json(text: &str) -> Option<Map> {
    json::decode_free(text.as_bytes(), json::Unknown::Ignore).ok().map(|decoded| decoded.fields)
}

/// A Work's manifest as its built-in kind.
pub(super) fn typed<K: Kind>(text: &str) -> Option<K> {
    let mut object = K::default();
    object.fields = from_json(text)?;
    Some(object)
}

/// Whether an object belongs to the hub itself, so that no policy selects it.
pub(crate) fn is_local(object: &Object) -> bool {
    let local_secrets = ["kubernetes.io/service-account-token", "bootstrap.kubernetes.io/token", "helm.sh/release.v1"];
    let labels = metadata(object).labels();
    object.kind.group == GROUP
        || LOCAL_OBJECTS.contains(&(&*object.kind.kind, object.namespace(), object.name()))
        || (object.kind.group == "rbac.authorization.k8s.io" && object.name().starts_with("fairlead:"))
        || (object.kind.kind == "CustomResourceDefinition" && object.name().ends_with(GROUP))
        || (object.kind.kind == "Namespace" && object.name().starts_with("fairlead-"))
        || [SHADOW, "kubernetes.io/bootstrapping"].iter().any(|key| labels.contains_key(key))
        || as_kind::<ConfigMap>(object).is_some_and(|it| it.name() == "kube-root-ca.crt")
        || as_kind::<ServiceAccount>(object).is_some_and(|it| it.name() == "default")
        || as_kind::<Service>(object).is_some_and(|it| (it.namespace(), it.name()) == ("default", "kubernetes"))
        || as_kind::<Secret>(object).is_some_and(|it| local_secrets.contains(&it.type_()))
}

/// A label that is added later does not make a placed object the hub's own: its copies would get no further change.
pub(crate) fn stays_on_hub(object: &Object, is_placed: bool) -> bool {
    let unlabeled = || {
        let mut object = object.clone();
        object.metadata_mut().remove("labels");
        object
    };
    is_local(object) && (!is_placed || is_local(&unlabeled()))
}

/// The object without what the hub's apiserver has added or allocated.
pub(super) fn portable(source: &Object) -> Object {
    let mut object = source.clone();
    object.fields.remove("status");
    object.metadata_mut().retain(|field, _| ["name", "namespace", "labels", "annotations"].contains(&field));
    object.metadata_mut().map_entry("annotations").retain(|key, _| !LOCAL_ANNOTATIONS.contains(&key));
    edit_as(&mut object, |service: &mut Service| {
        // Only what a client has set has a field manager.
        let is_given = |path: &[&str]| {
            source.managed_fields().iter().any(|entry| entry.at(&["fieldsV1"]).is_some_and(|set| owns(set, path)))
        };
        for port in service.spec_mut().ports_mut().iter_mut() {
            let key = format!(r#"k:{{"port":{},"protocol":"{}"}}"#, port.port(), port.protocol());
            if !is_given(&["f:spec", "f:ports", &key, "f:nodePort"]) {
                port.set_node_port(0);
            }
        }
        let allocated = ["clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy", "healthCheckNodePort"];
        service.fields.map_entry("spec").retain(|field, value| {
            !allocated.contains(&field)
                || value.as_str() == Some("None")
                || is_given(&["f:spec", &format!("f:{field}")])
        });
    });
    edit_as(&mut object, |job: &mut Job| {
        // The hub deletes it in time. A deletion by the member would be repaired as drift, and the Job would run again.
        job.spec_mut().clear_ttl_seconds_after_finished();
        if job.spec().manual_selector() != Some(true) {
            let is_portable = |key: &str| !key.ends_with("controller-uid");
            job.spec_mut().clear_selector();
            job.spec_mut().template_mut().metadata_mut().labels_mut().retain(is_portable);
            job.metadata_mut().labels_mut().retain(is_portable);
        }
    });
    edit_as(&mut object, |role: &mut ClusterRole| {
        if role.aggregation_rule().is_some() {
            role.clear_rules();
        }
    });
    object
}

fn owns(field_set: &Value, path: &[&str]) -> bool {
    from_json(&json::to_string(field_set)).is_some_and(|set| Value::Map(set).at(path).is_some())
}

/// Applies a rule of an override policy.
pub(super) fn patched(mut object: Object, rule: &Rule, is_custom: bool) -> Result<Object, String> {
    let (id, merge) = (ObjectId::of(&object), if is_custom { patch::Kind::Merge } else { patch::Kind::Strategic });
    for (kind, body) in [(merge, &rule.merge), (patch::Kind::Json, &rule.json_patch)] {
        let Some(body) = body else { continue };
        if kind == patch::Kind::Json {
            // The apiserver's message for a JSON patch does not name the operation that failed.
            let operations = patch::json::Patch::read(fairlead_federation_api::encode(body));
            let tried = operations.and_then(|(operations, _)| operations.apply(&mut object.fields.clone().into()));
            tried.map_err(|error| error.to_string())?;
        }
        let result = patch::patch(kind, &object, body.to_string().as_bytes(), Strictness::Strict);
        // A message can quote the whole patched object, and users who may not read Secrets can read it.
        object = result.map_err(|status| without_secrets(&id, &status.message))?.object;
    }
    if ObjectId::of(&object) == id { Ok(object) } else { Err("it changes the kind, name or namespace".into()) }
}

/// Shortens an apiserver's message about an object. For a Secret it also drops all quoted values.
pub(crate) fn without_secrets(id: &ObjectId, message: &str) -> String {
    const ENDS: usize = 300;
    if let ("Secret", Some(first), Some(last)) = (id.kind.as_str(), message.find('"'), message.rfind('"')) {
        return format!("{}…{}", &message[..first], &message[last + 1..]);
    }
    match message.len().checked_sub(ENDS).filter(|tail| *tail > ENDS) {
        Some(tail) => {
            format!(
                "{}…{}",
                &message[..message.floor_char_boundary(ENDS)],
                &message[message.floor_char_boundary(tail)..]
            )
        }
        None => message.into(),
    }
}

pub(crate) fn replicas(object: &Object, path: &str) -> Option<i64> {
    let path: Vec<_> = path.split('.').skip(1).collect();
    let (first, rest) = path.split_first()?;
    Some(object.fields.get(first)?.at(rest)?.as_int()?.clamp(0, i32::MAX.into()))
}

pub(crate) fn set_replicas(object: &mut Object, path: &str, count: Option<i64>) {
    let Some((parents, field)) = path.rsplit_once('.') else { return };
    let parent = parents.split('.').skip(1).fold(&mut object.fields, |map, step| map.map_entry(step.to_owned()));
    match count {
        Some(count) => parent.insert(field.to_owned(), count),
        None => parent.remove(field),
    };
}

pub(crate) fn partition(set: &StatefulSet) -> i64 {
    set.spec().update_strategy().rolling_update().and_then(|update| update.partition()).unwrap_or(0)
}

/// Custom workloads have their template where the built-in ones do.
pub(crate) fn template(object: &Object) -> Option<&PodTemplateSpec> {
    Some(PodTemplateSpec::from_map(object.fields.map("spec")?.map("template")?))
}

/// The spec of an object's pods.
pub(crate) fn pod_spec(object: &Object) -> Option<&PodSpec> {
    let of_cron_job = || Some(as_kind::<CronJob>(object)?.spec().job_template().spec().template().spec());
    let of_any = || template(object).map(PodTemplateSpec::spec);
    as_kind::<Pod>(object).map(Pod::spec).or_else(of_cron_job).or_else(of_any)
}

/// Whether an object may run pods. That is assumed of custom resources, except those known to route traffic.
pub(crate) fn is_workload(object: &Object, served: &Served) -> bool {
    let routes_traffic = [MULTICLUSTER, "gateway.networking.k8s.io"].contains(&&*object.kind.group);
    !routes_traffic && (served.custom || pod_spec(object).is_some())
}

pub(crate) fn pod_security(namespace: &Namespace) -> BTreeMap<String, String> {
    let labels = namespace.labels().filter(|(key, _)| key.starts_with("pod-security.kubernetes.io/"));
    labels.map(|(key, value)| (key.into(), value.into())).collect()
}

pub(crate) fn requests(pod: &PodSpec) -> Amounts {
    let requests = pod.requests();
    [requests.get("cpu").map_or(0, |it| it.milli_value()), requests.get("memory").map_or(0, |it| it.value()), 1]
}

/// Makes the object's pods wait for the agent's permit. Returns their grace period, or `None` if the kind has no known template.
pub(super) fn gate(object: &mut Object) -> Option<u64> {
    let (work, mut grace) = (ObjectId::of(object).record_name(), None);
    let mut gate = |template: &mut PodTemplateSpec| {
        template.metadata_mut().labels_mut().insert(AT_MOST_ONE, work.as_str());
        template.spec_mut().scheduling_gates_mut().push(PodSchedulingGate::default().with_name(AT_MOST_ONE));
        grace = Some(template.spec().termination_grace_period_seconds().unwrap_or(30).clamp(0, i32::MAX.into()));
    };
    edit_as(object, |it: &mut Deployment| gate(it.spec_mut().template_mut()));
    edit_as(object, |it: &mut StatefulSet| gate(it.spec_mut().template_mut()));
    edit_as(object, |it: &mut DaemonSet| gate(it.spec_mut().template_mut()));
    edit_as(object, |it: &mut ReplicaSet| gate(it.spec_mut().template_mut()));
    edit_as(object, |it: &mut ReplicationController| gate(it.spec_mut().template_mut()));
    edit_as(object, |it: &mut Job| gate(it.spec_mut().template_mut()));
    edit_as(object, |it: &mut CronJob| gate(it.spec_mut().job_template_mut().spec_mut().template_mut()));
    grace.map(i64::cast_unsigned)
}

/// The ConfigMaps, Secrets and ServiceAccount that an object names, each as `KIND/NAME`.
pub(super) fn needs(object: &Object) -> BTreeSet<String> {
    let (mut maps, mut secrets, mut accounts) = (Vec::new(), Vec::new(), Vec::new());
    if let Some(account) = as_kind::<ServiceAccount>(object) {
        secrets.extend(account.image_pull_secrets().iter().map(|it| it.name()));
    }
    if let Some(pod) = pod_spec(object) {
        accounts.push(pod.service_account_name());
        secrets.extend(pod.image_pull_secrets().iter().map(|it| it.name()));
        for container in pod.all_containers() {
            for source in container.env_from() {
                maps.extend(source.config_map_ref().map(|it| it.name()));
                secrets.extend(source.secret_ref().map(|it| it.name()));
            }
            for source in container.env().iter().filter_map(|variable| variable.value_from()) {
                maps.extend(source.config_map_key_ref().map(|it| it.name()));
                secrets.extend(source.secret_key_ref().map(|it| it.name()));
            }
        }
        for volume in pod.volumes() {
            maps.extend(volume.config_map().map(|it| it.name()));
            secrets.extend(volume.secret().map(|it| it.secret_name()));
            secrets.extend(volume.csi().and_then(|it| it.node_publish_secret_ref()).map(|it| it.name()));
            for source in volume.projected().into_iter().flat_map(|it| it.sources()) {
                maps.extend(source.config_map().map(|it| it.name()));
                secrets.extend(source.secret().map(|it| it.name()));
            }
        }
    }
    let mut needs = BTreeSet::new();
    for (kind, names) in [("ConfigMap", maps), ("Secret", secrets), ("ServiceAccount", accounts)] {
        needs.extend(names.iter().filter(|name| !name.is_empty()).map(|name| format!("{kind}/{name}")));
    }
    needs
}
