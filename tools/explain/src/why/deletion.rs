//! Objects that are stuck in Terminating, and objects that are gone.

use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::object::Object;
use fairlead_typed::apps_v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use fairlead_typed::batch_v1::Job;
use fairlead_typed::core_v1::{Namespace, PersistentVolume, Pod};
use fairlead_typed::{Kind as _, metadata};

use super::context::{field, resource};
use super::workloads::selector_text;
use super::{
    Context, Fix, Query, Reference, Report, Risk, Verdict, admission, best, between, examine, id, names, nodes, pods,
    problem, progressing, suspect, volumes,
};
use crate::text::similar;

/// After this long, a finalizer is pointed out.
const FINALIZER_SLOW_SECONDS: u64 = 15;
/// After this long, it counts as stuck. A cloud takes minutes to delete a load balancer or a disk.
const FINALIZER_STUCK_SECONDS: u64 = 1800;
/// The most remaining objects of one resource that are examined.
const REMAINING_MAX: usize = 5;
const CLAIM_PROTECTION: &str = "kubernetes.io/pvc-protection";
const VOLUME_PROTECTION: &str = "kubernetes.io/pv-protection";

pub(super) fn terminating(cx: &Context, object: &Object) -> Report {
    let of_kind = match (&*object.kind.group, &*object.kind.kind) {
        ("", "Pod") => pod(cx, Pod::from_ref(object)),
        ("", "Namespace") => namespace(cx, Namespace::from_ref(object)),
        _ => None,
    };
    // While a volume is in use, its provisioner and attacher keep their finalizers too.
    let mut protections = object.finalizers().filter(|name| [CLAIM_PROTECTION, VOLUME_PROTECTION].contains(name));
    let report = of_kind
        .or_else(|| protections.find_map(|name| finalizer(cx, object, name)))
        .or_else(|| best(object.finalizers().filter_map(|name| finalizer(cx, object, name))));
    let waiting = || pods::waiting(cx, object.deletion_timestamp(), format!("{} is being deleted", id(object)));
    report.unwrap_or_else(waiting).via(object, "is Terminating")
}

fn pod(cx: &Context, pod: &Pod) -> Option<Report> {
    // The kubelet sets the grace period to 0 when it is done.
    let grace = pod.deletion_grace_period_seconds().filter(|seconds| *seconds > 0)?;
    if let Some(report) = pods::node_trouble(cx, pod) {
        return Some(
            report.fix(cx.on("delete", pod, &["--force"]).advice("only if its containers have certainly stopped")),
        );
    }
    if let Some(event) = cx.event(pod, &["FailedKillPod", "FailedUnmount"]) {
        return Some(
            problem("CannotStop", format!("the node cannot stop the pod: {}", event.message()))
                .evidence([cx.cite(event)]),
        );
    }
    let running = pod.status().container_statuses().iter().find(|each| each.state().running().is_some())?;
    let has_hook =
        pod.spec().containers().iter().any(|each| each.lifecycle().is_some_and(|hooks| hooks.pre_stop().is_some()));
    let hook = if has_hook { " for its preStop hook and SIGTERM" } else { " to react to SIGTERM" };
    let summary = format!("container {} has not exited yet; it has a grace period of {grace} s{hook}", running.name());
    Some(match cx.seconds_since(pod.deletion_timestamp()) {
        0 => progressing(summary).fix(cx.on("delete", pod, &["--now"])),
        _ => {
            let summary = format!("the node has not stopped container {} after its grace period", running.name());
            pods::waiting(cx, pod.deletion_timestamp(), summary)
        }
    })
}

fn finalizer(cx: &Context, object: &Object, name: &str) -> Option<Report> {
    let waits_for =
        |what: &str| Some(pods::waiting(cx, object.deletion_timestamp(), format!("{} waits for {what}", id(object))));
    let known = match name {
        CLAIM_PROTECTION => {
            let pod = *volumes::users(cx, object.namespace(), object.name(), "spec.nodeName!=")?.first()?;
            let in_use = || {
                problem("ClaimInUse", format!("{} still uses {}", id(pod), id(object)))
                    .fix(cx.on("delete", pod, &[]).advice("the claim is then removed, which may delete its data"))
            };
            if pod.is_terminating() { examine(cx, pod) } else { Some(in_use()) }
        }
        VOLUME_PROTECTION => {
            let volume = PersistentVolume::from_ref(object);
            let claim = volume.spec().claim_ref().filter(|_| volume.status().phase() == "Bound")?;
            let delete = cx.on_named(
                "delete",
                &Reference::new("v1", "PersistentVolumeClaim", claim.namespace(), claim.name()),
                &[],
            );
            let summary = format!("{} is still bound to the claim {}/{}", id(object), claim.namespace(), claim.name());
            Some(problem("VolumeInUse", summary).fix(delete))
        }
        "foregroundDeletion" => dependents(cx, object)
            .or_else(|| nodes::stopped_component(cx, "kube-controller-manager"))
            .or_else(|| waits_for("its dependents to be deleted, which may be of any kind")),
        // Without this finalizer the garbage collector would delete the dependents that were to be kept.
        "orphan" => nodes::stopped_component(cx, "kube-controller-manager")
            .or_else(|| waits_for("the garbage collector to release its dependents")),
        "customresourcecleanup.apiextensions.k8s.io" => {
            remaining(cx, object.name(), "").or_else(|| waits_for("its custom resources to be deleted"))
        }
        _ => None,
    };
    known.or_else(|| {
        let path = format!("/metadata/finalizers/{}", object.finalizers().position(|each| each == name)?);
        let patch = serde_json::json!([{"op": "test", "path": path, "value": name}, {"op": "remove", "path": path}]);
        let removal = cx.patch(object, &patch).advice("only if its controller is gone");
        Some(held(cx, object, &format!("the finalizer {name}"), Some(removal)).evidence(cx.warnings(object)))
    })
}

fn held(cx: &Context, object: &Object, finalizer: &str, removal: Option<Fix>) -> Report {
    let since = object.deletion_timestamp();
    let summary = format!("no controller has removed {finalizer} from {} in {}", id(object), cx.age(since));
    match cx.seconds_since(since) {
        ..FINALIZER_SLOW_SECONDS => progressing(summary),
        FINALIZER_STUCK_SECONDS.. => removal
            .into_iter()
            .fold(problem("Finalizer", summary), |report, fix| report.fix(fix.risk(Risk::SkipsSafeguard))),
        _ => suspect("Finalizer", summary + "; a clean-up may take minutes, so see whether that controller runs"),
    }
}

/// The API has no index of dependents, so this looks at the usual kinds, and at the owners' kinds to find a cycle.
fn dependents(cx: &Context, owner: &Object) -> Option<Report> {
    let selected_pods = |selector| vec![(resource::<Pod>(), selector_text(selector))];
    let mut lists = match (&*owner.kind.group, &*owner.kind.kind) {
        ("apps", "Deployment") => {
            vec![(resource::<ReplicaSet>(), selector_text(Deployment::from_ref(owner).spec().selector()))]
        }
        ("apps", "ReplicaSet") => selected_pods(ReplicaSet::from_ref(owner).spec().selector()),
        ("apps", "StatefulSet") => selected_pods(StatefulSet::from_ref(owner).spec().selector()),
        ("apps", "DaemonSet") => selected_pods(DaemonSet::from_ref(owner).spec().selector()),
        ("batch", "Job") => selected_pods(Job::from_ref(owner).spec().selector()),
        ("batch", "CronJob") => vec![(resource::<Job>(), String::new())],
        // A pod owns its ephemeral volumes' claims.
        ("", "Pod") => vec![("PersistentVolumeClaim.v1.".to_owned(), String::new())],
        (group, kind) => vec![(format!("{kind}.{group}"), String::new()), (resource::<Pod>(), String::new())],
    };
    lists.extend(metadata(owner).owner_references().iter().map(|each| {
        let group = each.api_version().split_once('/').map_or("", |(group, _)| group);
        (format!("{}.{group}", each.kind()), String::new())
    }));
    let objects = lists
        .into_iter()
        .flat_map(|(resource, labels)| cx.list_any(resource, owner.namespace(), &labels, "").unwrap_or_default());
    let blocking = objects.filter_map(|object| {
        let mut references = metadata(object).owner_references().iter();
        Some((
            object,
            references.position(|each| each.uid() == owner.uid() && each.block_owner_deletion() == Some(true))?,
        ))
    });
    best(blocking.take(REMAINING_MAX).filter_map(|(dependent, reference)| match cx.is_visiting(dependent) {
        true => Some(cycle(cx, owner, dependent, reference)),
        false => dependent.deletion_timestamp().and_then(|_| examine(cx, dependent)),
    }))
}

/// `reference` is the index of `owner` among the dependent's owners. The fix leaves every owner in place.
fn cycle(cx: &Context, owner: &Object, dependent: &Object, reference: usize) -> Report {
    let path = |field| format!("/metadata/ownerReferences/{reference}/{field}");
    let patch = serde_json::json!([
        {"op": "test", "path": path("uid"), "value": owner.uid()},
        {"op": "replace", "path": path("blockOwnerDeletion"), "value": false},
    ]);
    let summary = format!("{} and {} are in a cycle of owners, and each waits for the other", id(owner), id(dependent));
    problem("OwnerCycle", summary).fix(cx.patch(dependent, &patch))
}

fn remaining(cx: &Context, resource: &str, namespace: &str) -> Option<Report> {
    let terminating =
        cx.sample(resource.to_owned(), namespace).iter().filter(|each| each.deletion_timestamp().is_some());
    best(
        terminating
            .take(REMAINING_MAX)
            .filter_map(|each| examine(cx, cx.get_any(resource.to_owned(), each.namespace(), each.name()).found()?)),
    )
}

fn namespace(cx: &Context, namespace: &Namespace) -> Option<Report> {
    let message =
        |kind| namespace.status().condition(kind).filter(|each| each.status() == "True").map(|each| each.message());
    let contents = message("NamespaceContentRemaining").and_then(|text| text.split_once(": "));
    let contents = contents
        .into_iter()
        .flat_map(|(_, list)| list.split(", "))
        .filter_map(|item| remaining(cx, item.split(' ').next()?, namespace.name()));
    let discovery = message("NamespaceDeletionDiscoveryFailure").map(|text| {
        let version = between(text, "server APIs: ", ":").and_then(|version| version.split_once('/'));
        let api = version.and_then(|(group, version)| {
            cx.get_any("APIService.v1.apiregistration.k8s.io".to_owned(), "", &format!("{version}.{group}")).found()
        });
        api.and_then(|api| examine(cx, api)).unwrap_or_else(|| problem("APIServiceUnavailable", text.to_owned()))
    });
    let refusal = message("NamespaceDeletionContentFailure")
        .filter(|text| !text.contains("unexpected items still remain"))
        .map(|text| {
            between(text, "failed calling webhook \"", "\"").map_or_else(
                || problem("Rejected", text.to_owned()),
                |name| admission::unreachable_webhook(cx, name, text),
            )
        });
    let foreign = namespace.spec().finalizers().iter().filter(|name| *name != "kubernetes").map(|name| {
        let path = format!("/api/v1/namespaces/{}/finalize", namespace.name());
        let removal = cx
            .kubectl("", &["replace", "--raw", &path, "-f", "FILE"])
            .advice("the namespace as JSON, without that finalizer");
        held(cx, namespace, &format!("the finalizer {name} of the spec"), Some(removal))
    });
    let unreadable =
        || message("NamespaceFinalizersRemaining").map(|_| held(cx, namespace, "the finalizers of some objects", None));
    let conditions = namespace.status().conditions().iter().filter(|each| each.status() == "True");
    Some(
        best(contents.chain(discovery).chain(refusal).chain(foreign))
            .or_else(unreadable)?
            .evidence(conditions.map(|each| each.message().to_owned())),
    )
}

/// The namespaces that have an object of this name.
pub(super) fn elsewhere(cx: &Context, resource: String, name: &str) -> Option<String> {
    let found = cx.list_any(resource, "", "", &field("metadata.name", name)).filter(|found| !found.is_empty())?;
    Some(format!("one with that name exists in namespace {}", names(found.iter().map(Object::namespace))))
}

pub(super) fn gone(cx: &Context, kind: &GroupVersionKind, namespace: &str, name: &str) -> Report {
    let (resource, id) =
        (format!("{}.{}.{}", kind.kind, kind.version, kind.group), format!("{}/{name}", kind.kind.to_lowercase()));
    let events = cx.events_named(&kind.kind, namespace, name);
    let deletion = cx
        .lines(Query::Deletion { resource: resource.clone(), namespace: namespace.to_owned(), name: name.to_owned() })
        .first();
    let last_uid = events.first().map(|event| event.involved_object().uid());
    let cause = events.iter().filter(|event| Some(event.involved_object().uid()) == last_uid).find(|event| {
        matches!(event.reason(), "Preempted" | "Evicted" | "TaintManagerEviction" | "OwnerRefInvalidNamespace")
            && !event.message().starts_with("Cancelling")
    });
    let place = if namespace.is_empty() { String::new() } else { format!(" in namespace {namespace}") };
    let (reason, summary) = match (deletion, cause) {
        (None, None) if events.is_empty() => {
            ("NotFound", format!("{id} does not exist{place}, and there is no record of it"))
        }
        (None, None) => ("Deleted", format!("{id} was deleted; there is no record of who did it")),
        _ => {
            let by = deletion.map(|by| format!(" {by}")).unwrap_or_default();
            let cause = cause.map(|event| format!(" ({}: {})", event.reason(), event.message())).unwrap_or_default();
            ("Deleted", format!("{id} was deleted{by}{cause}"))
        }
    };
    let report =
        Report::new(Verdict::Gone, reason, summary).evidence(events.iter().take(5).map(|event| cx.cite(event)));
    if reason == "Deleted" {
        return report;
    }
    let near = similar(name, cx.sample(resource.clone(), namespace).iter().map(Object::name));
    let no_namespace = !namespace.is_empty() && cx.get::<Namespace>("", namespace).is_absent();
    report
        .evidence(no_namespace.then(|| format!("namespace {namespace} does not exist")))
        .evidence(near.map(|near| format!("a similar name exists: {near}")))
        .evidence(elsewhere(cx, resource, name))
}
