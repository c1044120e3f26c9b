//! Claims: defaults, sources, complaints, what may change, cells.

use crate::check::testing::{
    each_change_is_refused, each_is_created_as, each_is_defaulted, each_is_refused, each_is_updated_to,
    each_is_warned_of, each_prints,
};
use crate::strategy::Part;

const GOOD: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: a, namespace: b, creationTimestamp: 2023-11-14T22:00:00Z}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 2Gi}}}
status: {phase: Pending}
";
const BOUND: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: a, namespace: b, creationTimestamp: 2023-11-14T22:00:00Z}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 2Gi}}, volumeName: pv, storageClassName: fast}
status: {phase: Bound, capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], currentVolumeAttributesClassName: gold}
";

#[test]
fn claims_are_for_files_and_wait_by_default() {
    each_is_defaulted(
        "",
        "persistentvolumeclaims",
        GOOD,
        &[("status -", "spec.volumeMode = Filesystem\nstatus.phase = Pending")],
    );
}

#[test]
fn both_sources_say_the_same() {
    let snapshot = "{apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: s}";
    let other = "{apiGroup: a.b, kind: C, name: s}";
    each_is_created_as(
        "",
        "persistentvolumeclaims",
        GOOD,
        &[
            ("status = {phase: Bound}", "status.phase = Pending"),
            (&format!("spec.dataSource = {snapshot}"), &format!("spec.dataSourceRef = {snapshot}")),
            (&format!("spec.dataSource = {other}"), "spec.dataSource -"),
            (&format!("spec.dataSourceRef = {other}"), &format!("spec.dataSource = {other}")),
            ("spec.dataSourceRef = {kind: PersistentVolumeClaim, name: s, namespace: c}", "spec.dataSourceRef -"),
        ],
    );
    let all = "spec.volumeName = x\nstatus.phase = Lost";
    each_is_updated_to("", "persistentvolumeclaims", Part::Main, GOOD, &[(all, "status.phase = Pending")]);
    each_is_updated_to("", "persistentvolumeclaims", Part::Status, GOOD, &[(all, "spec.volumeName -")]);
}

#[test]
fn bad_ones_are_refused_with_upstreams_words() {
    each_is_refused(
        "",
        "persistentvolumeclaims",
        GOOD,
        &[
            ("metadata.name = A", "metadata.name: Invalid value: \"A\": <subdomain>"),
            ("metadata.namespace -", "metadata.namespace: Required value"),
            (
                "spec.accessModes = [ReadOnce]",
                "spec.accessModes: Unsupported value: \"ReadOnce\": supported values: \"ReadOnlyMany\", \"ReadWriteMany\", \"ReadWriteOnce\", \"ReadWriteOncePod\"",
            ),
            (
                "spec.accessModes = [ReadWriteOncePod, ReadWriteOnce]",
                "spec.accessModes: Forbidden: may not use ReadWriteOncePod with other access modes",
            ),
            (
                "spec.resources.requests.storage = '-1'",
                "spec.resources[storage]: Invalid value: \"-1\": must be greater than zero",
            ),
            ("spec.resources.requests = {cpu: '1'}", "spec.resources[storage]: Required value"),
            ("spec.storageClassName = A", "spec.storageClassName: Invalid value: \"A\": <subdomain>"),
            ("spec.storageClassName = ''", ""),
            ("spec.volumeAttributesClassName = A", "spec.volumeAttributesClassName: Invalid value: \"A\": <subdomain>"),
            (
                "spec.selector.matchExpressions = [{key: a, operator: Exists, values: [b]}]",
                "spec.selector.matchExpressions[0].values: Forbidden: may not be specified when `operator` is 'Exists' or 'DoesNotExist'",
            ),
            (
                "spec.selector.matchExpressions = [{key: a, operator: Like}]",
                "spec.selector.matchExpressions[0].operator: Invalid value: \"Like\": not a valid selector operator",
            ),
            ("spec.selector.matchLabels = {'-': a}", "spec.selector.matchLabels: Invalid value: \"-\": <name part>"),
            (
                "spec.dataSource = {kind: PersistentVolumeClaim, name: ''}",
                "spec.dataSource.name: Required value\nspec.dataSourceRef.name: Required value",
            ),
            (
                "spec.dataSourceRef = {kind: Pod, name: a}",
                "spec.dataSource: Invalid value: \"Pod\": must be 'PersistentVolumeClaim' when referencing the default apiGroup\nspec.dataSourceRef: Invalid value: \"Pod\": must be 'PersistentVolumeClaim' when referencing the default apiGroup",
            ),
            (
                "spec.dataSourceRef = {apiGroup: A, kind: B, name: c}",
                "spec.dataSource.apiGroup: Invalid value: \"A\": <subdomain>\nspec.dataSourceRef.apiGroup: Invalid value: \"A\": <subdomain>",
            ),
            (
                "spec.dataSource = {kind: PersistentVolumeClaim, name: a}\nspec.dataSourceRef = {kind: PersistentVolumeClaim, name: b}",
                "spec: Invalid value: {}: must match dataSourceRef",
            ),
            ("spec.accessModes -", "spec.accessModes: Required value: at least 1 access mode is required"),
            ("spec.resources -", "spec.resources[storage]: Required value"),
            (
                "spec.resources.requests.storage = '0'",
                "spec.resources[storage]: Invalid value: \"0\": must be greater than zero",
            ),
            (
                "spec.volumeMode = Tape",
                "spec.volumeMode: Unsupported value: \"Tape\": supported values: \"Block\", \"Filesystem\"",
            ),
            (
                "spec.selector = {matchExpressions: [{key: a, operator: In, values: ['-']}]}",
                "spec.selector.matchExpressions[0].values[0]: Invalid value: \"-\": <label value>",
            ),
            (
                "spec.selector = {matchExpressions: [{key: '', operator: In}]}",
                "spec.selector.matchExpressions[0].values: Required value: must be specified when `operator` is \
                 'In' or 'NotIn'
                 spec.selector.matchExpressions[0].key: Invalid value: \"\": name part must be non-empty
                 spec.selector.matchExpressions[0].key: Invalid value: \"\": <name part>",
            ),
            (
                "spec.dataSourceRef = {apiGroup: a.b, kind: '', name: ''}",
                "spec.dataSource.name: Required value
                 spec.dataSource.kind: Required value
                 spec.dataSourceRef.name: Required value
                 spec.dataSourceRef.kind: Required value",
            ),
            (
                "spec.accessModes = []
                 spec.resources.requests.storage = '-1'
                 spec.storageClassName = A
                 spec.volumeMode = X",
                "spec.accessModes: Required value: at least 1 access mode is required
                 spec.resources[storage]: Invalid value: \"-1\": must be greater than zero
                 spec.storageClassName: Invalid value: \"A\": <subdomain>
                 spec.volumeMode: Unsupported value: \"X\": supported values: \"Block\", \"Filesystem\"",
            ),
        ],
    );
}

#[test]
fn claims_stay_but_for_what_they_wait_for() {
    let said =
        "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims";
    each_change_is_refused(
        "",
        "persistentvolumeclaims",
        Part::Main,
        GOOD,
        &[
            ("spec.volumeName = pv\nspec.storageClassName = fast", ""),
            (
                "spec.resources.requests.storage = 3Gi",
                &format!(
                    "spec: Forbidden: {said}
                     @@ -6,7 +6,7 @@
                     \"Resources\": {{
                     \"Limits\": null,
                     \"Requests\": {{
                     -   \"storage\": \"2Gi\"
                     +   \"storage\": \"3Gi\"
                     }}
                     }},
                     \"VolumeName\": \"\","
                ),
            ),
        ],
    );
    let twice = "spec.accessModes: Unsupported value: \"X\": supported values: \"ReadOnlyMany\", \"ReadWriteMany\", \
                 \"ReadWriteOnce\", \"ReadWriteOncePod\"";
    each_change_is_refused(
        "",
        "persistentvolumeclaims",
        Part::Main,
        GOOD,
        &[(
            "spec.accessModes = [X]\nspec.volumeAttributesClassName = gold",
            &format!(
                "{twice}
                 {twice}
                 spec: Forbidden: {said}
                 @@ -1,6 +1,6 @@
                 {{
                 \"AccessModes\": [
                 -  \"ReadWriteOnce\"
                 +  \"X\"
                 ],
                 \"Selector\": null,
                 \"Resources\": {{
                 @@ -14,5 +14,5 @@
                 \"VolumeMode\": \"Filesystem\",
                 \"DataSource\": null,
                 \"DataSourceRef\": null,
                 - \"VolumeAttributesClassName\": null
                 + \"VolumeAttributesClassName\": \"gold\"
                 }}"
            ),
        )],
    );
    each_change_is_refused(
        "",
        "persistentvolumeclaims",
        Part::Main,
        BOUND,
        &[
            ("spec.resources.requests.storage = 3Gi\nspec.volumeAttributesClassName = silver", ""),
            (
                "spec.resources.requests.storage = 1Gi",
                "spec.resources.requests.storage: Forbidden: field can not be less than status.capacity",
            ),
            ("spec.resources.requests.storage = 1500Mi", ""),
            (
                "spec.volumeAttributesClassName = ''",
                "spec.volumeAttributesClassName: Forbidden: update to empty string is forbidden when \
                 status.currentVolumeAttributesClassName is not nil",
            ),
            (
                "metadata.annotations = {volume.beta.kubernetes.io/storage-class: x}",
                "metadata.annotations.volume.beta.kubernetes.io/storage-class: Invalid value: \"x\": field is immutable",
            ),
        ],
    );
}

#[test]
fn the_status_is_judged_by_itself() {
    let key = "status.allocatedResources";
    each_change_is_refused(
        "",
        "persistentvolumeclaims",
        Part::Status,
        BOUND,
        &[
            (
                "status.capacity.storage = '-1'",
                "status.capacity[storage]: Invalid value: -1: must be a valid resource quantity",
            ),
            (
                "status.allocatedResourceStatuses = {cpu: Growing}",
                "status.allocatedResourceStatuses: Unsupported value: \"cpu\": supported values: \"storage\"
                 status.allocatedResourceStatuses: Unsupported value: \"cpu\": supported values: \"ControllerResizeInProgress\", \
                 \"ControllerResizeInfeasible\", \"NodeResizeInProgress\", \"NodeResizeInfeasible\", \"NodeResizePending\"",
            ),
            (
                "status.allocatedResources = {cpu: '1', storage: '-1'}",
                &format!(
                    "{key}: Unsupported value: \"cpu\": supported values: \"storage\"
                     {key}[storage]: Invalid value: -1: must be a valid resource quantity"
                ),
            ),
        ],
    );
}

#[test]
fn rows_and_warnings_are_upstreams() {
    each_prints("", "persistentvolumeclaims", GOOD, &[("", "a | Pending |  |  |  |  | <unset> | 13m | Filesystem")]);
    each_prints(
        "",
        "persistentvolumeclaims",
        BOUND,
        &[("", "a | Bound | pv | 1Gi | RWO | fast | <unset> | 13m | Filesystem")],
    );
    each_is_warned_of(
        "",
        "persistentvolumeclaims",
        GOOD,
        &[(
            "metadata.annotations = {volume.beta.kubernetes.io/storage-class: x}\nspec.resources.requests.storage = 1500m",
            "metadata.annotations[volume.beta.kubernetes.io/storage-class]: deprecated since v1.8; use \"storageClassName\" attribute \
             instead
             spec.resources.requests[storage]: fractional byte value \"1500m\" is invalid, must be an integer",
        )],
    );
}
