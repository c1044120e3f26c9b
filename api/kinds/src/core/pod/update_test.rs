//! Changes of pods that upstream refuses, part by part, and what it makes of writes.

use crate::check::tables::{created, decoded, each_becomes, updated, yaml};
use crate::check::testing::{NOW, each_change_is_refused, object};
use crate::strategy::{Context, Grace, Part, Strategy};

const GOOD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: web, namespace: ns}
spec:
  nodeName: one
  activeDeadlineSeconds: 60
  tolerations: [{key: a, operator: Exists}]
  initContainers: [{name: first, image: busybox}]
  containers:
  - name: app
    image: nginx:1.27
    resources: {requests: {cpu: 100m, memory: 1Gi}}
status:
  phase: Running
  qosClass: Burstable
  containerStatuses:
  - {name: app, image: i, imageID: i, state: {terminated: {exitCode: 1}}}
";

#[track_caller]
fn refused(part: Part, rows: &[(&str, &str)]) {
    each_change_is_refused("", "pods", part, GOOD, rows);
}

const FIELDS: &str = "spec: Forbidden: pod updates may not change fields other than `spec.containers[*].image`,\
    `spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),\
    `spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)";

/// All that is said of one change, as it is.
fn said(part: Part, base: &str, changes: &str) -> String {
    let user = Default::default();
    let context = Context { part, now: NOW, user: &user };
    let (old, mut new) = (object(&super::Pod, base, ""), object(&super::Pod, base, changes));
    super::Pod.prepare_update(&context, &mut new, &old);
    let errors = super::Pod.validate_update(&context, &new, &old);
    errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

#[test]
fn who_changes_what_stays_is_shown_what_it_was() {
    let changed = said(Part::Main, GOOD, "spec.hostNetwork = true");
    let difference =
        "\n  \"dnsPolicy\": \"ClusterFirst\",\n  \"enableServiceLinks\": true,\n+ \"hostNetwork\": true,\n";
    assert!(changed.starts_with(&format!("{FIELDS}\n@@ -")) && changed.contains(difference), "{changed}");
}

#[test]
fn little_can_change_in_a_pod() {
    refused(
        Part::Main,
        &[
            ("spec.containers[0].image = nginx:1.28", ""),
            ("spec.activeDeadlineSeconds = 30", ""),
            ("spec.tolerations[1] = {key: b, operator: Exists}", ""),
            (
                "spec.activeDeadlineSeconds = 90",
                "spec.activeDeadlineSeconds: Invalid value: 90: must be less than or equal to previous value",
            ),
            (
                "spec.activeDeadlineSeconds -",
                "spec.activeDeadlineSeconds: Invalid value: null: must not update from a positive integer to nil value",
            ),
            (
                "spec.tolerations = []",
                "spec.tolerations: Forbidden: existing toleration can not be modified except its tolerationSeconds",
            ),
            (
                "spec.containers[1] = {name: more, image: i}",
                "spec.containers: Forbidden: pod updates may not add or remove containers",
            ),
            (
                "spec.containers[0].image -",
                "spec.containers[0].image: Required value\nspec.containers[0].image: Required value",
            ),
            (
                "spec.schedulingGates = [{name: a/b}]",
                "spec.schedulingGates[0].name: Forbidden: only deletion is allowed, but found new scheduling gate 'a/b'",
            ),
            (
                "metadata.annotations = {kubernetes.io/config.mirror: x}",
                "metadata.annotations[kubernetes.io/config.mirror]: Forbidden: may not add mirror pod annotation",
            ),
        ],
    );
}

#[test]
fn a_pod_that_is_held_back_can_still_be_sent_to_fewer_nodes() {
    const GATED: &str =
        "{apiVersion: v1, kind: Pod, metadata: {name: web, namespace: ns}, spec: {schedulingGates: [{name: a/b}],
        nodeSelector: {disk: ssd}, containers: [{name: app, image: i}]}}";
    each_change_is_refused(
        "",
        "pods",
        Part::Main,
        GATED,
        &[
            ("spec.nodeSelector.zone = a", ""),
            ("spec.schedulingGates = []", ""),
            (
                "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution = {nodeSelectorTerms: \
                 [{matchExpressions: [{key: a, operator: Exists}]}]}",
                "",
            ),
            (
                "spec.nodeSelector = {zone: a}",
                "spec.nodeSelector: Invalid value: {\"zone\":\"a\"}: only additions to spec.nodeSelector are allowed (no mutations \
                 or deletions)",
            ),
        ],
    );
}

#[test]
fn containers_that_join_stay_as_they_came() {
    refused(
        Part::EphemeralContainers,
        &[
            ("spec.ephemeralContainers = [{name: debug, image: busybox, targetContainerName: app}]", ""),
            ("spec.hostNetwork = true", ""),
            (
                "spec.ephemeralContainers = [{name: app, image: busybox}]",
                "spec.ephemeralContainers[0].name: Duplicate value: \"app\"",
            ),
        ],
    );
    let joined =
        "{apiVersion: v1, kind: Pod, metadata: {name: web, namespace: ns}, spec: {containers: [{name: app, image: i}],
        ephemeralContainers: [{name: debug, image: i}]}}";
    assert_eq!(
        said(Part::EphemeralContainers, joined, "spec.ephemeralContainers = []"),
        "spec.ephemeralContainers: Forbidden: existing ephemeral containers \"debug\" may not be removed\n"
    );
    let changed = said(Part::EphemeralContainers, joined, "spec.ephemeralContainers[0].image = j");
    assert!(
        changed.contains("\"debug\" may not be changed\n@@ -1,") && changed.contains("\n- \"image\": \"i\""),
        "{changed}"
    );
}

#[test]
fn a_pod_that_runs_gets_more_or_less_and_keeps_its_class() {
    refused(
        Part::Resize,
        &[
            ("spec.containers[0].resources.requests.cpu = 200m", ""),
            ("spec.containers[0].image = other", ""),
            (
                "spec.containers[0].resources.requests = {memory: 1Gi}",
                "spec.containers[0].resources.requests: Forbidden: resource requests cannot be removed",
            ),
            (
                "spec.containers[0].resources.requests.ephemeral-storage = 1Gi",
                "spec: Forbidden: only cpu and memory resources are mutable",
            ),
            (
                "spec.containers[0].resources.limits = {cpu: 100m, memory: 1Gi}
                 spec.initContainers[0].resources = {requests: {cpu: 1, memory: 1Gi}, limits: {cpu: 1, memory: 1Gi}}",
                "spec: Invalid value: \"Burstable\": Pod QOS Class may not change as a result of resizing",
            ),
            (
                "spec.containers[0].name = other",
                "spec.containers[0].name: Forbidden: containers may not be renamed or reordered on resize",
            ),
        ],
    );
}

#[test]
fn the_status_of_a_pod_goes_one_way() {
    refused(
        Part::Status,
        &[
            ("spec.hostNetwork = true", ""),
            ("status.qosClass = Guaranteed", "status.qosClass: Invalid value: \"Guaranteed\": field is immutable"),
            (
                "status.nominatedNodeName = two",
                "status.nominatedNodeName: Forbidden: may not be set on pods that are already bound to a node",
            ),
            (
                "status.conditions = [{type: 'a b', status: 'True', observedGeneration: -1}]",
                "status.conditions[0].observedGeneration: Invalid value: -1: must be a non-negative integer
                 status.conditions[0].Type: Invalid value: \"a b\": name part must consist of alphanumeric characters, '-', '_' or \
                 '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used \
                 for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')",
            ),
            (
                "status.podIPs = [{ip: 10.0.0.1}, {ip: 10.0.0.2}]",
                "status.podIPs: Invalid value: [{\"IP\":\"10.0.0.1\"},{\"IP\":\"10.0.0.2\"}]: may specify no more than one IP for each \
                 IP family",
            ),
            (
                "status.hostIPs = [{ip: 10.0.0.1}]",
                "status.hostIPs[0].ip: Invalid value: \"10.0.0.1\": must be equal to `hostIP`",
            ),
            (
                "status.resourceClaimStatuses = [{name: gpu}]",
                "status.resourceClaimStatuses[0].name: Invalid value: \"gpu\": must match the name of an entry in \
                 `spec.resourceClaims`",
            ),
            (
                "status.containerStatuses[0].allocatedResourcesStatus = [{name: a/b, resources: [{resourceID: x, health: Good}]}]",
                "status.containerStatuses[0].allocatedResourcesStatus[0].name: Invalid value: \"a/b\": must match one of the \
                 container's resource requests
                 status.containerStatuses[0].allocatedResourcesStatus[0].resources[0].health: Unsupported value: \"Good\": supported \
                 values: \"Healthy\", \"Unhealthy\", \"Unknown\"",
            ),
        ],
    );
    let over = GOOD.replace("nodeName: one", "restartPolicy: Never");
    each_change_is_refused(
        "",
        "pods",
        Part::Status,
        &over,
        &[(
            "status.containerStatuses[0].state = {running: {}}",
            "status.containerStatuses[0].state: Forbidden: may not be transitioned to non-terminated state",
        )],
    );
}

const BARE: &str = "{apiVersion: v1, kind: Pod, metadata: {name: web, labels: {app: web}}, spec: {containers: [{name: app, image: i}]}}";

#[test]
fn a_pod_gets_what_is_not_said() {
    let container = "{name: app, image: i, imagePullPolicy: Always, terminationMessagePath: /dev/termination-log,
        terminationMessagePolicy: File, resources: {}}";
    let rest = "dnsPolicy: ClusterFirst, restartPolicy: Always, securityContext: {}, terminationGracePeriodSeconds: 30,
        schedulerName: default-scheduler, enableServiceLinks: true";
    each_becomes(
        "",
        "pods",
        &[
            (
                BARE,
                &format!(
                    "{{apiVersion: v1, kind: Pod, metadata: {{name: web, labels: {{app: web}}}}, spec: {{containers: [{container}], \
                     {rest}}}}}"
                ),
            ),
            (
                "{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {serviceAccount: s, hostNetwork: true, containers: [{name: a, \
                 image: 'i:1', ports: [{containerPort: 1}], resources: {limits: {cpu: 0.5m}}, livenessProbe: {httpGet: {port: 1}}, \
                 env: [{name: A, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]}], volumes: [{name: v}, {name: s, secret: \
                 {secretName: s}}]}}",
                &format!(
                    "{{apiVersion: v1, kind: Pod, metadata: {{name: a}}, spec: {{serviceAccount: s, serviceAccountName: s, \
                     hostNetwork: true, {rest}, containers: [{{name: a, image: 'i:1', imagePullPolicy: IfNotPresent, \
                     terminationMessagePath: /dev/termination-log, terminationMessagePolicy: File, ports: [{{containerPort: 1, \
                     hostPort: 1, protocol: TCP}}], resources: {{limits: {{cpu: 1m}}, requests: {{cpu: 1m}}}}, livenessProbe: \
                     {{httpGet: {{port: 1, path: /, scheme: HTTP}}, timeoutSeconds: 1, periodSeconds: 10, successThreshold: 1, \
                     failureThreshold: 3}}, env: [{{name: A, valueFrom: {{fieldRef: {{apiVersion: v1, fieldPath: \
                     metadata.name}}}}}}]}}], volumes: [{{name: v, emptyDir: {{}}}}, {{name: s, secret: {{secretName: s, \
                     defaultMode: 420}}}}]}}}}"
                ),
            ),
        ],
    );
}

#[test]
fn a_pod_that_limits_itself_as_a_whole_gets_the_rest_from_its_containers() {
    let mut pod = decoded(
        "{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {resources: {limits: {cpu: 2, memory: 1Gi}}, containers: [{name: a, image: \
         i, resources: {requests: {cpu: 500m}, limits: {hugepages-2Mi: 4Mi}}}, {name: b, image: i, resources: {requests: {cpu: 250m}}}]}}",
    );
    super::Pod.default(&mut pod);
    let resources = "\n  resources:\n    limits:\n      cpu: \"2\"\n      hugepages-2Mi: 4Mi\n      memory: 1Gi\n    requests:\n      cpu: \
                     750m\n      hugepages-2Mi: 4Mi\n      memory: 1Gi\n";
    assert!(yaml(&pod).contains(resources), "{}", yaml(&pod));
}

#[test]
fn a_new_pod_waits_and_selects_by_its_own_labels() {
    let spread = "topologySpreadConstraints: [{maxSkew: 1, topologyKey: z, whenUnsatisfiable: DoNotSchedule, matchLabelKeys: [app],
        labelSelector: {}}], schedulingGates: [{name: a/b}], containers:";
    let given = BARE.replace("containers:", spread).replace("spec:", "status: {phase: Running}, spec:");
    let pod = created("", "pods", &Default::default(), &given);
    let status = yaml(&pod);
    let status = status.split_once("status:").expect("a pod has a status").1;
    assert_eq!(
        status,
        "\n  conditions:\n  - lastProbeTime: null\n    lastTransitionTime: \"2023-11-14T22:13:20Z\"\n    message: Scheduling is blocked due to non-empty \
         scheduling gates\n    reason: SchedulingGated\n    status: \"False\"\n    type: PodScheduled\n  phase: Pending\n  qosClass: \
         BestEffort\n"
    );
    assert!(
        yaml(&pod)
            .contains("matchExpressions:\n      - key: app\n        operator: In\n        values:\n        - web\n")
    );
}

#[test]
fn old_kubelets_do_not_take_away_what_they_do_not_know() {
    let old = GOOD.replace(
        "phase: Running",
        "phase: Running\n  observedGeneration: 3\n  conditions: [{type: Ready, status: 'True', \
                            observedGeneration: 2}]",
    );
    let new = BARE
        .replace(
            "spec:",
            "ownerReferences: [], status: {phase: Failed, conditions: [{type: Ready, status: 'False'}]}, spec:",
        )
        .replace("ownerReferences: [], ", "");
    let pod = updated("", "pods", Part::Status, &old, &new);
    let status = yaml(&pod);
    let status = status.split_once("status:\n").expect("a pod has a status").1;
    assert_eq!(
        status,
        "  conditions:\n  - lastProbeTime: null\n    lastTransitionTime: null\n    observedGeneration: 2\n    status: \"False\"\n    type: Ready\n  observedGeneration: 3\n  phase: \
         Failed\n  qosClass: Burstable\n"
    );
}

#[test]
fn pods_end_within_their_time_and_at_once_where_nothing_runs() {
    let pod = |spec: &str, phase: &str| {
        let yaml = BARE.replace("containers:", &format!("{spec} containers:"));
        decoded(&yaml.replace("spec:", &format!("status: {{phase: {phase}}}, spec:")))
    };
    for (spec, phase, asked, expected) in [
        ("terminationGracePeriodSeconds: 30,", "Pending", None, 0),
        ("terminationGracePeriodSeconds: 30, nodeName: one,", "Running", None, 30),
        ("terminationGracePeriodSeconds: 30, nodeName: one,", "Running", Some(5), 5),
        ("terminationGracePeriodSeconds: -5, nodeName: one,", "Running", None, 1),
        ("terminationGracePeriodSeconds: 30, nodeName: one,", "Succeeded", None, 0),
    ] {
        assert_eq!(super::Pod.grace(&pod(spec, phase), asked), Grace::Seconds(expected), "{spec} {phase} {asked:?}");
    }
}

#[test]
fn odd_pods_are_warned_of() {
    let user = Default::default();
    let context = Context { part: Part::Main, now: NOW, user: &user };
    let yaml = "
apiVersion: v1
kind: Pod
metadata: {name: a.b, annotations: {container.apparmor.security.beta.kubernetes.io/app: unconfined}}
spec:
  nodeSelector: {beta.kubernetes.io/os: linux}
  imagePullSecrets: [{name: a}, {name: a}]
  volumes: [{name: g, gitRepo: {repository: r}}]
  containers:
  - name: app
    image: i
    env: [{name: A, value: a}, {name: A, value: b}]
    ports: [{containerPort: 80, name: x}, {containerPort: 80, name: x, hostPort: 8080}]
    resources: {limits: {memory: 100m}}
";
    let mut pod = decoded(yaml);
    super::Pod.default(&mut pod);
    super::Pod.prepare_create(&context, &mut pod);
    assert_eq!(
        super::Pod.warnings(&pod, None),
        [
            "metadata.name: this is used in the Pod's hostname, which can result in surprising behavior; a DNS label is recommended: \
             [must not contain dots]",
            "spec.nodeSelector[beta.kubernetes.io/os]: deprecated since v1.14; use \"kubernetes.io/os\" instead",
            "spec.volumes[0].gitRepo: deprecated in v1.11, and disabled by default in v1.33+",
            "spec.imagePullSecrets[1].name: duplicate name \"a\"",
            "metadata.annotations[container.apparmor.security.beta.kubernetes.io/app]: deprecated since v1.30; use the \
             \"appArmorProfile\" field instead",
            "spec.containers[0].resources.limits[memory]: fractional byte value \"100m\" is invalid, must be an integer",
            "spec.containers[0].resources.requests[memory]: fractional byte value \"100m\" is invalid, must be an integer",
            "spec.containers[0].env[1]: hides previous definition of \"A\", which may be dropped when using apply",
            "spec.containers[0].ports[1]: overlapping port definition with spec.containers[0].ports[0]",
            "spec.containers[0].ports[1]: duplicate port name \"x\" with spec.containers[0].ports[0], services and probes that select \
             ports by name will use spec.containers[0].ports[0]",
        ]
    );
}
