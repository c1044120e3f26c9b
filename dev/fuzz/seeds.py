"""First inputs for a fuzz target, out of what the tests have: from nothing, ten minutes hardly get past a decoder.

Usage, from the top of the tree: python3 dev/fuzz/seeds.py TARGET FOLDER. Each target has a function of its name.
"""

import base64
import gzip
import hashlib
import json
import re
import struct
import sys
import tarfile
import zlib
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
    escapes = {"n": "\n", "r": "\r", "t": "\t", "0": "\0", "": ""}
    token = r"""//[^\n]*|'\\?.'|\bb?r(#*)"(.*?)"\1|"((?:[^"\\]|\\.)*)\""""
    for pattern in patterns:
        for path in sorted(Path().glob(pattern)) or sys.exit(f"seeds: no file matches {pattern}"):
            for _, raw, plain in re.findall(token, path.read_text(), re.S):
                if raw or plain:
                    yield raw or re.sub(r"\\(?:\n\s*|(.))", lambda match: escapes.get(match[1] or "", match[1]), plain)


def field(number, payload):
    """A length-delimited protobuf field."""
    length, rest = b"", len(payload)
    while rest > 127:
        length, rest = length + bytes([rest & 127 | 128]), rest >> 7
    return bytes([number << 3 | 2]) + length + bytes([rest]) + payload


def sized(payload, width=4):
    """The payload after its big-endian length."""
    return len(payload).to_bytes(width, "big") + payload


def together(*documents):
    """Documents of YAML as one list."""
    return "".join("- " + document.strip().replace("\n", "\n  ") + "\n" for document in documents)


def api_json():
    return (text for _, text, _, _ in fixtures())


def api_yaml():
    yield from (text for _, _, _, text in fixtures() if len(text) < 1024)
    yield from literals("api/src/yaml/*.rs")


def certificate():
    rows = [line.split("|") for line in Path("lib/tls/testdata/chains.txt").read_text().splitlines()]
    der = {row[0]: base64.b64decode(row[1]) for row in rows if len(row) == 2}
    yield from (b"NEXT".join(der[each] for each in f"{row[4]},{row[3]}".split(",")) for row in rows if len(row) == 7)
    yield from (path.read_bytes() for path in sorted(Path("lib/tls/testdata").glob("*.key")))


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
    config = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"a": "b"}}
    metadata = {"name": "a", "annotations": {"kubectl.kubernetes.io/last-applied-configuration": json.dumps(config)}}
    yield json.dumps([{**config, "metadata": metadata}, {**config, "data": {"a": "c"}}])


def kinds():
    for kind, text, _, _ in fixtures():
        empty = json.dumps({"apiVersion": json.loads(text).get("apiVersion"), "kind": kind}).encode()
        yield b"[%s,%s]" % (text, text if 2 * len(text) < SEED_BYTES_MAX else empty)
    good = Path("e2e/upstream/exchange.yaml").read_text().replace("WHO", "a").split("\n---\n")
    good += (text for text in literals("api/kinds/src/**/*.rs") if "apiVersion: " in text)
    yield from (together(text, text) for text in good)


def cel():
    return literals("apiserver/cel/src/program_test.rs", "apiserver/cel/src/library/*.rs")


def crd():
    definition, *texts = literals("apiserver/crd/src/version_test.rs")
    foo = "{apiVersion: a.b/v1, kind: Foo, metadata: {name: a}, spec: %s}"
    specs = [foo % text for text in texts if text.startswith("{color")]
    yield from (together(definition, old, new) for old, new in zip(specs, specs[1:]))
    for form, good in re.findall(r'\("([\w-]+)", ("[^"]*"), "', Path("apiserver/cel/src/formats.rs").read_text()):
        yield together(definition.replace("date-time", form), specs[0], foo % f"{{color: red, when: {good}}}")
    full = foo % "{color: red, least: 1, l: [{k: a}, {k: b}]}"
    for path in ('[?(@.k=="b")].k', "[?(@.k > 1)]", "[1,0]['k']", "[-1:]", "[*]..k"):
        yield together(definition.replace("'.spec.l[0].k'", json.dumps(".spec.l" + path)), full, full)
    for word in ("allOf", "anyOf", "oneOf"):
        least = "least: {type: integer, %s: [{minimum: 1}, {not: {multipleOf: 2}}]}" % word
        yield together(definition.replace("least: {type: integer}", least), specs[0], full)


def request():
    files = ("src/fuzzing", "base/src/request", "src/endpoints/negotiate", "src/endpoints/endpoints_test")
    files += ("storage/src/storage/continue_token",)
    yield from (text.split(" ")[-1] for text in literals(*(f"apiserver/{file}.rs" for file in files)))
    yield from ("/api/v1/pods?" + text for text in literals("apiserver/src/endpoints/parameters.rs"))
    # A WebSocket's ping and close.
    yield b"\x89\x81\1\2\3\4a\x88\x80\1\2\3\4"


def watch_frames():
    for _, text, sealed, _ in fixtures():
        yield b'{"type":"ADDED","object":%s}\n' % text
        event = field(1, b"ADDED") + field(2, field(1, sealed))
        yield sized(event)


def plane_history():
    """The header of each recorded history, with runs of its records."""
    for path in sorted(Path("chaos-tests/plane/check/fixtures").glob("*.gz")):
        header, *records = gzip.decompress(path.read_bytes()).splitlines(keepends=True)
        starts = [record for record in records if b'"process"' in record][:8]
        for first in range(0, len(records), 200):
            yield header + b"".join(sorted({*starts, *records[first : first + 80]}, key=lambda line: json.loads(line)["at"]))


def chaos_report():
    yield f"act /chaos/election 17\r\n\ncache 42 {'aF' * 32}\nact"
    yield "act " + "a" * 1018 + " 1\n"


def chaos_workload():
    subject = Path("chaos-tests/plane/subject")
    yield from (path.read_text() for path in sorted(subject.glob("workloads/*.yaml")))
    yield "\0".join((subject / "example" / name).read_text() for name in ("workload.yaml", "crd.yaml"))


def why():
    for error in ("nc: bad address 'db'", "panic: open /v/a: permission denied", "listening on 127.0.0.1:80"):
        yield f"nc db 80; httpd -p $PORT\n{error}"


def dashboard():
    secret = json.dumps({"apiVersion": "v1", "kind": "Secret", "metadata": {}, "data": {"a": "YQ=="}})
    yield f"---\n{secret}\n...\napiVersion: v1\nkind: List\nitems: [{secret}]\n"
    yield from (json.dumps([secret]), "2d3m20s", "512Mi", base64.urlsafe_b64encode(b'{"v":"meta.k8s.io/v1","rv":10}'))
    yield "".join(f"{name} 1.5e3\n" for name in literals("tools/dashboard/src/store/metrics.rs") if name.startswith("etcd_"))


def join():
    yield from ("https://10.0.0.1:6443", "https://[::1]", f"fairlead1.server.{'a' * 64}.{'b' * 64}")
    yield f"fairlead1.agent.{'a' * 64}.abcdef.{'c' * 16}"
    yield from literals("cluster/launcher/src/config_file.rs", "cluster/launcher/src/manifests.rs")


def log_blocks():
    yield "2026-01-02T03:04:05.6Z stdout P a\n2026-01-02T04:04:05+01:00 stderr F b\n2026-01-02T03:04:06Z stdout F c\n"
    yield "fairlead-logs 1 e3069283\n123456789"
    # One empty line, in a zstd frame that stores it uncompressed. The target fills in the checksums.
    yield b"FLLG\1" + bytes(27) + b"\1\0\0\0\x0c" + bytes(15) + b"\x28\xb5\x2f\xfd\x20\x0c\x61" + bytes(14)


def proxy_config():
    head = "apiVersion: kubeproxy.config.k8s.io/v1alpha1\nkind: KubeProxyConfiguration\n"
    yield head + "mode: nftables\nnftables: {masqueradeBit: 3, syncPeriod: 1m}\nnodePortAddresses: [10.0.0.0/8]\n"
    yield head + "detectLocalMode: BridgeInterface\ndetectLocal: {bridgeInterface: br0}\nconntrack: {maxPerCore: 1, udpTimeout: 5s}\n"


def kubeconfig():
    yield from literals("client/src/rest/config/kubeconfig.rs", "client/src/rest/proxy.rs")
    yield from ("e30.eyJleHAiOjF9.x", "{apiVersion: v1, status: {token: t, expirationTimestamp: '2030-01-01T00:00:00Z'}}")


def journal():
    yield from literals("api/journal/src/*.rs", "apiserver/journal/src/traces.rs")
    yield from (f"00-{'a' * 32}-{'b' * 16}-01", "scheduler;1000;5:20,6:10;9:3:queue:a,5:1:bind:")
    strings = b"".join(field(1, text) for text in (b"", b"pods", b"a", b"update"))
    yield strings + field(2, b"\x08\1\x20\2" + field(8, bytes([1, 2, 3] * 4)) + field(9, b"\1\2")) + b"\x18\2"


def batch():
    texts = literals("controllers/batch/src/cron_job/schedule.rs", "controllers/batch/src/job/indexes.rs")
    return (struct.pack("<I", 1_772_950_000) + text.encode() for text in texts)


def cloud_config():
    yield from literals("controllers/cloud/src/bare_metal/pool.rs", "controllers/cloud/src/bare_metal/inventory.rs")
    yield "machines: {a: {zone: b, labels: {c: d}, internalIPs: [10.0.0.1], externalIPs: ['::1']}, e: {state: stopped}}"


def scheduler_config():
    head = "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\n"
    yield from (head + text for text in literals("controllers/scheduler/src/config/config_test.rs") if ":" in text)
    shape = "shape: [{utilization: 0, score: 0}, {utilization: 100, score: 10}]"
    constraint = "{maxSkew: 1, topologyKey: a, whenUnsatisfiable: DoNotSchedule}"
    for plugin in (
        ("NodeResourcesFit", "scoringStrategy: {type: RequestedToCapacityRatio, requestedToCapacityRatio: {%s}}" % shape),
        ("PodTopologySpread", f"defaultingType: List, defaultConstraints: [{constraint}]"),
    ):
        yield head + "profiles: [{pluginConfig: [{name: %s, args: {%s}}]}]" % plugin


def signing_request():
    return (base64.b64decode(Path(path).read_text().split("-----")[2]) for path in ("lib/tls/testdata/p521.csr", "dev/fuzz/names.csr"))


def federation_token():
    yield json.dumps({"member": "a", "servers": ["https://a"], "ca": "", "published_ca": "", "bearer": "b", "expires": 1})


def txn():
    key = field(1, b"a") + field(2, b"b")
    flat = field(1, b"\x10\2" + field(3, b"a") + b"\x30\1") + field(2, field(2, key)) + field(3, field(1, key))
    return flat, field(2, field(4, flat)) + field(3, field(3, key))


def entry():
    for kind in range(16):
        for body in (field(1, b"a"), bytes(8), bytes(16), txn()[0], bytes(8) + sized(b"root") + b"\1" + sized(field(1, b"a"))):
            yield struct.pack(">B3QIB", 1, 1, 1, 1, 1, kind) + sized(body)


def peer():
    vote, log_id = struct.pack(">QQB", 1, 1, 1), struct.pack(">BQQ", 1, 1, 1)
    membership = struct.pack(">IIQIQI", 1, 1, 1, 1, 1, 1) + sized(b"http://a:2380")
    for body in (b"\0", b"\xfe" + membership, next(entry())):
        yield b"\0" + vote + 2 * log_id + struct.pack(">IQQ", 1, 1, 2) + sized(body)
    yield from (bytes([kind]) + body for kind in range(1, 9) for body in (vote, vote + log_id, log_id + membership))


def state():
    def row(family, key, value):
        return bytes([family]) + sized(key, 1) + sized(value, 1)

    def revision(main):
        return struct.pack(">QI", main, 0)

    yield from (bytes([kind]) + b"\1" * length for kind in range(3) for length in (16, 17, 64))
    latest, history, graves, base, leases, _, members, alarms, meta = range(9)
    record, one = field(1, b"a") + b"\x10\2\x18\2\x20\1", struct.pack(">Q", 1)
    compaction = struct.pack(">3q", 2, 3, -1)
    mvcc = row(meta, b"mvcc", struct.pack(">q", 3) + compaction + bytes(40))
    mvcc += row(latest, b"ka", record + revision(2)) + row(base, revision(2), record) + row(graves, b"kb", revision(3))
    for main, flags, kind in ((2, 2, b""), (3, 5, b"\x08\1")):
        mvcc += row(history, revision(main), bytes([flags]) + revision(main - 1) + bytes(16) + kind + field(2, record))
    checksum = struct.pack(">qIQ", 2, 0, 1)
    for progress, rest, running in ((2, b"", b""), (-1, revision(2), compaction)):
        compacted = row(meta, b"compaction", struct.pack(">2q", progress, -1) + revision(2) + running)
        yield b"\3" + mvcc + compacted + row(meta, b"compacted_hash", checksum + rest)
    yield b"\3" + row(leases, one, 2 * one) + row(members, one, b"\x08\1" + field(2, b"a")) + row(alarms, one + one[4:], b"")
    for key in literals("store/src/storage/meta.rs", "store/src/state/auth/state.rs"):
        if re.fullmatch(r"[a-z/-]+", key):
            yield from (b"\3" + row(meta, key.encode(), value) for value in (b"\1", one, field(1, b"a"), b"\1" + 2 * one + bytes(8)))


def log_record():
    return (bytes(20) + struct.pack("<BBHII3Q", kind, 1, 0, 1, 0, 0, 1, 1) + b"abc" for kind in range(1, 11))


def log_open():
    return (bytes([more]) + b"\2\3abc\2\0\2\1d\x0f\0" * (more + 1) for more in range(3))


def archive():
    """A segment of two stamped entries, each with a lease, a put, a transaction and a compaction."""
    put = b"\n\1k\x12\1v\x18\1"
    commands = [(5, b"\x08\x09\x10\1"), (1, put), (3, b"\x12\x0a\x12\x08" + put), (4, b"\x08\2"), (16, struct.pack(">QQQ", 200, 1, 1))]
    entry = struct.pack(">BQQQI", 1, 1, 1, 1, 4) + b"".join(struct.pack(">BI", kind, len(body)) + body for kind, body in commands)
    segment = b"fairlead-changes" + struct.pack(">IBQQI", 1, 0, 1, 2, 0) + 2 * (struct.pack(">QI", 1, len(entry)) + entry)
    return [bytes([2, point]) + segment for point in (0, 2, 130, 255)] + [b"%016x-%016x-7-99-rev3.seg" % (9, 2), b"file:///a/b%20c", b"s3://a:b@bucket//c?d",
        b"Mon May  4 03:20:59 PM UTC 2026", b"2026-05-04 15:20:59 +0200 CEST", b"@1777900859.5", b"10 minutes ago", b"timeline-5f0c@88113.2",
        b"# key\nage1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj\n", b"\x28\xb5\x2f\xfd\x00\x58\x09\0\0a", b"age-encryption.org/v1\n-> X25519 a\nb\n--- c\n"]


def snapshot_file():
    """A real backup as a script."""
    with tarfile.open("store/cli/tests/fixtures/469ad0c/backup.tar.gz") as archive:
        rest, script = archive.extractfile("backup.snap").read()[20:], b""
    while (kind := rest[0]) != 4:
        end = 9 + int.from_bytes(rest[1:5], "big")
        body, rest = rest[9:end], rest[end:]
        if kind != 3:
            script += bytes([kind]) + sized(body[:255], 1)
        while kind == 3 and body:
            key, value = struct.unpack_from(">II", body)
            script += b"\5" + sized(bytes([key]) + body[8 : 8 + min(key + value, 254)], 1)
            body = body[8 + key + value :]
    yield script + b"\4\0"


def etcd_database():
    yield bytes(12) + b"\xff".join([b"a" * 40] * 30 + [b"b" * 600])


def etcd_wal():
    entries = [b"\2\x10\1\x18" + bytes([index]) + field(4, b"a") for index in (1, 2, 2, 3)]
    yield b"\xfe".join([b"\5\x08\0\x10\0", *entries, b"\3\x08\1\x18\3"])


def etcd_peer():
    head = b"\x10\1\x18\2\x20\2"
    entry = field(7, b"\x08\1\x10\2\x18\1" + field(4, b"\x18\1"))
    snapshot = field(9, field(1, b"{}") + field(2, field(1, b"\x08\2\x10\1") + b"\x10\x09\x18\2"))
    bodies = b"\x08\3" + head + entry, b"\x08\7" + head + snapshot, b"\x08\x08" + head + field(12, b"a"), b"\x08\5" + head
    yield b"".join(struct.pack(">Q", len(body)) + body for body in bodies)


def connection():
    headers = b"\x83\x86\x84\x41" + sized(b"/a.sock", 1)
    frames = ((4, 0, 0, b""), (1, 4, 1, headers), (0, 1, 1, b"\0" + sized(field(1, b"a"))), (6, 0, 0, bytes(8)))
    yield b"".join(len(body).to_bytes(3, "big") + struct.pack(">BBI", *head) + body for *head, body in frames)
    yield b"\1" + sized(gzip.compress(b"a" * 100, mtime=0)) + b"\0" + sized(b"a")


def token():
    return "abcdefghijklmnop.7", '{"username":"root","revision":7,"exp":99999999999}'


def gateway_json():
    bodies = [text for text in literals("store/gateway/src/*.rs") if text.startswith('{"')]
    paths = [text for text in literals("store/gateway/src/paths.rs") if re.fullmatch(r"[a-z]+/[a-z/-]+", text)]
    yield from (bytes([path, 6]) + body.encode() for path in range(4) for body in bodies)
    yield from (bytes([path, 6]) + b'{"ID":"1","name":"YQ==","create_request":{"key":"YQ=="}}' for path in range(len(paths)))


def settings():
    for text in literals("store/cli/src/etcd_flags/etcd_flags_test.rs", "store/cli/src/etcd_flags/file.rs"):
        if text.startswith("-"):
            yield "\n".join(text.split())
        elif ": " in text:
            yield "--name=a\0DATA_DIR=d\0" + text
    yield from (f"--{text}=1" for text in literals("store/cli/src/etcd_flags/table.rs") if re.fullmatch(r"[a-z0-9-]+", text))


def kubelet_config():
    yield from (text for text in literals("nodeagent/src/config/*.rs") if ": " in text)
    for key, default in re.findall(r"^([a-z][\w.]+) \S+ [a-z]+ (\S+)$", Path("nodeagent/src/config/table.rs").read_text(), re.M):
        yield f"{key}: {'a' if default == '-' else default}"
    yield b"l\2\0\1" + struct.pack("<3I", 8, 1, 0) + b"\1b\0\0\1\0\0\0"


def pod_inputs():
    yield from literals(*(f"nodeagent/pods/src/{name}.rs" for name in ("manifest", "image", "config/env", "config/network")))
    yield from (text for kind, text, _, _ in fixtures() if kind == "Pod")
    yield from (next(log_blocks()), next(connection()))
    yield json.dumps({"auths": {"docker.io": {"auth": "YTpi"}, "*.io": {"username": "a", "password": "b"}}})


def container_log():
    yield next(log_blocks())


def mountinfo():
    yield "36 35 98:0 /a /b\\040c rw,noatime shared:1 master:2 - ext4 /dev/root rw,errors=continue\n"


def hosts():
    return ["n1.test\0# a comment\n127.0.0.1\tn1.test n1 # n2\r\n::1 N1.test\n"]


def aws_profile():
    text = "\ufeff[default] ; a\r\naws_access_key_id = 'b' # c\r\ns3 =\r\n  region: d\r\n[profile e]\r\nregion=f"
    return text, text.encode("utf-16-le")


def passwd():
    return (user + "\0web:x:1000:2::/srv:/bin/sh\n\0logs:x:7:web\n" for user in ("web", "web:logs", "1000:7"))


def sysctl():
    return "net.ipv4.conf.eth0/1.rp_filter", "net/ipv4/ip_forward", "kernel.shmmax", "kernel.sem", "fs.mqueue.msg_max"


def registry_challenge():
    yield 'Bearer realm="https://a/token",service="a",scope="repository:b:pull,push"'
    yield from literals("nodeagent/image/src/registries.rs")


def image_archive():
    def descriptor(kind, digest="$"):
        return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": f"sha256:{digest}", "size": 1024}

    layer = hashlib.sha256(bytes(1024)).hexdigest()
    manifest = {"schemaVersion": 2, "config": descriptor("config.v1+json"), "layers": [descriptor("layer.v1.tar", layer)]}
    named = {**descriptor("manifest.v1+json"), "annotations": {"org.opencontainers.image.ref.name": "a:1"}}
    index = {"schemaVersion": 2, "manifests": [named]}
    docker = [{"Config": "blobs/sha256/$", "RepoTags": ["a:1"], "Layers": [f"blobs/sha256/{layer}"]}]
    for architecture in ("amd64", "arm64"):
        config = {"architecture": architecture, "os": "linux", "config": {"Env": ["A=b"]}}
        config["rootfs"] = {"type": "layers", "diff_ids": ["sha256:$"]}
        yield from ("\0".join(map(json.dumps, [config, *rest])) for rest in ([manifest, index], [manifest, index, index], [docker]))
    yield from ("nginx", "[::1]:5000/a/b_c:1", f"a.b/c@sha256:{layer}")


def image_layers():
    yield from (bytes([4, 0, target, kind, 64, 64, 255, 2, 0, 0]) for target in (1, 4, 195) for kind in range(8))


def image_tar():
    def member(name, form, content=b"", **fields):
        info = tarfile.TarInfo(name)
        for key, value in {"size": len(content), **fields}.items():
            setattr(info, key, value)
        return info.tobuf(form) + content + bytes(-len(content) % 512)

    for form in (tarfile.GNU_FORMAT, tarfile.PAX_FORMAT):
        yield from (member("a", form, type=bytes([kind])) for kind in b"0123456S")
        yield member("a/" * 60, form, type=tarfile.SYMTYPE, linkname="b" * 120, uid=1 << 30)
    yield member("a", tarfile.PAX_FORMAT, b"a", pax_headers={"mtime": "1.5", "SCHILY.xattr.user.a": "b"})
    old, new = {"size": "9", "numblocks": "1", "map": "4,1"}, {"major": "1", "minor": "0", "realsize": "9", "name": "b"}
    for records, content in ((old, b"a"), (new, b"1\n4\n1\n".ljust(512, b"\0") + b"a")):
        yield member("a", tarfile.PAX_FORMAT, content, pax_headers={f"GNU.sparse.{key}": value for key, value in records.items()})


def streams():
    def spdy(*kinds):
        # Stored blocks need no dictionary, and mutations reach the headers.
        deflate, opened, data = zlib.compressobj(0), b"", b""
        for stream, kind in zip((1, 3, 5), kinds):
            block = b"\0\0\0\3" + b"".join(map(sized, (b"streamtype", kind, b"port", b"80", b"requestid", b"0")))
            block = deflate.compress(block) + deflate.flush(zlib.Z_SYNC_FLUSH)
            opened += b"\x80\3\0\1" + sized(struct.pack(">IIH", stream, 0, 0) + block)
            data += struct.pack(">IB", stream, 1) + sized(size, 3)
        return opened + data

    def websocket(opcode, payload):
        length = bytes([128 | len(payload)]) if len(payload) < 126 else struct.pack(">BH", 254, len(payload))
        return bytes([128 | opcode]) + length + bytes(4) + payload

    size = b'{"Width":80,"Height":24}\n'
    yield from (spdy(b"error", b"stdout", b"resize"), spdy(b"error", b"data"), websocket(2, spdy(b"error", b"data")))
    yield websocket(2, b"\4" + size) + websocket(9, b"a") + websocket(2, b"\xff\4") + websocket(8, b"")
    yield websocket(1, b"4" + base64.b64encode(size))


def bgp():
    capabilities = bytes.fromhex("010400010001 41040000fc00 4006007800010180")
    opening = struct.pack(">BHHI", 4, 64512, 90, 1) + sized(b"\2" + sized(capabilities, 1), 1)
    attributes = bytes.fromhex("40010100 40020602010000fc00 400304c0000201 40050400000064")
    update = sized(b"\x10\x0a\1", 2) + sized(attributes, 2) + b"\x18\x0a\0\1"
    for kind, body in enumerate((opening, update, b"\6\2", b"", b"\0\1\0\1"), 1):
        yield b"\xff" * 16 + struct.pack(">HB", 19 + len(body), kind) + body


def dns_message():
    edns = struct.pack(">BHHIH", 0, 41, 1232, 0, 0)
    for name, kind, data in ((b"a.b.svc.k", 1, bytes(4)), (b"1.0.0.10.in-addr.arpa", 12, b"\xc0\x0c"), (b"k", 6, bytes(22))):
        question = b"".join(sized(label, 1) for label in name.split(b".")) + struct.pack(">BHH", 0, kind, 1)
        record = struct.pack(">3HI", 0xC00C, kind, 1, 30) + sized(data, 2)
        yield struct.pack(">6H", 0, 0x100, 1, 0, 0, 1) + question + edns
        yield struct.pack(">6H", 0, 0x8180, 1, 1, 1, 1) + question + 2 * record + edns
    sources = ("corefile/mod", "corefile/forward", "template", "config", "custom_test")
    yield from literals(*(f"nodeagent/net/dns/src/{source}.rs" for source in sources))
    body = "forward . 10.0.0.1 dns://[::1]:53 {\npolicy random\n}\nrewrite stop name exact a.b c.d\nhosts {\n10.0.0.2 a.b\n::2 c.d\n}\n"
    yield from (body, "a.b:53 c.d {\n" + body + "}\n")


def arp():
    yield bytes(12) + bytes.fromhex("08060001080006040001") + bytes(20) + b"FLD1\2" + bytes(24)


def ipip():
    yield b"".join(struct.pack(">BxH4xBB10x", 0x45, length, 64, protocol) for length, protocol in ((40, 4), (20, 17)))


def netfilter():
    def attribute(kind, body):
        return struct.pack("=HH", 4 + len(body), kind) + body + bytes(-len(body) % 4)

    ports = attribute(0x8002, attribute(1, b"\x11") + attribute(2, b"\0\1") + attribute(3, b"\0\2"))
    for family, kind, address in ((2, 1, bytes(4)), (10, 3, bytes(16))):
        flow = attribute(0x8001, attribute(kind, address) + attribute(kind + 1, address)) + ports
        body = bytes([family, 0, 0, 0]) + attribute(0x8001, flow) + attribute(0x8002, flow)
        yield struct.pack("=IH10x", 16 + len(body), 0x100) + body


def firewall():
    for text in literals("nodeagent/net/nft/src/firewall.rs"):
        yield from (":FORWARD DROP [0:0]\n" + text, "chain a {\ntype filter hook forward priority 0; policy drop;\n" + text)


def cni_config():
    plugin = {"type": "bridge", "capabilities": {"portMappings": True}}
    return (json.dumps({"cniVersion": "1.0.0", "name": "a", **rest}) for rest in (plugin, {"plugins": [plugin]}))


def ingress_request():
    yield 'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n' + '\0\0\3\1\0\0\0\0\1D\3/\0\0\6\t\4\0\0\0\1?"~\2/<' * 2
    yield 'POST /<?"a" HTTP/1.1\r\nHost: a\r\n\r\n1;b\r\nc\r\n0\r\n\r\n' * 2
    texts = list(literals(*(f"nodeagent/net/ingress/src/{name}.rs" for name in ("path", "protection_test", "nginx_test"))))
    yield from (text + "\nhost:a" for text in texts if text.startswith("/"))
    yield from (text for text in texts if "$" in text)
    yield "http://a:80/b?c\nhost:a:80\nconnection:upgrade, te\nupgrade:websocket\nte:trailers\nx-forwarded-for:10.0.0.1, ::1"


if __name__ == "__main__":
    target, folder = sys.argv[1:]
    Path(folder).mkdir(parents=True, exist_ok=True)
    for number, seed in enumerate(dict.fromkeys(globals().get(target, list)())):
        if 0 < len(seed) <= SEED_BYTES_MAX:
            Path(folder, f"seed-{number}").write_bytes(seed if isinstance(seed, bytes) else seed.encode())
