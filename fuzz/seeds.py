"""First inputs for a fuzz target, out of what the tests have: from nothing, ten minutes hardly get past a decoder.

Usage, from the top of the tree: python3 fuzz/seeds.py TARGET FOLDER. A target without a function here starts from nothing.
"""

import base64
import gzip
import json
import re
import sys
from pathlib import Path

# Larger ones cost more runs than they add.
SEED_BYTES_MAX = 32 << 10


def fixtures():
    """Every kind in four fillings: (kind, JSON, protobuf in its envelope, YAML). The form is that of api/tests/kinds.rs."""
    with gzip.open("api/tests/fixtures/kinds.gz") as file:
        while head := file.readline().split():
            parts = [file.read(int(length)) for length in head[3:]]
            if not head[1].endswith(b"List"):
                yield head[1].decode(), *parts[:3]


def changes():
    """Objects with patches and configurations of them."""
    with gzip.open("api/tests/fixtures/patches.gz") as file:
        return [json.loads(line) for line in file]


def literals(*patterns):
    """The texts in quotes in these Rust files."""
    for path in (path for pattern in patterns for path in sorted(Path().glob(pattern))):
        for raw, plain in re.findall(r'r#"(.*?)"#|"((?:[^"\\]|\\.)*)"', path.read_text(), re.S):
            yield raw or re.sub(r"\\(.)", r"\1", plain)


def together(*documents):
    """Documents of YAML as one list."""
    return "".join("- " + document.strip().replace("\n", "\n  ") + "\n" for document in documents)


def api_json():
    return (text for _, text, _, _ in fixtures())


def api_yaml():
    yield from (text for _, _, _, text in fixtures() if len(text) < 1024)
    yield from literals("api/src/yaml/*.rs")


def certificate():
    rows = [line.split("|") for line in Path("tls/testdata/chains.txt").read_text().splitlines()]
    der = {row[0]: base64.b64decode(row[1]) for row in rows if len(row) == 2}
    yield from (b"NEXT".join(der[each] for each in f"{row[4]},{row[3]}".split(",")) for row in rows if len(row) == 7)
    yield from (path.read_bytes() for path in sorted(Path("tls/testdata").glob("*.key")))


def api_protobuf():
    return (wire for _, _, wire, _ in fixtures())


def api_words():
    for name in ("quantities", "selectors", "times"):
        yield from re.split(r'[\t\n"]', Path(f"api/tests/fixtures/{name}.txt").read_text())


def patch():
    yield from (json.dumps([each["a"], each.get("patch")]) for each in changes())
    containers = [{"name": "a", "ports": [{"containerPort": 80}]}, {"name": "b"}]
    metadata = {"name": "a", "labels": {"a/b": "1"}, "finalizers": ["x", "y"]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": containers}}
    for op in ("add", "remove", "replace", "move", "copy", "test"):
        for path in ("/metadata/labels/a~1b", "/spec/containers/1", "/metadata/finalizers/-"):
            yield json.dumps([pod, [{"op": op, "path": path, "from": "/spec/containers/0", "value": "1"}]])
    for directive in ("delete", "replace", "merge"):
        yield json.dumps([pod, {"spec": {"containers": [{"name": "a", "$patch": directive}]}}])


def apply():
    for each in changes():
        if "applied" in each:
            yield json.dumps([each["applied"], each["d"]]).replace('"applier"', '"kubectl"')
    keyed = {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"]}
    keyed["items"] = {"type": "object", "properties": {"k": {"type": "string", "default": "a"}}}
    schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True, "properties": {"l": keyed}}
    foo = {"apiVersion": "a.b/v1", "kind": "Foo", "metadata": {"name": "a"}, "l": [{"k": "a"}]}
    yield json.dumps([{**foo, "schema": schema}, {**foo, "l": [{"k": "b"}, {}]}])


def kinds():
    for kind, text, _, _ in fixtures():
        empty = json.dumps({"apiVersion": json.loads(text).get("apiVersion"), "kind": kind}).encode()
        yield b"[%s,%s]" % (text, text if 2 * len(text) < SEED_BYTES_MAX else empty)
    good = Path("cli/tests/upstream/exchange.yaml").read_text().replace("WHO", "a").split("\n---\n")
    good += (text for text in literals("apiserver/kinds/src/**/*.rs") if "apiVersion: " in text)
    yield from (together(text, text) for text in good)


def cel():
    return literals("apiserver/cel/src/program_test.rs", "apiserver/cel/src/library/*.rs")


def crd():
    definition, *texts = literals("apiserver/crd/src/version_test.rs")
    foo = "{apiVersion: a.b/v1, kind: Foo, metadata: {name: a}, spec: %s}"
    specs = [foo % text for text in texts if text.startswith("{color")]
    yield from (together(definition, old, new) for old, new in zip(specs, specs[1:]))
    for form in literals("apiserver/cel/src/formats*.rs", "apiserver/cel/src/formats/*.rs"):
        if re.fullmatch(r"[a-z][a-z0-9-]+", form):
            yield together(definition.replace("date-time", form), specs[0], foo % "{color: red, when: a}")


def request():
    files = ("src/fuzzing", "base/src/request", "src/endpoints/negotiate", "src/endpoints/endpoints_test")
    files += ("storage/src/storage/continue_token",)
    yield from (text.split(" ")[-1] for text in literals(*(f"apiserver/{file}.rs" for file in files)))
    yield from ("/api/v1/pods?" + text for text in literals("apiserver/src/endpoints/parameters.rs"))


def watch_frames():
    def field(number, payload):
        length, rest = b"", len(payload)
        while rest > 127:
            length, rest = length + bytes([rest & 127 | 128]), rest >> 7
        return bytes([number << 3 | 2]) + length + bytes([rest]) + payload

    for _, text, sealed, _ in fixtures():
        yield b'{"type":"ADDED","object":%s}\n' % text
        event = field(1, b"ADDED") + field(2, field(1, sealed))
        yield len(event).to_bytes(4, "big") + event


def plane_history():
    """The header of each recorded history, with runs of its records."""
    for path in sorted(Path("chaos-tests/plane/check/fixtures").glob("*.gz")):
        header, *records = gzip.decompress(path.read_bytes()).splitlines(keepends=True)
        starts = [record for record in records if b'"process"' in record][:8]
        for first in range(0, len(records), 200):
            yield header + b"".join(sorted({*starts, *records[first : first + 80]}, key=lambda line: json.loads(line)["at"]))


def chaos_workload():
    subject = Path("chaos-tests/plane/subject")
    yield from (path.read_text() for path in sorted(subject.glob("workloads/*.yaml")))
    yield "\0".join((subject / "example" / name).read_text() for name in ("workload.yaml", "crd.yaml"))


def dashboard():
    secret = json.dumps({"apiVersion": "v1", "kind": "Secret", "metadata": {}, "data": {"a": "YQ=="}})
    yield f"---\n{secret}\n...\napiVersion: v1\nkind: List\nitems: [{secret}]\n"
    yield from (json.dumps([secret]), "2d3m20s", "512Mi", base64.urlsafe_b64encode(b'{"v":"meta.k8s.io/v1","rv":10}'))
    yield "".join(f"{name} 1.5e3\n" for name in literals("dashboard/src/store/metrics.rs") if name.startswith("etcd_"))


def join():
    yield from ("https://10.0.0.1:6443", "https://[::1]", f"fairlead1.server.{'a' * 64}.{'b' * 64}")
    yield f"fairlead1.agent.{'a' * 64}.abcdef.{'c' * 16}"


def log_blocks():
    yield "2026-01-02T03:04:05.6Z stdout P a\n2026-01-02T04:04:05+01:00 stderr F b\n2026-01-02T03:04:06Z stdout F c\n"
    yield "fairlead-logs 1 e3069283\n123456789"
    # One empty line, in a zstd frame that stores it uncompressed. The target fills in the checksums.
    yield b"FLLG\1" + bytes(27) + b"\1\0\0\0\x0c" + bytes(15) + b"\x28\xb5\x2f\xfd\x20\x0c\x61" + bytes(14)


def proxy_config():
    head = "apiVersion: kubeproxy.config.k8s.io/v1alpha1\nkind: KubeProxyConfiguration\n"
    yield head + "mode: nftables\nnftables: {masqueradeBit: 3, syncPeriod: 1m}\nnodePortAddresses: [10.0.0.0/8]\n"
    yield head + "detectLocalMode: BridgeInterface\ndetectLocal: {bridgeInterface: br0}\nconntrack: {maxPerCore: 1, udpTimeout: 5s}\n"


SEEDS = {each.__name__: each for each in (dashboard, log_blocks, proxy_config, join, api_json, api_yaml, api_protobuf, api_words, patch, apply, kinds, certificate, cel, crd, request, watch_frames, plane_history, chaos_workload)}

if __name__ == "__main__":
    target, folder = sys.argv[1:]
    for number, seed in enumerate(dict.fromkeys(SEEDS.get(target, list)())):
        if 0 < len(seed) <= SEED_BYTES_MAX:
            Path(folder, f"seed-{number}").write_bytes(seed if isinstance(seed, bytes) else seed.encode())
