"""A stand-in for the kubelet, with what kubeadm needs of one: it runs the static pods, and reports them and its Node.

A pod with the name etcd runs in the image that its manifest names, with its volumes, and only if that image was imported. The
others run Kubernetes' programs from PATH. A pod is ready when its probes pass. The Node's certificate is signed with the CA's key
on the node, without a CertificateSigningRequest. Usage: kubelet.py NODE_DIRECTORY VERSION
"""

import base64
import hashlib
import http.server
import json
import socket
import ssl
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request
from datetime import datetime, timezone
from pathlib import Path

import sandbox
import yaml

CONFIG, NODE = Path("/etc/kubernetes"), socket.gethostname()
DIRECTORY, VERSION = Path(sys.argv[1]), sys.argv[2]
PODS = "/api/v1/namespaces/kube-system/pods"
# By name. Only the main thread changes it.
pods = {}


class Pod:
    def __init__(self, text):
        self.text, self.manifest, self.process = text, yaml.safe_load(text), None
        self.hash = hashlib.sha256(text.encode()).hexdigest()
        self.name, [self.container] = self.manifest["metadata"]["name"], self.manifest["spec"]["containers"]

    def keep_running(self):
        if self.process and self.process.poll() is None:
            return
        command = self.container["command"]
        if self.name == "etcd":
            image = json.loads((DIRECTORY / "images.json").read_text()).get(self.container["image"])
            if not image:
                return print(f"the image {self.container['image']} has not been imported")
            volumes = {volume["name"]: Path(volume["hostPath"]["path"]) for volume in self.manifest["spec"]["volumes"]}
            for path in volumes.values():
                path.mkdir(parents=True, exist_ok=True)
            command = sandbox.container(image, command, {it["mountPath"]: volumes[it["name"]] for it in self.container["volumeMounts"]})
        print(f"starting {self.container['image']}")
        with open(DIRECTORY / "logs" / f"{self.name}.log", "a") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    def stop(self):
        if self.process:
            self.process.terminate()
            self.process.wait()

    def is_ready(self):
        ports = {port["name"]: port["containerPort"] for port in self.container.get("ports", [])}
        for probe in (value["httpGet"] for key, value in self.container.items() if key.endswith("Probe")):
            url = f"{probe['scheme'].lower()}://{probe['host']}:{ports.get(probe['port'], probe['port'])}{probe['path']}"
            try:
                # The kubelet does not verify certificates in probes.
                urllib.request.urlopen(url, timeout=15, context=ssl._create_unverified_context()).close()
            except OSError:
                return False
        return True


def sync_pods():
    wanted = {path.stem: path.read_text() for path in CONFIG.glob("manifests/*.yaml")}
    for name in [name for name, pod in pods.items() if wanted.get(name) != pod.text]:
        pods.pop(name).stop()
    for name, text in wanted.items():
        if text and name not in pods:
            pods[name] = Pod(text)
    for pod in pods.values():
        pod.keep_running()


class Api:
    def __init__(self):
        kubeconfig = yaml.safe_load((CONFIG / "kubelet.conf").read_text())
        user, credentials = kubeconfig["users"][0]["user"], DIRECTORY / "kubelet.pem"
        credentials.write_bytes(b"".join(base64.b64decode(user[f"client-{part}-data"]) for part in ("certificate", "key")))
        self.server, self.tls = kubeconfig["clusters"][0]["cluster"]["server"], ssl.create_default_context(cafile=CONFIG / "pki/ca.crt")
        self.tls.load_cert_chain(credentials)

    def call(self, method, path, body=None):
        """Returns None if the object does not exist."""
        headers = {"Content-Type": "application/merge-patch+json" if method == "PATCH" else "application/json"}
        request = urllib.request.Request(self.server + path, body and json.dumps(body).encode(), headers, method=method)
        try:
            with urllib.request.urlopen(request, timeout=30, context=self.tls) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            if error.code != 404:
                raise OSError(f"{method} {path}: {error.read().decode()}") from error


def report_pod(api, owner, pod, mirrors):
    name = f"{pod.name}-{NODE}"
    mirror = mirrors.get(name)
    if mirror and mirror["metadata"]["annotations"]["kubernetes.io/config.hash"] != pod.hash:
        api.call("DELETE", f"{PODS}/{name}?gracePeriodSeconds=0")
        mirror = None
    if not mirror:
        metadata = pod.manifest["metadata"]
        annotations = metadata.get("annotations", {}) | {f"kubernetes.io/config.{key}": pod.hash for key in ("hash", "mirror")}
        metadata = metadata | {"name": name, "annotations": annotations, "ownerReferences": [owner]}
        mirror = api.call("POST", PODS, pod.manifest | {"metadata": metadata, "spec": pod.manifest["spec"] | {"nodeName": NODE}})
    ready = str(pod.is_ready())
    if not any(it["type"] == "Ready" and it["status"] == ready for it in mirror["status"].get("conditions", [])):
        status = {"phase": "Running" if ready == "True" else "Pending", "conditions": [{"type": "Ready", "status": ready}]}
        api.call("PATCH", f"{PODS}/{name}/status", {"status": status})


def report():
    if not (CONFIG / "kubelet.conf").exists():
        if not (CONFIG / "bootstrap-kubelet.conf").exists():
            return
        server = yaml.safe_load((CONFIG / "bootstrap-kubelet.conf").read_text())["clusters"][0]["cluster"]["server"]
        host = server.removeprefix("https://").split(":")[0]
        sandbox.run("kubeadm", "init", "phase", "kubeconfig", "kubelet", f"--apiserver-advertise-address={host}", f"--kubernetes-version={VERSION}")
    api, now = Api(), datetime.now(timezone.utc).strftime("%FT%TZ")
    status = {"conditions": [{"type": "Ready", "status": "True", "lastHeartbeatTime": now}], "nodeInfo": {"kubeletVersion": VERSION}}
    node = api.call("PATCH", f"/api/v1/nodes/{NODE}/status", {"status": status})
    node = node or api.call("POST", "/api/v1/nodes", {"metadata": {"name": NODE, "labels": {"kubernetes.io/hostname": NODE}}, "status": status})
    owner = {"apiVersion": "v1", "kind": "Node", "name": NODE, "uid": node["metadata"]["uid"], "controller": True}
    mirrors = {it["metadata"]["name"]: it for it in api.call("GET", f"{PODS}?fieldSelector=spec.nodeName={NODE}")["items"]}
    for pod in list(pods.values()):
        report_pod(api, owner, pod, mirrors)


def repeat(step, seconds):
    while True:
        try:
            step()
        except (OSError, RuntimeError) as error:
            print(f"{step.__name__}: {error}")
        time.sleep(seconds)


class Healthz(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()


threading.Thread(target=http.server.HTTPServer(("127.0.0.1", 10248), Healthz).serve_forever, daemon=True).start()
threading.Thread(target=repeat, args=(report, 3), daemon=True).start()
repeat(sync_pods, 1)
