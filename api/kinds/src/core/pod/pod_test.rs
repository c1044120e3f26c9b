//! Pods that upstream refuses, with its words for each.

use crate::check::testing::each_is_refused;

const GOOD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: web, namespace: ns, labels: {app: web}}
spec:
  containers:
  - name: app
    image: nginx:1.27
    ports: [{name: http, containerPort: 80}]
    volumeMounts: [{name: data, mountPath: /data}]
  - {name: log, image: busybox}
  volumes: [{name: data, emptyDir: {}}]
";

#[track_caller]
fn refused(rows: &[(&str, &str)]) {
    each_is_refused("", "pods", GOOD, rows);
}

#[test]
fn containers_have_names_and_images() {
    refused(&[
        ("spec.containers = []", "spec.containers: Required value"),
        ("spec.containers[1].name -", "spec.containers[1].name: Required value"),
        ("spec.containers[1].name = app", "spec.containers[1].name: Duplicate value: \"app\""),
        ("spec.containers[1].name = a.b", "spec.containers[1].name: Invalid value: \"a.b\": must not contain dots"),
        ("spec.containers[1].image -", "spec.containers[1].image: Required value"),
        (
            "spec.containers[1].image = ' busybox'",
            "spec.containers[1].image: Invalid value: \" busybox\": must not have leading or trailing whitespace",
        ),
        (
            "spec.containers[1].imagePullPolicy = Sometimes",
            "spec.containers[1].imagePullPolicy: Unsupported value: \"Sometimes\": supported values: \"Always\", \
             \"IfNotPresent\", \"Never\"",
        ),
        (
            "spec.containers[1].terminationMessagePolicy = Logs",
            "spec.containers[1].terminationMessagePolicy: Unsupported value: \"Logs\": supported values: \"File\", \
             \"FallbackToLogsOnError\"",
        ),
        (
            "spec.ephemeralContainers = [{name: debug, image: busybox, targetContainerName: none}]",
            "spec.ephemeralContainers[0].targetContainerName: Not found: \"none\"
             spec.ephemeralContainers: Forbidden: cannot be set on create",
        ),
        (
            "spec.containers[1].restartPolicyRules = [{action: Restart, exitCodes: {operator: In, values: [1]}}]",
            "spec.containers[1].restartPolicy: Required value: must specify restartPolicy when restart rules are used",
        ),
    ]);
}

#[test]
fn containers_that_run_before_others_are_simpler_unless_they_stay() {
    const SAID: &str = "may not be set for init containers without restartPolicy=Always";
    refused(&[
        ("spec.initContainers = [{name: app, image: i}]", "spec.initContainers[0].name: Duplicate value: \"app\""),
        (
            "spec.initContainers = [{name: first, image: i, lifecycle: {postStart: {exec: {command: [a]}}}, \
             livenessProbe: {exec: {command: [a]}}}]",
            &format!(
                "spec.initContainers[0].lifecycle: Forbidden: {SAID}
                 spec.initContainers[0].livenessProbe: Forbidden: {SAID}"
            ),
        ),
        (
            "spec.initContainers = [{name: first, image: i, restartPolicy: Always, readinessProbe: {}}]",
            "spec.initContainers[0].readinessProbe: Required value: must specify a handler type",
        ),
        (
            "spec.initContainers = [{name: first, image: i, resizePolicy: [{resourceName: cpu, restartPolicy: RestartContainer}]}]",
            "spec.initContainers[0].resizePolicy[0].restartPolicy: Invalid value: \"RestartContainer\": must not be set to \
             'RestartContainer' for non-sidecar initContainers",
        ),
    ]);
}

#[test]
fn ports_are_numbers_and_named_once() {
    refused(&[
        ("spec.containers[0].ports[0].containerPort -", "spec.containers[0].ports[0].containerPort: Required value"),
        (
            "spec.containers[0].ports[0].containerPort = 70000",
            "spec.containers[0].ports[0].containerPort: Invalid value: 70000: must be between 1 and 65535, inclusive",
        ),
        (
            "spec.containers[0].ports[1] = {name: http, containerPort: 81}",
            "spec.containers[0].ports[1].name: Duplicate value: \"http\"",
        ),
        (
            "spec.containers[0].ports[0].protocol = ICMP",
            "spec.containers[0].ports[0].protocol: Unsupported value: \"ICMP\": supported values: \"SCTP\", \"TCP\", \"UDP\"",
        ),
        (
            "spec.containers[0].ports[0].hostPort = 8080
             spec.containers[1].ports = [{containerPort: 81, hostPort: 8080}]",
            "spec.containers[1].ports[0].hostPort: Duplicate value: \"TCP//8080\"",
        ),
        (
            "spec.hostNetwork = true
             spec.containers[0].ports[0].hostPort = 8080",
            "spec.containers[0].ports[0].hostPort: Invalid value: 8080: must match `containerPort` when `hostNetwork` is true",
        ),
    ]);
}

#[test]
fn variables_come_from_one_place() {
    refused(&[
        ("spec.containers[1].env = [{value: a}]", "spec.containers[1].env[0].name: Required value"),
        (
            "spec.containers[1].env = [{name: A=B}]",
            "spec.containers[1].env[0].name: Invalid value: \"A=B\": a valid environment variable name must consist only of \
             printable ASCII characters other than '='",
        ),
        (
            "spec.containers[1].env = [{name: A, valueFrom: {}}]",
            "spec.containers[1].env[0].valueFrom: Invalid value: \"\": must specify one of: `fieldRef`, `resourceFieldRef`, \
             `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`",
        ),
        (
            "spec.containers[1].env = [{name: A, value: b, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]",
            "spec.containers[1].env[0].valueFrom: Invalid value: \"\": may not be specified when `value` is not empty",
        ),
        (
            "spec.containers[1].env = [{name: A, valueFrom: {fieldRef: {fieldPath: status.phase}}}]",
            "spec.containers[1].env[0].valueFrom.fieldRef.fieldPath: Unsupported value: \"status.phase\": supported values: \
             \"metadata.name\", \"metadata.namespace\", \"metadata.uid\", \"spec.nodeName\", \"spec.serviceAccountName\", \
             \"status.hostIP\", \"status.hostIPs\", \"status.podIP\", \"status.podIPs\"",
        ),
        (
            "spec.containers[1].env = [{name: A, valueFrom: {fieldRef: {fieldPath: metadata.nothing}}}]",
            "spec.containers[1].env[0].valueFrom.fieldRef.fieldPath: Invalid value: \"metadata.nothing\": error converting \
             fieldPath: field label not supported: metadata.nothing",
        ),
        (
            "spec.containers[1].env = [{name: A, valueFrom: {resourceFieldRef: {resource: limits.cpu, divisor: 1Mi}}}]",
            "spec.containers[1].env[0].valueFrom.resourceFieldRef.divisor: Invalid value: \"limits.cpu\": only divisor's values \
             1m and 1 are supported with the cpu resource",
        ),
        (
            "spec.containers[1].envFrom = [{}]",
            "spec.containers[1].envFrom: Invalid value: \"\": must specify one of: `configMapRef` or `secretRef`",
        ),
    ]);
}

#[test]
fn volumes_have_one_source_and_mounts_one_place() {
    refused(&[
        (
            "spec.volumes[0].hostPath = {path: /x}",
            "spec.volumes[0].hostPath: Forbidden: may not specify more than 1 volume type
             spec.containers[0].volumeMounts[0].name: Not found: \"data\"",
        ),
        ("spec.volumes[1] = {name: data, emptyDir: {}}", "spec.volumes[1].name: Duplicate value: \"data\""),
        (
            "spec.volumes[1] = {name: cfg, configMap: {items: [{key: a, path: ../b}]}}",
            "spec.volumes[1].configMap.name: Required value
             spec.volumes[1].configMap.items[0].path: Invalid value: \"../b\": must not contain '..'",
        ),
        ("spec.volumes -", "spec.containers[0].volumeMounts[0].name: Not found: \"data\""),
        (
            "spec.containers[0].volumeMounts[1] = {name: data, mountPath: /data}",
            "spec.containers[0].volumeMounts[1].mountPath: Invalid value: \"/data\": must be unique",
        ),
        (
            "spec.containers[0].volumeMounts[0].mountPropagation = Bidirectional",
            "spec.containers[0].volumeMounts.mountPropagation: Forbidden: Bidirectional mount propagation is available only to \
             privileged containers",
        ),
        (
            "spec.volumes[1] = {name: t, projected: {sources: [{serviceAccountToken: {path: token}}]}}",
            "spec.volumes[1].projected.sources[0].serviceAccountToken: Forbidden: must not be specified when serviceAccountName \
             is not set",
        ),
    ]);
}

#[test]
fn resources_are_known_and_requests_within_limits() {
    refused(&[
        (
            "spec.containers[1].resources = {requests: {cpu: '2'}, limits: {cpu: '1'}}",
            "spec.containers[1].resources.requests: Invalid value: \"2\": must be less than or equal to cpu limit of 1",
        ),
        (
            "spec.containers[1].resources = {limits: {gpu: '1'}}",
            "spec.containers[1].resources.limits[gpu]: Invalid value: \"gpu\": must be a standard resource type or fully qualified
             spec.containers[1].resources.limits[gpu]: Invalid value: \"gpu\": must be a standard resource for containers
             spec.containers[1].resources.requests[gpu]: Invalid value: \"gpu\": must be a standard resource type or fully qualified
             spec.containers[1].resources.requests[gpu]: Invalid value: \"gpu\": must be a standard resource for containers",
        ),
        (
            "spec.containers[1].resources = {requests: {example.com/gpu: '1'}}",
            "spec.containers[1].resources.limits: Required value: Limit must be set for non overcommitable resources",
        ),
        (
            "spec.containers[1].resources = {claims: [{name: gpu}]}",
            "spec.containers[1].resources.claims[0]: Not found: \"gpu\": must be one of the names in pod.spec.resourceClaims which \
             is empty",
        ),
        (
            "spec.containers[1].resources = {requests: {cpu: '2'}}
             spec.resources = {requests: {cpu: '1'}}",
            "spec.resources.requests[cpu]: Invalid value: \"1\": must be greater than or equal to aggregate container requests of 2",
        ),
    ]);
}

#[test]
fn probes_and_hooks_do_one_thing() {
    refused(&[
        (
            "spec.containers[1].livenessProbe = {exec: {command: [a]}, tcpSocket: {port: 1}}",
            "spec.containers[1].livenessProbe.tcpSocket: Forbidden: may not specify more than 1 handler type",
        ),
        (
            "spec.containers[1].livenessProbe = {exec: {command: [a]}, successThreshold: 2}",
            "spec.containers[1].livenessProbe.successThreshold: Invalid value: 2: must be 1",
        ),
        (
            "spec.containers[1].readinessProbe = {httpGet: {port: http-and-more-than-15}}",
            "spec.containers[1].readinessProbe.httpGet.port: Invalid value: \"http-and-more-than-15\": must be no more than 15 \
             characters",
        ),
        (
            "spec.containers[1].lifecycle = {preStop: {sleep: {seconds: 60}}}",
            "spec.containers[1].lifecycle.preStop.sleep: Invalid value: 60: must be non-negative and less than \
             terminationGracePeriodSeconds (30)",
        ),
    ]);
}

#[test]
fn security_contexts_do_not_contradict_themselves() {
    refused(&[
        (
            "spec.containers[1].securityContext = {runAsUser: -1}",
            "spec.containers[1].securityContext.runAsUser: Invalid value: -1: must be between 0 and 2147483647, inclusive",
        ),
        (
            "spec.containers[1].securityContext = {seccompProfile: {type: Localhost}}",
            "spec.containers[1].securityContext.seccompProfile.localhostProfile: Required value: must be set when seccomp type is \
             Localhost",
        ),
        (
            "spec.securityContext = {sysctls: [{name: net.core.somaxconn, value: '1'}]}
             spec.hostNetwork = true",
            "spec.securityContext.sysctls[0].name: Invalid value: \"net.core.somaxconn\": may not be specified when 'hostNetwork' \
             is true",
        ),
        (
            "spec.hostUsers = false
             spec.hostPID = true",
            "spec.HostPID: Forbidden: when `hostUsers` is false",
        ),
        (
            "spec.os = {name: windows}
             spec.containers[1].securityContext = {privileged: true}",
            "spec.containers[1].securityContext.privileged: Forbidden: cannot be set for a windows pod",
        ),
        (
            "spec.hostPID = true\nspec.shareProcessNamespace = true",
            "spec.securityContext.shareProcessNamespace: Invalid value: true: ShareProcessNamespace and HostPID cannot both be enabled",
        ),
        (
            "spec.containers[1].securityContext = {privileged: true, allowPrivilegeEscalation: false}",
            "spec.containers[1].securityContext: Invalid value: {\"Capabilities\":null,\"Privileged\":true,\"SELinuxOptions\":null,\
             \"WindowsOptions\":null,\"RunAsUser\":null,\"RunAsGroup\":null,\"RunAsNonRoot\":null,\"ReadOnlyRootFilesystem\":null,\
             \"AllowPrivilegeEscalation\":false,\"ProcMount\":null,\"SeccompProfile\":null,\"AppArmorProfile\":null}: cannot set \
             `allowPrivilegeEscalation` to false and `privileged` to true",
        ),
        ("spec.os = {name: plan9}", "spec.os: Unsupported value: \"plan9\": supported values: \"linux\", \"windows\""),
    ]);
}

#[test]
fn pods_are_placed_by_rules_that_can_hold() {
    const NODES: &str = "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution";
    refused(&[
        (
            "spec.tolerations = [{operator: Equal, value: a}]",
            "spec.tolerations[0].operator: Invalid value: \"Equal\": operator must be Exists when `key` is empty, which means \
             \"match all values and all keys\"",
        ),
        (
            "spec.tolerations = [{key: a, operator: Exists, tolerationSeconds: 5}]",
            "spec.tolerations[0].effect: Invalid value: \"\": effect must be 'NoExecute' when `tolerationSeconds` is set",
        ),
        (
            &format!("{NODES} = {{nodeSelectorTerms: []}}"),
            &format!("{NODES}.nodeSelectorTerms: Required value: must have at least one node selector term"),
        ),
        (
            "spec.topologySpreadConstraints = [{topologyKey: zone, whenUnsatisfiable: Maybe, labelSelector: {}}]",
            "spec.topologySpreadConstraints[0].maxSkew: Invalid value: 0: must be greater than zero
             spec.topologySpreadConstraints[0].whenUnsatisfiable: Unsupported value: \"Maybe\": supported values: \
             \"DoNotSchedule\", \"ScheduleAnyway\"",
        ),
        (
            "spec.schedulingGates = [{name: a/b}]
             spec.nodeName = one",
            "spec.nodeName: Forbidden: cannot be set until all schedulingGates have been cleared",
        ),
        (
            "metadata.annotations = {kubernetes.io/config.mirror: x}",
            "metadata.annotations[kubernetes.io/config.mirror]: Invalid value: \"x\": must set spec.nodeName if mirror pod \
             annotation is set",
        ),
    ]);
}

#[test]
fn what_is_left_of_the_spec_has_its_form() {
    refused(&[
        (
            "spec.restartPolicy = Sometimes",
            "spec.restartPolicy: Unsupported value: \"Sometimes\": supported values: \"Always\", \"OnFailure\", \"Never\"",
        ),
        ("spec.dnsPolicy = None", "spec.dnsConfig: Required value: must provide `dnsConfig` when `dnsPolicy` is None"),
        (
            "spec.activeDeadlineSeconds = 0",
            "spec.activeDeadlineSeconds: Invalid value: 0: must be between 1 and 2147483647, inclusive",
        ),
        (
            "spec.hostAliases = [{ip: 1.2.3, hostnames: [a]}]",
            "spec.hostAliases[0].ip: Invalid value: \"1.2.3\": must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)",
        ),
        (
            "spec.preemptionPolicy = Always",
            "spec.preemptionPolicy: Unsupported value: \"Always\": supported values: \"PreemptLowerPriority\", \"Never\"",
        ),
        ("spec.subdomain = a.b", "spec.subdomain: Invalid value: \"a.b\": must not contain dots"),
    ]);
}
