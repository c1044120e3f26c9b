"""The entries of k3s's coredns-custom, and reverse names. A mock on n1 stands for every other resolver."""

import functools
import pathlib
import socketserver
import ssl
import tempfile
import threading

from client import Client
from namespace import certificates
from notation import case, has, same, table

RESOLVER = "10.0.0.1:5353"
BY_UDP, BY_TCP = "192.0.2.1", "192.0.2.2"
CONFIG = "configmaps/coredns-custom"
lock = threading.Lock()


def answer(query, address):
    """A response with this address, or for a reverse name with `mock.`."""
    end = query.index(0, 12) + 5
    kind = query[end - 4 : end]
    data = b"\4mock\0" if kind[1] == 12 else bytes(map(int, address.split(".")))
    record = b"\xc0\x0c" + kind + bytes([0, 0, 0, 0, 0, len(data)]) + data
    return query[:2] + b"\x81\x80\0\1\0\1\0\0\0\0" + query[12:end] + record


class Udp(socketserver.DatagramRequestHandler):
    def handle(self):
        self.wfile.write(answer(self.rfile.read(), BY_UDP))


class Tcp(socketserver.StreamRequestHandler):
    def handle(self):
        while length := int.from_bytes(self.rfile.read(2)):
            response = answer(self.rfile.read(length), BY_TCP)
            self.wfile.write(len(response).to_bytes(2) + response)


@functools.cache
def set_up(cluster):
    socketserver.ThreadingTCPServer.daemon_threads = True
    for kind, handler in (socketserver.UDPServer, Udp), (socketserver.ThreadingTCPServer, Tcp):
        threading.Thread(target=kind(("10.0.0.1", 5353), handler).serve_forever, daemon=True).start()
    Client(cluster, "kube-system").create(CONFIG, {"data": {"outside.override": f"forward . {RESOLVER}"}})


def add_entry(t, suffix, entry, spec=""):
    """Adds an entry, in which a semicolon is a new line, and waits until the node of the new pod `a` has read it."""
    with lock:
        set_up(t.cluster)
    witness = f"hosts {{\n192.0.2.9 {t.ns}.witness\n}}"
    data = {f"{t.ns}.{suffix}": entry.replace("; ", "\n"), f"{t.ns}-witness.override": witness}
    t.within("kube-system").patch(CONFIG, {"data": data})
    t.start("a", f"main.image: <TOOLS>, {spec}")
    t.prints("a", f"dig +short {t.ns}.witness", "192.0.2.9")


SERVICE = r"10\.43\.0\.1$"


@table(
    "dns",
    {
        "a rewrite by a regular expression": (
            "override",
            r"rewrite name regex (.*)\.d\.test kubernetes.default.svc.cluster.local",
            "+short a.d.test",
            SERVICE,
        ),
        "a rewrite with an answer": (
            "override",
            r"rewrite stop {; name regex (.*)\.e\.test {1}.default.svc.cluster.local; "
            r"answer name (.*)\.default\.svc\.cluster\.local {1}.e.test; }",
            "+short kubernetes.e.test",
            SERVICE,
        ),
        "a rewrite of a suffix": (
            "override",
            "rewrite name suffix .f.test .default.svc.cluster.local",
            "+short kubernetes.f.test",
            SERVICE,
        ),
        "a template with an rcode": (
            "override",
            "template ANY AAAA h.test {; rcode NOERROR; }",
            "AAAA a.h.test",
            "status: NOERROR.*ANSWER: 0",
        ),
        "a template with an answer": (
            "server",
            'g.test {; template IN A {; answer "{{ .Name }} 60 IN A 192.0.2.8"; }; }',
            "+short a.g.test",
            "192.0.2.8",
        ),
        "force_tcp": ("server", f"i.test {{; forward . {RESOLVER} {{; force_tcp; }}; }}", "+short a.i.test", BY_TCP),
        "a network as the zone": (
            "server",
            "203.0.113.0/24 {; hosts {; 203.0.113.5 inside.test; }; forward . " + RESOLVER + "; }",
            "+short -x 203.0.113.5",
            "inside.test",
        ),
        "an entry that cannot be served leaks no name": ("server", "j.test {; file /zone; }", "a.j.test", "SERVFAIL"),
    },
    needs="dns",
)
def _(t, suffix, entry, query, expected):
    add_entry(t, suffix, entry)
    has(t.exec("a", f"dig {query}"), expected)
    same(t.exec("a", "dig +short outside.test"), BY_UDP)


@case("dns", "a resolver over TLS", needs="dns")
def _(t):
    ca, pair = certificates("resolver.test")
    pathlib.Path("/etc/ssl/certs/00000000.0").write_text(ca)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with tempfile.NamedTemporaryFile(buffering=0) as file:
        file.write(pair.encode())
        context.load_cert_chain(file.name)
    server = socketserver.ThreadingTCPServer(("10.0.0.1", 853), Tcp)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    add_entry(t, "server", "k.test {; forward . tls://10.0.0.1 {; tls_servername resolver.test; }; }", "nodeName: n1")
    same(t.exec("a", "dig +short a.k.test"), BY_TCP)


def reverse_names(t, spec, *services):
    """The address of a pod, and its PTR records once all these Services have it."""
    address = t.start("a", f"metadata.labels.app: web, main.image: <TOOLS>, {spec}")["status"]["podIP"]
    for name, cluster_ip in services:
        t.create(
            f"services/{name}", f"spec: {{selector: {{app: web}}, ports: [{{port: 80}}], clusterIP: '{cluster_ip}'}}"
        )
        t.until(f"endpointslices?labelSelector=kubernetes.io/service-name={name}", "items: [{endpoints: 1}]")
    # A node learns of EndpointSlices in order.
    t.create("services/witness", "spec.clusterIP: None")
    labels = {"kubernetes.io/service-name": "witness"}
    body = {"metadata": {"labels": labels}, "addressType": "IPv4", "endpoints": [{"addresses": ["192.0.2.9"]}]}
    t.create("endpointslices/witness", body)
    t.prints("a", "dig +short +search witness", "192.0.2.9")
    return address, t.exec("a", f"dig +short -x {address}").split()


@case("dns", "a pod behind a ClusterIP Service has a reverse name", needs="dns")
def _(t):
    address, names = reverse_names(t, "", ("web", ""))
    same(names, [f"{address.replace('.', '-')}.web.{t.ns}.svc.cluster.local."])


@case("dns", "a pod with a hostname has only that as its reverse name", needs="dns")
def _(t):
    _, names = reverse_names(t, "hostname: one, subdomain: web", ("web", "None"), ("other", "None"))
    same(names, [f"one.web.{t.ns}.svc.cluster.local."])
