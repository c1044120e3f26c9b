"""A store and an apiserver on loopback, and what stands between them and their clients.

FAIRLEAD_BIN names the binary, FAIRLEAD_PORTS four free ports, and FAIRLEAD_APISERVER a kube-apiserver to test in place of ours.
"""

import contextlib
import http.client
import http.server
import json
import os
import re
import socket
import ssl
import subprocess
import tempfile
import threading
import time
import unittest
from pathlib import Path

FAIRLEAD = os.path.abspath(os.environ["FAIRLEAD_BIN"])
UPSTREAM = os.environ.get("FAIRLEAD_APISERVER")
CLIENT, PEER, PROXY, SECURE = os.environ["FAIRLEAD_PORTS"].split()
ACCOUNT_KEY = Path(__file__).resolve().parents[2] / "lib/tls/testdata/rsa.key"
ENVIRONMENT = {key: value for key, value in os.environ.items() if not key.startswith(("ETCD", "KUBECONFIG"))}
PATIENCE = 90
MEMORY_MAX = 1 << 30
CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
# Of HTTP/2: the length of its preface, a frame's type, and two types with their flags.
PREFACE_BYTES, DATA, PING, PING_RESPONSE = 24, 0, b"\x06\x00", b"\x06\x01"

ours_only = unittest.skipIf(UPSTREAM, "kube-apiserver has this fault too, or lacks the feature")


def until(what, probe, patience=PATIENCE):
    deadline = time.monotonic() + patience
    while not (result := probe()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.1)
    return result


def background(target, *arguments):
    threading.Thread(target=target, args=arguments, daemon=True).start()


def connect():
    # The certificate is self-signed, and made at the start.
    context = ssl._create_unverified_context()
    return http.client.HTTPSConnection(
        "127.0.0.1", SECURE, timeout=PATIENCE, context=context, max_response_headers=1000
    )


def begin(method, path, body=None, media_type=None, headers=()):
    media_type = media_type or ("application/merge-patch+json" if method == "PATCH" else "application/json")
    body = json.dumps(body, separators=(",", ":")) if isinstance(body, dict) else body
    connection = connect()
    connection.request(
        method, path, body, {"Authorization": "Bearer admin", "Content-Type": media_type, **dict(headers)}
    )
    response = connection.getresponse()
    response.connection = connection
    return response


def send(*request):
    """Returns the response, with its body in `text`."""
    response = begin(*request)
    with contextlib.closing(response.connection):
        response.text = response.read().decode()
    return response


def succeed(*request):
    response = send(*request)
    assert response.status < 300, f"{request[:2]}: {response.status} {response.text:.500}"
    return json.loads(response.text)


def is_served(path):
    with contextlib.suppress(OSError):
        return send("GET", path).status == 200


def etcdctl(*arguments, input=None):
    command = ["etcdctl", f"--endpoints=127.0.0.1:{CLIENT}", "--command-timeout=60s", *arguments]
    return subprocess.run(command, input=input, capture_output=True, text=True, env=ENVIRONMENT)


def versions(schema, stored="v1"):
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": schema}}}
    return [{"name": name, "served": True, "storage": name == stored, "schema": schema} for name in ("v1", "v2")]


def define(schema, **more):
    """Defines `foos.a.b` with this schema of `spec`, and returns the path of its objects in v1."""
    spec = {
        "group": "a.b",
        "scope": "Cluster",
        "names": {"plural": "foos", "kind": "Foo"},
        "versions": versions(schema),
    }
    succeed("POST", CRDS, {"metadata": {"name": "foos.a.b"}, "spec": spec | more})
    until("the CRD", lambda: is_served("/apis/a.b/v1/foos"))
    return "/apis/a.b/v1/foos"


def foo(name, spec):
    return {"apiVersion": "a.b/v1", "kind": "Foo", "metadata": {"name": name}, "spec": spec}


def stored_version(name):
    return json.loads(etcdctl("get", f"/registry/a.b/foos/{name}", "--print-value-only").stdout)["apiVersion"]


def peak_memory(process):
    found = re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text())
    return int(found[1]) << 10 if found else 0


def cpu_ticks(process):
    return sum(map(int, Path(f"/proc/{process.pid}/stat").read_text().split()[13:15]))


class Relay:
    """Passes HTTP/2 on to a port. The first stream on which the server sends `marker` falls silent, and its connection lives on."""

    def __init__(self, port):
        self.listener, self.marker = socket.create_server(("127.0.0.1", 0)), None
        self.port = self.listener.getsockname()[1]
        background(self.accept, int(port))

    def accept(self, port):
        with contextlib.suppress(OSError):
            while True:
                client, server = self.listener.accept()[0], socket.create_connection(("127.0.0.1", port))
                for end in client, server:
                    end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                writing = threading.Lock()
                background(self.pass_requests, client, server, writing)
                background(self.pass_responses, server, client, writing)

    @staticmethod
    def frames(stream):
        while len(head := stream.read(9)) == 9:
            yield head, stream.read(int.from_bytes(head[:3]))

    def pass_requests(self, client, server, writing):
        with contextlib.suppress(OSError), client.makefile("rb") as stream:
            server.sendall(stream.read(PREFACE_BYTES))
            for head, payload in self.frames(stream):
                # etcd's proxy closes a connection that pings it often, which would end the silence.
                if head[3:5] == PING:
                    with writing:
                        client.sendall(head[:3] + PING_RESPONSE + head[5:] + payload)
                else:
                    server.sendall(head + payload)
            server.shutdown(socket.SHUT_RDWR)

    def pass_responses(self, server, client, writing):
        silent = None
        with contextlib.suppress(OSError), client, server, server.makefile("rb") as stream:
            for head, payload in self.frames(stream):
                if head[3] == DATA and self.marker and self.marker in payload:
                    silent, self.marker = head[5:], None
                if head[3] != DATA or head[5:] != silent:
                    with writing:
                        client.sendall(head + payload)
            client.shutdown(socket.SHUT_RDWR)


class Case(unittest.TestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def start(self, *command):
        with open(self.directory / "log", "a") as log:
            process = subprocess.Popen(command, cwd=self.directory, env=ENVIRONMENT, stdout=log, stderr=log)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def start_store(self, *flags, program=(FAIRLEAD, "store")):
        client, peer = f"http://127.0.0.1:{CLIENT}", f"http://127.0.0.1:{PEER}"
        urls = [f"--listen-client-urls={client}", f"--advertise-client-urls={client}", f"--listen-peer-urls={peer}"]
        cluster = [f"--initial-advertise-peer-urls={peer}", f"--initial-cluster=default={peer}"]
        self.store = self.start(*program, "--data-dir=store", *urls, *cluster, *flags)
        until("the store", lambda: etcdctl("endpoint", "health").returncode == 0)

    def start_relay(self, port=CLIENT):
        relay = Relay(port)
        self.addCleanup(relay.listener.close)
        self.addCleanup(relay.listener.shutdown, socket.SHUT_RDWR)
        return relay

    def start_apiserver(self, *flags, store=CLIENT, upstream=UPSTREAM):
        """It is killed once it has taken more memory than `MEMORY_MAX`, as in a cgroup."""
        (self.directory / "tokens").write_text("admin,admin,1,system:masters\n")
        self.apiserver = process = self.start(
            *([upstream] if upstream else [FAIRLEAD, "apiserver"]),
            *f"--etcd-servers=http://127.0.0.1:{store} --bind-address=127.0.0.1 --secure-port={SECURE}".split(),
            *["--advertise-address=192.0.2.1", "--cert-dir=.", "--token-auth-file=tokens", "--authorization-mode=RBAC"],
            *[f"--service-account-{name}-file={ACCOUNT_KEY}" for name in ("key", "signing-key")],
            "--service-account-issuer=https://issuer.test",
            *flags,
        )

        def limit_memory():
            with contextlib.suppress(OSError):
                while process.returncode is None and peak_memory(process) <= MEMORY_MAX:
                    time.sleep(0.02)
                process.kill()

        background(limit_memory)
        until("the apiserver", lambda: is_served("/readyz") and is_served("/api/v1/namespaces/default"))

    def write_kubeconfig(self, server=f"https://127.0.0.1:{SECURE}"):
        config = {
            "current-context": "it",
            "contexts": [{"name": "it", "context": {"cluster": "it", "user": "it"}}],
            "clusters": [{"name": "it", "cluster": {"server": server, "insecure-skip-tls-verify": True}}],
            "users": [{"name": "it", "user": {"token": "admin"}}],
        }
        path = self.directory / f"kubeconfig-{server.rsplit(':')[-1]}"
        path.write_text(json.dumps(config))
        return f"--kubeconfig={path}"

    def start_controllers(self, names):
        flags = "--leader-elect=false", "--secure-port=0", "--use-service-account-credentials"
        self.start(FAIRLEAD, "controllers", self.write_kubeconfig(), f"--controllers={names}", *flags)

    def serve(self, handler):
        """Serves HTTPS on a free port. Returns its URL and its certificate."""
        subject = "-subj /CN=mock -addext subjectAltName=IP:127.0.0.1"
        command = f"openssl req -x509 -newkey rsa:2048 -nodes -keyout mock.key -out mock.crt {subject}"
        subprocess.run(
            [*command.split(), "-addext", "basicConstraints=CA:FALSE"],
            cwd=self.directory,
            capture_output=True,
            check=True,
        )
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.directory / "mock.crt", self.directory / "mock.key")
        quiet = type("Quiet", (handler,), {"log_message": lambda *_: None, "disable_nagle_algorithm": True})
        server = self.enterContext(http.server.ThreadingHTTPServer(("127.0.0.1", 0), quiet))
        server.socket = context.wrap_socket(server.socket, server_side=True)
        background(server.serve_forever)
        self.addCleanup(server.shutdown)
        return f"https://127.0.0.1:{server.server_port}", (self.directory / "mock.crt").read_bytes()
