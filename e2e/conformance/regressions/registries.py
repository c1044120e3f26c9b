"""Pull secrets, token services and registries.yaml, against a mock on n1's loopback in front of its registry."""

import base64
import http.client
import http.server
import json
import pathlib
import re
import ssl
import tempfile
import threading
import urllib.parse

from namespace import b64, certificates
from notation import case, eventually, table

PASSWORD = "long enough to be wrapped " * 4
AUTH = b64(f"user:{PASSWORD}")
BASIC = 'Basic realm="mock"'
lock, registries = threading.Lock(), {"mirrors": {}, "configs": {}}


class Registry(http.server.BaseHTTPRequestHandler):
    """Serves the image `box` as `team/app` and `library/app`, to those who meet the server's `challenge`."""

    def reply(self, code, body=b"", headers=()):
        self.send_response(code)
        for name, value in {"Content-Length": len(body), **dict(headers)}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self):
        form = urllib.parse.parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())
        self.reply(200 if form.get("password") == [PASSWORD] else 401, b'{"access_token": "good"}')

    def do_GET(self):
        challenge, given = self.server.challenge, self.headers.get("Authorization")
        if self.path.startswith("/post"):
            return self.reply(405)
        if self.path.startswith("/token"):
            return self.reply(200 if given == f"Basic {AUTH}" else 401, b'{"token": "good"}')
        if challenge and given != (f"Basic {AUTH}" if challenge == BASIC else "Bearer good"):
            return self.reply(401, headers={"WWW-Authenticate": challenge.replace("HOST", self.headers["Host"])})
        real = http.client.HTTPConnection("127.0.0.1:5000")
        accept = {"Accept": ", ".join(self.headers.get_all("Accept", []))}
        real.request(self.command, re.sub("/(team|library)/app/", "/box/", self.path), headers=accept)
        response = real.getresponse()
        return self.reply(response.status, response.read(), response.getheaders())

    do_HEAD = do_GET

    def log_message(self, *_):
        pass


def serve(t, challenge, address=("127.0.0.1", 0)):
    """Returns the mock's host and port. On the port 443 it has TLS."""
    server = http.server.ThreadingHTTPServer(address, Registry)
    server.challenge = challenge
    if address[1] == 443:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        with tempfile.NamedTemporaryFile(buffering=0) as pair:
            pair.write(certificates("registry")[1].encode())
            context.load_cert_chain(pair.name)
        server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    t.cleanup.callback(server.server_close)
    t.cleanup.callback(server.shutdown)
    return f"{address[0]}:{server.server_port}"


def pull(t, image, auths):
    """The first pull must succeed."""
    file = {".dockerconfigjson": json.dumps({"auths": auths})}
    t.create("secrets/a", {"type": "kubernetes.io/dockerconfigjson", "stringData": file})
    spec = "nodeName: n1, imagePullSecrets: [{name: a}], main: {image: <image>, imagePullPolicy: Always}"
    t.pod("a", spec, image=image)

    def check():
        status = t.get("pods/a", "status.containerStatuses: 1")["status"]["containerStatuses"][0]
        if status["state"].get("waiting", {}).get("reason") in ("ErrImagePull", "ImagePullBackOff"):
            raise RuntimeError(status["state"])
        assert status["ready"]

    eventually(check)


WRAPPED = base64.encodebytes(f"user:{PASSWORD}".encode()).decode()
QUOTED = r'Bearer error_description="no \"token\" given",realm="http://HOST/token",service="mock"'


@table(
    "registries",
    {
        "a plain pull secret": (BASIC, "HOST", {"auth": AUTH}),
        "a key with /v2/ and a path": (BASIC, "https://HOST/v2/team", {"auth": AUTH}),
        "an auth that is wrapped": (BASIC, "HOST", {"auth": WRAPPED}),
        "fields with capitals": (BASIC, "HOST", {"Username": "user", "Password": PASSWORD}),
        "a token service that takes only POST": ('Bearer realm="http://HOST/post",service="a"', "HOST", {"auth": AUTH}),
        "a challenge with escaped quotes": (QUOTED, "HOST", {"auth": AUTH}),
    },
)
def _(t, challenge, key, entry):
    host = serve(t, challenge)
    pull(t, f"{host}/team/app:1", {key.replace("HOST", host): entry})


@case("registries", "a key with the port 443", needs="our-cluster")
def _(t):
    pull(t, "127.0.0.9/team/app:1", {serve(t, BASIC, ("127.0.0.9", 443)): {"auth": AUTH}})


def configure(section, host, entry):
    with lock:
        registries[section][host] = entry
        file = pathlib.Path("/etc/fairlead/registries.new")
        file.write_text(json.dumps(registries))
        file.rename(file.with_suffix(".yaml"))


@table(
    "registries",
    {
        "a rewrite at the registry itself": ("127.0.0.7", "https://{}"),
        "a rewrite at the registry itself, without a scheme": ("127.0.0.6", "{}"),
        "a rewrite at the registry itself, with /v2": ("127.0.0.5", "https://{}/v2"),
    },
    needs="our-cluster",
)
def _(t, host, endpoint):
    endpoint = endpoint.format(serve(t, "", (host, 443)))
    configure("mirrors", host, {"endpoint": [endpoint], "rewrite": {"^old/(.*)": "team/$1"}})
    pull(t, f"{host}/old/app:1", {})


@table(
    "registries",
    {f"the key {key} for an official image": key for key in ("docker.io", "docker.io/library", "registry-1.docker.io")},
    pace="serial",
    needs="our-cluster",
)
def _(t, key):
    serve(t, BASIC, ("127.0.0.8", 443))
    # The machine has an /etc of its own.
    with open("/etc/hosts", "a") as hosts:
        hosts.write("\n127.0.0.8 registry-1.docker.io\n")
    configure("configs", "registry-1.docker.io", {"tls": {"insecure_skip_verify": True}})
    pull(t, "app:1", {key: {"auth": AUTH}})
