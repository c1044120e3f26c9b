"""A volume's data stays until its owner lets it go, and a claim is mounted as it asks."""

import pathlib
import subprocess
import uuid

from cases.volumes import mounted
from notation import Refusal, case, eventually, has, merge, refused, same, table, y

CLAIM = "accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}"
DELETE = '{"spec": {"persistentVolumeReclaimPolicy": "Delete"}}'
CSI = "csi: {driver: absent.example.com, volumeHandle: a}"
ON_N1 = "nodeSelector: {kubernetes.io/hostname: n1}, terminationGracePeriodSeconds: 1"
ANY_NODE = "nodeAffinity.required.nodeSelectorTerms: [{matchExpressions: [{key: absent, operator: DoesNotExist}]}]"


def create_volume(t, spec, policy="Retain", uid="", **values):
    """Creates a volume that is reserved for the claim `data`, and returns its path."""
    path = f"persistentvolumes/{t.ns}"
    base = "accessModes: [ReadWriteOnce], capacity.storage: 1Mi, storageClassName: none"
    spec = merge(y(f"{base}, persistentVolumeReclaimPolicy: {policy}"), y(spec, **values))
    spec["claimRef"] = {"namespace": t.ns, "name": "data", "uid": uid}
    t.create(path, {"spec": spec})
    return path


def bind(t):
    t.create("persistentvolumeclaims/data", {"spec": y(f"{CLAIM}, storageClassName: none")})
    t.until("persistentvolumeclaims/data", "status.phase: Bound")


def with_claim(**mount):
    return mounted(y("persistentVolumeClaim.claimName: data"), spec=ON_N1, **mount)


def remove(t, *paths):
    for path in paths:
        t.delete(path)
        t.gone(path)


def saved(t, path):
    item = t.get(path)
    for field in "uid", "resourceVersion", "creationTimestamp":
        del item["metadata"][field]
    return item


def outcome(t, path):
    """The phase of a new volume once the binder has judged it."""

    def check():
        try:
            status = t.get(path)["status"]
        except Refusal as refusal:
            same(refusal.code, 404)
            return "deleted"
        assert status["phase"] != "Pending" or status.get("reason")
        return status["phase"]

    return eventually(check)


def stays_pending(t, cause):
    """A new pod does not get the claim."""
    t.pod("a", with_claim())

    def check():
        if t.get("pods/a")["status"]["phase"] != "Pending":
            raise RuntimeError("the pod runs without its data")
        has(str(t.items("events?fieldSelector=reason=FailedMount")), cause)

    eventually(check)


def release_retained(t):
    """Binds a CSI volume, and deletes its claim under Retain. Returns its path, and a file saved before that."""
    path = create_volume(t, CSI, "Delete")
    bind(t)
    file = saved(t, path)
    t.patch(path, "spec.persistentVolumeReclaimPolicy: Retain")
    remove(t, "persistentvolumeclaims/data")
    t.until(path, "status.phase: Released")
    return path, file


@case("volumes", "a saved local volume keeps its data, and is deleted with its new claim", needs="our-cluster")
def _(t):
    claim = "persistentvolumeclaims/data"
    t.create(claim, {"spec": y(CLAIM)})
    t.output("echo kept >/v0/file", with_claim())
    path = f"persistentvolumes/{t.get(claim)['spec']['volumeName']}"
    saved_volume, saved_claim = saved(t, path), saved(t, claim)
    t.patch(path, "spec.persistentVolumeReclaimPolicy: Retain")
    remove(t, "pods/once", claim, path)
    t.create(path, saved_volume)
    same(outcome(t, path), "Pending")
    t.create(claim, saved_claim)
    same(t.output("cat /v0/file", with_claim()), "kept")
    remove(t, "pods/once", claim)
    t.gone(path)
    assert not pathlib.Path(saved_volume["spec"]["local"]["path"]).exists()


@case("volumes", "a CSI volume of another cluster is not released, whatever its policy", needs="our-cluster")
def _(t):
    path = create_volume(t, CSI, uid="of-another-cluster")
    same(outcome(t, path), "Pending")
    watch = t.watch("persistentvolumes")
    t.patch(path, "spec.persistentVolumeReclaimPolicy: Delete")
    t.create("persistentvolumeclaims/data", {"spec": y(f"{CLAIM}, storageClassName: none, volumeName: {t.ns}")})
    for event in watch.until("object: {metadata: {name: <name>}, status: {phase: Bound}}", name=t.ns):
        assert event["object"]["metadata"]["name"] != t.ns or event["object"]["status"]["phase"] != "Released"


@case("volumes", "a saved file does not end a released volume's retention", needs="our-apiserver")
def _(t):
    path, file = release_retained(t)
    # kubectl leaves these out of what it saves.
    del file["metadata"]["managedFields"]
    without_status = {key: value for key, value in file.items() if key != "status"}
    for verb in "apply", "apply --server-side --force-conflicts", "replace":
        for each in file, without_status:
            refused(1, "would delete its data", lambda verb=verb, each=each: t.kubectl(f"{verb} -f -", each))
    refused(1, "would delete its data", lambda: t.kubectl(f"patch {path} -p '{DELETE}'"))
    t.get(path, "spec.persistentVolumeReclaimPolicy: Retain")


@case("volumes", "an administrator hands a retained volume to its provisioner")
def _(t):
    path, _ = release_retained(t)
    t.kubectl(f"annotate {path} fairlead.io/delete-data={t.get(path)['metadata']['uid']}")
    t.kubectl(f"patch {path} -p '{DELETE}'")
    t.get(path, "spec.persistentVolumeReclaimPolicy: Delete, status.phase: Released")


@case("volumes", "a hostPath volume whose files stay does not look deleted", needs="our-cluster")
def _(t):
    # Upstream deletes only below /tmp, where the working directory is by default.
    directory = pathlib.Path(t.ns).absolute()
    directory.mkdir()
    path = create_volume(t, "hostPath.path: <path>", "Delete", path=str(directory))
    bind(t)
    watch = t.watch("persistentvolumes")
    t.delete("persistentvolumeclaims/data")
    while (event := watch.next())["object"]["metadata"]["name"] != t.ns or event["object"]["status"][
        "phase"
    ] != "Failed":
        assert event["type"] != "DELETED" or event["object"]["metadata"]["name"] != t.ns, "the volume was deleted"
    t.get(path)
    assert directory.exists()


# The kubelet of cluster.sh has a mount namespace of its own, and a remount's options do not leave that.
@table("volumes", {"mount options apply": "", "mount options apply to a subPath": "sub"}, needs="our-cluster")
def _(t, part):
    directory = pathlib.Path(f"/var/lib/{t.ns}")
    (directory / "sub").mkdir(parents=True)
    create_volume(t, f"local.path: <path>, mountOptions: [ro, noexec], {ANY_NODE}", path=str(directory))
    bind(t)
    t.start("a", with_claim(subPath=part))
    has(t.exec("a", "touch /v0/file 2>&1 || true"), "Read-only")
    has(t.exec("a", "grep ' /v0 ' /proc/mounts"), "noexec")


@case("volumes", "a local volume whose disk is absent is not mounted", needs="our-cluster")
def _(t):
    directory = f"/var/lib/{t.ns}"
    subprocess.run(["mount", "-t", "tmpfs", "-o", "X-mount.mkdir", "disk", directory], check=True)
    create_volume(t, f"local.path: <path>, {ANY_NODE}", path=directory)
    bind(t)
    t.output("touch /v0/file", with_claim())
    remove(t, "pods/once")
    subprocess.run(["umount", directory], check=True)
    stays_pending(t, "is not mounted")


def delete_used_volume(t):
    """Provisions a volume, writes to it and deletes it. Returns it and its claim as they were saved before that."""
    claim = "persistentvolumeclaims/data"
    t.create(claim, {"spec": y(CLAIM)})
    t.output("touch /v0/file", with_claim())
    path = f"persistentvolumes/{t.get(claim)['spec']['volumeName']}"
    files = {each: saved(t, each) for each in (path, claim)}
    remove(t, "pods/once", claim)
    t.gone(path)
    return files


@case("volumes", "a restored claim gets no empty directory after 20,000 deletions", pace="serial", needs="our-cluster")
def _(t):
    files = delete_used_volume(t)
    for _ in range(2):
        # The node's records of other deletions.
        newest = max(pathlib.Path("/var/lib").glob("**/created-volumes/deleted*"))
        for _ in range(10_000):
            (newest / f"pvc-{uuid.uuid4()}").touch()
        delete_used_volume(t)
    for path, file in files.items():
        file["spec"].get("claimRef", {}).pop("uid", None)
        t.create(path, file)
    stays_pending(t, "is missing")
