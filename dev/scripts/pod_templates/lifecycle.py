"""Derives the five versions of a pod from its manifest: what admission, the scheduler and the kubelet add to it."""

import copy
from collections.abc import Iterator
from typing import Any

from kube_protobuf import Json, compact_json
from placeholders import Format, Scope, digest, octet, placeholder, time, uid

# Seconds after the pod's creation. The generator adds up to two more to each but the first.
CREATED, BOUND, PENDING, INITIALIZED, RUNNING, READY = 0, 1, 4, 9, 14, 25
# The merge keys of the lists whose items managed fields name one by one.
LIST_KEYS = {
    "conditions": ["type"],
    "containers": ["name"],
    "env": ["name"],
    "imagePullSecrets": ["name"],
    "initContainers": ["name"],
    "ownerReferences": ["uid"],
    "podIPs": ["ip"],
    "ports": ["containerPort", "protocol"],
    "topologySpreadConstraints": ["topologyKey", "whenUnsatisfiable"],
    "volumeMounts": ["mountPath"],
    "volumes": ["name"],
}
ATOMIC = {"fieldRef", "labelSelector", "nodeSelector", "ownerReferences", "secretKeyRef"}
# Structs that every pod has, so that no manager owns them as a whole.
UNOWNED = {"conditions", "containers", "metadata", "spec", "status"}
TOKEN_VOLUME = "kube-api-access-" + placeholder(5, Format.NAME, Scope.POD, 3000)
TOKEN_MOUNT = {"name": TOKEN_VOLUME, "readOnly": True, "mountPath": "/var/run/secrets/kubernetes.io/serviceaccount"}
NAMESPACE_FILE = {"path": "namespace", "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"}}
TOKEN_SOURCES = [
    {"serviceAccountToken": {"expirationSeconds": 3607, "path": "token"}},
    {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
    {"downwardAPI": {"items": [NAMESPACE_FILE]}},
]
NODE = "node-" + placeholder(5, Format.NAME, Scope.NODE)
HOST_IP = f"10.0.{octet(Scope.NODE, 0)}.{octet(Scope.NODE, 1)}"
POD_IP = f"10.244.{octet(Scope.NODE, 2)}.{octet(Scope.POD, 0)}"


def field_set(name: str, value: Any) -> Json:
    """The FieldsV1 form of a field's value."""
    children: Json = {}
    if name in LIST_KEYS:
        for item in value:
            key = compact_json({key: item[key] for key in LIST_KEYS[name]})
            children[f"k:{key}"] = {} if name in ATOMIC else field_set("", item)
    elif isinstance(value, dict) and name not in ATOMIC:
        children = {f"f:{key}": field_set(key, item) for key, item in value.items()}
    return children | {".": {}} if children and name not in UNOWNED else children


def managed_fields(manager: str, seconds: int, owned: Json, subresource: str = "") -> Json:
    return {
        "manager": manager,
        "operation": "Update",
        "apiVersion": "v1",
        "time": time(seconds),
        "fieldsType": "FieldsV1",
        "fieldsV1": {f"f:{name}": field_set(name, value) for name, value in owned.items()},
        "subresource": subresource,
    }


def admit(manifest: Json, namespace: str, name: str, manager: str) -> Json:
    pod = copy.deepcopy(manifest)
    pod["metadata"] |= {
        "name": name,
        "namespace": namespace,
        "uid": uid(Scope.POD),
        "generation": 1,
        "creationTimestamp": time(CREATED),
        "managedFields": [managed_fields(manager, CREATED, manifest)],
    }
    spec = pod["spec"]
    account = spec.get("serviceAccountName", "default")
    spec |= {"serviceAccountName": account, "serviceAccount": account, "preemptionPolicy": "PreemptLowerPriority"}
    spec["priority"] = 100_000 if "priorityClassName" in spec else 0
    for taint in "not-ready", "unreachable":
        toleration = {"key": f"node.kubernetes.io/{taint}", "operator": "Exists", "effect": "NoExecute"}
        spec.setdefault("tolerations", []).append(toleration | {"tolerationSeconds": 300})
    containers = spec.get("initContainers", []) + spec["containers"]
    if spec.get("automountServiceAccountToken", True):
        token = {"name": TOKEN_VOLUME, "projected": {"sources": TOKEN_SOURCES, "defaultMode": 420}}
        spec.setdefault("volumes", []).append(token)
        for container in containers:
            container.setdefault("volumeMounts", []).append(TOKEN_MOUNT)
    has_resources = any(container["resources"] for container in containers)
    pod["status"] = {"phase": "Pending", "qosClass": "Burstable" if has_resources else "BestEffort"}
    return pod


def container_status(container: Json, index: int, seconds: int, is_init: bool, image_id: str) -> Json:
    mounts = [
        mount | ({"recursiveReadOnly": "Disabled"} if "readOnly" in mount else {})
        for mount in container.get("volumeMounts", [])
    ]
    status = {"name": container["name"], "image": container["image"], "started": False, "volumeMounts": mounts}
    if seconds < RUNNING:
        return status | {"state": {"waiting": {"reason": "PodInitializing" if is_init else "ContainerCreating"}}}
    container_id = "containerd://" + digest(Scope.POD, 100 + index)
    exited = {
        "reason": "Completed",
        "startedAt": time(PENDING),
        "finishedAt": time(INITIALIZED),
        "containerID": container_id,
    }
    return status | {
        "state": {"terminated": exited} if is_init else {"running": {"startedAt": time(RUNNING)}},
        "ready": is_init or seconds == READY,
        "started": not is_init,
        "imageID": f"{container['image'].partition(':')[0]}@sha256:{image_id}",
        "containerID": container_id,
        "allocatedResources": container["resources"].get("requests"),
        "resources": container["resources"],
    }


def kubelet_status(spec: Json, seconds: int, image_ids: dict[str, str]) -> Json:
    def condition(kind: str, true_from: int, reason: str = "", message: str = "") -> Json:
        is_true = seconds >= true_from
        since = time(true_from if is_true else PENDING)
        fields = {
            "type": kind,
            "status": str(is_true),
            "lastProbeTime": None,
            "lastTransitionTime": since,
            "observedGeneration": 1,
        }
        return fields if is_true or not reason else fields | {"reason": reason, "message": message}

    def names(containers: list[Json]) -> str:
        return " ".join(container["name"] for container in containers)

    inits, mains = spec.get("initContainers", []), spec["containers"]
    unready = "ContainersNotReady", f"containers with unready status: [{names(mains)}]"
    incomplete = "ContainersNotInitialized", f"containers with incomplete status: [{names(inits)}]"
    statuses = [
        container_status(each, index, seconds, index < len(inits), image_ids[each["image"]])
        for index, each in enumerate(inits + mains)
    ]
    status = {
        "observedGeneration": 1,
        "conditions": [
            condition("PodReadyToStartContainers", INITIALIZED),
            condition("Initialized", INITIALIZED if inits else PENDING, *incomplete),
            condition("Ready", READY, *unready),
            condition("ContainersReady", READY, *unready),
        ],
        "hostIP": HOST_IP,
        "hostIPs": [{"ip": HOST_IP}],
        "startTime": time(PENDING),
        "containerStatuses": statuses[len(inits) :],
    }
    if inits:
        status["initContainerStatuses"] = statuses[: len(inits)]
    return status | ({"phase": "Running", "podIP": POD_IP, "podIPs": [{"ip": POD_IP}]} if seconds >= RUNNING else {})


def versions(created: Json, image_ids: dict[str, str]) -> Iterator[Json]:
    """Yields an admitted pod as created, bound, pending, running and ready."""
    yield created
    scheduled = [{"type": "PodScheduled", "status": "True", "lastTransitionTime": time(BOUND)}]
    bound = created | {"spec": created["spec"] | {"nodeName": NODE}}
    yield bound | {"status": created["status"] | {"conditions": scheduled}}
    for seconds in PENDING, RUNNING, READY:
        status = kubelet_status(bound["spec"], seconds, image_ids)
        managers = [
            *created["metadata"]["managedFields"],
            managed_fields("kubelet", seconds, {"status": status}, "status"),
        ]
        yield bound | {
            "metadata": created["metadata"] | {"managedFields": managers},
            "status": created["status"] | status | {"conditions": status["conditions"] + scheduled},
        }
