//! Objects of this group that upstream refuses, with its words for each; what becomes of good ones, and their rows.

use crate::check::testing::{
    each_change_is_refused, each_is_created_as, each_is_defaulted, each_is_refused, each_is_updated_to,
    each_is_warned_of, each_prints,
};
use crate::core::pod::template_test::each_bad_template_is_refused;
use crate::strategy::Part;

const SPEC: &str = "selector: {matchLabels: {x: z}}, template: {metadata: {labels: {x: z}}, spec: {containers: [{name: app, image: i}]}}";

/// What the pods of a template get.
const PODS: &str = "spec.template.spec.restartPolicy = Always\nspec.template.spec.dnsPolicy = ClusterFirst
    spec.template.spec.schedulerName = default-scheduler\nspec.template.spec.securityContext = {}
    spec.template.spec.terminationGracePeriodSeconds = 30
    spec.template.spec.containers[0].imagePullPolicy = Always
    spec.template.spec.containers[0].terminationMessagePath = /dev/termination-log
    spec.template.spec.containers[0].terminationMessagePolicy = File";

const NEGATIVE: &str = "must be greater than or equal to 0";
const MORE: &str = "cannot be greater than status.replicas";
const LABELS: &str =
    "spec.template.metadata.labels: Invalid value: {\"x\":\"z\"}: `selector` does not match template `labels`";

fn good(kind: &str, more: &str) -> String {
    format!(
        "{{apiVersion: apps/v1, kind: {kind}, metadata: {{name: a, namespace: b, creationTimestamp: '2023-11-14T22:00:00Z'}}, spec: \
         {{{SPEC}{more}}}}}"
    )
}

/// What all of them refuse that keep pods running; `of` is what complaints call the kind.
#[track_caller]
fn lasting_pods(resource: &'static str, kind: &str, of: &str) {
    let (base, forbidden) = (good(kind, ""), format!("activeDeadlineSeconds in {of} is not Supported"));
    each_is_refused(
        "apps",
        resource,
        &base,
        &[
            ("metadata.name -", "metadata.name: Required value: name or generateName is required"),
            ("spec.minReadySeconds = -1", &format!("spec.minReadySeconds: Invalid value: -1: {NEGATIVE}")),
            (
                "spec.template.spec.restartPolicy = Never",
                "spec.template.spec.restartPolicy: Unsupported value: \"Never\": supported values: \"Always\"",
            ),
            (
                "spec.template.spec.activeDeadlineSeconds = 5",
                &format!("spec.template.spec.activeDeadlineSeconds: Forbidden: {forbidden}"),
            ),
        ],
    );
}

#[test]
fn deployments_are_judged_in_upstreams_words() {
    let base = good("Deployment", "");
    each_bad_template_is_refused("apps", "deployments", &base, "spec.template");
    lasting_pods("deployments", "Deployment", "ReplicaSet");
    each_is_refused(
        "apps",
        "deployments",
        &base,
        &[
            ("spec.replicas = -1", &format!("spec.replicas: Invalid value: -1: {NEGATIVE}")),
            ("spec.selector -", &format!("spec.selector: Required value\n{LABELS}")),
            ("spec.selector = {}", "spec.selector: Invalid value: {}: empty selector is invalid for deployment"),
            (
                "spec.selector = {matchExpressions: [{key: x, operator: Like}]}",
                "spec.selector.matchExpressions[0].operator: Invalid value: \"Like\": not a valid selector operator
                 spec.selector: Invalid value: {\"matchExpressions\":[{\"key\":\"x\",\"operator\":\"Like\"}]}: invalid label selector",
            ),
            ("spec.selector.matchLabels = {x: other}", LABELS),
            (
                "spec.strategy = {type: Recreate, rollingUpdate: {}}",
                "spec.strategy.rollingUpdate: Forbidden: may not be specified when strategy `type` is 'Recreate'",
            ),
            (
                "spec.strategy = {type: Slowly}",
                "spec.strategy: Unsupported value: {\"Type\":\"Slowly\",\"RollingUpdate\":null}: supported values: \"Recreate\", \
                 \"RollingUpdate\"",
            ),
            (
                "spec.strategy = {rollingUpdate: {maxSurge: 0, maxUnavailable: 0}}",
                "spec.strategy.rollingUpdate.maxUnavailable: Invalid value: 0: may not be 0 when `maxSurge` is 0",
            ),
            (
                "spec.strategy = {rollingUpdate: {maxSurge: -1, maxUnavailable: 150%}}",
                &format!(
                    "spec.strategy.rollingUpdate.maxSurge: Invalid value: -1: {NEGATIVE}
                     spec.strategy.rollingUpdate.maxUnavailable: Invalid value: \"150%\": must not be greater than 100%"
                ),
            ),
            ("spec.revisionHistoryLimit = -1", &format!("spec.revisionHistoryLimit: Invalid value: -1: {NEGATIVE}")),
            (
                "spec.progressDeadlineSeconds = 5\nspec.minReadySeconds = 5",
                "spec.progressDeadlineSeconds: Invalid value: 5: must be greater than minReadySeconds",
            ),
        ],
    );
    each_change_is_refused(
        "apps",
        "deployments",
        Part::Main,
        &base,
        &[(
            "spec.selector.matchExpressions = [{key: x, operator: Exists}]",
            "spec.selector: Invalid value: {\"matchLabels\":{\"x\":\"z\"},\"matchExpressions\":[{\"key\":\"x\",\"operator\":\"Exists\"}]}: \
             field is immutable",
        )],
    );
    each_change_is_refused(
        "apps",
        "deployments",
        Part::Status,
        &base.replacen("spec:", "status: {collisionCount: 2}, spec:", 1),
        &[
            ("status.updatedReplicas = 1", &format!("status.updatedReplicas: Invalid value: 1: {MORE}")),
            ("status.collisionCount = 1", "status.collisionCount: Invalid value: 1: cannot be decremented"),
            ("status -", "status.collisionCount: Invalid value: 0: cannot be decremented"),
        ],
    );
}

#[test]
fn deployments_roll_by_quarters_and_count_their_generations() {
    let base = good("Deployment", "");
    each_is_defaulted(
        "apps",
        "deployments",
        &base,
        &[(
            "",
            &format!(
                "{PODS}\nspec.replicas = 1\nspec.revisionHistoryLimit = 10\nspec.progressDeadlineSeconds = 600
                 spec.strategy = {{type: RollingUpdate, rollingUpdate: {{maxSurge: 25%, maxUnavailable: 25%}}}}"
            ),
        )],
    );
    each_is_created_as("apps", "deployments", &base, &[("status.replicas = 1", "status -\nmetadata.generation = 1")]);
    each_is_updated_to(
        "apps",
        "deployments",
        Part::Main,
        &base.replace("name: a,", "name: a, generation: 4,"),
        &[
            ("status.replicas = 1\nmetadata.labels = {a: b}", "status -"),
            ("metadata.annotations = {a: b}", "metadata.generation = 5"),
            ("spec.replicas = 3", "metadata.generation = 5"),
        ],
    );
    each_is_updated_to(
        "apps",
        "deployments",
        Part::Status,
        &base,
        &[("metadata.labels = {a: b}\nspec.replicas = 3", "metadata.labels -\nspec.replicas -")],
    );
    each_is_warned_of(
        "apps",
        "deployments",
        &base,
        &[(
            "metadata.name = a.b",
            "metadata.name: this is used in Pod names and hostnames, which can result in surprising behavior; a DNS label is \
             recommended: [must not contain dots]",
        )],
    );
}

#[test]
fn replica_sets_count_and_daemon_sets_roll_one_by_one_by_default() {
    let rolling = "metadata.annotations[\"deprecated.daemonset.template.generation\"] = '0'
        spec.revisionHistoryLimit = 10
        spec.updateStrategy = {type: RollingUpdate, rollingUpdate: {maxUnavailable: 1, maxSurge: 0}}";
    for (resource, kind, defaults) in
        [("replicasets", "ReplicaSet", "spec.replicas = 1"), ("daemonsets", "DaemonSet", rolling)]
    {
        let (base, defaults) = (good(kind, ""), format!("{PODS}\n{defaults}"));
        each_is_defaulted("apps", resource, &base, &[("", &defaults)]);
    }
    let waits = "metadata.annotations[\"deprecated.daemonset.template.generation\"] = '3'
        spec.updateStrategy = {type: OnDelete}";
    each_is_defaulted(
        "apps",
        "daemonsets",
        &good("DaemonSet", ""),
        &[(waits, &format!("{PODS}\nspec.revisionHistoryLimit = 10"))],
    );
}

#[test]
fn replica_sets_are_judged_in_upstreams_words() {
    let base = good("ReplicaSet", "");
    each_bad_template_is_refused("apps", "replicasets", &base, "spec.template");
    lasting_pods("replicasets", "ReplicaSet", "ReplicaSet");
    each_is_refused(
        "apps",
        "replicasets",
        &base,
        &[
            ("spec.replicas = -1", &format!("spec.replicas: Invalid value: -1: {NEGATIVE}")),
            ("spec.selector -", &format!("spec.selector: Required value\n{LABELS}")),
            ("spec.selector.matchLabels = {x: other}", LABELS),
        ],
    );
    each_change_is_refused(
        "apps",
        "replicasets",
        Part::Status,
        &base,
        &[
            ("status.fullyLabeledReplicas = 1", &format!("status.fullyLabeledReplicas: Invalid value: 1: {MORE}")),
            ("status.terminatingReplicas = -1", &format!("status.terminatingReplicas: Invalid value: -1: {NEGATIVE}")),
        ],
    );
}

#[test]
fn stateful_sets_are_judged_in_upstreams_words() {
    let base = good("StatefulSet", ", serviceName: s");
    lasting_pods("statefulsets", "StatefulSet", "StatefulSet");
    let claim = "{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}";
    each_is_refused(
        "apps",
        "statefulsets",
        &base,
        &[
            ("metadata.name = a.b", "metadata.name: Invalid value: \"a.b\": must not contain dots"),
            ("spec.replicas = -1", &format!("spec.replicas: Invalid value: -1: {NEGATIVE}")),
            ("spec.selector = {}", "spec.selector: Invalid value: {}: empty selector is invalid for statefulset"),
            ("spec.selector.matchLabels = {x: other}", LABELS),
            (
                "spec.podManagementPolicy = Random",
                "spec.podManagementPolicy: Invalid value: \"Random\": must be 'OrderedReady' or 'Parallel'",
            ),
            (
                "spec.updateStrategy = {type: Slowly}",
                "spec.updateStrategy: Invalid value: {\"Type\":\"Slowly\",\"RollingUpdate\":null}: must be 'RollingUpdate' or \
                 'OnDelete'",
            ),
            (
                "spec.updateStrategy = {rollingUpdate: {partition: -1}}",
                &format!("spec.updateStrategy.rollingUpdate.partition: Invalid value: -1: {NEGATIVE}"),
            ),
            (
                "spec.persistentVolumeClaimRetentionPolicy = {whenScaled: Keep}",
                "spec.persistentVolumeClaimRetentionPolicy.whenScaled: Unsupported value: \"Keep\": supported values: \"Retain\", \
                 \"Delete\"",
            ),
            ("spec.ordinals = {start: -1}", &format!("spec.ordinals.start: Invalid value: -1: {NEGATIVE}")),
            ("spec.serviceName = a.b", "spec.serviceName: Invalid value: \"a.b\": must not contain dots"),
            (
                "spec.volumeClaimTemplates = [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce]}}]",
                "spec.volumeClaimTemplates[0].spec.resources[storage]: Required value",
            ),
            (
                &format!(
                    "spec.volumeClaimTemplates = [{claim}]
                     spec.template.spec.hostname = a.b
                     spec.template.spec.containers[0].volumeMounts = [{{name: data, mountPath: /data}}]"
                ),
                "",
            ),
            // Upstream judges a template's metadata twice.
            (
                "spec.template.metadata.annotations = {controller.kubernetes.io/pod-deletion-cost: a}",
                "spec.template.annotations[controller.kubernetes.io/pod-deletion-cost]: Invalid value: \"a\": must be a 32bit integer
                 spec.template.annotations[controller.kubernetes.io/pod-deletion-cost]: Invalid value: \"a\": must be a 32bit integer",
            ),
            ("spec.template.spec.containers[0].image -", "spec.template.spec.containers[0].image: Required value"),
            ("spec.template.spec.containers[0].name = a.b", "spec.template.spec.containers[0].name: Invalid value: \"a.b\": must not \
              contain dots"),
            (
                "spec.selector = {matchExpressions: [{key: x, operator: Like}]}",
                "spec.selector.matchExpressions[0].operator: Invalid value: \"Like\": not a valid selector operator
                 spec.selector: Invalid value: {\"matchExpressions\":[{\"key\":\"x\",\"operator\":\"Like\"}]}",
            ),
            (
                "spec.updateStrategy = {type: OnDelete, rollingUpdate: {partition: 1}}",
                "spec.updateStrategy.rollingUpdate: Invalid value: {\"Partition\":1,\"MaxUnavailable\":null}: only \
                 allowed for updateStrategy 'RollingUpdate'",
            ),
            (
                "spec.persistentVolumeClaimRetentionPolicy = {whenDeleted: Keep, whenScaled: Keep}",
                "spec.persistentVolumeClaimRetentionPolicy.whenDeleted: Unsupported value: \"Keep\": supported \
                 values: \"Retain\", \"Delete\"
                 spec.persistentVolumeClaimRetentionPolicy.whenScaled: Unsupported value: \"Keep\": supported \
                 values: \"Retain\", \"Delete\"",
            ),
            (
                "spec.minReadySeconds = -1
                 spec.replicas = -1
                 spec.ordinals = {start: -1}",
                "spec.replicas: Invalid value: -1: must be greater than or equal to 0
                 spec.minReadySeconds: Invalid value: -1: must be greater than or equal to 0
                 spec.ordinals.start: Invalid value: -1: must be greater than or equal to 0",
            ),
            (
                "spec.volumeClaimTemplates = [{metadata: {name: a.b}, spec: {accessModes: [ReadWriteOnce], \
                 resources: {requests: {storage: 1Gi}}}}]",
                "spec.template.spec.volumes[0].name: Invalid value: \"a.b\": must not contain dots",
            ),
            (
                "spec.volumeClaimTemplates = [{spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: \
                 1Gi}}}}]",
                "spec.template.spec.volumes[0].persistentVolumeClaim.claimName: Required value
                 spec.template.spec.volumes[0].name: Required value",
            ),
            (
                "spec.volumeClaimTemplates = [{metadata: {name: d}, spec: {accessModes: [X], resources: {requests: \
                 {storage: '0'}}}}]",
                "spec.volumeClaimTemplates[0].spec.accessModes: Unsupported value: \"X\": supported values: \
                 \"ReadOnlyMany\", \"ReadWriteMany\", \"ReadWriteOnce\", \"ReadWriteOncePod\"
                 spec.volumeClaimTemplates[0].spec.resources[storage]: Invalid value: \"0\": must be greater than zero",
            ),
            (
                "spec.template.spec.restartPolicy = OnFailure
                 spec.template.spec.activeDeadlineSeconds = 0",
                "spec.template.spec.activeDeadlineSeconds: Invalid value: 0: must be between 1 and 2147483647, \
                 inclusive
                 spec.template.spec.restartPolicy: Unsupported value: \"OnFailure\": supported values: \"Always\"
                 spec.template.spec.activeDeadlineSeconds: Forbidden: activeDeadlineSeconds in StatefulSet is not \
                 Supported",
            ),
        ],
    );
    const SAID: &str = "spec: Forbidden: updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', \
        'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden";
    each_change_is_refused(
        "apps",
        "statefulsets",
        Part::Main,
        &base,
        &[
            ("spec.replicas = 3\nspec.template.metadata.labels.more = a\nspec.minReadySeconds = 3", ""),
            ("spec.serviceName = other", SAID),
            (&format!("spec.volumeClaimTemplates = [{claim}]"), SAID),
        ],
    );
    each_change_is_refused(
        "apps",
        "statefulsets",
        Part::Status,
        &base,
        &[(
            "status = {replicas: 2, availableReplicas: 1}",
            "status.availableReplicas: Invalid value: 1: cannot be greater than status.readyReplicas",
        )],
    );
}

#[test]
fn stateful_sets_get_an_order_and_claims_that_wait() {
    let base = good("StatefulSet", "").replace(
        SPEC,
        "template: {spec: {restartPolicy: Always, dnsPolicy: ClusterFirst, schedulerName: \
        default-scheduler, securityContext: {}, terminationGracePeriodSeconds: 30}}",
    );
    const SPEC_DEFAULTS: &str =
        "spec.podManagementPolicy = OrderedReady\nspec.replicas = 1\nspec.revisionHistoryLimit = 10
        spec.persistentVolumeClaimRetentionPolicy = {whenDeleted: Retain, whenScaled: Retain}";
    each_is_defaulted(
        "apps",
        "statefulsets",
        &base,
        &[
            (
                "",
                &format!(
                    "{SPEC_DEFAULTS}\nspec.updateStrategy = {{type: RollingUpdate, rollingUpdate: {{partition: 0}}}}"
                ),
            ),
            (
                "spec.updateStrategy = {type: OnDelete}\nspec.volumeClaimTemplates = [{metadata: {name: d}}]",
                &format!(
                    "{SPEC_DEFAULTS}\nspec.volumeClaimTemplates = [{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: d}}, \
                     spec: {{volumeMode: Filesystem}}, status: {{phase: Pending}}}}]"
                ),
            ),
        ],
    );
    // A feature that is off in 1.36.
    let unavailable = "spec.updateStrategy = {rollingUpdate: {maxUnavailable: 2}}";
    each_is_created_as("apps", "statefulsets", &base, &[(unavailable, "spec.updateStrategy -")]);
    each_is_warned_of(
        "apps",
        "statefulsets",
        &base,
        &[(
            "spec.revisionHistoryLimit = -1
             spec.volumeClaimTemplates = [{spec: {resources: {requests: {storage: 100m}}}}]",
            "spec.volumeClaimTemplates[0].resources.requests[storage]: fractional byte value \"100m\" is invalid, must be an integer
             spec.revisionHistoryLimit: a negative value retains all historical revisions; a value >= 0 is recommended",
        )],
    );
}

#[test]
fn daemon_sets_are_judged_in_upstreams_words() {
    let base = good("DaemonSet", "");
    each_bad_template_is_refused("apps", "daemonsets", &base, "spec.template");
    each_is_refused(
        "apps",
        "daemonsets",
        &base,
        &[
            ("spec.selector -", LABELS),
            ("spec.selector = {}", "spec.selector: Invalid value: {}: empty selector is invalid for daemonset"),
            ("spec.minReadySeconds = -1", &format!("spec.minReadySeconds: Invalid value: -1: {NEGATIVE}")),
            (
                "spec.template.spec.restartPolicy = Never",
                "spec.template.spec.restartPolicy: Unsupported value: \"Never\": supported values: \"Always\"",
            ),
            (
                "spec.updateStrategy = {type: Slowly}",
                "spec.updateStrategy: Unsupported value: {\"Type\":\"Slowly\",\"RollingUpdate\":null}: supported values: \
                 \"RollingUpdate\", \"OnDelete\"",
            ),
            (
                "spec.updateStrategy = {rollingUpdate: {maxSurge: 1}}",
                "spec.updateStrategy.rollingUpdate.maxSurge: Invalid value: 1: may not be set when maxUnavailable is non-zero",
            ),
            (
                "spec.updateStrategy = {rollingUpdate: {maxUnavailable: 0%}}",
                "spec.updateStrategy.rollingUpdate.maxUnavailable: Required value: cannot be 0 when maxSurge is 0",
            ),
            ("spec.revisionHistoryLimit = -1", &format!("spec.revisionHistoryLimit: Invalid value: -1: {NEGATIVE}")),
        ],
    );
    each_change_is_refused(
        "apps",
        "daemonsets",
        Part::Status,
        &base,
        &[("status.numberReady = -1", &format!("status.numberReady: Invalid value: -1: {NEGATIVE}"))],
    );
}

#[test]
fn templates_of_daemon_sets_have_a_generation_of_their_own() {
    let base = good("DaemonSet", "");
    const GENERATION: &str = "metadata.annotations[\"deprecated.daemonset.template.generation\"]";
    each_is_created_as(
        "apps",
        "daemonsets",
        &base,
        &[("", &format!("{GENERATION} = '1'")), (&format!("{GENERATION} = '7'"), "")],
    );
    let old = base.replace("name: a,", "name: a, annotations: {deprecated.daemonset.template.generation: '3'},");
    each_is_updated_to(
        "apps",
        "daemonsets",
        Part::Main,
        &old,
        &[
            (&format!("{GENERATION} = '9'\nspec.minReadySeconds = 5"), &format!("{GENERATION} = '3'")),
            ("spec.template.metadata.labels.more = a", &format!("{GENERATION} = '4'")),
        ],
    );
}

#[test]
fn revisions_hold_an_object_for_ever() {
    let base = "{apiVersion: apps/v1, kind: ControllerRevision, metadata: {name: a, namespace: b}, revision: 2, data: {spec: {}}}";
    each_is_refused(
        "apps",
        "controllerrevisions",
        base,
        &[
            ("data -", "data: Required value: data is mandatory"),
            ("data = null", "data: Required value: data is mandatory"),
            ("data = [1]", "data: Required value: data must be a valid JSON object"),
            ("data = text", "data: Required value: data must be a valid JSON object"),
            ("revision = -1", &format!("revision: Invalid value: -1: {NEGATIVE}")),
            ("metadata.name -", "metadata.name: Required value: name or generateName is required"),
            ("metadata.namespace -", "metadata.namespace: Required value"),
            ("data = 5", "data: Required value: data must be a valid JSON object"),
            (
                "data -
                 revision = -3",
                "revision: Invalid value: -3: must be greater than or equal to 0
                 data: Required value: data is mandatory",
            ),
            ("metadata.name = a:b", "metadata.name: Invalid value: \"a:b\": <subdomain>"),
            (
                "metadata.name = a_b
                 data = text",
                "metadata.name: Invalid value: \"a_b\": <subdomain>
                 data: Required value: data must be a valid JSON object",
            ),
            ("metadata.generateName = 'A_-'", "metadata.generateName: Invalid value: \"A_-\": <subdomain>"),
            (
                "metadata.labels = {a: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa}",
                "metadata.labels: Invalid value: \
                 \"aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa\": must be no more than 63 bytes",
            ),
            ("metadata.labels = {A.b/c: d}", "metadata.labels: Invalid value: \"A.b/c\": prefix part <subdomain>"),
            ("metadata.annotations = {a/b/c: d}", "metadata.annotations: Invalid value: \"a/b/c\": <label key>"),
            (
                "metadata.finalizers = [\"\"]",
                "metadata.finalizers: Invalid value: \"\": name part must be non-empty
                 metadata.finalizers: Invalid value: \"\": <name part>
                 metadata.finalizers[0]: Invalid value: \"\": name is neither a standard finalizer name nor is it \
                 fully qualified",
            ),
            ("metadata.generation = -1", "metadata.generation: Invalid value: -1: must be greater than or equal to 0"),
            (
                "metadata.ownerReferences = [{apiVersion: apps/, kind: StatefulSet, name: a, uid: u}]",
                "metadata.ownerReferences.apiVersion: Invalid value: \"apps/\": version must not be empty",
            ),
            (
                "metadata.ownerReferences = [{apiVersion: apps/v1, kind: StatefulSet, name: a}]",
                "metadata.ownerReferences.uid: Invalid value: \"\": must not be empty",
            ),
            (
                "metadata.ownerReferences = [{apiVersion: apps/v1, kind: StatefulSet, name: a, uid: u, controller: \
                 true}, {apiVersion: apps/v1, kind: DaemonSet, name: b, uid: v, controller: true}]",
                "metadata.ownerReferences: Invalid value: \
                 [{\"apiVersion\":\"apps/v1\",\"kind\":\"StatefulSet\",\"name\":\"a\",\"uid\":\"u\",\
                 \"controller\":true},{\"apiVersion\":\"apps/v1\",\"kind\":\"DaemonSet\",\"name\":\"b\",\
                 \"uid\":\"v\",\"controller\":true}]: Only one reference can have Controller set to true. Found \
                 \"true\" in references for StatefulSet/a and DaemonSet/b",
            ),
        ],
    );
    each_change_is_refused(
        "apps",
        "controllerrevisions",
        Part::Main,
        base,
        &[
            ("revision = 3", ""),
            ("data = {spec: {a: 1}}", "data: Invalid value: {\"spec\":{\"a\":1}}: field is immutable"),
            (
                "data -\nrevision = -1",
                &format!("revision: Invalid value: -1: {NEGATIVE}\ndata: Invalid value: null: field is immutable"),
            ),
        ],
    );
    each_prints(
        "apps",
        "controllerrevisions",
        base,
        &[
            ("", "a | <none> | 2 | <unknown>"),
            (
                "metadata.ownerReferences = [{apiVersion: apps/v1, kind: StatefulSet, name: web, uid: u, controller: true}]",
                "a | statefulset.apps/web | 2 | <unknown>",
            ),
        ],
    );
}

#[test]
fn rows_tell_how_many_pods_there_are() {
    for (resource, kind, status, expected) in [
        (
            "deployments",
            "Deployment",
            "{replicas: 2, readyReplicas: 1, updatedReplicas: 2}",
            "a | 1/1 | 2 | 0 | 13m | app | i | x=z",
        ),
        ("replicasets", "ReplicaSet", "{replicas: 2, readyReplicas: 1}", "a | 1 | 2 | 1 | 13m | app | i | x=z"),
        ("statefulsets", "StatefulSet", "{replicas: 2, readyReplicas: 1}", "a | 1/1 | 13m | app | i"),
        (
            "daemonsets",
            "DaemonSet",
            "{desiredNumberScheduled: 4, currentNumberScheduled: 3, numberReady: 2, numberAvailable: 1}",
            "a | 4 | 3 | 2 | 0 | 1 | <none> | 13m | app | i | x=z",
        ),
    ] {
        each_prints("apps", resource, &good(kind, ""), &[(&format!("status = {status}"), expected)]);
    }
}
