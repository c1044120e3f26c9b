//! Nodes: defaults, complaints, what stays, cells.

use crate::check::testing::{
    each_change_is_refused, each_is_created_as, each_is_defaulted, each_is_refused, each_is_updated_to,
    each_is_warned_of, each_prints,
};
use crate::strategy::Part;

const GOOD: &str = "
apiVersion: v1
kind: Node
metadata: {name: a, creationTimestamp: 2023-11-14T22:00:00Z}
spec: {podCIDRs: [10.0.0.0/24], providerID: x://a, externalID: e}
status:
  capacity: {cpu: '4'}
  allocatable: {cpu: '4'}
  addresses: [{type: InternalIP, address: 1.2.3.4}]
";

#[test]
fn what_can_be_given_is_what_there_is_unless_it_says_otherwise() {
    each_is_defaulted(
        "",
        "nodes",
        "{apiVersion: v1, kind: Node, metadata: {name: a}}",
        &[
            ("", ""),
            ("status.capacity = {cpu: 1500u}", "status.capacity = {cpu: 2m}\nstatus.allocatable = {cpu: 2m}"),
            ("status.capacity = {cpu: '1'}\nstatus.allocatable = {cpu: 900m}", ""),
            ("spec.podCIDR = 10.1.0.0/24", "spec.podCIDRs = [10.1.0.0/24]"),
            ("spec.podCIDRs = [10.1.0.0/24, 'fd00::/64']", "spec.podCIDR = 10.1.0.0/24"),
            ("spec = {podCIDR: 10.2.0.0/24, podCIDRs: [10.1.0.0/24]}", "spec.podCIDRs = [10.2.0.0/24]"),
        ],
    );
}

#[test]
fn one_network_of_pods_and_the_list_of_all_say_the_same() {
    each_is_defaulted(
        "",
        "nodes",
        "{apiVersion: v1, kind: Node, metadata: {name: a}}",
        &[
            ("spec.podCIDR = 10.0.0.0/24", "spec.podCIDRs = [10.0.0.0/24]"),
            ("spec.podCIDRs = [10.0.0.0/24, 'fd00::/64']", "spec.podCIDR = 10.0.0.0/24"),
            ("spec.podCIDR = 10.0.0.0/24\nspec.podCIDRs = [10.0.0.0/24, 'fd00::/64']", ""),
            ("spec.podCIDR = 10.0.1.0/24\nspec.podCIDRs = [10.0.0.0/24, 'fd00::/64']", "spec.podCIDRs = [10.0.1.0/24]"),
        ],
    );
}

#[test]
fn each_part_changes_only_itself() {
    let source = "{configMap: {namespace: a, name: b, kubeletConfigKey: c}}";
    let all = format!(
        "spec.unschedulable = true\nstatus.capacity.cpu = '8'\nspec.configSource = {source}\nstatus.config = {{error: e}}"
    );
    let dropped = "spec.configSource -\nstatus.config -";
    each_is_created_as("", "nodes", GOOD, &[(&all, dropped)]);
    each_is_updated_to("", "nodes", Part::Main, GOOD, &[(&all, &format!("{dropped}\nstatus.capacity.cpu = '4'"))]);
    each_is_updated_to("", "nodes", Part::Status, GOOD, &[(&all, &format!("{dropped}\nspec.unschedulable -"))]);
}

#[test]
fn bad_ones_are_refused_with_upstreams_words() {
    let feature = |name: &str| {
        format!(
            "Invalid value: \"{name}\": invalid feature name \"{name}\": must start with an UpperCamelCase segment, with \
             subsequent segments separated by '/' (e.g., MyFeature or MyFeature/mySubFeature), and contain only alphanumeric \
             characters and slashes"
        )
    };
    each_is_refused(
        "",
        "nodes",
        GOOD,
        &[
("metadata.name = A_b", "metadata.name: Invalid value: \"A_b\": <subdomain>"),
("metadata.namespace = b", "metadata.namespace: Forbidden: not allowed on this type"),
("spec.taints = [{key: '', effect: NoSchedule}]", "metadata.taints[0].key: Invalid value: \"\": name part must be non-empty\nmetadata.taints[0].key: Invalid value: \"\": <name part>"),
("spec.taints = [{key: a/b/c, effect: NoSchedule}]", "metadata.taints[0].key: Invalid value: \"a/b/c\": <label key>"),
("spec.taints = [{key: a, value: a/b, effect: NoExecute}]", "metadata.taints[0].value: Invalid value: \"a/b\": <label value>"),
("status.capacity = {a.b/gpu: 1500m}", "status.capacity.a.b/gpu: Invalid value: \"1500m\": must be an integer"),
("status.allocatable.memory = -1Gi", "status.allocatable.memory: Invalid value: \"-1Gi\": must be greater than or equal to 0"),
("status.nodeInfo.swap.capacity = -5", "metadata.nodeSwapStatus.capacity: Invalid value: -5: must be greater than zero"),
("status.declaredFeatures = [A, B, B]", "status.declaredFeatures[2]: Duplicate value: \"B\""),
("status.declaredFeatures = [B, A]", "status.declaredFeatures[1]: Invalid value: \"A\": list must be sorted alphabetically"),
("spec.podCIDR = 10.0.0.0/33", "spec.podCIDRs[0]: Invalid value: \"10.0.0.0/33\": must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)"),
("spec.podCIDR -\nspec.podCIDRs = ['fd00::/64', 'fd01::/64']", "spec.podCIDRs: Invalid value: [\"fd00::/64\",\"fd01::/64\"]: may specify no more than one CIDR for each IP family"),
            ("spec.taints = [{key: a, effect: NoSchedule}, {key: a, effect: NoExecute}]", ""),
            (
                "spec.taints = [{key: a, effect: NoSchedule}, {key: a, value: b, effect: NoSchedule}, {key: a, value: '-', effect: X}]",
                "metadata.taints[1]: Duplicate value: {\"Key\":\"a\",\"Value\":\"b\",\"Effect\":\"NoSchedule\",\"TimeAdded\":null}: \
                 taints must be unique by key and effect pair
                 metadata.taints[2].value: Invalid value: \"-\": a valid label must be an empty string or consist of alphanumeric \
                 characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyValue',  or \
                 'my_value',  or '12345', regex used for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')
                 metadata.taints[2].effect: Unsupported value: \"X\": supported values: \"NoSchedule\", \"PreferNoSchedule\", \
                 \"NoExecute\"",
            ),
            ("spec.taints = [{key: a}]", "metadata.taints[0].effect: Required value"),
            (
                "status.capacity.cpu = '-1'\nstatus.allocatable.pods = 100m",
                "status.capacity.cpu: Invalid value: \"-1\": must be greater than or equal to 0
                 status.allocatable.pods: Invalid value: \"100m\": must be an integer",
            ),
            (
                "status.nodeInfo.swap.capacity = 0",
                "metadata.nodeSwapStatus.capacity: Invalid value: 0: must be greater than zero",
            ),
            (
                "status.declaredFeatures = [B, A, A, a/b]",
                &format!(
                    "status.declaredFeatures[1]: Invalid value: \"A\": list must be sorted alphabetically
                     status.declaredFeatures[2]: Duplicate value: \"A\"
                     status.declaredFeatures[3]: {}",
                    feature("a/b")
                ),
            ),
            (
                "spec.podCIDRs = [10.0.0.0/24, 10.0.1.0/24, x]",
                "spec.podCIDRs[2]: Invalid value: \"x\": must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)
                 spec.podCIDRs: Invalid value: [\"10.0.0.0/24\",\"10.0.1.0/24\",\"x\"]: may specify no more than one CIDR for each \
                 IP family",
            ),
            ("spec.podCIDRs = [10.0.0.0/24, 'fd00::/64']", ""),
            (
                "spec.taints = [{key: A.b/c, effect: NoSchedule}]",
                "metadata.taints[0].key: Invalid value: \"A.b/c\": prefix part <subdomain>",
            ),
            (
                "spec.taints = [{key: a, effect: noschedule}]",
                "metadata.taints[0].effect: Unsupported value: \"noschedule\": supported values: \"NoSchedule\", \
                 \"PreferNoSchedule\", \"NoExecute\"",
            ),
            (
                "spec.podCIDRs = [10.0.0.0/24, 'fd00::/64', 10.0.1.0/24]",
                "spec.podCIDRs: Invalid value: [\"10.0.0.0/24\",\"fd00::/64\",\"10.0.1.0/24\"]: may specify no more \
                 than one CIDR for each IP family",
            ),
            (
                "spec.podCIDRs = ['']",
                "spec.podCIDRs[0]: Invalid value: \"\": must be a valid CIDR value, (e.g. 10.9.8.0/24 or \
                 2001:db8::/64)",
            ),
            (
                "metadata.name = a_b
                 spec.taints = [{key: a}]
                 status.capacity.cpu = '-1'
                 spec.podCIDR = x",
                "metadata.name: Invalid value: \"a_b\": <subdomain>
                 metadata.taints[0].effect: Required value
                 status.capacity.cpu: Invalid value: \"-1\": must be greater than or equal to 0
                 spec.podCIDRs[0]: Invalid value: \"x\": must be a valid CIDR value, (e.g. 10.9.8.0/24 or \
                 2001:db8::/64)",
            ),
        ],
    );
}

#[test]
fn what_a_cloud_has_assigned_stays() {
    let said = "Forbidden: node updates may not change";
    each_change_is_refused(
        "",
        "nodes",
        Part::Main,
        GOOD,
        &[
            ("spec.podCIDR = 10.0.1.0/24", &format!("spec.podCIDRs: {said} podCIDR except from \"\" to valid")),
            ("spec.podCIDR -\nspec.podCIDRs -", &format!("spec.podCIDRs: {said} podCIDR except from \"\" to valid")),
            // Old clients know only one of them.
            ("spec.podCIDR = 10.0.0.0/24\nspec.podCIDRs -", ""),
            ("spec.providerID -", &format!("spec.providerID: {said} providerID except from \"\" to valid")),
            ("spec.externalID = f", "spec.externalID: Forbidden: may not be updated"),
        ],
    );
    each_change_is_refused(
        "",
        "nodes",
        Part::Status,
        &format!("{GOOD}  config: {{error: e}}"),
        &[
            (
                "status.addresses[1] = {type: InternalIP, address: 1.2.3.4}",
                "status.addresses[1]: Duplicate value: {\"Type\":\"InternalIP\",\"Address\":\"1.2.3.4\"}",
            ),
            (
                "status.config = {assigned: {}, active: {configMap: {namespace: A, name: b, uid: u, kubeletConfigKey: /}}}",
                "status.config.assigned: Invalid value: {\"ConfigMap\":null}: exactly one reference subfield must be non-nil
                 status.config.active.configMap.resourceVersion: Required value
                 status.config.active.configMap.namespace: Invalid value: \"A\": a lowercase RFC 1123 label must consist of lower \
                 case alphanumeric characters or '-', and must start and end with an alphanumeric character (e.g. 'my-name',  or \
                 '123-abc', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?')
                 status.config.active.configMap.kubeletConfigKey: Invalid value: \"/\": a valid config key must consist of \
                 alphanumeric characters, '-', '_' or '.' (e.g. 'key.name',  or 'KEY_NAME',  or 'key-name', regex used for \
                 validation is '[-._a-zA-Z0-9]+')",
            ),
        ],
    );
}

#[test]
fn clients_are_told_what_is_gone() {
    each_is_warned_of(
        "",
        "nodes",
        GOOD,
        &[(
            "spec.configSource = {}\nspec.podCIDR = 10.0.0.1/24",
            "spec.configSource: the feature is removed
             spec.externalID: this field is deprecated, and is unused by Kubernetes
             spec.podCIDRs[0]: CIDR value \"10.0.0.1/24\" is ambiguous in this context (should be \"10.0.0.0/24\" or \
             \"10.0.0.1/32\"?)",
        )],
    );
}

#[test]
fn rows_are_those_of_upstreams_printer() {
    each_prints(
        "",
        "nodes",
        GOOD,
        &[
            ("", "a | Unknown | <none> | 13m |  | 1.2.3.4 | <none> | <unknown> | <unknown> | <unknown>"),
            (
                "metadata.labels = {node-role.kubernetes.io/worker: '', kubernetes.io/role: edge, node-role.kubernetes.io/: x}
                 spec.unschedulable = true
                 status.conditions = [{type: Ready, status: 'True'}]
                 status.nodeInfo = {kubeletVersion: v1.36.3, architecture: arm64, kernelVersion: '6.1', osImage: Debian}",
                "a | Ready,SchedulingDisabled | edge,worker | 13m | v1.36.3 | 1.2.3.4 | <none> | Debian | 6.1 (arm64) | <unknown>",
            ),
            (
                "status.conditions = [{type: Ready, status: Unknown}]",
                "a | NotReady | <none> | 13m |  | 1.2.3.4 | <none> | <unknown> | <unknown> | <unknown>",
            ),
        ],
    );
}
