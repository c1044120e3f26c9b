#!/usr/bin/env python3
"""What a release encrypted or signed is still read.

Usage: released_credentials.py write|check FAIRLEAD_BINARY FIXTURE.json FREE_PORT FREE_PORT

`write` runs a release's binary and saves its tokens and encrypted Secrets. `check` gives them to the current one.
The keys are those of lib/tls/testdata, and the tokens last a century.
"""

import base64
import contextlib
import json
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from pathlib import Path

MODE, BINARY, FIXTURE = sys.argv[1], Path(sys.argv[2]).resolve(), Path(sys.argv[3])
STORE_PORT, APISERVER_PORT = sys.argv[4:]
KEYS = Path(__file__).resolve().parents[1] / "lib/tls/testdata"
CENTURY_HOURS = 876_000
READY_WITHIN_SECONDS = 120

STORE_KEYS = {
    **dict.fromkeys(["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "HS256", "HS384", "HS512"], "rsa.key"),
    **{"ES256": "p256.key", "ES384": "p384.key", "ES512": "p521.key", "EdDSA": "ed25519.key"},
}
# Each apiserver encrypts with one provider and length of key, and signs with one key.
APISERVERS = [
    ("aescbc", 16, "rsa.key"),
    ("aescbc", 32, "p256.key"),
    ("aesgcm", 24, "p384.key"),
    ("aesgcm", 32, "p521.key"),
    ("secretbox", 32, "rsa.key"),
]
SECRETS, ACCOUNTS = "/api/v1/namespaces/default/secrets", "/api/v1/namespaces/default/serviceaccounts"
STORED_KEYS = ["/registry/secrets/default/released", "/registry/serviceaccounts/default/released"]


def encoded(data):
    return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()


class Server:
    def __init__(self, url):
        self.url = url
        # Its certificate is self-signed, and made at its start.
        handler = urllib.request.HTTPSHandler(context=ssl._create_unverified_context())
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), handler)

    def send(self, path, body=None, token=""):
        headers = {"Content-Type": "application/json"} | ({"Authorization": f"Bearer {token}"} if token else {})
        request = urllib.request.Request(self.url + path, None if body is None else json.dumps(body).encode(), headers)
        with self.opener.open(request, timeout=READY_WITHIN_SECONDS) as response:
            return response.read()

    def call(self, path, body=None, token=""):
        return json.loads(self.send(path, body, token))

    def rejects(self, path, body, token):
        """Whether a request gets 401 once the token's signature is changed."""
        signed, signature = token.rsplit(".", 1)
        try:
            self.send(path, body, f"{signed}.{'B' if signature[0] == 'A' else 'A'}{signature[1:]}")
        except urllib.error.HTTPError as error:
            return error.code == 401
        return False


@contextlib.contextmanager
def running(url, arguments, files=None, token=""):
    with tempfile.TemporaryDirectory() as directory:
        for name, text in (files or {}).items():
            Path(directory, name).write_text(text)
        process, server = subprocess.Popen([BINARY, *arguments], cwd=directory), Server(url)
        deadline = time.monotonic() + READY_WITHIN_SECONDS
        try:
            while True:
                assert process.poll() is None and time.monotonic() < deadline, f"{arguments[0]} did not get ready"
                with contextlib.suppress(OSError):
                    server.send("/readyz", token=token)
                    break
                time.sleep(0.05)
            yield server
        finally:
            process.kill()
            process.wait()


def store(*flags):
    url = f"http://127.0.0.1:{STORE_PORT}"
    urls = [f"--listen-client-urls={url}", f"--advertise-client-urls={url}", "--listen-peer-urls=unix://peer:2380"]
    return running(url, ["store", "--unsafe-no-fsync", "--log-level=error", *urls, *flags])


@contextlib.contextmanager
def store_with_auth(method):
    tokens = f"--auth-token=jwt,sign-method={method},priv-key={KEYS / STORE_KEYS[method]},ttl={CENTURY_HOURS}h"
    with store(tokens, "--bcrypt-cost=4") as member:
        member.call("/v3/auth/user/add", {"name": "root", "password": "secret"})
        member.call("/v3/auth/role/add", {"name": "root"})
        member.call("/v3/auth/user/grant", {"user": "root", "role": "root"})
        member.call("/v3/auth/enable", {})
        yield member


def apiserver(member, provider, key_bytes, signing_key):
    keys = [{"name": "one", "secret": encoded(bytes(range(key_bytes)))}]
    encryption = {
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "EncryptionConfiguration",
        "resources": [{"resources": ["secrets"], "providers": [{provider: {"keys": keys}}]}],
    }
    flags = {
        "etcd-servers": member.url,
        "bind-address": "127.0.0.1",
        "advertise-address": "127.0.0.1",
        "secure-port": APISERVER_PORT,
        "cert-dir": "pki",
        "endpoint-reconciler-type": "none",
        "service-cluster-ip-range": "10.0.0.0/24",
        "authorization-mode": "AlwaysAllow",
        "token-auth-file": "tokens.csv",
        "encryption-provider-config": "encryption.json",
        "service-account-issuer": "https://kubernetes.default.svc",
        "service-account-key-file": KEYS / signing_key,
        "service-account-signing-key-file": KEYS / signing_key,
    }
    files = {"tokens.csv": "admin,admin,admin\n", "encryption.json": json.dumps(encryption)}
    arguments = ["apiserver", *(f"--{name}={value}" for name, value in flags.items())]
    return running(f"https://127.0.0.1:{APISERVER_PORT}", arguments, files, "admin")


def write():
    written = {"store": {}, "apiserver": []}
    for method in STORE_KEYS:
        with store_with_auth(method) as member:
            login = member.call("/v3/auth/authenticate", {"name": "root", "password": "secret"})
            written["store"][method] = login["token"]
    for settings in APISERVERS:
        with store() as member, apiserver(member, *settings) as api:
            api.call(SECRETS, {"metadata": {"name": "released"}, "data": {"key": encoded("precious")}}, "admin")
            api.call(ACCOUNTS, {"metadata": {"name": "released"}}, "admin")
            request = {"spec": {"expirationSeconds": CENTURY_HOURS * 3600}}
            token = api.call(f"{ACCOUNTS}/released/token", request, "admin")["status"]["token"]
            values = [member.call("/v3/kv/range", {"key": encoded(key)})["kvs"][0]["value"] for key in STORED_KEYS]
            written["apiserver"].append({"token": token, "values": values})
    FIXTURE.write_text(json.dumps(written, indent=1) + "\n")


def check():
    written = json.loads(FIXTURE.read_text())
    for method in STORE_KEYS:
        with store_with_auth(method) as member:
            assert member.call("/v3/auth/user/list", {}, written["store"][method])["users"] == ["root"], method
            assert member.rejects("/v3/auth/user/list", {}, written["store"][method]), method
    for settings, stored in zip(APISERVERS, written["apiserver"], strict=True):
        assert base64.b64decode(stored["values"][0]).startswith(f"k8s:enc:{settings[0]}:v1:one:".encode())
        with store() as member:
            for key, value in zip(STORED_KEYS, stored["values"], strict=True):
                member.call("/v3/kv/put", {"key": encoded(key), "value": value})
            with apiserver(member, *settings) as api:
                secret = api.call(f"{SECRETS}/released", token=stored["token"])
                assert secret["data"] == {"key": encoded("precious")}, settings
                assert api.rejects(f"{SECRETS}/released", None, stored["token"]), settings


{"write": write, "check": check}[MODE]()
