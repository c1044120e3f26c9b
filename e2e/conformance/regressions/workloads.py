"""Workloads run the version that was asked for, and a deposed leader's request is not half done."""

import random
import threading
import time

from notation import BOX, BOX2, Refusal, case, eventually, refused, same, table

SET = "statefulsets/web"


def images(t, count):
    """The images of the set's pods, once its controller has seen the last change and all of them."""
    t.ready(count)
    status = {"observedGeneration": t.get(SET)["metadata"]["generation"], "replicas": count}
    t.until(SET, {"status": status})
    return [pod["spec"]["containers"][0]["image"] for _, pod in sorted(t.ready(count).items())]


def replace(t, name):
    uid = t.get(f"pods/{name}")["metadata"]["uid"]
    t.delete(f"pods/{name}")
    t.until(f"pods/{name}", "metadata.uid: <other>", other=f"~^(?!{uid})")


def create_set(t, replicas, strategy):
    t.workload(SET, f"replicas: {replicas}, serviceName: web, podManagementPolicy: Parallel, {strategy}")
    t.ready(replicas)
    t.set_image(SET, BOX2)


@table("workloads", {"pods below a partition keep their version when the canaries are scaled away": 2})
@table("workloads", {"pods below a partition keep their version after a scale to zero": 0}, needs="our-cluster")
def _(t, lowest):
    create_set(t, 4, "updateStrategy.rollingUpdate.partition: 2")
    t.until(SET, "status: {updatedReplicas: 2, currentReplicas: 2, readyReplicas: 4}")
    for replicas in lowest, 2:
        t.patch(SET, f"spec.replicas: {replicas}")
        images(t, replicas)
    replace(t, "web-0")
    same(images(t, 2), [BOX, BOX])


@case("workloads", "a finished OnDelete rollout becomes the current revision", needs="our-cluster")
def _(t):
    create_set(t, 2, "updateStrategy.type: OnDelete")
    images(t, 2)
    for name in "web-0", "web-1":
        replace(t, name)
    t.until(SET, "status: {updatedReplicas: 2, readyReplicas: 2}")
    t.patch(
        SET,
        """spec.updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 1}},
        spec.template.metadata.annotations: {version: third}""",
    )
    t.until("pods/web-1", "metadata.annotations.version: third")
    replace(t, "web-0")
    same(images(t, 2), [BOX2, BOX2])


@table(
    "workloads",
    {
        "a deposed leader's forced delete is whole or absent": ("DELETE", "?gracePeriodSeconds=0"),
        "a deposed leader's eviction is whole or absent": ("POST", "/eviction"),
    },
    needs="our-apiserver",
)
def _(t, method, suffix):
    t.create("leases/boss", "spec.leaseTransitions: 0")
    rival = t.within(t.ns)

    def depose(term, delay):
        time.sleep(delay)
        rival.patch("leases/boss", {"spec": {"leaseTransitions": term + 1}})

    took = 0
    for term in range(100):
        path = f"pods/p{term}"
        t.pod(f"p{term}", "nodeName: absent, automountServiceAccountToken: false")
        body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": f"p{term}"}}
        election = threading.Thread(target=depose, args=(term, random.uniform(0, took / 2)))
        election.start()
        begun, is_done = time.monotonic(), True
        try:
            epoch = {"fairlead-lease-epoch": f"{t.ns}/boss/{term}"}
            t.request(method, path + suffix, body if method == "POST" else None, epoch)
        except Refusal as refusal:
            same(refusal.code, 409)
            is_done = False
        took = time.monotonic() - begun
        election.join()
        left = t.items(f"pods?fieldSelector=metadata.name=p{term}")
        if not is_done:
            same([("deletionTimestamp" in str(pod), "DisruptionTarget" in str(pod)) for pod in left], [(False, False)])
        elif method == "DELETE":
            same(len(left), 0)
        if left:
            t.delete(path, "gracePeriodSeconds: 0")


@case("workloads", "a Job counts a finished pod that it adopts, although a second write would fail")
def _(t):
    t.output("true", "metadata.labels.app: once")
    rule = "{apiGroups: [''], apiVersions: [v1], resources: [pods], operations: [UPDATE]}"
    adds_only_finalizer = (
        "has(object.metadata.finalizers) && !has(oldObject.metadata.finalizers)"
        " && has(object.metadata.ownerReferences) == has(oldObject.metadata.ownerReferences)"
    )
    t.create(
        f"validatingadmissionpolicies/{t.ns}",
        f"spec: {{matchConstraints: {{resourceRules: [{rule}]}}, validations: [{{expression: <allowed>}}]}}",
        allowed=f"!({adds_only_finalizer})",
    )
    scope = "matchResources: {namespaceSelector: {matchLabels: {case: <ns>}}}"
    t.create(
        f"validatingadmissionpolicybindings/{t.ns}", f"spec: {{policyName: <ns>, validationActions: [Deny], {scope}}}"
    )
    probe = "pods/once?dryRun=All", "metadata.finalizers: [example.com/probe]"
    eventually(lambda: refused(422, "denied", lambda: t.patch(*probe)))
    t.workload("jobs/once", "manualSelector: true, selector.matchLabels.app: once", "restartPolicy: Never", "true")
    t.until("jobs/once", "status.conditions.Complete.status: 'True'")
    same(t.names("pods"), ["once"])
