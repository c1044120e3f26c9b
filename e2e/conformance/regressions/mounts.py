"""Mounts inside other mounts show their own volume, also after the volumes are updated."""

import random

from notation import case, same, table, y

ITEMS = [{"key": "value", "path": "top"}, {"key": "value", "path": "sub/a"}]
KINDS = "configMap", "secret", "projected", "downwardAPI", "emptyDir"


def write(t, request, name, value):
    request(f"configmaps/{name}", {"data": {"value": value}})
    request(f"secrets/{name}", {"stringData": {"value": value}})


def volume(name, kind):
    """A volume with the files `top` and `sub/a`, from the objects or the pod's annotation of that name."""
    field = {"fieldPath": f"metadata.annotations['{name}']"}
    sources = {
        "configMap": {"name": name, "items": ITEMS},
        "secret": {"secretName": name, "items": ITEMS},
        "projected": {"sources": [{"secret": {"name": name, "items": ITEMS}}]},
        "downwardAPI": {"items": [{"path": item["path"], "fieldRef": field} for item in ITEMS]},
        "emptyDir": {},
    }
    return {"name": name, kind: sources[kind]}


def start(t, kinds, mounts):
    """Starts the pod `a` with volumes of these kinds, by name. Their files hold `NAME-1`."""
    for name in kinds:
        write(t, t.create, name, f"{name}-1")
    spec = {
        "metadata": {"annotations": {name: f"{name}-1" for name in kinds}},
        "volumes": [volume(name, kind) for name, kind in kinds.items()],
        "main": {"volumeMounts": mounts},
    }
    t.start("a", spec)


def update(t, *names):
    for name in names:
        write(t, t.patch, name, f"{name}-2")
    t.patch("pods/a", {"metadata": {"annotations": {name: f"{name}-2" for name in names}}})


def show(*files):
    return f"for file in {' '.join(files)}; do echo $(cat $file 2>&1); done"


@table("mounts", {f"generated nested mounts, seed {seed}": seed for seed in range(12)})
def _(t, seed):
    rng, paths = random.Random(seed), ["/m"]
    while len(paths) < 4:
        path = f"{rng.choice(paths)}/{rng.choice(['sub', 'sub/x', 'new', 'new/x'])}"
        paths += [path] * (path not in paths)
    names = {path: f"v{index}" for index, path in enumerate(paths)}
    kinds = {name: rng.choice(KINDS) for name in names.values()}
    start(t, kinds, [{"name": names[path], "mountPath": path} for path in rng.sample(paths, len(paths))])
    files = {f"{path}/top": name for path, name in names.items()}
    for path, name in names.items():
        if kinds[name] == "emptyDir":
            t.exec("a", f"echo {name}-1 >{path}/top")
        elif not any(other.startswith(f"{path}/sub") for other in paths):
            # Upstream hides the items of a directory that holds a mount point.
            files[f"{path}/sub/a"] = name
    same(t.exec("a", show(*files)).split("\n"), [f"{name}-1" for name in files.values()])
    update(t, *kinds)
    expected = (f"{name}-{1 if kinds[name] == 'emptyDir' else 2}" for name in files.values())
    t.prints("a", show(*files), "\n".join(expected))


def check_update(t, mount, files, expected):
    mounts = [{"name": "outer", "mountPath": "/app"}, {"name": "inner", **y(mount)}]
    start(t, {"outer": "configMap", "inner": "secret"}, [*mounts, {"name": "outer", "mountPath": "/witness"}])
    update(t, "outer")
    t.prints("a", "cat /witness/top", "outer-2")
    same(t.exec("a", show(*files.split())).split("\n"), expected.split())


table(
    "mounts",
    {
        "a mount on an item's directory stays": ("mountPath: /app/sub", "/app/sub/top", "inner-1"),
        "a mount in an item's directory stays": ("mountPath: /app/sub/tls", "/app/sub/tls/top", "inner-1"),
    },
)(check_update)
table(
    "mounts",
    {
        "items beside a mount follow updates": (
            "mountPath: /app/sub/tls",
            "/app/sub/a /app/sub/tls/top",
            "outer-2 inner-1",
        ),
        "a file on an item stays": ("mountPath: /app/top, subPath: top", "/app/top", "inner-1"),
        "a file beside an item stays": ("mountPath: /app/sub/b, subPath: top", "/app/sub/b", "inner-1"),
    },
    needs="our-cluster",
)(check_update)


@case("mounts", "a directory that is mounted by subPath keeps its files", needs="our-cluster")
def _(t):
    mounts = [{"name": "key", "mountPath": "/whole"}, {"name": "key", "mountPath": "/part", "subPath": "sub"}]
    start(t, {"key": "projected"}, mounts)
    update(t, "key")
    t.prints("a", "cat /whole/top", "key-2")
    same(t.exec("a", show("/part/a")), "key-1")


@case("mounts", "a variable keeps bytes that are not UTF-8", needs="our-cluster")
def _(t):
    t.create("secrets/a", "data.a: Yf/+eg==")
    spec = "main.env: [{name: A, valueFrom: {secretKeyRef: {name: a, key: a}}}]"
    same(t.output('printf %s "$A" | xxd -p', spec), "61fffe7a")
