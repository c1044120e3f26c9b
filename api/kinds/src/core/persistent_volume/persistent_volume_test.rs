//! Persistent volumes: defaults, phases, complaints, what stays, cells.

use crate::check::testing::{
    NOW, each_change_is_refused, each_is_created_as, each_is_defaulted, each_is_refused, each_is_updated_to,
    each_is_warned_of, each_prints,
};
use crate::strategy::Part;

const GOOD: &str = "
apiVersion: v1
kind: PersistentVolume
metadata: {name: a, creationTimestamp: 2023-11-14T22:00:00Z}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce, ReadOnlyMany]
  storageClassName: fast
  csi: {driver: a.b, volumeHandle: h}
status: {phase: Available, lastPhaseTransitionTime: 2023-11-14T22:00:00Z}
";

#[test]
fn volumes_are_kept_and_hold_files_by_default() {
    let all = "spec.persistentVolumeReclaimPolicy = Retain\nspec.volumeMode = Filesystem";
    each_is_defaulted(
        "",
        "persistentvolumes",
        GOOD,
        &[
            ("", all),
            ("status -", &format!("{all}\nstatus.phase = Pending")),
            (
                "spec.csi -\nspec.rbd = {monitors: [m], image: i}\nspec.azureDisk = {diskName: d, diskURI: u}",
                &format!(
                    "{all}
                     spec.rbd = {{monitors: [m], image: i, pool: rbd, user: admin, keyring: /etc/ceph/keyring}}
                     spec.azureDisk = {{diskName: d, diskURI: u, cachingMode: ReadWrite, fsType: ext4, readOnly: false, kind: Shared}}"
                ),
            ),
        ],
    );
}

#[test]
fn phases_say_since_when() {
    let now = format!("status.lastPhaseTransitionTime = {}", NOW.format(fairlead_api::time::Precision::Seconds));
    each_is_created_as("", "persistentvolumes", GOOD, &[("", &format!("status = {{phase: Pending}}\n{now}"))]);
    each_is_updated_to(
        "",
        "persistentvolumes",
        Part::Status,
        GOOD,
        &[
            ("spec.storageClassName = x", "spec.storageClassName = fast"),
            ("status = {phase: Available}", "status.lastPhaseTransitionTime = 2023-11-14T22:00:00Z"),
            ("status.phase = Bound", &now),
            ("status = {phase: Bound}", &now),
            ("status = {phase: Bound, lastPhaseTransitionTime: 2023-11-14T22:05:00Z}", ""),
        ],
    );
    each_is_updated_to(
        "",
        "persistentvolumes",
        Part::Main,
        GOOD,
        &[("status.phase = Bound", "status.phase = Available")],
    );
}

#[test]
fn bad_ones_are_refused_with_upstreams_words() {
    let modes = "supported values: \"ReadOnlyMany\", \"ReadWriteMany\", \"ReadWriteOnce\", \"ReadWriteOncePod\"";
    let options = "metadata.annotations = {volume.beta.kubernetes.io/mount-options: ro}";
    each_is_refused(
        "",
        "persistentvolumes",
        GOOD,
        &[
            (
                "spec.capacity -",
                "spec.capacity: Required value\nspec.capacity: Unsupported value: null: supported values: \"storage\"",
            ),
            (
                "spec.capacity = {storage: '-1', cpu: '1'}",
                "spec.capacity: Unsupported value: {\"cpu\":\"1\",\"storage\":\"-1\"}: supported values: \"storage\"
                 spec.capacity[storage]: Invalid value: -1: must be a valid resource quantity
                 spec.capacity[storage]: Invalid value: \"-1\": must be greater than zero",
            ),
            ("spec.accessModes -", "spec.accessModes: Required value"),
            (
                "spec.accessModes = [ReadWriteOncePod, ReadWriteOnce, X]",
                &format!(
                    "spec.accessModes: Unsupported value: \"X\": {modes}
                     spec.accessModes: Forbidden: may not use ReadWriteOncePod with other access modes"
                ),
            ),
            (
                "spec.persistentVolumeReclaimPolicy = Burn\nspec.volumeMode = Tape",
                "spec.persistentVolumeReclaimPolicy: Unsupported value: \"Burn\": supported values: \"Delete\", \"Recycle\", \"Retain\"
                 spec.volumeMode: Unsupported value: \"Tape\": supported values: \"Block\", \"Filesystem\"",
            ),
            ("spec.csi -", "spec: Required value: must specify a volume type"),
            ("spec.nfs = {server: s, path: /}", "spec.csi: Forbidden: may not specify more than 1 volume type"),
            (
                "spec.csi -\nspec.local = {path: /a}",
                "spec.nodeAffinity: Required value: Local volume requires node affinity",
            ),
            (
                "spec.nodeAffinity = {}",
                "spec.nodeAffinity.required: Required value: must specify required node constraints",
            ),
            (
                "spec.csi -\nspec.hostPath = {path: /a/..}\nspec.persistentVolumeReclaimPolicy = Recycle",
                "spec.hostPath.path: Invalid value: \"/a/..\": must not contain '..'
                 spec.persistentVolumeReclaimPolicy: Forbidden: may not be 'recycle' for a hostPath mount of '/'",
            ),
            (
                "spec.volumeAttributesClassName = ''\nspec.csi -\nspec.nfs = {server: s, path: /}",
                "spec.volumeAttributesClassName: Required value: an empty string is disallowed
                 spec.csi: Required value: has to be specified when using volumeAttributesClassName",
            ),
            (
                options,
                "metadata.annotations.volume.beta.kubernetes.io/mount-options: Forbidden: may not specify mount options for this volume \
                 type",
            ),
            (&format!("{options}\nspec.csi -\nspec.nfs = {{server: s, path: /}}"), ""),
            ("spec.csi -", "spec: Required value: must specify a volume type"),
            ("spec.csi = {driver: a b, volumeHandle: h}", "spec.csi.driver: Invalid value: \"a b\": <subdomain>"),
            (
                "spec.csi.controllerPublishSecretRef = {namespace: s}",
                "spec.csi.controllerPublishSecretRef.name: Required value",
            ),
            (
                "spec.nodeAffinity.required.nodeSelectorTerms = [{matchExpressions: [{key: '', operator: In}]}]",
                "spec.nodeAffinity.required.nodeSelectorTerms[0].matchExpressions[0].values: Required value: must \
                 be specified when `operator` is 'In' or 'NotIn'
                 spec.nodeAffinity.required.nodeSelectorTerms[0].matchExpressions[0].key: Invalid value: \"\": name \
                 part must be non-empty
                 spec.nodeAffinity.required.nodeSelectorTerms[0].matchExpressions[0].key: Invalid value: \"\": \
                 <name part>",
            ),
            (
                "spec.nodeAffinity.required.nodeSelectorTerms = [{matchFields: [{key: metadata.name, operator: In, \
                 values: [a, b]}]}]",
                "spec.nodeAffinity.required.nodeSelectorTerms[0].matchFields[0].values: Required value: must be \
                 only one value when `operator` is 'In' or 'NotIn' for node field selector",
            ),
            (
                "spec.csi -
                 spec.hostPath = {path: a, type: Foo}",
                "spec.hostPath.type: Unsupported value: \"Foo\": supported values: \"\", \"BlockDevice\", \
                 \"CharDevice\", \"Directory\", \"DirectoryOrCreate\", \"File\", \"FileOrCreate\", \"Socket\"",
            ),
            (
                "spec.csi -
                 spec.nfs = {server: '', path: a}",
                "spec.nfs.server: Required value
                 spec.nfs.path: Invalid value: \"a\": must be an absolute path",
            ),
            (
                "spec.csi -
                 spec.local = {path: /a/../b}
                 spec.nodeAffinity.required.nodeSelectorTerms = [{matchExpressions: [{key: a, operator: Exists}]}]",
                "spec.local.path: Invalid value: \"/a/../b\": must not contain '..'",
            ),
            (
                "spec.csi -
                 spec.iscsi = {targetPortal: '', iqn: '', lun: -1}",
                "spec.iscsi.targetPortal: Required value
                 spec.iscsi.iqn: Required value
                 spec.iscsi.lun: Invalid value: -1: must be between 0 and 255, inclusive",
            ),
            (
                "spec.csi -
                 spec.iscsi = {targetPortal: a, iqn: 'iqn.2001-04.com.example', lun: 1, initiatorName: x}",
                "spec.iscsi.iqn: Invalid value: \"iqn.2001-04.com.example\": must be valid format
                 spec.iscsi.initiatorname: Invalid value: \"x\": must be valid format",
            ),
            (
                "spec.csi -
                 spec.iscsi = {targetPortal: a, iqn: 'naa.0123', lun: 1, chapAuthSession: true, secretRef: {}}",
                "spec.iscsi.iqn: Invalid value: \"naa.0123\": must be valid format
                 spec.iscsi.secretRef.name: Required value",
            ),
            (
                "spec.csi -
                 spec.fc = {targetWWNs: [a]}",
                "spec.fc.lun: Required value: lun is required if targetWWNs is specified",
            ),
            (
                "spec.csi -
                 spec.fc = {targetWWNs: [a], lun: 1, wwids: [b]}",
                "spec.fc.targetWWNs: Invalid value: [\"a\"]: targetWWNs and wwids can not be specified simultaneously",
            ),
            (
                "spec.csi -
                 spec.gcePersistentDisk = {pdName: '', partition: 256}",
                "spec.persistentDisk.pdName: Required value
                 spec.persistentDisk.partition: Invalid value: 256: must be between 1 and 255, inclusive",
            ),
            (
                "spec.csi -
                 spec.glusterfs = {endpoints: a, path: b, endpointsNamespace: ''}",
                "spec.glusterfs.endpointsNamespace: Invalid value: \"\": if the endpointnamespace is set, it must \
                 be a valid namespace name",
            ),
            (
                "spec.csi -
                 spec.flocker = {datasetName: a/b, datasetUUID: c}",
                "spec.flocker: Invalid value: \"resource\": datasetName and datasetUUID can not be specified \
                 simultaneously
                 spec.flocker.datasetName: Invalid value: \"a/b\": must not contain '/'",
            ),
            (
                "spec.csi -
                 spec.rbd = {monitors: [], image: ''}",
                "spec.rbd.monitors: Required value
                 spec.rbd.image: Required value",
            ),
            (
                "spec.csi -
                 spec.quobyte = {registry: 'a', volume: b}",
                "spec.quobyte.registry: Invalid value: \"a\": must be a host:port pair or multiple pairs separated \
                 by commas",
            ),
            (
                "spec.csi -
                 spec.cinder = {volumeID: a, secretRef: {name: a}}",
                "spec.cinder.secretRef.namespace: Required value",
            ),
            (
                "spec.csi -
                 spec.flexVolume = {driver: a, options: {kubernetes.io/x: a}}",
                "spec.flexVolume.options[kubernetes.io/x]: Invalid value: \"kubernetes.io/x\": kubernetes.io and \
                 k8s.io namespaces are reserved",
            ),
            (
                "spec.csi -
                 spec.azureFile = {secretName: a, shareName: b, secretNamespace: ''}",
                "spec.azureFile.secretNamespace: Required value",
            ),
            (
                "spec.csi -
                 spec.azureDisk = {diskName: a, diskURI: b, cachingMode: X, kind: Z}",
                "spec.azureDisk.cachingMode: Unsupported value: \"X\": supported values: \"None\", \"ReadOnly\", \
                 \"ReadWrite\"
                 spec.azureDisk.kind: Unsupported value: \"Z\": supported values: \"Dedicated\", \"Managed\", \
                 \"Shared\"
                 spec.azureDisk.diskURI: Unsupported value: \"b\": supported values: \
                 \"https://{account-name}.blob.core.windows.net/{container-name}/{disk-name}.vhd\"",
            ),
            (
                "spec.csi -
                 spec.azureDisk = {diskName: a, diskURI: b, kind: Managed}",
                "spec.azureDisk.diskURI: Unsupported value: \"b\": supported values: \
                 \"/subscriptions/{sub-id}/resourcegroups/{group-name}/providers/microsoft.compute/disks/{disk-id}\"",
            ),
            (
                "spec.csi -
                 spec.scaleIO = {gateway: '', system: '', volumeName: '', secretRef: {name: ''}}",
                "spec.scaleIO.gateway: Required value
                 spec.scaleIO.system: Required value
                 spec.scaleIO.volumeName: Required value",
            ),
            (
                "spec.csi -
                 spec.storageos = {volumeName: A_, volumeNamespace: A, secretRef: {}}",
                "spec.storageos.volumeName: Invalid value: \"A_\": <label>
                 spec.storageos.volumeNamespace: Invalid value: \"A\": <label>
                 spec.storageos.secretRef.name: Required value
                 spec.storageos.secretRef.namespace: Required value",
            ),
        ],
    );
}

#[test]
fn where_a_volume_comes_from_stays() {
    let old = GOOD.replace("storageClassName: fast", "volumeAttributesClassName: gold");
    let terms = |key: &str| {
        format!(
            "spec.nodeAffinity.required.nodeSelectorTerms = [{{matchExpressions: [{{key: {key}, operator: Exists}}]}}]"
        )
    };
    each_change_is_refused(
        "",
        "persistentvolumes",
        Part::Main,
        &old,
        &[
            ("spec.capacity.storage = 2Gi\nspec.claimRef = {name: c}", ""),
            ("spec.csi.controllerExpandSecretRef = {name: s, namespace: nn}", ""),
            (
                "spec.csi.volumeHandle = i",
                "spec.persistentvolumesource: Forbidden: spec.persistentvolumesource is immutable after creation
                 @@ -22,7 +22,7 @@
                 \"StorageOS\": null,
                 \"CSI\": {
                 \"Driver\": \"a.b\",
                 -  \"VolumeHandle\": \"h\",
                 +  \"VolumeHandle\": \"i\",
                 \"ReadOnly\": false,
                 \"FSType\": \"\",
                 \"VolumeAttributes\": null,",
            ),
            ("spec.volumeMode = Block", "volumeMode: Invalid value: \"Block\": field is immutable"),
            (
                "spec.volumeAttributesClassName -",
                "spec.volumeAttributesClassName: Forbidden: update from non-nil value to nil is forbidden",
            ),
            (&terms("a"), ""),
        ],
    );
    let affine = "{nodeSelectorTerms: [{matchExpressions: [{key: beta.kubernetes.io/os, operator: Exists}]}]}";
    each_change_is_refused(
        "",
        "persistentvolumes",
        Part::Main,
        &GOOD.replace("  csi:", &format!("  nodeAffinity: {{required: {affine}}}\n  csi:")),
        &[
            (&terms("kubernetes.io/os"), ""),
            (
                &terms("a"),
                "nodeAffinity: Invalid value: {\"Required\":{\"NodeSelectorTerms\":[{\"MatchExpressions\":[{\"Key\":\"a\",\"Operator\":\
                 \"Exists\",\"Values\":null}],\"MatchFields\":null}]}}: field is immutable, except for updating from beta label to GA",
            ),
        ],
    );
}

#[test]
fn rows_and_warnings_are_upstreams() {
    each_prints(
        "",
        "persistentvolumes",
        GOOD,
        &[
            ("", "a | 1Gi | RWO,ROX | Retain | Available |  | fast | <unset> |  | 13m | Filesystem"),
            (
                "spec.claimRef = {namespace: b, name: c}\nmetadata.deletionTimestamp = 2023-11-14T22:00:00Z\nstatus.reason = r",
                "a | 1Gi | RWO,ROX | Retain | Terminating | b/c | fast | <unset> | r | 13m | Filesystem",
            ),
        ],
    );
    each_is_warned_of(
        "",
        "persistentvolumes",
        GOOD,
        &[(
            "metadata.annotations = {volume.beta.kubernetes.io/storage-class: x}
             spec.persistentVolumeReclaimPolicy = Recycle
             spec.nodeAffinity.required.nodeSelectorTerms = [{matchExpressions: [{key: beta.kubernetes.io/os, operator: Exists}]}]
             spec.storageos = {}",
            "metadata.annotations[volume.beta.kubernetes.io/storage-class]: deprecated since v1.8; use \"storageClassName\" attribute \
             instead
             spec.persistentVolumeReclaimPolicy: The Recycle reclaim policy is deprecated. Instead, the recommended approach is to use \
             dynamic provisioning.
             spec.nodeAffinity.required.nodeSelectorTerms[0].matchExpressions[0].key: beta.kubernetes.io/os is deprecated since v1.14; \
             use \"kubernetes.io/os\" instead
             spec.storageOS: deprecated in v1.22, non-functional in v1.25+",
        )],
    );
}
