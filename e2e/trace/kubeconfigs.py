"""Gives kubectl and FAIRLEAD_BIN the same kubeconfigs, and compares what a server, a proxy, an issuer and a plugin get from them.

Everything is served on loopback. The name `cluster.test` is known only to the proxies.
"""

import base64
import contextlib
import json
import os
import select
import socket
import socketserver
import ssl
import subprocess
import tempfile
import time
import unittest
import urllib.parse
from pathlib import Path

import servers

KUBECTL, FAIRLEAD = ["kubectl", "get", "--raw=/api/v1/nodes"], [os.path.abspath(os.environ["FAIRLEAD_BIN"]), "net", "status"]
VERSION = "client.authentication.k8s.io/v1"
seen = set()


def jwt(expiry):
    return f"e30.{base64.urlsafe_b64encode(json.dumps({'exp': expiry}).encode()).decode().rstrip('=')}.x"


VALID, EXPIRED = jwt(int(time.time()) + 3600), jwt(1)


class Server(servers.Http):
    """An apiserver without nodes, and an issuer that takes the client's secret only in the form."""

    def do_GET(self):
        body = {"token_endpoint": f"https://{self.headers['Host']}/token"}
        if self.path.startswith("/api/v1/nodes"):
            body = {"apiVersion": "v1", "kind": "NodeList", "metadata": {}, "items": []}
            seen.update(f"{name.lower()}: {value}" for name, value in self.headers.items() if name.lower().startswith(("auth", "imp", "proxy")))
            seen.add("certificate" if isinstance(self.connection, ssl.SSLSocket) and self.connection.getpeercert() else "no certificate")
        self.respond(json.dumps(body).encode(), "application/json")

    def do_POST(self):
        form = dict(urllib.parse.parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        seen.add(f"refresh {sorted(form.items())} {self.headers['Authorization']}")
        if "client_secret" not in form or form["refresh_token"] != "first":
            return self.send_error(400, "invalid_grant")
        self.respond(json.dumps({"access_token": "a", "id_token": VALID, "refresh_token": "second"}).encode(), "application/json")


def relay(client, port):
    with socket.create_connection(("127.0.0.1", port)) as server, contextlib.suppress(OSError):
        while data := (source := select.select([client, server], [], [])[0][0]).recv(1 << 16):
            (server if source is client else client).sendall(data)


class Proxy(servers.Http):
    def do_CONNECT(self):
        seen.update(["proxied", f"{self.path} {self.headers['Proxy-Authorization']}"])
        if self.headers["Proxy-Authorization"] is None:
            return self.send_error(407)
        self.wfile.write(b"HTTP/1.0 200 Connection established\r\n\r\n")
        relay(self.connection, int(self.path.split(":")[1]))


class Socks(socketserver.StreamRequestHandler):
    """RFC 1928 and 1929."""

    def field(self, skipped):
        return self.rfile.read(self.rfile.read(skipped + 1)[-1])

    def handle(self):
        method = max(self.field(1))
        self.wfile.write(bytes([5, method]))
        if method == 2:
            seen.add(f"{self.field(1)} {self.field(0)}")
            self.wfile.write(b"\1\0")
        seen.update(["proxied", self.field(4)])
        self.wfile.write(b"\5\0\0\1" + bytes(6))
        relay(self.connection, int.from_bytes(self.rfile.read(2), "big"))


def plugin(script="", status=None, **fields):
    output = json.dumps({"apiVersion": VERSION, "kind": "ExecCredential", "status": status or {"token": "t"}})
    script = f'printenv KUBERNETES_EXEC_INFO > info\n{script}\nprintenv OUTPUT'
    settings = {"apiVersion": VERSION, "command": "sh", "args": ["-c", script], "env": [{"name": "OUTPUT", "value": output}]}
    return {"exec": settings | {"interactiveMode": "IfAvailable"} | fields}


class Comparison(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        os.chdir(cls.enterClassContext(tempfile.TemporaryDirectory()))
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out ca.crt -subj /CN=test"
        subprocess.run([*request.split(), "-addext", "subjectAltName=IP:127.0.0.1,DNS:cluster.test"], check=True, capture_output=True)
        cls.tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile="ca.crt")
        cls.tls.load_cert_chain("ca.crt", "key")
        cls.tls.verify_mode = ssl.CERT_OPTIONAL
        cls.address = servers.serve(Server, cls.tls)

    def write(self, user, cluster):
        cluster = {"server": f"https://{self.address}", "certificate-authority": "ca.crt"} | cluster
        parts = {"user": user, "cluster": cluster, "context": {"cluster": "x", "user": "x"}}
        lists = {f"{part}s": [{"name": "x", part: value}] for part, value in parts.items() if value is not None}
        Path("config").write_text(json.dumps({"current-context": "x"} | lists))

    def observe(self, command, stdin=subprocess.DEVNULL, **environment):
        seen.clear()
        Path("info").write_text("null")
        environment = {"PATH": os.environ["PATH"], "HOME": os.getcwd(), "KUBECONFIG": "config"} | environment
        done = subprocess.run(command, env=environment, stdin=stdin, capture_output=True, text=True, timeout=100)
        return (done.returncode == 0, set(seen), json.loads(Path("info").read_text())), done.stderr

    def same(self, user={"token": "t"}, cluster={}, sees="authorization: Bearer t", prints="", flags="", prefix=(), **options):
        """Both succeed and the servers see `sees`, or both fail if that is None."""
        with self.subTest(user=user, cluster=cluster, flags=flags, **options):
            results = []
            for command in (KUBECTL, FAIRLEAD):
                self.write(user, cluster)
                result, errors = self.observe([*prefix, *command, *flags.split()], **options)
                self.assertTrue(result[0] and sees in result[1] if sees else not result[0], (command, result, errors))
                self.assertIn(prints, errors, command)
                results.append(result)
            self.assertEqual(*results)


class Files(Comparison):
    def test_users_and_clusters(self):
        self.same({"token": "t", "tokenFile": "absent", "client-key": "key"})
        self.same({"username": "a", "password": "b"}, sees="authorization: Basic YTpi")
        self.same(cluster={"certificate-authority": ""}, SSL_CERT_FILE="ca.crt")
        self.same(cluster={"certificate-authority": ""}, sees=None)
        self.same(cluster={"server": servers.serve(Server)}, sees="no certificate")
        for user in None, {"token": "t"}:
            self.same(user, {"server": f"http://{servers.serve(Server)}"}, sees="no certificate")

    def test_impersonation(self):
        user = {"token": "t", "as": "bob", "as-groups": ["old"]}
        self.same(user, flags="--as=ann", sees="impersonate-user: ann")
        self.same(user, flags="--as-group=a --as-group=b,c --as-uid=7", sees="impersonate-group: b,c")
        self.same(flags="--as-group=a", sees=None)

    def test_plugins(self):
        extensions = [{"name": "client.authentication.k8s.io/exec", "extension": {"audience": ["a"]}}]
        for cluster in ({}, {"extensions": extensions, "tls-server-name": "cluster.test"}):
            self.same(plugin("echo enter the code >&2", provideClusterInfo=True), cluster, prints="enter the code")
        self.same(plugin("echo session expired >&2; exit 1"), sees=None, prints="session expired")
        self.same(plugin(command="absent-plugin", installHint="ask Ann"), sees=None, prints="ask Ann")
        self.same(plugin(f"OUTPUT='apiVersion: {VERSION}\nkind: ExecCredential\nstatus: {{token: t}}'"))
        self.same(plugin(status={"token": "t", "expirationTimestamp": "2001-01-01T00:00:00.123456789+02:00"}))
        pair = {"clientCertificateData": Path("ca.crt").read_text(), "clientKeyData": Path("key").read_text(), "token": ""}
        self.same(plugin(status=pair), sees="certificate")
        self.same(plugin() | {"client-certificate": "ca.crt", "client-key": "key"}, sees="certificate")

    def test_plugins_and_the_terminal(self):
        keyboard, terminal = os.openpty()
        os.write(keyboard, b"123456\n" * 4)
        for mode in ("IfAvailable", "Always"):
            self.same(plugin("read code; echo got $code >&2", interactiveMode=mode), prints="got 123456", stdin=terminal)
        self.same(plugin("test -t 0 && exit 1", interactiveMode="Never"), stdin=terminal)
        self.same(plugin(interactiveMode="Always"), sees=None, prints="not a terminal")

    def test_proxies(self):
        cluster = {"server": f"https://cluster.test:{self.address.split(':')[1]}"}
        plain, secure, socks = servers.serve(Proxy), servers.serve(Proxy, self.tls), servers.serve(Socks)
        for url in (f"http://a:b%21@{plain}", f"https://a:b@{secure}", f"socks5://{socks}", f"socks5://a:b@c@{socks}"):
            self.same(cluster=cluster | {"proxy-url": url}, sees="proxied", NO_PROXY="*")
        self.same(cluster=cluster, sees="proxied", https_proxy=f"a:b@{plain}", NO_PROXY=".cluster.test,cluster.test:1")
        self.same(cluster={"proxy-url": f"http://{plain}"}, sees=None, prints="Proxy Authentication Required")
        self.same(HTTPS_PROXY=plain)

    def test_oidc(self):
        def user(id_token, refresh_token):
            issuer = {"idp-issuer-url": f"https://{self.address}/", "idp-certificate-authority": "ca.crt", "client-id": "c", "client-secret": "s &"}
            return {"auth-provider": {"name": "oidc", "config": issuer | {"id-token": id_token, "refresh-token": refresh_token}}}

        bearer = f"authorization: Bearer {VALID}"
        self.same(user(VALID, ""), sees=bearer)
        self.same(user(EXPIRED, "revoked"), sees=None, prints="invalid_grant")
        Path("config").rename("linked")
        Path("config").symlink_to("linked")
        Path("linked").chmod(0o640)
        self.same(user(EXPIRED, "first"), sees=bearer)
        self.assertIn("refresh-token: second", Path("linked").read_text())
        self.assertEqual((Path("linked").stat().st_mode & 0o777, Path("config.lock").exists()), (0o640, False))
        self.assertEqual(self.observe(KUBECTL)[0], (True, {bearer, "no certificate"}, None))


class Pod(Comparison):
    def test_service_account(self):
        """Needs root, for a mount namespace with its own /run."""
        folder = "/var/run/secrets/kubernetes.io/serviceaccount"
        script = f'mount -t tmpfs pod /var/run && mkdir -p {folder} && cp ca.crt {folder} && printf pod > {folder}/token && exec "$@"'
        pod = dict(zip(["KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT"], self.address.split(":")))
        pod["prefix"] = ["unshare", "--mount", "sh", "-c", script, "-"]
        self.same(sees="authorization: Bearer pod", KUBECONFIG="", **pod)
        self.same(**pod)
        for flags in ("--context=absent", "--kubeconfig=absent"):
            self.same(sees=None, flags=flags, KUBECONFIG="", **pod)


unittest.main()
